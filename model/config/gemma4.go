package config

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// UnlikeLayers describes how the layers of a Gemma 4 model differ from each other, and what they have beyond Gemma 3's. It is a part
// of [Features]. A global layer is one without a window.
type UnlikeLayers struct {
	GlobalHeadDim, GlobalKVHeads int  // in global layers; 0: as in the others
	KeysAsValues                 bool // global layers have no matrix for values, and take the product of their keys
	ValueNorm                    bool // each head's values are normed, without a weight

	// The last SharedKVLayers layers have no keys and values of their own, see [Config.KeysFrom].
	SharedKVLayers int
	WideSharedMLP  bool // the MLP of these layers is twice as wide

	// PerLayerWidth is P, the width of the embedding that each layer has of a token; 0: layers have none.
	PerLayerWidth int

	// ExpertsBesideMLP says that every layer has an MLP and experts, each with norms of its own, and that the router reads the
	// residual stream through a third norm.
	ExpertsBesideMLP bool
}

var gemma4Names = gemmaNames.renamed(modules{
	PerLayerGate: "per_layer_input_gate", PerLayerOutput: "per_layer_projection", PerLayerNormAfter: "post_per_layer_input_norm", LayerScalar: "layer_scalar",
})

var gemma4Keys = []key{
	attentionBias, logitCap,
	{"global_head_dim", func(f *Features) []any { return []any{&f.GlobalHeadDim} }},
	{"num_global_key_value_heads", func(f *Features) []any { return []any{&f.GlobalKVHeads} }},
	{"attention_k_eq_v", func(f *Features) []any { return []any{&f.KeysAsValues} }},
	{"num_kv_shared_layers", func(f *Features) []any { return []any{&f.SharedKVLayers} }},
	{"use_double_wide_mlp", func(f *Features) []any { return []any{&f.WideSharedMLP} }},
}

var gemma4Features = gated.with(func(f *Features) {
	f.Act, f.NormExact, f.ScaledEmbedding, f.QKNorm, f.ValueNorm, f.AttentionMultiplier, f.ExpertsNormed = GELUTanh, true, true, EachHead, true, 1, true
})

const (
	gemma4Defaults = `"num_key_value_heads": 4, "head_dim": 256, "global_head_dim": 512, "tie_word_embeddings": true, "sliding_window_pattern": 6,
		"rope_parameters": {"sliding_attention": {"rope_theta": 10000.0},
			"full_attention": {"rope_type": "proportional", "partial_rotary_factor": 0.25, "rope_theta": 1000000.0}},
		"bos_token_id": 2, "eos_token_id": 1, "pad_token_id": 0}`
	// gemma4Sizes are those that the text_config of a multimodal model may leave out.
	gemma4Sizes = `{"vocab_size": 262144, "hidden_size": 2304, "intermediate_size": 9216, "num_hidden_layers": 30, "num_attention_heads": 8}`

	perLayerVocabKey = "vocab_size_per_layer_input"
)

var gemma4 = family{
	architecture: "Gemma4ForCausalLM", features: gemma4Features, windows: typedWindows, ropes: true, unlikeLayers: true,
	names: gemma4Names.renamed(modules{
		PerLayerEmbedding: "model.embed_tokens_per_layer", PerLayerProjection: "model.per_layer_model_projection", PerLayerNorm: "model.per_layer_projection_norm",
		DenseNormAfter: "post_feedforward_layernorm_1", ExpertsNorm: "pre_feedforward_layernorm_2", ExpertsNormAfter: "post_feedforward_layernorm_2",
		RouterNorm: "router.scale", ExpertScale: "router.per_expert_scale", Router: "router.proj",
		ExpertInner: "experts.%d.gate_proj", ExpertUp: "experts.%d.up_proj", ExpertDown: "experts.%d.down_proj",
	}).withStacks(stackNames{inner: "experts.gate_up_proj", down: "experts.down_proj", always: true}),
	keys: append([]key{
		{"hidden_size_per_layer_input", func(f *Features) []any { return []any{&f.PerLayerWidth} }},
		{"enable_moe_block", func(f *Features) []any { return []any{&f.ExpertsBesideMLP} }},
		experts, {"top_k_experts", tokenExperts.fields}, expertMLP,
	}, gemma4Keys...),
	mixture:    mixture{dense: neverDense, optional: true},
	keyAliases: map[string]string{"hidden_act": "hidden_activation"},
	defaults:   `{"max_position_embeddings": 131072, "sliding_window": 512, "hidden_size_per_layer_input": 256, "vocab_size_per_layer_input": 262144, ` + gemma4Defaults,
	ignored:    []string{"expert_intermediate_size"},
	constant:   map[string]string{"attention_dropout": "0.0"},
}

// gemma4Unified is the text part of Gemma 4 12B, which has neither experts nor per-layer embeddings.
var gemma4Unified = family{
	architecture: "Gemma4UnifiedForCausalLM", names: gemma4Names, features: gemma4Features, keys: gemma4Keys, windows: typedWindows, ropes: true, unlikeLayers: true,
	keyAliases: gemma4.keyAliases, constant: gemma4.constant,
	defaults: `{"max_position_embeddings": 262144, "sliding_window": 1024, ` + gemma4Defaults,
	ignored:  strings.Fields("hidden_size_per_layer_input vocab_size_per_layer_input enable_moe_block num_experts top_k_experts moe_intermediate_size"),
}

// readUnlikeLayers completes what the family's keys have set. The windows have been read.
func (c *Config) readUnlikeLayers(o *object) {
	if !families[c.Family].unlikeLayers || o.err != nil {
		return
	}
	if last := len(c.Window) - 1; last >= 0 && c.Window[last] != 0 {
		o.notice("the last layer has no window, as in transformers, whatever layer_types says")
		if c.Window[last] = 0; slices.Max(c.Window) == 0 {
			c.Window = nil
		}
	}
	if !c.KeysAsValues || !o.present("num_global_key_value_heads") {
		c.GlobalKVHeads = c.KVHeads
	}
	c.readPerLayerConfig(o)
	if !c.ExpertsBesideMLP {
		c.Experts, c.TokenExperts, c.ExpertMLP = 0, 0, 0
	}
	if rows := o.integer(perLayerVocabKey, 0); c.PerLayerWidth > 0 && rows != c.Vocab {
		o.fail("%w: %s is %d and vocab_size %d; every token needs its per-layer embedding, so resize both", ErrUnsupported, perLayerVocabKey, rows, c.Vocab)
	}
}

// readPerLayerConfig reads the heads of global layers as newer versions of transformers write them: by layer.
func (c *Config) readPerLayerConfig(o *object) {
	const key, dim, heads = "per_layer_config", "head_dim", "num_key_value_heads"
	raw, ok := o.value(key)
	if !ok || c.Layers < 1 || c.Layers > layersMax {
		return
	}
	var given map[string]map[string]int
	if json.Unmarshal(raw, &given) != nil {
		o.fail("%s must give %s and %s, as whole numbers, by the number of the layer", key, dim, heads)
		return
	}
	local := map[string]int{dim: c.HeadDim, heads: c.KVHeads}
	layers := slices.Repeat([]map[string]int{local}, c.Layers)
	for _, name := range sortedKeys(given) {
		i, err := strconv.Atoi(name)
		if err != nil || i < 0 || i >= c.Layers {
			o.fail("%s names layer %q, and the model has layers 0 to %d", key, abbreviate(name), c.Layers-1)
			return
		}
		layers[i] = maps.Clone(local)
		maps.Copy(layers[i], given[name])
	}
	c.GlobalHeadDim, c.GlobalKVHeads = layers[c.Layers-1][dim], layers[c.Layers-1][heads]
	for i, got := range layers {
		if l := c.Layer(i); !maps.Equal(got, map[string]int{dim: l.HeadDim, heads: l.KVHeads}) {
			o.fail("%w: %s says %v of layer %d; only %s and %s may differ here, and alike in all layers of full_attention", ErrUnsupported, key, got, i, dim, heads)
		}
	}
}

// writeUnlikeLayers writes what readUnlikeLayers reads beside the family's keys.
func (c Config) writeUnlikeLayers(w *writer) {
	if c.PerLayerWidth > 0 {
		w.put(perLayerVocabKey, c.Vocab)
	}
}

func (c Config) validateUnlikeLayers() error {
	switch {
	case !families[c.Family].unlikeLayers:
		return nil
	case c.GlobalHeadDim < 2 || c.GlobalHeadDim > headDimMax || c.GlobalHeadDim%2 != 0:
		return fmt.Errorf("global_head_dim is %d; it must be an even number from 2 to %d", c.GlobalHeadDim, headDimMax)
	case c.GlobalKVHeads < 1 || c.Heads%c.GlobalKVHeads != 0:
		return fmt.Errorf("num_attention_heads (%d) is not a multiple of num_global_key_value_heads (%d)", c.Heads, c.GlobalKVHeads)
	case c.GlobalKVHeads != c.KVHeads && !c.KeysAsValues:
		return fmt.Errorf("%w: layers of full_attention have %d key heads and the others %d, without attention_k_eq_v", ErrUnsupported, c.GlobalKVHeads, c.KVHeads)
	case c.WindowAt(c.Layers-1) != 0:
		return fmt.Errorf("the last layer of a %s model has no window", c.Family)
	case c.PerLayerWidth < 0 || c.PerLayerWidth*c.Layers > widthMax:
		return fmt.Errorf("hidden_size_per_layer_input is %d; it must be from 0 to %d", c.PerLayerWidth, widthMax/c.Layers)
	case c.ExpertsBesideMLP != (c.Experts != 0):
		return fmt.Errorf("enable_moe_block is %t with num_experts %d; correct config.json", c.ExpertsBesideMLP, c.Experts)
	case c.SharedKVLayers < 0 || c.SharedKVLayers >= c.Layers:
		return fmt.Errorf("num_kv_shared_layers is %d; it must be from 0 to %d", c.SharedKVLayers, c.Layers-1)
	}
	for i := range c.Layers {
		if c.KeysFrom(i) < 0 {
			return fmt.Errorf("num_kv_shared_layers is %d, so no layer of the type of layer %d has keys and values for it; correct config.json", c.SharedKVLayers, i)
		}
	}
	return nil
}

// shapeUnlike changes the shape that layer i has in most families.
func (c Config) shapeUnlike(i int, l *Layer) {
	if c.GlobalHeadDim == 0 {
		return
	}
	if c.WindowAt(i) == 0 {
		l.HeadDim, l.KVHeads = c.GlobalHeadDim, c.GlobalKVHeads
		if c.KeysAsValues {
			l.KV = KeysOnly
		}
	}
	l.MLP, l.PerLayer = c.MLP, c.PerLayerWidth
	if i >= c.Layers-c.SharedKVLayers {
		if l.KV = SharedKV; c.WideSharedMLP {
			l.MLP *= 2
		}
	}
}

// KeysFrom is the layer whose keys and values layer i attends to: itself or, if it has none, the last layer that has some and the
// same window. It is -1 in a configuration without such a layer, which is not valid.
func (c Config) KeysFrom(i int) int {
	from := min(i, c.Layers-c.SharedKVLayers-1)
	for from >= 0 && c.WindowAt(from) != c.WindowAt(i) {
		from--
	}
	return from
}

// Unused tells whether files may have a tensor that the model does not read: the keys and values of layers that share those of others.
func (c Config) Unused(name string) bool {
	n := families[c.Family].names
	for i := c.Layers - c.SharedKVLayers; i < c.Layers; i++ {
		for _, r := range []Role{Key, Value, KeyNorm} {
			if strings.HasPrefix(name, fmt.Sprintf(n.layer, i)+n.modules[r]+".") {
				return true
			}
		}
	}
	return false
}

// PerLayerName is the name of the table of per-layer embeddings, [Vocab, Layers·P]; "" without one.
func (c Config) PerLayerName() string {
	if c.PerLayerWidth == 0 {
		return ""
	}
	return families[c.Family].names.modules[PerLayerEmbedding] + ".weight"
}

// perLayerGroup has the tensors that make the per-layer embeddings of a token.
func (c Config) perLayerGroup() Group {
	n, all := families[c.Family].names.modules, c.Layers*c.PerLayerWidth
	return Group{Name: "per-layer embedding", Tensors: c.norm([]Tensor{
		matrix(PerLayerEmbedding, n[PerLayerEmbedding], c.Vocab, all), matrix(PerLayerProjection, n[PerLayerProjection], all, c.Hidden),
	}, PerLayerNorm, n[PerLayerNorm], c.PerLayerWidth)}
}

// unlike appends what a Gemma 4 layer has after its MLP and experts.
func (t *layerTensors) unlike() {
	c := t.c
	if t.l.PerLayer > 0 {
		t.product(false, c.Hidden, PerLayerGate, t.l.PerLayer)
		t.product(false, t.l.PerLayer, PerLayerOutput, c.Hidden)
		t.norm(PerLayerNormAfter, c.Hidden)
	}
	if c.ExpertsBesideMLP {
		t.norm(DenseNormAfter, c.Hidden)
		t.norm(ExpertsNorm, c.Hidden)
		t.norm(ExpertsNormAfter, c.Hidden)
		t.parameter(RouterNorm, c.Hidden)
		t.parameter(ExpertScale, c.Experts)
	}
	t.parameter(LayerScalar, 1)
}

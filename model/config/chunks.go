package config

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/exact"
	"github.com/skein-ml/skein/internal/strictjson"
)

// Chunks describes the attention of Llama 4. In a layer that rotates, a token sees only its own chunk of the text. In the others it
// sees all before it, and queries grow with the position. The zero value stands for neither.
type Chunks struct {
	Size int // tokens of a chunk; 0: there are no chunks
	// Queries at a position are multiplied by 1 + Growth·ln(1 + ⌊(position + 1) / Step⌋); with Step 0 they are not.
	Step   int
	Growth float64
}

// QueryFactor is the factor on the queries at a position, in layers that do not rotate.
func (k Chunks) QueryFactor(position int) float32 {
	if k.Step == 0 {
		return 1
	}
	return float32(1 + float64(k.Growth*exact.Log(float64(1+(position+1)/k.Step))))
}

// ChunkAt is the size of the chunks in a layer, 0 for none.
func (c Config) ChunkAt(layer int) int {
	if !c.RotatedAt(layer) {
		return 0
	}
	return c.Chunks.Size
}

const llama4Family = "llama4_text"

// chunkTypes is the layer_types of the model.
func (c Config) chunkTypes() (types []string) {
	for i := range c.Layers {
		types = append(types, map[bool]string{false: "full_attention", true: "chunked_attention"}[c.ChunkAt(i) > 0])
	}
	return types
}

// readChunks reads the attention of Llama 4, and takes layer_types away, which says nothing of windows here.
func (c *Config) readChunks(o *object) {
	if c.Family != llama4Family || c.Layers < 1 || c.Layers > layersMax {
		return
	}
	c.Chunks.Size = o.integer("attention_chunk_size", 0)
	step, growth := o.integer("floor_scale", 0), o.number("attn_scale", 0)
	if raw, ok := o.value("attn_temperature_tuning"); ok && string(raw) != "false" && string(raw) != "0" { // the first files have a 4
		c.Chunks.Step, c.Chunks.Growth = step, growth
	}
	types := o.layerTypes()
	o.members = slices.DeleteFunc(o.members, func(m strictjson.Member) bool {
		return m.Key == "layer_types" || m.Key == "no_rope_layers" && strings.Trim(string(m.Value), "[] \t\r\n") == ""
	})
	c.readUnrotated(o)
	if c.Chunks.Size > 0 && types != nil && !slices.Equal(types, c.chunkTypes()) {
		o.fail("%w: layer_types must have chunked_attention for the layers that rotate, and full_attention for the others", ErrUnsupported)
	}
}

func (c Config) writeChunks(w *writer) {
	if c.Family != llama4Family {
		return
	}
	var size any
	if c.Chunks.Size > 0 {
		size = c.Chunks.Size
	}
	w.put("attention_chunk_size", size)
	w.put("layer_types", c.chunkTypes())
	if w.put("attn_temperature_tuning", c.Chunks.Step > 0); c.Chunks.Step > 0 {
		w.put("floor_scale", c.Chunks.Step)
		w.put("attn_scale", json.RawMessage(decimal(c.Chunks.Growth, 64)))
	}
}

func (c Config) validateChunks() error {
	switch k := c.Chunks; {
	case k != Chunks{} && c.Family != llama4Family:
		return fmt.Errorf("a %s model has no attention in chunks", c.Family)
	case k.Size < 0:
		return fmt.Errorf("attention_chunk_size is %d; it must be positive, or null", k.Size)
	case k.Step < 0 || k.Step == 0 && k.Growth != 0 || !(k.Growth >= 0) || k.Growth > 1<<10:
		return fmt.Errorf("floor_scale is %d and attn_scale %g; the first must be positive, and the second from 0 to %d", k.Step, k.Growth, 1<<10)
	}
	return nil
}

var llama4Text = family{
	architecture: "Llama4ForCausalLM", rotation: listedLayers, constant: withoutRouterLoss,
	names: llamaNames.renamed(modules{
		Inner: "feed_forward.gate_proj", Up: "feed_forward.up_proj", Down: "feed_forward.down_proj", Router: "feed_forward.router",
		ExpertInner: "feed_forward.experts.%d.gate_proj", ExpertUp: "feed_forward.experts.%d.up_proj", ExpertDown: "feed_forward.experts.%d.down_proj",
	}).withShared("feed_forward.shared_expert").
		withStacks(stackNames{inner: "feed_forward.experts.gate_up_proj", down: "feed_forward.experts.down_proj", transposed: true, always: true}),
	keys: []key{attentionBias, {otherExperts, experts.fields}, tokenExperts, {"intermediate_size", expertMLP.fields},
		{"use_qk_norm", func(f *Features) []any { return []any{&f.UnitHeads} }}},
	keyAliases: map[string]string{"intermediate_size": "intermediate_size_mlp"},
	features:   gated.with(func(f *Features) { f.Interleaved, f.Sigmoid, f.SharesOnInput = true, true, true }),
	mixture:    mixture{dense: sparseList, oneShared: true},
	defaults: `{"num_key_value_heads": 8, "head_dim": 128, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "rope_theta": 500000.0,
		"intermediate_size": 8192, "intermediate_size_mlp": 16384, "num_local_experts": 16, "num_experts_per_tok": 1, "use_qk_norm": true,
		"no_rope_layer_interval": 4, "attention_chunk_size": 8192, "attn_temperature_tuning": true, "floor_scale": 8192, "attn_scale": 0.1,
		"bos_token_id": 1, "eos_token_id": 2}`,
	ignored: strings.Fields("for_llm_compressor _attn_implementation_autoset"),
}

var llama4 = composite{
	architecture: "Llama4ForConditionalGeneration", text: map[string]string{"": llama4Family, llama4Family: llama4Family},
	defaults: `{"vocab_size": 202048, "hidden_size": 5120, "num_hidden_layers": 48, "num_attention_heads": 40}`,
}

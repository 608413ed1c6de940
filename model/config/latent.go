package config

import (
	"fmt"
	"strings"

	"github.com/skein-ml/skein/internal/exact"
)

// Latent describes multi-head latent attention (DeepSeek-AI, "DeepSeek-V2", 2024). Keys and values of all heads are a product of one
// normed vector of KVRank elements, and so are the queries of another. The last RopeDim elements of a query's or key's head are rotated;
// those of the key are the same for all heads. The zero value stands for plain attention.
type Latent struct {
	QueryRank int // 0: queries are a product of the layer's input
	KVRank    int
	RopeDim   int
	ValueDim  int // size of a value's head, at most HeadDim
}

// LatentEps is the ε of the norms on the two vectors, whatever config.json says of the others.
const LatentEps = 1e-6

// Enabled tells whether attention is latent.
func (l Latent) Enabled() bool { return l.KVRank > 0 }

// QueryInCols is the number of columns that queries have in the layer's first product.
func (l Layer) QueryInCols() int {
	if l.Latent.QueryRank > 0 {
		return l.Latent.QueryRank
	}
	return l.QueryCols()
}

// KeyValueUpCols is the width of the product with the role [KeyValueUp]: for each head, the unrotated part of its key and its value.
func (l Layer) KeyValueUpCols() int {
	if !l.Latent.Enabled() {
		return 0
	}
	return l.Heads * (l.HeadDim - l.Latent.RopeDim + l.Latent.ValueDim)
}

func (t *layerTensors) latent() {
	l := t.l.Latent
	if l.QueryRank == 0 {
		t.names = t.names.renamed(modules{Query: "self_attn.q_proj"}, QueryNorm)
	}
	t.product(false, t.c.Hidden, Query, t.l.QueryInCols(), l.KVRank+l.RopeDim)
	if l.QueryRank > 0 {
		t.product(false, l.QueryRank, QueryUp, t.l.QueryCols())
	}
	t.product(false, l.KVRank, KeyValueUp, t.l.KeyValueUpCols())
	t.product(false, t.l.MixerOutCols(), Output, t.c.Hidden)
	t.norm(QueryNorm, l.QueryRank)
	t.norm(KeyNorm, l.KVRank)
}

func (f family) hasLatent() bool { return f.names.modules[KeyValueUp] != "" }

// readLatent reads the sizes of heads.
func (c *Config) readLatent(o *object) {
	c.Latent = Latent{QueryRank: o.integer("q_lora_rank", 0), KVRank: o.need("kv_lora_rank"), RopeDim: o.need("qk_rope_head_dim"), ValueDim: o.need("v_head_dim")}
	c.KVHeads, c.HeadDim = o.integer("num_key_value_heads", c.Heads), o.need("qk_nope_head_dim")+c.Latent.RopeDim
}

func (c Config) writeLatent(w *writer) {
	l := c.Latent
	var rank any
	if l.QueryRank > 0 {
		rank = l.QueryRank
	}
	w.put("q_lora_rank", rank)
	w.put("kv_lora_rank", l.KVRank)
	w.put("qk_rope_head_dim", l.RopeDim)
	w.put("qk_nope_head_dim", c.HeadDim-l.RopeDim)
	w.put("v_head_dim", l.ValueDim)
}

func (c Config) validateLatent() error {
	l := c.Latent
	if !families[c.Family].hasLatent() {
		if l != (Latent{}) {
			return fmt.Errorf("a %s model has no latent attention", c.Family)
		}
		return nil
	}
	for _, f := range []struct {
		key             string
		value, min, max int
	}{
		{"q_lora_rank", l.QueryRank, 0, widthMax}, {"kv_lora_rank", l.KVRank, 1, widthMax}, {"qk_rope_head_dim", l.RopeDim, 2, headDimMax},
		{"qk_nope_head_dim", c.HeadDim - l.RopeDim, 1, headDimMax}, {"v_head_dim", l.ValueDim, 1, c.HeadDim},
	} {
		if f.value < f.min || f.value > f.max {
			return fmt.Errorf("%s is %d; it must be from %d to %d", f.key, f.value, f.min, f.max)
		}
	}
	if c.KVHeads != c.Heads {
		return fmt.Errorf("num_key_value_heads is %d; latent attention has keys for each of the %d heads", c.KVHeads, c.Heads)
	}
	return nil
}

// latentScale is what yarn adds to the factor on scores in latent attention.
func (r RopeScaling) latentScale() float64 {
	if r.Kind != "yarn" {
		return 1
	}
	m := float64(0.1*r.MScaleAllDim*exact.Log(r.Factor)) + 1
	return m * m
}

var (
	ropeInterleave = key{"rope_interleave", func(f *Features) []any { return []any{&f.Interleaved} }}

	latentNames = deepseekExperts.renamed(modules{
		Query: "self_attn.q_a_proj", QueryNorm: "self_attn.q_a_layernorm", QueryUp: "self_attn.q_b_proj",
		Key: "self_attn.kv_a_proj_with_mqa", KeyNorm: "self_attn.kv_a_layernorm", KeyValueUp: "self_attn.kv_b_proj",
	}, Value)

	// latentIgnored follow from other keys, or are about the auxiliary loss and the placement of experts.
	latentIgnored = strings.Fields("head_dim qk_head_dim aux_loss_alpha seq_aux ep_size")
)

var deepseekV2 = family{
	architecture: "DeepseekV2ForCausalLM", names: latentNames.renamed(modules{}, CorrectionBias), ignored: latentIgnored, constant: withoutRouterLoss,
	keys:     []key{routedExperts, tokenExperts, expertMLP, routedScale},
	features: gated.with(func(f *Features) { f.Interleaved = true }),
	mixture: mixture{dense: firstDense, sharedCount: "n_shared_experts", groups: methodGroups,
		only: map[string]string{"scoring_func": `"softmax"`, "norm_topk_prob": "false", "moe_layer_freq": "1"}},
	defaults: `{"max_position_embeddings": 2048, "q_lora_rank": 1536, "kv_lora_rank": 512, "qk_nope_head_dim": 128, "qk_rope_head_dim": 64, "v_head_dim": 128,
		"n_routed_experts": 64, "moe_intermediate_size": 1407, "n_shared_experts": 2, "routed_scaling_factor": 1.0, "bos_token_id": 1, "eos_token_id": 2}`,
}

var deepseekV3 = family{
	architecture: "DeepseekV3ForCausalLM", names: latentNames, mixture: noauxMixture, ignored: latentIgnored, constant: withoutRouterLoss,
	keys:     []key{ropeInterleave, routedExperts, tokenExperts, expertMLP, expertsNormed, routedScale},
	features: gated.with(func(f *Features) { f.Sigmoid = true }),
	defaults: `{"max_position_embeddings": 4096, "q_lora_rank": 1536, "kv_lora_rank": 512, "qk_nope_head_dim": 128, "qk_rope_head_dim": 64, "v_head_dim": 128,
		"rope_interleave": true, "n_routed_experts": 256, "num_experts_per_tok": 8, "moe_intermediate_size": 2048, "n_shared_experts": 1, "n_group": 8, "topk_group": 4,
		"first_k_dense_replace": 3, "norm_topk_prob": true, "routed_scaling_factor": 2.5, "bos_token_id": 0, "eos_token_id": 1}`,
}

var glm4MoELite = family{
	architecture: "Glm4MoeLiteForCausalLM", names: latentNames, mixture: noauxMixture, ignored: latentIgnored, constant: withoutRouterLoss,
	keys: deepseekV3.keys, features: deepseekV3.features,
	defaults: `{"max_position_embeddings": 202752, "rms_norm_eps": 1e-5, "q_lora_rank": 768, "kv_lora_rank": 512, "qk_nope_head_dim": 192, "qk_rope_head_dim": 64,
		"v_head_dim": 256, "rope_interleave": true, "n_routed_experts": 64, "num_experts_per_tok": 4, "moe_intermediate_size": 1536, "n_shared_experts": 1,
		"first_k_dense_replace": 1, "norm_topk_prob": true, "routed_scaling_factor": 1.8, "bos_token_id": 0, "eos_token_id": 1}`,
}

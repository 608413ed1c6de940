package config

import (
	"reflect"
	"strings"
	"testing"
)

// These have the sizes and the spellings of published models.
const (
	qwen35Small = `{"model_type": "qwen3_5", "tie_word_embeddings": true, "vision_config": {"depth": 12}, "text_config": {"model_type": "qwen3_5_text",
		"attn_output_gate": true, "full_attention_interval": 4, "head_dim": 256, "hidden_size": 1024, "intermediate_size": 3584, "linear_num_value_heads": 16,
		"mlp_only_layers": [], "mtp_num_hidden_layers": 1, "mamba_ssm_dtype": "float32", "num_attention_heads": 8, "num_hidden_layers": 24, "num_key_value_heads": 2,
		"rope_parameters": {"mrope_interleaved": true, "mrope_section": [11, 11, 10], "rope_type": "default", "rope_theta": 10000000, "partial_rotary_factor": 0.25}}}`
	lfm2Small = `{"model_type": "lfm2", "vocab_size": 65536, "hidden_size": 1024, "block_dim": 1024, "block_ff_dim": 6656, "conv_bias": false, "num_heads": 16,
		"full_attn_idxs": [2, 5, 8, 10, 12, 14], "max_position_embeddings": 128000, "num_attention_heads": 16, "num_hidden_layers": 16, "num_key_value_heads": 8,
		"rope_theta": 1000000.0}`
	graniteSmall = `{"model_type": "granitemoehybrid", "vocab_size": 1000, "hidden_size": 768, "intermediate_size": 2048, "shared_intermediate_size": 2048,
		"layer_types": ["mamba", "attention"], "mamba_n_heads": 48, "mamba_d_head": "auto", "mamba_d_state": 128, "max_position_embeddings": 32768,
		"num_attention_heads": 12, "num_hidden_layers": 2, "num_key_value_heads": 4, "num_local_experts": 0, "num_experts_per_tok": 0, "output_router_logits": false,
		"position_embedding_type": "nope", "rope_theta": 10000, "time_step_limit": [0.0, Infinity]}`
	nemotronSmall = `{"model_type": "nemotron_h", "vocab_size": 1000, "hidden_size": 2688, "intermediate_size": 1856, "hybrid_override_pattern": "ME*E", "head_dim": 128,
		"mamba_num_heads": 64, "max_position_embeddings": 262144, "moe_intermediate_size": 1856, "moe_shared_expert_intermediate_size": 3712, "n_group": 1,
		"n_routed_experts": 128, "num_attention_heads": 32, "num_experts_per_tok": 6, "num_key_value_heads": 2, "sliding_window": null, "time_step_limit": [0.0, Infinity]}`
)

func TestHybridsAreReadAndWrittenBack(t *testing.T) {
	for _, x := range []struct {
		file   string
		first  Layer
		params int64 // as transformers counts them; 0: not compared
	}{
		{qwen35Small, Layer{Mixer: GatedDeltaNet, Linear: Linear{Heads: 16, KeyHeads: 16, KeyDim: 128, ValueDim: 128, Taps: 4}, MLP: 3584, Gated: true}, 752393024},
		{lfm2Small, Layer{Mixer: ShortConv, Linear: Linear{Heads: 1, ValueDim: 1024, Taps: 3}, MLP: 4608, Gated: true}, 354483968},
		{graniteSmall, Layer{Mixer: Mamba2, Linear: Linear{Heads: 48, KeyHeads: 1, KeyDim: 128, ValueDim: 32, Taps: 4, ConvBias: true}, MLP: 2048, Gated: true}, 0},
		{nemotronSmall, Layer{Mixer: Mamba2, Linear: Linear{Heads: 64, KeyHeads: 8, KeyDim: 128, ValueDim: 64, Taps: 4, ConvBias: true, StepMin: 0.001}}, 0},
	} {
		c, notices, err := Parse([]byte(x.file))
		if err != nil || len(notices) > 0 {
			t.Errorf("%.40s: error %v, notices %q", x.file, err, notices)
			continue
		}
		if c.Layer(0) != x.first || x.params != 0 && c.Params() != x.params {
			t.Errorf("%s: %d parameters and a first layer of %+v, want %d and %+v", c.Family, c.Params(), c.Layer(0), x.params, x.first)
		}
		written, err := c.JSON("bfloat16")
		if err != nil {
			t.Fatal(err)
		}
		if back, _, err := Parse(written); err != nil || !reflect.DeepEqual(back, c) {
			t.Errorf("%s is read back as %+v, not as %+v: %v", c.Family, back, c, err)
		}
	}
}

func TestLFM3HasItsOwnOrderOfLayers(t *testing.T) {
	c, _, err := Parse([]byte(`{"model_type": "lfm3", "vocab_size": 64, "hidden_size": 32, "intermediate_size": 48, "num_hidden_layers": 7, "num_attention_heads": 4}`))
	if err != nil {
		t.Fatal(err)
	}
	for i, kind := range "ccgclcg" { // convolution, global, local
		if (c.MixerAt(i) == ShortConv) != (kind == 'c') || (c.WindowAt(i) == 256) != (kind == 'l') {
			t.Errorf("layer %d has the mixer %q and a window of %d, want %c", i, c.MixerAt(i), c.WindowAt(i), kind)
		}
	}
}

func TestAHybridThatCannotBeComputedIsRefusedByItsKey(t *testing.T) {
	for _, x := range [][4]string{
		{qwen35Small, `"attn_output_gate": true`, `"attn_output_gate": false`, "attn_output_gate is false; only true"},
		{qwen35Small, `"linear_num_value_heads": 16`, `"linear_num_value_heads": 24`, "linear_num_value_heads (24) is not a multiple of linear_num_key_heads (16)"},
		{qwen35Small, `"linear_num_value_heads": 16`, `"linear_key_head_dim": 512`, "linear_key_head_dim is 512; it must be from 1 to 256"},
		{qwen35Small, `"full_attention_interval": 4`, `"full_attention_interval": 0`, "full_attention_interval is 0"},
		{qwen35Small, `"mlp_only_layers": []`, `"hidden_act": "gelu"`, "only silu is computed after the convolution"},
		{lfm2Small, `"conv_bias": false`, `"conv_L_cache": 40`, "conv_L_cache is 40; it must be from 1 to 16"},
		{graniteSmall, `"mamba", "attention"`, `"mamba"`, "layer_types has 1 entries"},
		{graniteSmall, `"mamba", "attention"`, `"conv", "attention"`, `layer_types has "conv" in layer 0`},
		{graniteSmall, `"auto"`, `64`, "is not mamba_expand times hidden_size"},
		{graniteSmall, `[0.0, Infinity]`, `[0.5, 0.1]`, "the time step is limited to [0.5, 0.1]"},
		{graniteSmall, `[0.0, Infinity]`, `[0.5]`, "time_step_limit must be a list of two numbers"},
		{nemotronSmall, `ME*E`, `MX*E`, `hybrid_override_pattern is "MX*E"`},
		{nemotronSmall, `"n_group": 1`, `"moe_latent_size": 1024`, "moe_latent_size is 1024"},
		{nemotronSmall, `"n_routed_experts": 128`, `"n_routed_experts": 0`, "n_routed_experts is 0"},
	} {
		if _, _, err := Parse([]byte(strings.Replace(x[0], x[1], x[2], 1))); err == nil || !strings.Contains(err.Error(), x[3]) {
			t.Errorf("%s: error %v, want %q", x[2], err, x[3])
		}
	}
}

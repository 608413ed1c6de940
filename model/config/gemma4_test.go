package config

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// gemma4With is a gemma4_text config.json with some more keys. Every period-th layer has no window.
func gemma4With(layers, period int, more string) string {
	types := make([]string, layers)
	for i := range types {
		types[i] = map[bool]string{true: "full_attention", false: "sliding_attention"}[(i+1)%period == 0]
	}
	return `{"model_type": "gemma4_text", "vocab_size": 262144, "head_dim": 256, "max_position_embeddings": 131072, "num_hidden_layers": ` +
		string(mustJSON(layers)) + `, "layer_types": ` + string(mustJSON(types)) + `, ` + more + `}`
}

const (
	gemma4E2B = `"hidden_size": 1536, "intermediate_size": 6144, "num_attention_heads": 8, "num_key_value_heads": 1, "use_double_wide_mlp": true,
		"num_global_key_value_heads": null, "num_experts": null, "expert_intermediate_size": null, "use_bidirectional_attention": null`
	gemma4MoE = `"hidden_size": 2816, "intermediate_size": 2112, "num_attention_heads": 16, "num_key_value_heads": 8, "attention_k_eq_v": true,
		"hidden_size_per_layer_input": 0, "enable_moe_block": true, "num_experts": 128, "top_k_experts": 8, "moe_intermediate_size": 704,
		"use_bidirectional_attention": "vision"`
	gptOSS20B = `{"model_type": "gpt_oss", "vocab_size": 201088, "hidden_size": 2880, "intermediate_size": 2880, "num_hidden_layers": 24, "num_attention_heads": 64,
		"num_key_value_heads": 8, "head_dim": 64, "max_position_embeddings": 131072, "num_local_experts": 32, "experts_per_token": 4, "initial_context_length": 4096,
		"rope_theta": 150000, "rope_scaling": {"rope_type": "yarn", "factor": 32.0, "truncate": false, "original_max_position_embeddings": 4096}, "swiglu_limit": 7.0}`
)

// The counts are those of transformers, with the buffers that files have.
func TestPublishedShapesAreCountedAndWrittenAsTheyAreRead(t *testing.T) {
	for file, params := range map[string]int64{
		gemma4With(35, 5, gemma4E2B+`, "num_kv_shared_layers": 20`):      4_628_569_379,
		gemma4With(30, 6, gemma4MoE+`, "num_global_key_value_heads": 2`): 25_233_141_790,
		gptOSS20B: 20_914_757_184,
	} {
		c, notices := mustParse(t, file)
		if c.Params() != params || len(notices) > 0 {
			t.Errorf("%s: %d parameters, want %d; notices %q", c.Family, c.Params(), params, notices)
		}
		text, err := c.JSON("bfloat16")
		if again, _ := mustParse(t, string(text)); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%s is read back as %+v, %v", text, again, err)
		}
	}
}

func TestLayersReadTheKeysOfTheLastLayerOfTheirType(t *testing.T) {
	c, _ := mustParse(t, gemma4With(35, 5, gemma4E2B+`, "num_kv_shared_layers": 20`))
	if got := []int{c.KeysFrom(12), c.KeysFrom(14), c.KeysFrom(15), c.KeysFrom(33), c.KeysFrom(34)}; !slices.Equal(got, []int{12, 14, 13, 13, 14}) {
		t.Errorf("keys from %v", got)
	}
	if !c.Unused("model.layers.15.self_attn.k_norm.weight") || c.Unused("model.layers.14.self_attn.k_proj.weight") || c.Unused("model.layers.15.self_attn.q_proj.weight") {
		t.Error("unused are the keys and values of layers from 15 on, and nothing else")
	}
}

func TestGlobalHeadsAreReadInBothSpellings(t *testing.T) {
	want, _ := mustParse(t, gemma4With(4, 2, gemma4MoE+`, "global_head_dim": 384, "num_global_key_value_heads": 2`))
	heads := json.RawMessage(`{"head_dim": 384, "num_key_value_heads": 2}`)
	got, notices := mustParse(t, gemma4With(4, 2, gemma4MoE+`, "per_layer_config": `+string(mustJSON(fields{"01": heads, "3": heads}))))
	if !reflect.DeepEqual(got, want) || len(notices) > 0 {
		t.Errorf("got %+v with %q, want %+v", got, notices, want)
	}
}

func TestContradictionsInUnlikeLayersAreNamed(t *testing.T) {
	for file, want := range map[string]string{
		gemma4With(4, 2, gemma4E2B+`, "num_kv_shared_layers": 3`):                    "no layer of the type of layer 1",
		gemma4With(4, 2, gemma4E2B+`, "num_kv_shared_layers": -1`):                   "num_kv_shared_layers is -1",
		gemma4With(4, 2, gemma4E2B+`, "vocab_size_per_layer_input": 9`):              "vocab_size_per_layer_input is 9",
		gemma4With(4, 2, gemma4E2B+`, "global_head_dim": 7`):                         "global_head_dim is 7",
		gemma4With(4, 2, gemma4E2B+`, "enable_moe_block": true`):                     "enable_moe_block is true with num_experts 0",
		gemma4With(4, 2, gemma4E2B+`, "per_layer_config": {"3": {"head_dim": 512}}`): "of layer 1",
		gemma4With(4, 2, gemma4E2B+`, "per_layer_config": {"4": {}}`):                `names layer "4"`,
		gemma4With(4, 2, gemma4MoE+`, "num_global_key_value_heads": 3`):              "num_global_key_value_heads (3)",
		strings.Replace(gemma4With(4, 2, gemma4MoE), `"vision"`, `"all"`, 1):         "use_bidirectional_attention",
		strings.Replace(gptOSS20B, `"swiglu_limit": 7.0`, `"swiglu_limit": null`, 1): "swiglu_limit 0",
		strings.Replace(smolLM2, `"hidden_act": "silu"`, `"hidden_act": "xielu"`, 1): "no tensors for its parameters",
	} {
		if _, _, err := Parse([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

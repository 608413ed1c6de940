package config

import (
	"math"
	"reflect"
	"strings"
	"testing"
)

// These have the sizes of published models, and the keys that their config.json has beyond transformers'.
const (
	deepseekV3Sizes = `{"model_type":"deepseek_v3","vocab_size":129280,"hidden_size":7168,"intermediate_size":18432,"num_hidden_layers":61,"num_attention_heads":128,
"max_position_embeddings":163840,"rope_theta":10000,"ep_size":1,"moe_layer_freq":1,"num_nextn_predict_layers":1,"scoring_func":"sigmoid","topk_method":"noaux_tc",
"rope_scaling":{"beta_fast":32,"beta_slow":1,"factor":40,"mscale":1.0,"mscale_all_dim":1.0,"original_max_position_embeddings":4096,"type":"yarn"}`
	deepseekV2Lite = `{"model_type":"deepseek_v2","vocab_size":102400,"hidden_size":2048,"intermediate_size":10944,"num_hidden_layers":27,"num_attention_heads":16,
"max_position_embeddings":163840,"rope_theta":10000,"q_lora_rank":null,"moe_intermediate_size":1408,"num_experts_per_tok":6,"first_k_dense_replace":1,"n_group":1,
"topk_group":1,"topk_method":"greedy","scoring_func":"softmax","norm_topk_prob":false,"seq_aux":true,"aux_loss_alpha":0.001`
	glmAir = `{"model_type":"glm4_moe","vocab_size":151552,"hidden_size":4096,"intermediate_size":10944,"num_hidden_layers":46,"num_attention_heads":96,
"num_key_value_heads":8,"head_dim":128,"max_position_embeddings":131072,"rope_theta":1000000,"attention_bias":true,"num_nextn_predict_layers":1`
	glmFlash = `{"model_type":"glm4_moe_lite","vocab_size":154880,"hidden_size":2048,"intermediate_size":10240,"num_hidden_layers":47,"num_attention_heads":20,
"max_position_embeddings":202752,"rope_theta":1000000,"partial_rotary_factor":1.0,"topk_method":"noaux_tc"`
	llama4Scout = `{"model_type":"llama4","vision_config":{},"text_config":{"model_type":"llama4_text","no_rope_layers":[],"attn_temperature_tuning":4,"for_llm_compressor":false,
"rope_scaling":{"factor":16.0,"high_freq_factor":1.0,"low_freq_factor":1.0,"original_max_position_embeddings":8192,"rope_type":"llama3"}}`
	hunyuanA13B = `{"model_type":"hunyuan_v1_moe","vocab_size":128167,"hidden_size":4096,"intermediate_size":3072,"num_hidden_layers":32,"num_attention_heads":32,
"num_key_value_heads":8,"max_position_embeddings":32768,"rope_theta":10000.0,"tie_word_embeddings":true,"num_experts":64,"num_shared_expert":[1,1],"moe_intermediate_size":[3072,3072]`
)

func TestMixturesHaveTheirPublishedSizesAndAreWrittenAsTheyAreRead(t *testing.T) {
	for file, billions := range map[string]float64{deepseekV3Sizes: 671, deepseekV2Lite: 15.7, glmAir: 106.9, glmFlash: 29.9, llama4Scout: 107.8, hunyuanA13B + `,"moe_topk":[8,8]`: 80.4} {
		c, notices, err := Parse([]byte(file + "}"))
		if err != nil || len(notices) > 0 || math.Abs(float64(c.Params())/1e9-billions) > 0.06 {
			t.Errorf("%.32s: %d parameters, want %v billions; %q, %v", file, c.Params(), billions, notices, err)
			continue
		}
		text, err := c.JSON("bfloat16")
		if err != nil {
			t.Fatal(err)
		}
		if again, _, err := Parse(text); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%s: read back as %+v, %v", c.Family, again, err)
		}
	}
}

func TestMixturesThatCannotBeComputedAreRefusedByTheirKey(t *testing.T) {
	for file, want := range map[string]string{
		deepseekV3Sizes + `,"n_group":7`:                  "n_group is 7",
		deepseekV3Sizes + `,"n_group":64,"topk_group":1`:  "must hold the 8 experts",
		deepseekV3Sizes + `,"v_head_dim":256`:             "v_head_dim is 256",
		deepseekV3Sizes + `,"kv_lora_rank":0`:             "kv_lora_rank is 0",
		deepseekV3Sizes + `,"attention_bias":true`:        "attention_bias is true",
		deepseekV3Sizes + `,"num_key_value_heads":1`:      "num_key_value_heads is 1",
		glmAir + `,"scoring_func":"softmax"`:              `scoring_func is "softmax"`,
		glmAir + `,"n_shared_experts":-1`:                 "shared expert",
		glmAir + `,"routed_scaling_factor":0`:             "routed_scaling_factor is 0",
		glmFlash + `,"mlp_layer_types":["dense","other"]`: "mlp_layer_types must",
		hunyuanA13B + `,"moe_topk":[8,4]`:                 "moe_topk differs between layers",
	} {
		if _, _, err := Parse([]byte(file + "}")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q: %v", want, err)
		}
	}
}

func TestTheTermsOfACorrectionBiasAreBF16AndAddUpToIt(t *testing.T) {
	bias := []float32{0, 4.8717995, -0.0012345678, 33.000004, math.Nextafter32(8, 0)}
	terms := SplitCorrection(bias)
	for _, x := range terms {
		if math.Float32bits(x)&0xffff != 0 {
			t.Errorf("%v is no bf16", x)
		}
	}
	if sum := JoinCorrection(terms); !reflect.DeepEqual(sum, bias) {
		t.Errorf("%v, want %v", sum, bias)
	}
}

package config

import "strings"

// family is what all models of one model_type have in common. A new family is an entry in families, made of features
// that package model computes.
type family struct {
	architecture string
	names        names
	features     Features
	// keys of config.json that set features. Their values where they are absent are in features, or in defaults.
	keys []key
	// keyAliases are the family's own names of keys that most families have. Both names are read.
	keyAliases map[string]string
	// defaults is a JSON object with the values of keys that a config.json lacks.
	defaults string
	// ignored are keys that the family's models do not read, though others do or they look so.
	ignored []string
	// constant are keys that every config.json of the family has, with their values as JSON.
	constant map[string]string
	windows  windows
	rotation rotation
	mixture  mixture
	// ropes: layers with a window have a base of their own, rope_local_base_freq or else rope_theta; all other settings of the rotation
	// apply only to the other layers.
	ropes bool
	// unlikeLayers: the family has [UnlikeLayers]. Its config.json has the rotations in rope_parameters alone.
	unlikeLayers bool
	// manyHeads: there are as many key heads as query heads, and config.json has no key for their number, nor for
	// the size of heads.
	manyHeads bool
	hybrid    hybrid
}

// windows says which layers have an attention window.
type windows uint8

const (
	noWindows        windows = iota
	allWindows               // every layer has one, if sliding_window is set
	usedWindows              // every layer has one, if use_sliding_window
	lastWindows              // layers from max_window_layers on have one, if use_sliding_window; or as layer_types says
	unrotatedWindows         // the layers that rotate have none, the others have one, if use_sliding_window; or as layer_types says
	typedWindows             // layers that do not rotate have one, if use_sliding_window; or as layer_types says
)

// alike tells whether all layers have the same window.
func (w windows) alike() bool { return w == allWindows || w == usedWindows }

// rotation says which layers rotate queries and keys.
type rotation uint8

const (
	everyLayer        rotation = iota
	listedLayers               // the layers with a 1 in no_rope_layers
	windowLayers               // the layers with a window
	windowOrAllLayers          // the layers with a window, or all if sliding_window is null
	allOrNoLayers              // all if position_embedding_type is rope, else none
)

// llamaNames are the tensor names of Llama and most other families.
var llamaNames = names{
	embedding: "model.embed_tokens", finalNorm: "model.norm", head: "lm_head", layer: "model.layers.%d.",
	modules: modules{
		AttentionNorm: "input_layernorm", Query: "self_attn.q_proj", Key: "self_attn.k_proj", Value: "self_attn.v_proj",
		QueryNorm: "self_attn.q_norm", KeyNorm: "self_attn.k_norm", Output: "self_attn.o_proj",
		MLPNorm: "post_attention_layernorm", Inner: "mlp.gate_proj", Up: "mlp.up_proj", Down: "mlp.down_proj",
	},
}

// renamed returns n with other names for the modules in change, and without the modules in lacks.
func (n names) renamed(change modules, lacks ...Role) names {
	for r, name := range change {
		if name != "" {
			n.modules[r] = name
		}
	}
	for _, r := range lacks {
		n.modules[r] = ""
	}
	return n
}

// gemmaNames add norms after attention and MLP.
var gemmaNames = llamaNames.renamed(modules{
	AttentionNormAfter: "post_attention_layernorm", MLPNorm: "pre_feedforward_layernorm", MLPNormAfter: "post_feedforward_layernorm",
})

// qwenExperts are the tensor names of Qwen's mixtures of experts.
var qwenExperts = llamaNames.renamed(modules{
	Router: "mlp.gate", ExpertInner: "mlp.experts.%d.gate_proj", ExpertUp: "mlp.experts.%d.up_proj", ExpertDown: "mlp.experts.%d.down_proj",
}).withStacks(fusedExperts)

// olmoNames have norms after attention and MLP, and none before.
var olmoNames = llamaNames.renamed(modules{AttentionNormAfter: "post_attention_layernorm", MLPNormAfter: "post_feedforward_layernorm"}, AttentionNorm, MLPNorm)

var gated = Features{Gated: true, Act: SiLU}

// with returns a copy of f that change has changed.
func (f Features) with(change func(f *Features)) Features {
	change(&f)
	return f
}

var families = map[string]family{
	"llama": {
		architecture: "LlamaForCausalLM", names: llamaNames, features: gated, keys: []key{attentionBias, mlpBias},
		defaults: `{"max_position_embeddings": 2048, "bos_token_id": 1, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0", "pretraining_tp": "1"},
	},
	"mistral": {
		architecture: "MistralForCausalLM", names: llamaNames, features: gated, windows: allWindows,
		defaults: `{"num_key_value_heads": 8, "max_position_embeddings": 131072, "sliding_window": 4096, "bos_token_id": 1, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"qwen2": {
		architecture: "Qwen2ForCausalLM", names: llamaNames, windows: lastWindows,
		features: gated.with(func(f *Features) { f.AttentionBias = true }),
		defaults: `{"num_key_value_heads": 32, "max_position_embeddings": 32768, "sliding_window": 4096, "max_window_layers": 28}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"qwen3": {
		architecture: "Qwen3ForCausalLM", names: llamaNames, windows: lastWindows, keys: []key{attentionBias},
		features: gated.with(func(f *Features) { f.QKNorm = EachHead }),
		defaults: `{"num_key_value_heads": 32, "head_dim": 128, "max_position_embeddings": 32768, "sliding_window": 4096, "max_window_layers": 28}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"qwen3_moe": {
		architecture: "Qwen3MoeForCausalLM", windows: usedWindows, keys: []key{attentionBias, experts, tokenExperts, expertMLP, expertsNormed},
		names:    qwenExperts,
		features: gated.with(func(f *Features) { f.QKNorm = EachHead }),
		defaults: `{"num_key_value_heads": 4, "max_position_embeddings": 32768, "sliding_window": 4096,
			"num_experts": 128, "num_experts_per_tok": 8, "moe_intermediate_size": 768}`,
		constant: map[string]string{"attention_dropout": "0.0", "decoder_sparse_step": "1", "output_router_logits": "false"},
	},
	"qwen2_moe": qwen2MoE, "glm4_moe": glm4MoE, "ernie4_5_moe": ernieMoE, "hunyuan_v1_moe": hunyuanMoE, "granitemoe": graniteMoE,
	llama4Family: llama4Text, "deepseek_v2": deepseekV2, "deepseek_v3": deepseekV3, "glm4_moe_lite": glm4MoELite,
	"mixtral": {
		architecture: "MixtralForCausalLM", windows: allWindows, keys: []key{experts, tokenExperts},
		names: llamaNames.renamed(modules{Router: "block_sparse_moe.gate", ExpertInner: "block_sparse_moe.experts.%d.w1",
			ExpertUp: "block_sparse_moe.experts.%d.w3", ExpertDown: "block_sparse_moe.experts.%d.w2"}),
		features: gated.with(func(f *Features) { f.ExpertsNormed = true }),
		defaults: `{"num_key_value_heads": 8, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "rope_theta": 1000000.0,
			"num_experts": 8, "num_experts_per_tok": 2, "bos_token_id": 1, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0", "output_router_logits": "false"},
	},
	"olmoe": {
		architecture: "OlmoeForCausalLM", keys: []key{attentionBias, experts, tokenExperts, expertsNormed}, names: qwenExperts,
		features: gated.with(func(f *Features) { f.QKNorm = AllOfThem }),
		defaults: `{"max_position_embeddings": 4096, "rms_norm_eps": 1e-5, "num_experts": 64, "num_experts_per_tok": 8,
			"eos_token_id": 50279, "pad_token_id": 1}`,
		constant: map[string]string{"attention_dropout": "0.0", "output_router_logits": "false"},
	},
	"smollm3": {
		architecture: "SmolLM3ForCausalLM", names: llamaNames, windows: unrotatedWindows, rotation: listedLayers, keys: []key{attentionBias, mlpBias},
		features: gated,
		defaults: `{"num_key_value_heads": 4, "max_position_embeddings": 32768, "rope_theta": 2000000.0, "tie_word_embeddings": true,
			"no_rope_layer_interval": 4, "bos_token_id": 128000, "eos_token_id": 128001, "pad_token_id": 128004}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"ministral": {
		architecture: "MinistralForCausalLM", names: llamaNames, features: gated, windows: typedWindows,
		defaults: `{"num_key_value_heads": 8, "max_position_embeddings": 131072, "sliding_window": 4096, "bos_token_id": 1, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"ministral3": {
		architecture: "Ministral3ForCausalLM", names: llamaNames, features: gated, windows: allWindows,
		defaults: `{"num_key_value_heads": 8, "head_dim": 128, "max_position_embeddings": 262144, "rms_norm_eps": 1e-5,
			"rope_parameters": {"rope_type": "yarn", "rope_theta": 1000000.0, "factor": 16.0, "original_max_position_embeddings": 16384,
				"mscale": 1.0, "mscale_all_dim": 1.0, "llama_4_scaling_beta": 0.1},
			"bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 11}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"gemma2": {
		architecture: "Gemma2ForCausalLM", names: gemmaNames, windows: typedWindows,
		keys:       []key{attentionBias, queryScalar, attentionCap, logitCap},
		features:   gated.with(func(f *Features) { f.Act, f.NormPlusOne, f.ScaledEmbedding = GELUTanh, true, true }),
		keyAliases: map[string]string{"hidden_act": "hidden_activation"},
		defaults: `{"num_key_value_heads": 4, "head_dim": 256, "max_position_embeddings": 8192, "query_pre_attn_scalar": 256, "tie_word_embeddings": true,
			"attn_logit_softcapping": 50.0, "final_logit_softcapping": 30.0, "sliding_window": 4096, "sliding_window_pattern": 2,
			"bos_token_id": 2, "eos_token_id": 1, "pad_token_id": 0}`,
		constant: map[string]string{"attention_dropout": "0.0", "hidden_act": `"gelu_pytorch_tanh"`},
	},
	"gemma3_text": {
		architecture: "Gemma3ForCausalLM", names: gemmaNames, windows: typedWindows, ropes: true,
		keys:       []key{attentionBias, queryScalar, attentionCap, logitCap},
		features:   gated.with(func(f *Features) { f.Act, f.NormPlusOne, f.ScaledEmbedding, f.QKNorm = GELUTanh, true, true, EachHead }),
		keyAliases: map[string]string{"hidden_act": "hidden_activation"},
		defaults: `{"num_key_value_heads": 4, "head_dim": 256, "max_position_embeddings": 131072, "query_pre_attn_scalar": 256, "tie_word_embeddings": true,
			"sliding_window": 4096, "sliding_window_pattern": 6, "rope_theta": 1000000.0, "rope_local_base_freq": 10000.0,
			"bos_token_id": 2, "eos_token_id": 1, "pad_token_id": 0}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"gemma4_text": gemma4, "gemma4_unified_text": gemma4Unified, "gpt_oss": gptOSS, "apertus": apertus,
	"phi3": {
		architecture: "Phi3ForCausalLM", windows: allWindows, keys: []key{rotaryShare},
		names:    llamaNames.renamed(modules{Query: "self_attn.qkv_proj", Inner: "mlp.gate_up_proj"}, Key, Value, Up),
		features: gated,
		defaults: `{"max_position_embeddings": 4096, "rms_norm_eps": 1e-5, "partial_rotary_factor": 1.0,
			"bos_token_id": 1, "eos_token_id": 32000, "pad_token_id": 32000}`,
		constant: map[string]string{"attention_dropout": "0.0", "embd_pdrop": "0.0", "resid_pdrop": "0.0"},
	},
	"olmo2": {
		architecture: "Olmo2ForCausalLM", keys: []key{attentionBias},
		names:    olmoNames,
		features: gated.with(func(f *Features) { f.NormExact, f.QKNorm = true, AllOfThem }),
		defaults: `{"max_position_embeddings": 2048, "rms_norm_eps": 1e-5, "eos_token_id": 50279, "pad_token_id": 1}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"olmo3": {
		architecture: "Olmo3ForCausalLM", names: olmoNames, keys: []key{attentionBias}, windows: typedWindows, ropes: true,
		features: gated.with(func(f *Features) { f.NormExact, f.QKNorm = true, AllOfThem }),
		defaults: `{"max_position_embeddings": 2048, "rms_norm_eps": 1e-5, "rope_theta": 500000.0, "sliding_window": 4096, "sliding_window_pattern": 4,
			"eos_token_id": 50279, "pad_token_id": 1}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"exaone4": {
		architecture: "Exaone4ForCausalLM", names: olmoNames, windows: typedWindows, rotation: windowOrAllLayers,
		features: gated.with(func(f *Features) { f.QKNorm = EachHead }),
		defaults: `{"num_key_value_heads": 32, "max_position_embeddings": 2048, "rms_norm_eps": 1e-5, "sliding_window": 4096, "sliding_window_pattern": 4,
			"bos_token_id": 0, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"hunyuan_v1_dense": {
		architecture: "HunYuanDenseV1ForCausalLM", keys: []key{attentionBias},
		names:    llamaNames.renamed(modules{QueryNorm: "self_attn.query_layernorm", KeyNorm: "self_attn.key_layernorm"}),
		features: gated.with(func(f *Features) { f.QKNorm, f.QKNormLast = EachHead, true }),
		defaults: `{"max_position_embeddings": 2048, "rms_norm_eps": 1e-5, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
		ignored: strings.Fields(`use_qk_norm use_rotary_pos_emb attention_head_dim norm_type org_vocab_size cla_share_factor dense_list pool_type class_num
			add_classification_head mask_init_id eod_token_id sep_token_id text_start_id text_end_id im_start_id im_end_id im_newline_id video_start_id video_end_id`),
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"ernie4_5": {
		architecture: "Ernie4_5ForCausalLM", names: llamaNames, keys: []key{allBiases},
		features: gated.with(func(f *Features) { f.Interleaved = true }),
		defaults: `{"num_key_value_heads": 2, "head_dim": 128, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "rope_theta": 500000.0,
			"tie_word_embeddings": true, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
	},
	"seed_oss": {
		architecture: "SeedOssForCausalLM", names: llamaNames, features: gated, keys: []key{queryBias, outputBias, mlpBias},
		defaults: `{"num_key_value_heads": 8, "head_dim": 128, "max_position_embeddings": 524288, "attention_bias": true,
			"bos_token_id": 0, "eos_token_id": 2, "pad_token_id": 1}`,
		constant: map[string]string{"attention_dropout": "0.0", "residual_dropout": "0.0"},
	},
	"qwen3_5_text": qwen35, "qwen3_5_moe_text": qwen35MoE, "lfm2": lfm2, "lfm3": lfm3, graniteHybridType: graniteHybrid, nemotronType: nemotron,
	"granite": {
		architecture: "GraniteForCausalLM", names: llamaNames, features: gated,
		keys: []key{attentionBias, mlpBias, embeddingMultiplier, residualMultiplier, attentionMultiplier, logitsScaling},
		defaults: `{"max_position_embeddings": 2048, "embedding_multiplier": 1.0, "residual_multiplier": 1.0, "attention_multiplier": 1.0, "logits_scaling": 1.0,
			"bos_token_id": 1, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"cohere2": {
		architecture: "Cohere2ForCausalLM", names: llamaNames.renamed(modules{}, MLPNorm), windows: typedWindows, rotation: windowLayers,
		keys:       []key{attentionBias, logitScale},
		features:   gated.with(func(f *Features) { f.LayerNorm, f.Parallel, f.Interleaved = true, true, true }),
		keyAliases: map[string]string{"rms_norm_eps": "layer_norm_eps"},
		defaults: `{"max_position_embeddings": 8192, "layer_norm_eps": 1e-5, "logit_scale": 0.0625, "tie_word_embeddings": true,
			"sliding_window": 4096, "sliding_window_pattern": 4, "bos_token_id": 5, "eos_token_id": 255001, "pad_token_id": 0}`,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"glm": {
		architecture: "GlmForCausalLM", keys: []key{queryBias, rotaryShare},
		names:    llamaNames.renamed(modules{Inner: "mlp.gate_up_proj"}, Up),
		features: gated.with(func(f *Features) { f.Interleaved = true }), defaults: glmDefaults,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"glm4": {
		architecture: "Glm4ForCausalLM", keys: []key{queryBias, rotaryShare},
		names:    llamaNames.renamed(modules{AttentionNormAfter: "post_self_attn_layernorm", MLPNormAfter: "post_mlp_layernorm", Inner: "mlp.gate_up_proj"}, Up),
		features: gated.with(func(f *Features) { f.Interleaved = true }), defaults: glmDefaults,
		constant: map[string]string{"attention_dropout": "0.0"},
	},
	"gpt_neox": {
		architecture: "GPTNeoXForCausalLM", manyHeads: true, keys: []key{attentionBias, parallelResidual, rotaryPart},
		names: names{
			embedding: "gpt_neox.embed_in", finalNorm: "gpt_neox.final_layer_norm", head: "embed_out", otherHead: "lm_head",
			layer: "gpt_neox.layers.%d.", byHead: true,
			modules: modules{AttentionNorm: "input_layernorm", Query: "attention.query_key_value", Output: "attention.dense",
				MLPNorm: "post_attention_layernorm", Inner: "mlp.dense_h_to_4h", Down: "mlp.dense_4h_to_h"},
		},
		features:   Features{LayerNorm: true, NormBias: true, Act: GELU, MLPBias: true},
		keyAliases: map[string]string{"rms_norm_eps": "layer_norm_eps", "rope_theta": "rotary_emb_base"},
		defaults: `{"max_position_embeddings": 2048, "layer_norm_eps": 1e-5, "attention_bias": true, "use_parallel_residual": true, "rotary_pct": 0.25,
			"bos_token_id": 0, "eos_token_id": 2}`,
		constant: map[string]string{"attention_dropout": "0.0", "hidden_dropout": "0.0"},
	},
	"gpt2": {
		architecture: "GPT2LMHeadModel", manyHeads: true,
		names: names{
			embedding: "transformer.wte", positions: "transformer.wpe", finalNorm: "transformer.ln_f", head: "lm_head",
			layer: "transformer.h.%d.", transposed: true,
			modules: modules{AttentionNorm: "ln_1", Query: "attn.c_attn", Output: "attn.c_proj", MLPNorm: "ln_2", Inner: "mlp.c_fc", Down: "mlp.c_proj"},
		},
		features: Features{LayerNorm: true, NormBias: true, LearnedPositions: true, Act: GELUTanh, AttentionBias: true, OutputBias: true, MLPBias: true, Tied: true},
		keyAliases: map[string]string{
			"num_hidden_layers": "n_layer", "hidden_size": "n_embd", "intermediate_size": "n_inner", "num_attention_heads": "n_head",
			"max_position_embeddings": "n_positions", "rms_norm_eps": "layer_norm_epsilon", "hidden_act": "activation_function",
		},
		defaults: `{"layer_norm_epsilon": 1e-5, "activation_function": "gelu_new", "tie_word_embeddings": true, "bos_token_id": 50256, "eos_token_id": 50256}`,
		constant: map[string]string{
			"attn_pdrop": "0.0", "embd_pdrop": "0.0", "resid_pdrop": "0.0",
			"scale_attn_weights": "true", "scale_attn_by_inverse_layer_idx": "false", "reorder_and_upcast_attn": "false",
		},
	},
}

const glmDefaults = `{"num_key_value_heads": 2, "head_dim": 128, "max_position_embeddings": 131072, "rms_norm_eps": 1.5625e-07, "attention_bias": true,
	"partial_rotary_factor": 0.5, "eos_token_id": [151329, 151336, 151338], "pad_token_id": 151329}`

// key is the family's own name for a key that most families call name.
func (c Config) key(name string) string {
	if alias, ok := families[c.Family].keyAliases[name]; ok {
		return alias
	}
	return name
}

// Supported lists the families that Parse resolves, sorted.
func Supported() []string { return sortedKeys(families) }

// fused tells whether one matrix holds what other families have in two or three matrices.
func (n names) fused(r Role) bool { return n.modules[r+1] == "" }

// trunk is the prefix of the names of all tensors but the head's.
func (n names) trunk() string { return n.embedding[:strings.IndexByte(n.embedding, '.')+1] }

// Of is a configuration with the features that all models of a family have, and no sizes. For an unknown family it
// is empty.
func Of(family string) Config {
	return Config{Family: family, Features: families[family].features}
}

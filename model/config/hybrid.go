package config

import "strings"

// This file has the families in which some layers have a recurrent mixer in place of attention.

// hybrid says how a family describes its recurrent mixer. The zero value stands for a family with attention in every layer.
type hybrid struct {
	mixer   Mixer
	modules modules
	// layerTypes are the mixer's names in layer_types; an export has the first. attention is what it calls the other layers.
	layerTypes []string
	attention  string
	// The keys of the fields of [Linear]; "" where the family has none.
	heads, keyHeads, keyDim, valueDim, taps, convBias, bias string
	// renamed maps other names of keys to those that are read. Where a file has both, the other name counts, as in transformers.
	renamed map[string]string
	// only are keys with the one value, as JSON, that is computed.
	only map[string]string
	// oneBlock: a layer has a mixer or an MLP, never both.
	oneBlock bool
}

const (
	graniteHybridType = "granitemoehybrid"
	nemotronType      = "nemotron_h"
)

var qwenHybrid = hybrid{
	mixer: GatedDeltaNet, layerTypes: []string{"linear_attention"}, attention: "full_attention",
	modules: modules{Query: "linear_attn.in_proj_qkv", Key: "linear_attn.in_proj_z", Value: "linear_attn.in_proj_b", Gate: "linear_attn.in_proj_a",
		Output: "linear_attn.out_proj", Conv: "linear_attn.conv1d", MixerNorm: "linear_attn.norm", ALog: "linear_attn.A_log", StepBias: "linear_attn.dt_bias"},
	heads: "linear_num_value_heads", keyHeads: "linear_num_key_heads", keyDim: "linear_key_head_dim", valueDim: "linear_value_head_dim", taps: "linear_conv_kernel_dim",
	only: map[string]string{"attn_output_gate": "true", "output_gate_type": `"swish"`},
}

var (
	qwen35Features = gated.with(func(f *Features) { f.QKNorm, f.NormPlusOne, f.OutputGate = EachHead, true, QueryGate })
	qwen35Ignored  = strings.Fields("mamba_ssm_dtype mlp_only_layers mtp_num_hidden_layers mtp_use_dedicated_embeddings")
)

const qwen35Defaults = `"head_dim": 256, "max_position_embeddings": 32768, "partial_rotary_factor": 0.25, "full_attention_interval": 4, "linear_conv_kernel_dim": 4,
	"linear_key_head_dim": 128, "linear_value_head_dim": 128, "linear_num_key_heads": 16, "linear_num_value_heads": 32`

// asTextPart returns n for a model that transformers saves with the names that it had in a multimodal one.
func (n names) asTextPart() names {
	n.otherTrunk = LanguageTrunk
	return n
}

var qwen35 = family{
	architecture: "Qwen3_5ForCausalLM", names: llamaNames.asTextPart(), features: qwen35Features, hybrid: qwenHybrid, keys: []key{attentionBias, rotaryShare},
	defaults: `{"num_key_value_heads": 4, ` + qwen35Defaults + `}`, ignored: qwen35Ignored, constant: map[string]string{"attention_dropout": "0.0"},
}

var qwen35MoE = family{
	architecture: "Qwen3_5MoeForCausalLM", names: qwen2MoE.names.asTextPart(), hybrid: qwenHybrid, mixture: mixture{dense: neverDense}, constant: withoutRouterLoss,
	features:   qwen35Features.with(func(f *Features) { f.ExpertsNormed = true }),
	keys:       []key{attentionBias, rotaryShare, experts, tokenExperts, expertMLP, sharedMLP},
	keyAliases: map[string]string{"intermediate_size": "shared_expert_intermediate_size"},
	defaults: `{"num_key_value_heads": 2, "num_experts": 256, "num_experts_per_tok": 8, "moe_intermediate_size": 512, "shared_expert_intermediate_size": 512, ` +
		qwen35Defaults + `}`,
	ignored: append([]string{"intermediate_size"}, qwen35Ignored...),
}

var lfmHybrid = hybrid{
	mixer: ShortConv, layerTypes: []string{"conv"}, attention: "full_attention", taps: "conv_L_cache", convBias: "conv_bias", bias: "conv_bias",
	modules: modules{Query: "conv.in_proj", Output: "conv.out_proj", Conv: "conv.conv"},
	renamed: map[string]string{"block_ff_dim": "intermediate_size", "tie_embedding": "tie_word_embeddings"},
}

var lfm3Hybrid = hybrid{
	mixer: ShortConv, layerTypes: []string{"conv"}, attention: "full_attention", taps: "conv_L_cache", convBias: "conv_bias", bias: "conv_bias",
	modules: lfmHybrid.modules,
	renamed: map[string]string{"rms_norm_eps": "norm_eps"},
	only:    map[string]string{"use_sandwich_norm": "true", "use_attention_gate": "true"},
}

var lfmNames = names{
	embedding: "model.embed_tokens", finalNorm: "model.embedding_norm", head: "lm_head", layer: "model.layers.%d.",
	modules: llamaNames.renamed(modules{AttentionNorm: "operator_norm", MLPNorm: "ffn_norm", Inner: "feed_forward.w1", Up: "feed_forward.w3", Down: "feed_forward.w2"}).modules,
}

var lfm2 = family{
	architecture: "Lfm2ForCausalLM", hybrid: lfmHybrid, features: gated.with(func(f *Features) { f.QKNorm = EachHead }),
	names:      lfmNames.renamed(modules{QueryNorm: "self_attn.q_layernorm", KeyNorm: "self_attn.k_layernorm", Output: "self_attn.out_proj"}),
	keyAliases: map[string]string{"rms_norm_eps": "norm_eps"},
	defaults: `{"num_key_value_heads": 8, "max_position_embeddings": 128000, "norm_eps": 1e-5, "rope_theta": 1000000.0, "tie_word_embeddings": true, "conv_L_cache": 3,
		"block_auto_adjust_ff_dim": true, "block_ffn_dim_multiplier": 1.0, "block_multiple_of": 256, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
	ignored: strings.Fields(`hidden_act block_dim block_mlp_init_scale block_norm_eps block_out_init_scale block_use_swiglu block_use_xavier_init
		conv_dim conv_dim_out conv_use_xavier_init num_heads use_pos_enc theta`),
	constant: map[string]string{"block_auto_adjust_ff_dim": "false", "block_ffn_dim_multiplier": "1.0", "block_multiple_of": "256"}, // llama.cpp's converter needs all three
}

var lfm3 = family{
	architecture: "Lfm3ForCausalLM", hybrid: lfm3Hybrid, windows: typedWindows, ropes: true, keys: []key{attentionBias},
	features:   gated.with(func(f *Features) { f.QKNorm, f.OutputGate = EachHead, HeadGate }),
	names:      lfmNames.renamed(modules{Gate: "self_attn.gate_proj", AttentionNormAfter: "post_operator_norm", MLPNormAfter: "post_ffn_norm"}),
	keyAliases: map[string]string{"rms_norm_eps": "norm_eps"},
	defaults: `{"num_key_value_heads": 4, "head_dim": 128, "max_position_embeddings": 128000, "norm_eps": 1e-5, "tie_word_embeddings": true, "conv_L_cache": 7,
		"sliding_window": 256, "rope_parameters": {"sliding_attention": {"rope_theta": 10000.0},
			"full_attention": {"rope_type": "proportional", "partial_rotary_factor": 0.5, "rope_theta": 1000000.0}},
		"bos_token_id": 124894, "eos_token_id": 124900, "pad_token_id": 124893}`,
	ignored:  []string{"hidden_act"},
	constant: map[string]string{"attention_dropout": "0.0"},
}

// mambaModules are the names of a Mamba-2 mixer's modules.
func mambaModules(block string) modules {
	return modules{Query: block + "in_proj", Output: block + "out_proj", Conv: block + "conv1d", MixerNorm: block + "norm",
		ALog: block + "A_log", StepBias: block + "dt_bias", Skip: block + "D"}
}

var graniteHybrid = family{
	architecture: "GraniteMoeHybridForCausalLM", features: gated, rotation: allOrNoLayers,
	names: llamaNames.renamed(modules{Inner: "shared_mlp.input_linear", Down: "shared_mlp.output_linear"}, Up).withGraniteExperts(),
	keys: []key{attentionBias, embeddingMultiplier, residualMultiplier, attentionMultiplier, logitsScaling,
		{otherExperts, experts.fields}, tokenExperts, {"intermediate_size", expertMLP.fields}},
	keyAliases: map[string]string{"intermediate_size": "shared_intermediate_size"},
	mixture:    mixture{dense: neverDense, optional: true, sharedIsMLP: true, normed: true},
	hybrid: hybrid{mixer: Mamba2, modules: mambaModules("mamba."), layerTypes: []string{"mamba", "linear_attention"}, attention: "attention",
		heads: "mamba_n_heads", keyHeads: "mamba_n_groups", keyDim: "mamba_d_state", valueDim: "mamba_d_head", taps: "mamba_d_conv",
		convBias: "mamba_conv_bias", bias: "mamba_proj_bias"},
	defaults: `{"max_position_embeddings": 2048, "embedding_multiplier": 1.0, "residual_multiplier": 1.0, "attention_multiplier": 1.0, "logits_scaling": 1.0,
		"num_experts_per_tok": 2, "mamba_n_heads": 128, "mamba_n_groups": 1, "mamba_d_state": 256, "mamba_d_conv": 4, "mamba_expand": 2, "mamba_conv_bias": true,
		"bos_token_id": 1, "eos_token_id": 2}`,
	ignored:  strings.Fields("router_aux_loss_coef normalization_function init_method mamba_chunk_size"),
	constant: map[string]string{"attention_dropout": "0.0"},
}

var nemotron = family{
	architecture: "NemotronHForCausalLM", rotation: allOrNoLayers,
	features: Features{Act: ReLU2, NormExact: true, Routing: Routing{Sigmoid: true}},
	names: names{
		embedding: "backbone.embeddings", finalNorm: "backbone.norm_f", head: "lm_head", layer: "backbone.layers.%d.", otherTrunk: "model.",
		modules: modules{AttentionNorm: "norm", Query: "mixer.q_proj", Key: "mixer.k_proj", Value: "mixer.v_proj", Output: "mixer.o_proj",
			MLPNorm: "norm", Inner: "mixer.up_proj", Down: "mixer.down_proj",
			Router: "mixer.gate", CorrectionBias: "mixer.gate", ExpertInner: "mixer.experts.%d.up_proj", ExpertDown: "mixer.experts.%d.down_proj"},
		shared: modules{Inner: "mixer.shared_experts.up_proj", Down: "mixer.shared_experts.down_proj"},
	},
	keys:       []key{routedExperts, tokenExperts, expertMLP, expertsNormed, routedScale, {"moe_shared_expert_intermediate_size", sharedMLP.fields}},
	keyAliases: map[string]string{"rms_norm_eps": "layer_norm_epsilon", "hidden_act": "mlp_hidden_act"},
	mixture:    mixture{dense: blockKinds, optional: true, groups: alwaysGroups, predicts: true, only: map[string]string{"moe_latent_size": "null"}},
	hybrid: hybrid{mixer: Mamba2, modules: mambaModules("mixer."), oneBlock: true,
		heads: "mamba_num_heads", keyHeads: "n_groups", keyDim: "ssm_state_size", valueDim: "mamba_head_dim", taps: "conv_kernel", convBias: "use_conv_bias", bias: "use_bias",
		renamed: map[string]string{"mamba_n_groups": "n_groups", "mamba_d_conv": "conv_kernel", "mamba_conv_bias": "use_conv_bias", "mamba_dt_min": "time_step_min",
			"attention_head_dim": "head_dim", "layer_types": "layers_block_type"},
		only: map[string]string{"mamba_hidden_act": `"silu"`}},
	defaults: `{"num_key_value_heads": 8, "head_dim": 128, "max_position_embeddings": 4096, "layer_norm_epsilon": 1e-5, "intermediate_size": 21504,
		"mamba_num_heads": 128, "mamba_head_dim": 64, "ssm_state_size": 128, "n_groups": 8, "conv_kernel": 4, "use_conv_bias": true, "time_step_min": 0.001,
		"n_routed_experts": 8, "num_experts_per_tok": 2, "moe_intermediate_size": 7688, "moe_shared_expert_intermediate_size": 7688, "norm_topk_prob": true,
		"routed_scaling_factor": 1.0, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
	ignored: strings.Fields(`position_embedding_type partial_rotary_factor rope_scaling rope_parameters rms_norm_eps norm_eps num_logits_to_keep use_mamba_kernels expand chunk_size
		time_step_max time_step_floor time_step_rank time_step_limit mamba_proj_bias mamba_ssm_cache_dtype n_shared_experts moe_shared_expert_overlap
		mtp_layers_block_type mtp_hybrid_override_pattern residual_in_fp32 rescale_prenorm_residual`),
	constant: map[string]string{"attention_dropout": "0.0"},
}

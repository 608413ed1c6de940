package config

import "strings"

// This file has the families whose mixtures of experts are more than Mixtral's.

var (
	routedExperts = key{"n_routed_experts", experts.fields}
	routedScale   = key{"routed_scaling_factor", func(f *Features) []any { return []any{&f.RoutedScale} }}
	sharedMLP     = key{"shared_expert_intermediate_size", func(f *Features) []any { return []any{&f.SharedMLP} }}
	headNorms     = key{"use_qk_norm", func(f *Features) []any { return []any{&f.QKNorm} }}
)

// withShared returns n with the name of the module that holds the shared expert's matrices.
func (n names) withShared(module string) names {
	n.shared = modules{Inner: module + ".gate_proj", Up: module + ".up_proj", Down: module + ".down_proj"}
	return n
}

// withStacks returns n with the names of stacks.
func (n names) withStacks(stacks stackNames) names {
	n.stacks = stacks
	return n
}

// withGraniteExperts returns n with Granite's experts, which files have as stacks only.
func (n names) withGraniteExperts() names {
	const block = "block_sparse_moe."
	return n.renamed(modules{Router: block + "router.layer", ExpertInner: block + "experts.%d.gate_proj", ExpertUp: block + "experts.%d.up_proj", ExpertDown: block + "experts.%d.down_proj"}).
		withStacks(stackNames{inner: block + "input_linear.weight", down: block + "output_linear.weight", always: true})
}

// deepseekExperts are the names of DeepSeek's mixtures since V3, and of GLM's.
var deepseekExperts = qwenExperts.renamed(modules{CorrectionBias: "mlp.gate"}).withShared("mlp.shared_experts")

// noauxMixture is how they are described. The name is DeepSeek's: a correction bias balances the experts, and no auxiliary loss.
var noauxMixture = mixture{dense: firstDense, sharedCount: "n_shared_experts", groups: alwaysGroups, predicts: true,
	only: map[string]string{"topk_method": `"noaux_tc"`, "scoring_func": `"sigmoid"`, "moe_layer_freq": "1"}}

var withoutRouterLoss = map[string]string{"attention_dropout": "0.0", "output_router_logits": "false"}

var qwen2MoE = family{
	architecture: "Qwen2MoeForCausalLM", features: gated,
	names:   qwenExperts.renamed(modules{SharedGate: "mlp.shared_expert_gate"}).withShared("mlp.shared_expert"),
	keys:    []key{{"qkv_bias", queryBias.fields}, experts, tokenExperts, expertMLP, expertsNormed, sharedMLP},
	mixture: mixture{only: map[string]string{"use_sliding_window": "false"}},
	defaults: `{"num_key_value_heads": 16, "max_position_embeddings": 32768, "qkv_bias": true,
		"num_experts": 60, "num_experts_per_tok": 4, "moe_intermediate_size": 1408, "shared_expert_intermediate_size": 5632}`,
	constant: map[string]string{"attention_dropout": "0.0", "decoder_sparse_step": "1", "output_router_logits": "false"},
}

var glm4MoE = family{
	architecture: "Glm4MoeForCausalLM", names: deepseekExperts, mixture: noauxMixture, constant: withoutRouterLoss,
	keys:     []key{queryBias, headNorms, rotaryShare, routedExperts, tokenExperts, expertMLP, expertsNormed, routedScale},
	features: gated.with(func(f *Features) { f.Sigmoid = true }),
	defaults: `{"num_key_value_heads": 8, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "partial_rotary_factor": 0.5, "n_routed_experts": 128,
		"num_experts_per_tok": 8, "moe_intermediate_size": 1408, "n_shared_experts": 1, "first_k_dense_replace": 1, "norm_topk_prob": true, "routed_scaling_factor": 1.0}`,
}

var ernieMoE = family{
	architecture: "Ernie4_5_MoeForCausalLM", constant: map[string]string{"output_router_logits": "false"},
	names:    qwenExperts.renamed(modules{CorrectionBias: "mlp.moe_statics"}).withShared("mlp.shared_experts"),
	keys:     []key{{"moe_num_experts", experts.fields}, {"moe_k", tokenExperts.fields}, expertMLP},
	features: gated.with(func(f *Features) { f.Interleaved, f.ExpertsNormed = true, true }),
	mixture:  mixture{dense: sparseRange, sharedCount: "moe_num_shared_experts", predicts: true, only: map[string]string{"use_bias": "false"}},
	defaults: `{"num_key_value_heads": 4, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "rope_theta": 500000.0, "tie_word_embeddings": true,
		"moe_num_experts": 64, "moe_k": 6, "moe_intermediate_size": 1536, "moe_num_shared_experts": 2, "moe_layer_start_index": 1,
		"bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
	ignored: strings.Fields("moe_norm_min moe_capacity moe_gate moe_use_aux_free"),
}

var hunyuanMoE = family{
	architecture: "HunYuanMoEV1ForCausalLM", keys: []key{attentionBias, experts, {"moe_topk", tokenExperts.fields}}, constant: withoutRouterLoss,
	names:    qwenExperts.renamed(modules{Router: "mlp.gate.wg", QueryNorm: "self_attn.query_layernorm", KeyNorm: "self_attn.key_layernorm"}).withShared("mlp.shared_mlp"),
	features: gated.with(func(f *Features) { f.QKNorm, f.QKNormLast, f.ExpertsNormed = EachHead, true, true }),
	mixture: mixture{oneShared: true, lists: []string{"num_experts", "moe_topk", "num_shared_expert"},
		only: map[string]string{"num_shared_expert": "1", "use_mixed_mlp_moe": "true", "use_cla": "false"}},
	defaults: `{"max_position_embeddings": 2048, "rms_norm_eps": 1e-5, "num_experts": 1, "moe_topk": 1, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0}`,
	ignored: strings.Fields(`use_qk_norm use_rotary_pos_emb attention_head_dim norm_type org_vocab_size cla_share_factor dense_list pool_type class_num
		add_classification_head mask_init_id eod_token_id sep_token_id text_start_id text_end_id im_start_id im_end_id im_newline_id video_start_id video_end_id
		moe_intermediate_size moe_drop_tokens moe_layer_num_skipped moe_random_routing_dropped_token norm_topk_prob routed_scaling_factor group_limited_greedy use_mla`),
}

var graniteMoE = family{
	architecture: "GraniteMoeForCausalLM", names: llamaNames.withGraniteExperts(), constant: withoutRouterLoss,
	keys:     []key{attentionBias, embeddingMultiplier, residualMultiplier, attentionMultiplier, logitsScaling, {otherExperts, experts.fields}, tokenExperts},
	features: gated.with(func(f *Features) { f.ExpertsNormed = true }),
	defaults: `{"max_position_embeddings": 2048, "embedding_multiplier": 1.0, "residual_multiplier": 1.0, "attention_multiplier": 1.0, "logits_scaling": 1.0,
		"num_local_experts": 8, "num_experts_per_tok": 2, "bos_token_id": 1, "eos_token_id": 2}`,
}

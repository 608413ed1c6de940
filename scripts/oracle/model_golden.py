"""Golden numbers for package model: logits, every gradient tensor and ten AdamW losses of tiny, loud models.

Usage: model_golden.py [OUT [NAME...]]      (OUT defaults to model/testdata/parity, NAME to all of them)

Loud: weights are spread so widely (std 0.15, norms U(0.5, 1.5), biases std 0.2) that a wrong epsilon, window, base or
bias changes logits by far more than the tests allow. Weights are drawn by integer arithmetic (splitmix64, sums of twelve
16-bit numbers) and rounded to bf16, so that the Go tests draw the very same ones and only results are stored.
NAME.json holds the configuration, the ten losses and where each tensor stands in NAME.bin (fp32 or int32, little-endian).
Everything runs in fp32 on one thread with the eager attention of transformers, documents packed by an additive mask.
"""
import copy, json, os, sys
import numpy as np, torch, torch.nn.functional as F
from transformers import AutoConfig, AutoModelForCausalLM, AutoModelForImageTextToText
from transformers.pytorch_utils import Conv1D

OUT = sys.argv[1] if len(sys.argv) > 1 else os.path.join(os.path.dirname(__file__), "../../model/testdata/parity")
torch.set_num_threads(1)
MASK = (1 << 64) - 1

COMMON = dict(initializer_range=0.02, hidden_act="silu", bos_token_id=1, eos_token_id=2, num_hidden_layers=3)
GPT2 = dict(model_type="gpt2", architectures=["GPT2LMHeadModel"], n_layer=3, n_positions=64, layer_norm_epsilon=1e-3,
    initializer_range=0.02, bos_token_id=1, eos_token_id=2)
GEMMA = dict(COMMON, hidden_act="gelu_pytorch_tanh", hidden_activation="gelu_pytorch_tanh", rms_norm_eps=1e-3, max_position_embeddings=64,
    tie_word_embeddings=True, attention_bias=False, pad_token_id=0)
GLM = dict(COMMON, vocab_size=48, hidden_size=38, intermediate_size=42, num_attention_heads=4, num_key_value_heads=2, head_dim=12,
    partial_rotary_factor=0.5, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64, tie_word_embeddings=False, pad_token_id=0)
NEOX = dict(COMMON, model_type="gpt_neox", architectures=["GPTNeoXForCausalLM"], layer_norm_eps=1e-3, rotary_emb_base=10000,
    max_position_embeddings=64, tie_word_embeddings=False)
SMALL = dict(COMMON, num_hidden_layers=2, vocab_size=47, hidden_size=32, intermediate_size=37, num_attention_heads=4, num_key_value_heads=2, head_dim=10,
    rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64, pad_token_id=0)
MIXTURE = dict(SMALL, hidden_size=24, intermediate_size=21, num_attention_heads=2, num_key_value_heads=1, head_dim=None)
LATENT = dict(MIXTURE, num_attention_heads=3, num_key_value_heads=3, q_lora_rank=11, kv_lora_rank=8, qk_nope_head_dim=6, qk_rope_head_dim=4,
    n_routed_experts=4, num_experts_per_tok=2, moe_intermediate_size=9, first_k_dense_replace=1)
LLAMA4 = dict(model_type="llama4_text", head_dim=10, intermediate_size=11, intermediate_size_mlp=21, num_local_experts=3, interleave_moe_layer_step=2,
    no_rope_layers=[1, 0], attention_chunk_size=64, floor_scale=6, attn_scale=0.4)
DELTA_NET = dict(layer_types=["linear_attention", "full_attention"], head_dim=12, linear_num_key_heads=2, linear_num_value_heads=4, linear_key_head_dim=7,
    linear_value_head_dim=5, rope_parameters=dict(rope_type="default", rope_theta=10000.0, partial_rotary_factor=0.5, mrope_section=[1, 1, 1], mrope_interleaved=True))
QWEN_EXPERTS = dict(num_experts=3, num_experts_per_tok=2, moe_intermediate_size=7, shared_expert_intermediate_size=11)
GRANITE_H = dict(MIXTURE, model_type="granitemoehybrid", architectures=["GraniteMoeHybridForCausalLM"], layer_types=["mamba", "attention"], mamba_n_heads=6,
    mamba_d_state=7, mamba_chunk_size=16, shared_intermediate_size=19, position_embedding_type="nope", tie_word_embeddings=True, embedding_multiplier=3.0,
    residual_multiplier=0.5, attention_multiplier=0.4, logits_scaling=0.75)
NEMOTRON = dict(model_type="nemotron_h", architectures=["NemotronHForCausalLM"], vocab_size=47, hidden_size=24, intermediate_size=21, num_attention_heads=2,
    num_key_value_heads=1, head_dim=10, layer_norm_epsilon=1e-3, max_position_embeddings=64, mamba_num_heads=6, mamba_head_dim=5, ssm_state_size=7, n_groups=2,
    chunk_size=16, time_step_min=0.4)
GEMMA4 = dict(SMALL, model_type="gemma4_text", architectures=["Gemma4ForCausalLM"], hidden_act="gelu_pytorch_tanh", hidden_size=24, intermediate_size=19,
    rms_norm_eps=0.9,  # or scores, which have no 1/√D, would be so large that rounding decides between keys
    head_dim=6, global_head_dim=12, sliding_window=7, layer_types=["sliding_attention", "full_attention"], hidden_size_per_layer_input=0, rope_theta=None,
    rope_parameters=dict(sliding_attention=dict(rope_type="default", rope_theta=300.0),
        full_attention=dict(rope_type="proportional", partial_rotary_factor=0.5, rope_theta=50.0)))
MODELS = {
    "llama-tied-gqa": dict(COMMON, model_type="llama", architectures=["LlamaForCausalLM"], vocab_size=67, hidden_size=39,
        intermediate_size=56, num_attention_heads=3, num_key_value_heads=1, head_dim=16, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, attention_bias=False, mlp_bias=False),
    "llama-untied-bias": dict(COMMON, model_type="llama", architectures=["LlamaForCausalLM"], vocab_size=61, hidden_size=36,
        intermediate_size=44, num_attention_heads=6, num_key_value_heads=3, head_dim=10, rms_norm_eps=1e-3, rope_theta=5000.0,
        max_position_embeddings=64, tie_word_embeddings=False, attention_bias=True, mlp_bias=True,
        rope_scaling=dict(rope_type="llama3", factor=8.0, low_freq_factor=1.0, high_freq_factor=4.0, original_max_position_embeddings=16)),
    "llama-mha-linear": dict(COMMON, model_type="llama", architectures=["LlamaForCausalLM"], vocab_size=70, hidden_size=35,
        intermediate_size=40, num_attention_heads=5, num_key_value_heads=5, head_dim=8, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, attention_bias=False, mlp_bias=False,
        rope_scaling=dict(rope_type="linear", factor=2.0)),
    "mistral-window": dict(COMMON, model_type="mistral", architectures=["MistralForCausalLM"], vocab_size=65, hidden_size=42,
        intermediate_size=48, num_attention_heads=6, num_key_value_heads=2, head_dim=8, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, sliding_window=7),
    "qwen2-yarn": dict(COMMON, model_type="qwen2", architectures=["Qwen2ForCausalLM"], vocab_size=71, hidden_size=36,
        intermediate_size=52, num_attention_heads=3, num_key_value_heads=1, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, use_sliding_window=False, max_window_layers=3, sliding_window=None,
        rope_scaling=dict(rope_type="yarn", factor=4.0, original_max_position_embeddings=16)),
    "qwen3": dict(COMMON, model_type="qwen3", architectures=["Qwen3ForCausalLM"], vocab_size=59, hidden_size=39,
        intermediate_size=50, num_attention_heads=6, num_key_value_heads=2, head_dim=10, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, attention_bias=False),
    "qwen3-window-bias": dict(COMMON, model_type="qwen3", architectures=["Qwen3ForCausalLM"], vocab_size=53, hidden_size=35,
        intermediate_size=45, num_attention_heads=4, num_key_value_heads=4, head_dim=14, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, attention_bias=True, use_sliding_window=True, sliding_window=9,
        layer_types=["full_attention", "sliding_attention", "full_attention"]),
    # With these vocabularies no token is as near to another expert as bf16 rounds.
    "qwen3-moe": dict(COMMON, model_type="qwen3_moe", architectures=["Qwen3MoeForCausalLM"], vocab_size=157, hidden_size=35,
        intermediate_size=43, moe_intermediate_size=21, num_experts=5, num_experts_per_tok=2, norm_topk_prob=True, decoder_sparse_step=1,
        mlp_only_layers=[1], num_attention_heads=4, num_key_value_heads=2, head_dim=10, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, attention_bias=False),
    "qwen3-moe-window": dict(COMMON, model_type="qwen3_moe", architectures=["Qwen3MoeForCausalLM"], vocab_size=172, hidden_size=38,
        intermediate_size=41, moe_intermediate_size=19, num_experts=7, num_experts_per_tok=3, norm_topk_prob=False, decoder_sparse_step=2,
        mlp_only_layers=[], num_attention_heads=3, num_key_value_heads=1, head_dim=12, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, attention_bias=True, use_sliding_window=True, sliding_window=9),
    "mixtral": dict(COMMON, model_type="mixtral", architectures=["MixtralForCausalLM"], num_hidden_layers=2, vocab_size=85, hidden_size=36, intermediate_size=23,
        num_local_experts=4, num_experts_per_tok=2, num_attention_heads=4, num_key_value_heads=2, head_dim=10, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, sliding_window=None),
    "olmoe": dict(COMMON, model_type="olmoe", architectures=["OlmoeForCausalLM"], num_hidden_layers=2, vocab_size=48, hidden_size=40, intermediate_size=17,
        num_experts=5, num_experts_per_tok=2, norm_topk_prob=False, num_attention_heads=4, num_key_value_heads=2, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, attention_bias=False, pad_token_id=0),
    "qwen2-moe": dict(MIXTURE, model_type="qwen2_moe", architectures=["Qwen2MoeForCausalLM"], vocab_size=114, num_experts=4, num_experts_per_tok=2,
        moe_intermediate_size=11, shared_expert_intermediate_size=26),
    "glm4-moe": dict(MIXTURE, model_type="glm4_moe", architectures=["Glm4MoeForCausalLM"], vocab_size=39, n_routed_experts=6, num_experts_per_tok=2,
        moe_intermediate_size=9, n_shared_experts=2, n_group=3, topk_group=2, routed_scaling_factor=2.5, head_dim=12, attention_bias=True, use_qk_norm=True),
    "ernie4_5-moe": dict(MIXTURE, model_type="ernie4_5_moe", architectures=["Ernie4_5_MoeForCausalLM"], vocab_size=44, moe_num_experts=4, moe_k=2,
        moe_intermediate_size=9),
    "hunyuan-moe": dict(MIXTURE, model_type="hunyuan_v1_moe", architectures=["HunYuanMoEV1ForCausalLM"], vocab_size=58, num_experts=3, moe_topk=[2, 2],
        intermediate_size=13, head_dim=10, rope_scaling=dict(type="dynamic", alpha=50.0, factor=1.0)),
    "granite-moe": dict(MIXTURE, model_type="granitemoe", architectures=["GraniteMoeForCausalLM"], vocab_size=89, num_local_experts=3, num_experts_per_tok=2,
        intermediate_size=13, tie_word_embeddings=True, embedding_multiplier=3.0, residual_multiplier=0.22, attention_multiplier=0.4, logits_scaling=0.75),
    "deepseek-v2": dict(LATENT, model_type="deepseek_v2", architectures=["DeepseekV2ForCausalLM"], vocab_size=83, q_lora_rank=None, v_head_dim=6,
        n_routed_experts=6, n_group=3, topk_group=1, topk_method="group_limited_greedy", routed_scaling_factor=3.0, n_shared_experts=2,
        rope_scaling=dict(type="yarn", factor=4.0, original_max_position_embeddings=16, mscale=0.707, mscale_all_dim=0.707)),
    "deepseek-v3": dict(LATENT, model_type="deepseek_v3", architectures=["DeepseekV3ForCausalLM"], vocab_size=65, v_head_dim=7, n_group=2, topk_group=1,
        rope_scaling=dict(type="yarn", factor=4.0, original_max_position_embeddings=16, mscale=1.0, mscale_all_dim=1.0)),
    "glm4-moe-lite": dict(LATENT, model_type="glm4_moe_lite", architectures=["Glm4MoeLiteForCausalLM"], vocab_size=49, v_head_dim=10, rope_interleave=False),
    "llama4": dict(MIXTURE, **LLAMA4, architectures=["Llama4ForCausalLM"], vocab_size=40),
    "smollm3": dict(COMMON, model_type="smollm3", architectures=["SmolLM3ForCausalLM"], vocab_size=55, hidden_size=37,
        intermediate_size=47, num_attention_heads=4, num_key_value_heads=2, head_dim=12, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=True, attention_bias=False, mlp_bias=False, no_rope_layers=[1, 0, 1],
        pad_token_id=None, use_sliding_window=False),
    "ministral": dict(COMMON, model_type="ministral", architectures=["MinistralForCausalLM"], vocab_size=51, hidden_size=39,
        intermediate_size=43, num_attention_heads=4, num_key_value_heads=2, head_dim=10, rms_norm_eps=1e-3, rope_theta=10000.0,
        max_position_embeddings=64, tie_word_embeddings=False, sliding_window=8,
        layer_types=["full_attention", "sliding_attention", "sliding_attention"]),
    "gemma2": dict(GEMMA, model_type="gemma2", architectures=["Gemma2ForCausalLM"], vocab_size=54, hidden_size=36,
        intermediate_size=44, num_attention_heads=4, num_key_value_heads=2, head_dim=14, query_pre_attn_scalar=11,
        sliding_window=9, attn_logit_softcapping=2.5, final_logit_softcapping=2.0, rope_theta=10000.0),
    "gemma3": dict(GEMMA, model_type="gemma3_text", architectures=["Gemma3ForCausalLM"], vocab_size=50, hidden_size=36,
        intermediate_size=46, num_attention_heads=4, num_key_value_heads=1, head_dim=12, query_pre_attn_scalar=17,
        sliding_window=7, layer_types=["sliding_attention", "full_attention", "sliding_attention"],
        rope_theta=50000.0, rope_local_base_freq=300.0, rope_scaling=dict(rope_type="linear", factor=8.0)),
    "gemma4-e2b": dict(GEMMA4, num_hidden_layers=6, layer_types=["sliding_attention", "sliding_attention", "full_attention", "sliding_attention"] + 2 * ["full_attention"],
        num_kv_shared_layers=3, use_double_wide_mlp=True, hidden_size_per_layer_input=5, vocab_size_per_layer_input=47, num_attention_heads=2, num_key_value_heads=1,
        final_logit_softcapping=2.0),
    "gemma4-moe": dict(GEMMA4, vocab_size=60, attention_k_eq_v=True, num_global_key_value_heads=1, enable_moe_block=True, num_experts=4, top_k_experts=2, moe_intermediate_size=9),
    "gemma4-unified": dict(GEMMA4, model_type="gemma4_unified_text", architectures=["Gemma4UnifiedForCausalLM"], attention_k_eq_v=True,
        num_global_key_value_heads=1, attention_bias=True, tie_word_embeddings=False),
    "gpt-oss": dict(SMALL, vocab_size=59, model_type="gpt_oss", architectures=["GptOssForCausalLM"], hidden_size=24, intermediate_size=11, num_local_experts=4, num_experts_per_tok=2,
        sliding_window=7, swiglu_limit=1.25, rope_scaling=dict(rope_type="yarn", factor=4.0, truncate=False, original_max_position_embeddings=16)),
    "apertus": dict(SMALL, model_type="apertus", architectures=["ApertusForCausalLM"], hidden_act="xielu", head_dim=None,
        rope_scaling=dict(rope_type="llama3", factor=8.0, low_freq_factor=1.0, high_freq_factor=4.0, original_max_position_embeddings=16)),
    "phi3": dict(COMMON, model_type="phi3", architectures=["Phi3ForCausalLM"], vocab_size=56, hidden_size=40, intermediate_size=42,
        num_attention_heads=4, num_key_value_heads=2, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64,
        original_max_position_embeddings=64, tie_word_embeddings=False, sliding_window=21, pad_token_id=0),
    "phi4-mini": dict(COMMON, model_type="phi3", architectures=["Phi3ForCausalLM"], vocab_size=52, hidden_size=48, intermediate_size=37,
        num_attention_heads=3, num_key_value_heads=1, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=256,
        original_max_position_embeddings=64, tie_word_embeddings=True, sliding_window=None, pad_token_id=0, partial_rotary_factor=0.75,
        rope_scaling=dict(type="longrope", short_factor=[1.0, 1.1, 1.3, 1.5, 2.0, 2.5], long_factor=[1.0, 2.0, 4.0, 8.0, 16.0, 32.0])),
    "phi3-long": dict(COMMON, model_type="phi3", architectures=["Phi3ForCausalLM"], vocab_size=52, hidden_size=32, intermediate_size=37,
        num_attention_heads=4, num_key_value_heads=1, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=256,
        original_max_position_embeddings=16, tie_word_embeddings=False, sliding_window=None, pad_token_id=0,
        rope_scaling=dict(type="longrope", short_factor=[1.0, 1.1, 1.3, 1.5], long_factor=[1.0, 2.0, 4.0, 8.0])),
    "olmo2": dict(COMMON, model_type="olmo2", architectures=["Olmo2ForCausalLM"], vocab_size=57, hidden_size=36, intermediate_size=41,
        num_attention_heads=6, num_key_value_heads=2, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64,
        tie_word_embeddings=False, attention_bias=False, pad_token_id=0),
    "granite": dict(COMMON, model_type="granite", architectures=["GraniteForCausalLM"], vocab_size=58, hidden_size=36, intermediate_size=47,
        num_attention_heads=3, num_key_value_heads=1, rms_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64,
        tie_word_embeddings=True, attention_bias=False, mlp_bias=False, embedding_multiplier=3.0, residual_multiplier=0.22,
        attention_multiplier=0.4, logits_scaling=0.75),
    "cohere2": dict(COMMON, model_type="cohere2", architectures=["Cohere2ForCausalLM"], vocab_size=53, hidden_size=40, intermediate_size=45,
        num_attention_heads=5, num_key_value_heads=1, layer_norm_eps=1e-3, rope_theta=10000.0, max_position_embeddings=64,
        tie_word_embeddings=True, attention_bias=False, logit_scale=1.5, sliding_window=9, pad_token_id=0,
        layer_types=["sliding_attention", "full_attention", "sliding_attention"]),
    "glm": dict(GLM, model_type="glm", architectures=["GlmForCausalLM"], attention_bias=True),
    "glm4": dict(GLM, model_type="glm4", architectures=["Glm4ForCausalLM"], attention_bias=True),
    "neox": dict(NEOX, vocab_size=49, hidden_size=40, num_attention_heads=5, intermediate_size=51, rotary_pct=0.25, hidden_act="gelu"),
    "neox-in-turn": dict(NEOX, vocab_size=52, hidden_size=36, num_attention_heads=3, intermediate_size=47, rotary_pct=0.5, hidden_act="gelu_new",
        use_parallel_residual=False),
    "granite4": dict(SMALL, model_type="granitemoehybrid", architectures=["GraniteMoeHybridForCausalLM"], shared_intermediate_size=29, head_dim=None,
        num_local_experts=0, num_experts_per_tok=0, layer_types=["attention", "attention"], position_embedding_type="rope", mamba_n_heads=8,
        tie_word_embeddings=True, embedding_multiplier=3.0, residual_multiplier=0.22, attention_multiplier=0.4, logits_scaling=0.75),
    "ernie4_5": dict(SMALL, model_type="ernie4_5", architectures=["Ernie4_5ForCausalLM"], use_bias=True),
    "seed-oss": dict(SMALL, model_type="seed_oss", architectures=["SeedOssForCausalLM"]),
    "ministral3": dict(SMALL, model_type="ministral3", architectures=["Ministral3ForCausalLM"], rope_parameters=dict(rope_type="yarn",
        rope_theta=10000.0, factor=8.0, original_max_position_embeddings=8, mscale=1.0, mscale_all_dim=1.0, llama_4_scaling_beta=0.3)),
    "olmo3": dict(SMALL, model_type="olmo3", architectures=["Olmo3ForCausalLM"], head_dim=None, sliding_window=7, rope_theta=500000.0,
        layer_types=["sliding_attention", "full_attention"],
        rope_scaling=dict(rope_type="yarn", factor=4.0, original_max_position_embeddings=16, attention_factor=1.2)),
    "exaone4": dict(SMALL, model_type="exaone4", architectures=["Exaone4ForCausalLM"], sliding_window=9, sliding_window_pattern="LG",
        layer_types=["sliding_attention", "full_attention"]),
    "hunyuan": dict(SMALL, model_type="hunyuan_v1_dense", architectures=["HunYuanDenseV1ForCausalLM"], use_qk_norm=True, tie_word_embeddings=True,
        rope_scaling=dict(type="dynamic", alpha=50.0, factor=1.0, beta_fast=32, beta_slow=1, mscale=1.0, mscale_all_dim=1.0)),
    "qwen3_5": dict(MIXTURE, **DELTA_NET, model_type="qwen3_5_text", architectures=["Qwen3_5ForCausalLM"], num_attention_heads=4, num_key_value_heads=2,
        tie_word_embeddings=True),
    "qwen3_5-moe": dict(MIXTURE, **DELTA_NET, **QWEN_EXPERTS, model_type="qwen3_5_moe_text", architectures=["Qwen3_5MoeForCausalLM"], attention_bias=True),
    "lfm2": dict(MIXTURE, model_type="lfm2", architectures=["Lfm2ForCausalLM"], num_hidden_layers=3, full_attn_idxs=[1], norm_eps=1e-3, conv_bias=True,
        block_ff_dim=25, block_ffn_dim_multiplier=1.1, block_multiple_of=7),
    "lfm3": dict(MIXTURE, model_type="lfm3", architectures=["Lfm3ForCausalLM"], num_hidden_layers=3, norm_eps=1e-3, rms_norm_eps=0.4, head_dim=8, sliding_window=7, rope_theta=None,
        layer_types=["conv", "sliding_attention", "full_attention"], rope_parameters=GEMMA4["rope_parameters"]),
    "granite4-h": dict(GRANITE_H, num_local_experts=0, num_experts_per_tok=0, time_step_limit=[0.4, 1.0], mamba_n_groups=2, mamba_proj_bias=True),
    "granite4-h-moe": dict(GRANITE_H, num_local_experts=3, num_experts_per_tok=2, intermediate_size=7),
    "nemotron-h": dict(NEMOTRON, hybrid_override_pattern="M-*-"),
    "nemotron-h-moe": dict(NEMOTRON, hybrid_override_pattern="ME*", n_routed_experts=4, moe_intermediate_size=9, moe_shared_expert_intermediate_size=13,
        routed_scaling_factor=2.5),
    "gpt2-tanh": dict(GPT2, vocab_size=69, n_embd=39, n_head=3, n_inner=130, activation_function="gelu_new"),
    "gpt2-erf-untied": dict(GPT2, vocab_size=63, n_embd=40, n_head=5, n_inner=None, activation_function="gelu",
        tie_word_embeddings=False),
}
MODELS = {name: {k: v for k, v in conf.items() if k not in ("head_dim", "rope_theta") or v} for name, conf in MODELS.items()}

# Models with images, of which text alone is given. Each is also saved whole, in a folder of its name.
TEXT = dict(num_hidden_layers=2, vocab_size=37, hidden_size=16, intermediate_size=19, num_attention_heads=2, num_key_value_heads=1, rms_norm_eps=1e-3,
    max_position_embeddings=64, bos_token_id=1, eos_token_id=2)
SEEING = dict(hidden_size=8, intermediate_size=8, num_hidden_layers=1, num_attention_heads=1, image_size=4, patch_size=2)
QWEN_SEEING = dict(hidden_size=8, intermediate_size=8, depth=1, num_heads=1, patch_size=2, out_hidden_size=16)
MULTIMODAL = {
    "gemma3": dict(model_type="gemma3", architectures=["Gemma3ForConditionalGeneration"], vision_config=SEEING, mm_tokens_per_image=1,
        text_config=dict(TEXT, model_type="gemma3_text", head_dim=12, sliding_window=7, layer_types=["sliding_attention", "full_attention"],
            rope_scaling=dict(rope_type="linear", factor=8.0))),
    "gemma4": dict(model_type="gemma4", architectures=["Gemma4ForConditionalGeneration"],
        vision_config=dict(hidden_size=8, intermediate_size=8, num_hidden_layers=1, num_attention_heads=1, num_key_value_heads=1, head_dim=8, patch_size=2,
            position_embedding_size=4),
        text_config=dict(TEXT, num_hidden_layers=3, rms_norm_eps=0.9, head_dim=6, global_head_dim=16, sliding_window=7, layer_types=["sliding_attention"] + 2 * ["full_attention"],
            num_kv_shared_layers=1, hidden_size_per_layer_input=4, vocab_size_per_layer_input=37)),
    "gemma4_unified": dict(model_type="gemma4_unified", architectures=["Gemma4UnifiedForConditionalGeneration"],
        vision_config=dict(patch_size=2, pooling_kernel_size=1, mm_embed_dim=8, mm_posemb_size=4, output_proj_dims=8),
        text_config=dict(TEXT, num_key_value_heads=2, rms_norm_eps=0.9, head_dim=6, global_head_dim=16, sliding_window=7, layer_types=["sliding_attention", "full_attention"],
            attention_k_eq_v=True, num_global_key_value_heads=1)),
    "mistral3": dict(model_type="mistral3", architectures=["Mistral3ForConditionalGeneration"], vision_config=dict(SEEING, model_type="pixtral"),
        tie_word_embeddings=False, image_token_index=99, text_config=dict(TEXT, model_type="mistral", head_dim=12, sliding_window=None, rope_theta=1e9)),
    "llama4": dict(model_type="llama4", architectures=["Llama4ForConditionalGeneration"], text_config=dict(TEXT, **LLAMA4, use_qk_norm=False),
        vision_config=dict(SEEING, vision_output_dim=8, projector_input_dim=8, projector_output_dim=8)),
    "qwen2_5_vl": dict(TEXT, model_type="qwen2_5_vl", architectures=["Qwen2_5_VLForConditionalGeneration"], tie_word_embeddings=True,
        vision_config=dict(QWEN_SEEING, fullatt_block_indexes=[0]), rope_theta=1e6, rope_scaling=dict(type="mrope", mrope_section=[2, 1, 1])),
    "qwen3_5": dict(model_type="qwen3_5", architectures=["Qwen3_5ForConditionalGeneration"], vision_config=dict(QWEN_SEEING, num_position_embeddings=4),
        tie_word_embeddings=True, text_config=dict(TEXT, **DELTA_NET, model_type="qwen3_5_text", tie_word_embeddings=True)),
    "qwen3_5_moe": dict(model_type="qwen3_5_moe", architectures=["Qwen3_5MoeForConditionalGeneration"], vision_config=dict(QWEN_SEEING, num_position_embeddings=4),
        text_config=dict(TEXT, **DELTA_NET, **QWEN_EXPERTS, model_type="qwen3_5_moe_text")),
    "qwen3_vl": dict(model_type="qwen3_vl", architectures=["Qwen3VLForConditionalGeneration"],
        vision_config=dict(QWEN_SEEING, num_position_embeddings=4, deepstack_visual_indexes=[0]),
        text_config=dict(TEXT, model_type="qwen3_vl_text", head_dim=12, rope_scaling=dict(rope_type="default", mrope_section=[2, 2, 2], mrope_interleaved=True))),
}
MULTIMODAL = {"multimodal/" + name: conf for name, conf in MULTIMODAL.items()}
# Models with longer documents than the others have, and the lengths of these.
LONG = {"long/llama4": dict(MODELS["llama4"], vocab_size=31, max_position_embeddings=160, num_experts_per_tok=2,
    rope_scaling=dict(rope_type="llama3", factor=16.0, low_freq_factor=1.0, high_freq_factor=1.0, original_max_position_embeddings=32))}
LONG_DOCS = [[20, 140]]
NORMS = ("norm.weight", "ln_1.weight", "ln_2.weight", "ln_f.weight", "norm_1.weight", "norm_2.weight", "scale", "layer_scalar", "beta")  # and other factors
BUFFERS = ("layer_scalar", "act_fn.beta", "act_fn.eps")  # in files, and not trained
EXPERTS = dict(experts_implementation="eager")  # the others want widths that are multiples of 4
T = 48
DOCS = [[20, 17, 11], [31, 1, 16]]


def splitmix(seed):
    state = seed & MASK
    while True:
        state = (state + 0x9E3779B97F4A7C15) & MASK
        z = state
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & MASK
        yield z ^ (z >> 31)


def seed_of(name):
    h = 0xCBF29CE484222325
    for b in name.encode():
        h = ((h ^ b) * 0x100000001B3) & MASK
    return h


def bf16(x):
    u = x.astype(np.float32).view(np.uint32).astype(np.uint64)
    u = (u + 0x7FFF + ((u >> 16) & 1)) & 0xFFFF0000
    return u.astype(np.uint32).view(np.float32)


def draw(name, n):
    """n numbers for a tensor: twelve 16-bit draws from three outputs make one sum, exact in fp32."""
    g, out = splitmix(seed_of(name)), np.zeros(n, np.float32)
    for i in range(n):
        s = 0
        for _ in range(3):
            z = next(g)
            s += (z & 0xFFFF) + ((z >> 16) & 0xFFFF) + ((z >> 32) & 0xFFFF) + (z >> 48)
        if name.endswith(NORMS):
            out[i] = np.float32(0.5) + np.float32(s % 65536) / np.float32(65536)
        else:
            scale = np.float32(0.2 if name.endswith("bias") else 0.15)
            out[i] = (np.float32(s - 393210) / np.float32(65536)) * scale
    return bf16(out)


def tokens(name, vocab):
    g = splitmix(seed_of(name + "/tokens"))
    n = len(DOCS) * T
    ids = [int(next(g) % vocab) for _ in range(n)]
    want = [int(next(g) % 4) != 0 for _ in range(n)]
    targets, pos, doc, row = [-100] * n, [0] * n, [0] * n, 0
    for lens in DOCS:
        for ln in lens:
            for j in range(ln):
                pos[row + j], doc[row + j] = j, row
                if j + 1 < ln and want[row + j]:
                    targets[row + j] = ids[row + j + 1]
            row += ln
    t = lambda x: torch.tensor(x).reshape(len(DOCS), T)
    return t(ids), t(targets), t(pos), t(doc)


def mask(doc, window):
    i, j = torch.arange(T)[:, None], torch.arange(T)[None, :]
    m = (doc[:, :, None] == doc[:, None, :]) & (j <= i)
    if window:
        m &= j > i - window
    return torch.zeros(m.shape).masked_fill(~m, torch.finfo(torch.float32).min)[:, None]


def auto(conf):
    return AutoModelForImageTextToText if "vision_config" in conf else AutoModelForCausalLM


def build(conf):
    cfg = AutoConfig.for_model(**copy.deepcopy(conf))  # it writes into nested dictionaries
    m = auto(conf).from_config(cfg, attn_implementation="eager", **EXPERTS).to(torch.float32)
    with torch.no_grad():
        for k, p in (part for k, p in m.named_parameters() for part in stored(m, k, p)):
            x = torch.from_numpy(draw(k, p.numel()))
            if k.endswith(NORMS) and m.config.model_type.startswith(("gemma2", "gemma3", "qwen3_5")):
                x -= 1  # the family adds 1 to the weight
            if is_conv1d(m, k):
                p.copy_(x.reshape(p.shape[::-1]).T)
            elif "query_key_value" in k:
                p.copy_(by_head(x.reshape(p.shape), (3, m.config.num_attention_heads)))
            else:
                p.copy_(x.reshape(p.shape))
        for k, b in buffers(m):
            b.copy_(torch.from_numpy(draw(k, 1)).reshape(b.shape))
        for k, b in corrections(m):
            b.copy_(torch.from_numpy(draw(k, b.numel())).reshape(b.shape) + 32)  # bf16 would round the differences away
    for table in (x for x in m.modules() if isinstance(x, torch.nn.Embedding)):
        table.padding_idx = None  # or the padding token's embedding would learn nothing
    return m.eval()  # without dropout


def buffers(m):
    return [stored(m, k, b)[0] for k, b in m.named_buffers() if k.endswith(BUFFERS)]


def corrections(m):
    """The routers' correction biases, by their names in files."""
    return [(stored(m, k, b)[0][0].replace("gate.moe_statics", "moe_statics"), b) for k, b in m.state_dict().items() if k.endswith("e_score_correction_bias")]


def stored(m, name, t):
    """What files have for a parameter or its gradient: its name, or each expert's names with views."""
    name = name.replace("model.language_model.", "model.").removeprefix("language_model.")
    if m.config.model_type == "nemotron_h":
        name = name.replace("model.", "backbone.")
    if m.config.model_type == "lfm3":
        name = name.replace(".g_proj.", ".gate_proj.")
    if m.config.model_type == "gpt_neox":
        name = name.replace("lm_head", "embed_out")
    gate, up, down = "gate_proj", "up_proj", "down_proj"
    if m.config.model_type == "mixtral":
        name, gate, up, down = name.replace(".mlp.", ".block_sparse_moe."), "w1", "w3", "w2"
    name = name.replace("block_sparse_moe.router.weight", "block_sparse_moe.router.layer.weight")
    if ".experts." not in name or name.endswith("bias"):
        return [(name, t)]
    prefix, _, kind = name.rpartition(".")
    if "llama4" in m.config.model_type:
        t = t.transpose(1, 2)
    if m.config.model_type == "gpt_oss":
        return [(f"{prefix}.{e}.{kind}.weight", x.T) for e, x in enumerate(t)]
    if kind != "gate_up_proj":
        return [(f"{prefix}.{e}.{down if kind == 'down_proj' else up}.weight", x) for e, x in enumerate(t)]
    return [(f"{prefix}.{e}.{half}.weight", x) for e, both in enumerate(t) for half, x in zip((gate, up), both.chunk(2))]


def by_head(x, shape):
    """GPT-NeoX has q, k and v of one head after the other; ours, and what is stored here, are all queries first."""
    return x.reshape(*shape, -1, *x.shape[1:]).transpose(0, 1).reshape(x.shape)


def is_conv1d(m, name):
    """GPT-2 keeps the weights of its products as [in, out]; ours, and what is stored here, are [out, in]."""
    return m.config.model_type == "gpt2" and name.endswith(".weight") and isinstance(m.get_submodule(name.rpartition(".")[0]), Conv1D)


def masks(m, doc):
    """The mask of each kind of layer, or the one mask of all of them."""
    config = m.config.get_text_config()
    window = getattr(config, "sliding_window", None)
    types = set(getattr(config, "layer_types", None) or [])
    if len(types) < 2:
        return mask(doc, window if types != {"full_attention"} else None)
    return {"full_attention": mask(doc, None), "sliding_attention": mask(doc, window)}


def check_mask(m, conf):
    """Our additive masks, with their windows, are those that transformers makes for one whole document."""
    ids = torch.randint(0, m.config.get_text_config().vocab_size, (1, T))
    ours = m(input_ids=ids, attention_mask=masks(m, torch.zeros(1, T))).logits
    theirs = m(input_ids=ids).logits
    assert torch.allclose(ours, theirs, atol=1e-4), (ours - theirs).abs().max()


def bf16_cosine(m, run, loss):
    """The least cosine between a gradient of PyTorch's own bf16 and that of its fp32."""
    narrow = copy.deepcopy(m)
    narrow.zero_grad()
    for p in narrow.parameters():
        p.data = p.data.bfloat16()
    for _, b in buffers(narrow):
        b.data = b.data.bfloat16()
    loss(run(narrow).float()).backward()
    pairs = [zip(stored(m, k, p.grad), stored(m, k, q.grad)) for (k, p), q in zip(m.named_parameters(), narrow.parameters())]
    return min(F.cosine_similarity(a.flatten(), b.flatten().float(), 0, eps=0).item() for pair in pairs for (_, a), (_, b) in pair)


def main():
    global T, DOCS
    for name, conf in (MODELS | MULTIMODAL | LONG).items():
        if name in LONG:
            T, DOCS = sum(LONG_DOCS[0]), LONG_DOCS
        if len(sys.argv) > 2 and name not in sys.argv[2:]:
            continue
        m = build(conf)
        if name in MULTIMODAL:
            build(conf).to(torch.bfloat16).save_pretrained(os.path.join(OUT, name))
        # Llama 4 counts positions from the first row, whatever position_ids says, and recurrent mixers know no mask.
        alone = "llama4" in conf["model_type"] or any(k.endswith(("A_log", "conv.weight")) for k, _ in m.named_parameters())
        if not alone:
            check_mask(m, conf)
        ids, targets, pos, doc = tokens(name, m.config.get_text_config().vocab_size)
        att = masks(m, doc)
        run = lambda: m(input_ids=ids, position_ids=pos, attention_mask=att).logits
        if alone:
            run = lambda: torch.cat([m(input_ids=one[None], use_cache=False).logits[0] for one in ids.reshape(-1).split(sum(DOCS, []))])
        loss = lambda lg: F.cross_entropy(lg.reshape(-1, lg.size(-1)), targets.reshape(-1), ignore_index=-100)
        logits = run()
        first = loss(logits)
        first.backward()
        more = {}
        if name.startswith(("gemma4", "gpt-oss")):  # scores without 1/√D, and clamps, make bf16 coarser
            half = {kind: x.clamp(min=torch.finfo(torch.bfloat16).min).bfloat16() for kind, x in att.items()}
            more["bf16Cosine"] = bf16_cosine(m, lambda model: model(input_ids=ids, position_ids=pos, attention_mask=half).logits, loss)
        out = {"logits": logits.detach().reshape(-1, logits.size(-1)).contiguous(),
               "ids": ids.reshape(-1).to(torch.int32), "targets": targets.reshape(-1).to(torch.int32)}
        for k, g in (part for k, p in m.named_parameters() if p.grad is not None for part in stored(m, k, p.grad.detach())):
            g = g.T if is_conv1d(m, k) else g
            if "query_key_value" in k:
                g = by_head(g, (m.config.num_attention_heads, 3))
            out["grad." + k] = g.clone().contiguous()
        for k, b in corrections(m):
            out["grad." + k] = torch.zeros(3 * b.numel())  # Skein holds it as three terms
        for k, _ in buffers(m):
            out["grad." + k] = torch.zeros(1)
        decay = [p for k, p in m.named_parameters() if p.dim() > 1 and not k.endswith("bias")]
        other = [p for k, p in m.named_parameters() if p.dim() <= 1 or k.endswith("bias")]
        opt = torch.optim.AdamW([{"params": decay, "weight_decay": 0.1}, {"params": other, "weight_decay": 0.0}], lr=1e-3,
                                betas=(0.9, 0.95), eps=1e-8)
        losses = []
        for _ in range(10):
            opt.zero_grad()
            l = loss(run())
            l.backward()
            torch.nn.utils.clip_grad_norm_(m.parameters(), 1.0)
            opt.step()
            losses.append(l.item())
        index, blob = {}, b""
        for k, t in out.items():
            index[k] = {"shape": list(t.shape), "offset": len(blob)}
            blob += t.numpy().tobytes()
        with open(os.path.join(OUT, name + ".bin"), "wb") as f:
            f.write(blob)
        with open(os.path.join(OUT, name + ".json"), "w") as f:
            json.dump({"config": conf, "documents": DOCS, "sequence": T, "losses": losses, **more, "tensors": index}, f, indent=1)
            f.write("\n")
        print(f"{name}: loss {first.item():.6f}, max logit {logits.abs().max():.2f}, losses {losses[0]:.4f} -> {losses[-1]:.4f}")


if __name__ == "__main__":
    main()

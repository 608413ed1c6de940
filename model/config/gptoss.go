package config

import "fmt"

// gptOSS has attention sinks, and experts with biases and a clamped GLU. An expert's gate and up are one matrix, whose rows alternate.
var gptOSS = family{
	architecture: "GptOssForCausalLM", windows: typedWindows, constant: withoutRouterLoss,
	names: llamaNames.renamed(modules{
		Sinks: "self_attn.sinks", Router: "mlp.router", ExpertInner: "mlp.experts.%d.gate_up_proj", ExpertDown: "mlp.experts.%d.down_proj",
		ExpertInnerBias: "mlp.experts.gate_up_proj_bias", ExpertDownBias: "mlp.experts.down_proj_bias",
	}).withStacks(stackNames{inner: fusedExperts.inner, down: fusedExperts.down, transposed: true, always: true}),
	features: gated.with(func(f *Features) { f.NormExact, f.ExpertsNormed, f.Sinks, f.ClampedGLU = true, true, true, true }),
	keys: []key{
		attentionBias, {otherExperts, experts.fields}, tokenExperts,
		{"swiglu_alpha", func(f *Features) []any { return []any{&f.GLUAlpha} }},
		{"swiglu_limit", func(f *Features) []any { return []any{&f.GLULimit} }},
	},
	defaults: `{"num_key_value_heads": 8, "head_dim": 64, "max_position_embeddings": 131072, "rms_norm_eps": 1e-5, "attention_bias": true,
		"sliding_window": 128, "sliding_window_pattern": 2, "num_local_experts": 128, "num_experts_per_tok": 4, "swiglu_alpha": 1.702, "swiglu_limit": 7.0,
		"rope_theta": 150000.0, "rope_parameters": {"rope_type": "yarn", "factor": 32.0, "truncate": false, "original_max_position_embeddings": 4096}}`,
	ignored: []string{"experts_per_token", "initial_context_length"},
}

// expertBiases appends the biases of the router and of the experts, if the family has any. Each is one vector for all experts.
func (t *layerTensors) expertBiases() {
	n, c := t.names.modules, t.c
	if n[ExpertInnerBias] == "" {
		return
	}
	for _, x := range []struct {
		role Role
		cols int
	}{{ExpertInnerBias, c.ExpertCols()}, {ExpertDownBias, c.Hidden}} {
		t.list = append(t.list, Tensor{Name: t.prefix + n[x.role], Role: x.role, Bias: true, Rows: 1, Cols: c.Experts * x.cols, Vector: true, ByExpert: c.Experts})
	}
	t.list = append(t.list, vector(Router, t.prefix+n[Router]+".bias", c.Experts))
}

func (c Config) validateClamp() error {
	if c.ClampedGLU && (c.GLUAlpha == 0 || c.GLULimit == 0) {
		return fmt.Errorf("swiglu_alpha is %g and swiglu_limit %g; both must be positive numbers", c.GLUAlpha, c.GLULimit)
	}
	return nil
}

package config

// apertus has MLPs without a gate, whose activation has two trained numbers in each layer.
var apertus = family{
	architecture: "ApertusForCausalLM", keys: []key{attentionBias}, features: Features{Act: XIELU, QKNorm: EachHead},
	names: llamaNames.renamed(modules{
		AttentionNorm: "attention_layernorm", MLPNorm: "feedforward_layernorm", Inner: "mlp.up_proj",
		ActAbove: "mlp.act_fn.alpha_p", ActBelow: "mlp.act_fn.alpha_n", ActBeta: "mlp.act_fn.beta", ActEps: "mlp.act_fn.eps",
	}, Up),
	defaults: `{"max_position_embeddings": 65536, "rms_norm_eps": 1e-5, "rope_theta": 12000000.0, "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 3,
		"rope_parameters": {"rope_type": "llama3", "factor": 8.0, "original_max_position_embeddings": 8192, "low_freq_factor": 1.0, "high_freq_factor": 4.0}}`,
	ignored:  []string{"qk_norm", "post_norm"},
	constant: map[string]string{"attention_dropout": "0.0"},
}

// xielu appends the parameters of a layer's activation, if it has any.
func (t *layerTensors) xielu() {
	if t.c.Act != XIELU {
		return
	}
	for r := ActAbove; r <= ActEps; r++ {
		t.parameter(r, 1)
	}
}

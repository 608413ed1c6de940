package gguf

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

var gemma4 = export{
	arch: "gemma4", lacks: gemma4Lacks, describe: describeGemma4,
	names: map[config.Role]string{
		config.PerLayerEmbedding: "per_layer_token_embd", config.PerLayerProjection: "per_layer_model_proj", config.PerLayerNorm: "per_layer_proj_norm",
		config.PerLayerGate: "inp_gate", config.PerLayerOutput: "proj", config.PerLayerNormAfter: "post_norm", config.LayerScalar: "layer_output_scale",
		config.DenseNormAfter: "post_ffw_norm_1", config.ExpertsNorm: "pre_ffw_norm_2", config.ExpertsNormAfter: "post_ffw_norm_2",
		config.RouterNorm: "ffn_gate_inp.scale", config.ExpertScale: "ffn_down_exps.scale",
		config.Inner: "ffn_gate", config.Up: "ffn_up", config.Down: "ffn_down",
	},
}

func gemma4Lacks(c config.Config) string {
	own := c.Layers - c.SharedKVLayers
	switch {
	case c.AttentionBias:
		return "biases in attention"
	case c.Act != config.GELUTanh:
		return "the activation " + string(c.Act)
	case c.Rope.Kind != "proportional" && c.Rope.Kind != "default":
		return "rope_type " + c.Rope.Kind
	case c.Window == nil:
		return "no layer with a window"
	case c.SharedKVLayers > 0 && (own < 2 || c.WindowAt(own-2) == 0 || c.WindowAt(own-1) != 0):
		return "other layers that share their keys than the last two with any, one with a window and then one without"
	}
	return ""
}

// stillFrequency divides the frequency of a pair that does not turn.
const stillFrequency = 1e30

func describeGemma4(m *metaWriter, s *sheet, opts Options) error {
	c := s.file.config
	var windows []bool
	var mlp, kvHeads []int32
	for i := range c.Layers {
		l := c.Layer(i)
		windows, mlp, kvHeads = append(windows, c.WindowAt(i) != 0), append(mlp, int32(l.MLP)), append(kvHeads, int32(l.KVHeads))
	}
	m.set("general.architecture", m.arch)
	m.set("general.type", "model")
	if opts.Name != "" {
		m.set("general.name", opts.Name)
	}
	m.set("general.file_type", fileTypes[opts.Type])
	m.set("general.quantization_version", 2)
	for _, x := range []struct {
		key   string
		value any
	}{
		{"block_count", c.Layers}, {"context_length", c.MaxPositions}, {"embedding_length", c.Hidden}, {"feed_forward_length", mlp},
		{"attention.head_count", c.Heads}, {"attention.head_count_kv", kvHeads}, {"attention.layer_norm_rms_epsilon", float64(c.NormEps)},
		{"attention.key_length", c.GlobalHeadDim}, {"attention.value_length", c.GlobalHeadDim}, {"rope.dimension_count", c.GlobalHeadDim}, {"rope.freq_base", c.RopeTheta},
		{"attention.key_length_swa", c.HeadDim}, {"attention.value_length_swa", c.HeadDim}, {"rope.dimension_count_swa", c.HeadDim}, {"rope.freq_base_swa", c.LocalTheta},
		{"attention.sliding_window", slices.Max(c.Window)}, {"attention.shared_kv_layers", c.SharedKVLayers},
		{"embedding_length_per_layer_input", c.PerLayerWidth}, {"final_logit_softcapping", c.LogitCap},
	} {
		m.own(x.key, x.value)
	}
	m.flags(m.arch+".attention.sliding_window_pattern", windows)
	if c.Experts > 0 {
		m.own("expert_count", c.Experts)
		m.own("expert_used_count", c.TokenExperts)
		m.own("expert_feed_forward_length", c.ExpertMLP)
	}
	divisors, _ := c.InvFreq(1)
	for i, frequency := range divisors {
		if divisors[i] = float32(max(c.Rope.Factor, 1)); frequency == 0 {
			divisors[i] = stillFrequency
		}
	}
	s.entries = append(s.entries, &entry{name: ropeFactors, shape: []int64{int64(len(divisors))}, kind: encodings["F32"], values: divisors})
	return nil
}

// llama.cpp rounds the ends of yarn's ramp to whole pairs, whatever the model says. Its own converter's files of gpt-oss have that
// small difference too.
var gptOSS = export{
	arch: "gpt-oss", lacks: gptOSSLacks,
	names: map[config.Role]string{
		config.MLPNorm: "post_attention_norm", config.Sinks: "attn_sinks", config.ExpertInnerBias: "ffn_gate_exps", config.ExpertDownBias: "ffn_down_exps",
	},
	describe: func(m *metaWriter, s *sheet, opts Options) error {
		m.model(s.file.config, opts)
		return nil
	},
}

func gptOSSLacks(c config.Config) string {
	for i := range c.Layers {
		if (c.WindowAt(i) != 0) != (i%2 == 0) {
			return "windows in other layers than every second one"
		}
	}
	switch r := c.Rope; {
	case c.GLUAlpha != 1.702 || c.GLULimit != 7:
		return fmt.Sprintf("swiglu_alpha %g and swiglu_limit %g", c.GLUAlpha, c.GLULimit)
	case c.Tied:
		return "a head that is its embedding"
	case !c.AttentionBias:
		return "no biases in attention"
	case r.Kind != "yarn" && r.Kind != "default" || r.AttentionFactor != 0 || r.MScale != 0:
		return "these rope_parameters"
	}
	return ""
}

var apertus = export{arch: "apertus", lacks: apertusLacks, describe: describeApertus}

func apertusLacks(c config.Config) string {
	switch {
	case c.Act != config.XIELU:
		return "the activation " + string(c.Act)
	case c.Tied:
		return "a head that is its embedding"
	case c.AttentionBias:
		return "biases in attention"
	case !slices.Contains([]string{"default", "linear", "llama3"}, c.Rope.Kind):
		return "rope_type " + c.Rope.Kind
	}
	return ""
}

// describeApertus writes the parameters of xIELU as lists by layer.
func describeApertus(m *metaWriter, s *sheet, opts Options) error {
	c := s.file.config
	m.model(c, opts)
	values := map[config.Role][]float32{}
	for _, t := range c.Tensors() {
		if t.Role < config.ActAbove || t.Role > config.ActEps {
			continue
		}
		var one [1]float32
		if err := s.src.ReadRange(t.Name, 0, one[:]); err != nil {
			return err
		}
		values[t.Role] = append(values[t.Role], one[0])
	}
	for i, key := range []string{"alpha_p", "alpha_n", "beta", "eps"} {
		m.set("xielu."+key, values[config.ActAbove+config.Role(i)])
	}
	return nil
}

package gguf

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// Architecture is the GGUF architecture in which models of a family are written, "" for none.
func Architecture(family string) string {
	if name, ok := guests[family]; ok {
		return name
	}
	for _, name := range slices.Sorted(maps.Keys(archs)) {
		if archs[name].family == family {
			return name
		}
	}
	return exports[family].arch
}

// metaWriter collects the metadata of a file.
type metaWriter struct {
	arch  string
	bytes []byte
	count uint64
}

func appendText(to []byte, s string) []byte {
	return append(binary.LittleEndian.AppendUint64(to, uint64(len(s))), s...)
}

// set writes a value: numbers as 32 bits, which is what llama.cpp reads.
func (m *metaWriter) set(key string, value any) {
	le := binary.LittleEndian
	m.count++
	m.bytes = appendText(m.bytes, key)
	array := func(kind uint32, n int) {
		m.bytes = le.AppendUint64(le.AppendUint32(le.AppendUint32(m.bytes, typeArray), kind), uint64(n))
	}
	switch v := value.(type) {
	case string:
		m.bytes = appendText(le.AppendUint32(m.bytes, typeString), v)
	case int:
		m.bytes = le.AppendUint32(le.AppendUint32(m.bytes, typeU32), uint32(v))
	case float64:
		m.bytes = le.AppendUint32(le.AppendUint32(m.bytes, typeF32), math.Float32bits(float32(v)))
	case bool:
		m.bytes = append(le.AppendUint32(m.bytes, typeBool), map[bool]byte{true: 1}[v])
	case []string:
		array(typeString, len(v))
		for _, s := range v {
			m.bytes = appendText(m.bytes, s)
		}
	case []int32:
		array(typeI32, len(v))
		for _, n := range v {
			m.bytes = le.AppendUint32(m.bytes, uint32(n))
		}
	case []float32:
		array(typeF32, len(v))
		for _, x := range v {
			m.bytes = le.AppendUint32(m.bytes, math.Float32bits(x))
		}
	default:
		panic("gguf: a value of no type that is written")
	}
}

// own writes a key of the architecture.
func (m *metaWriter) own(key string, value any) { m.set(m.arch+"."+key, value) }

// ownFactor writes a number of the architecture, unless it is 0.
func (m *metaWriter) ownFactor(key string, value float64) {
	if value != 0 {
		m.own(key, value)
	}
}

// model writes the metadata that every model has.
func (m *metaWriter) model(c config.Config, opts Options) {
	m.set("general.architecture", m.arch)
	m.set("general.type", "model")
	if opts.Name != "" {
		m.set("general.name", opts.Name)
	}
	m.set("general.file_type", fileTypes[opts.Type])
	m.set("general.quantization_version", 2)
	m.own("block_count", c.Layers)
	m.own("context_length", c.MaxPositions)
	m.own("embedding_length", c.Hidden)
	width := c.MLP
	if m.arch == "granitehybrid" && c.Experts > 0 {
		width = c.ExpertMLP
	}
	m.own("feed_forward_length", width)
	m.own("attention.head_count", c.Heads)
	m.heads(c)
	norm := "attention.layer_norm_rms_epsilon"
	if c.LayerNorm {
		norm = "attention.layer_norm_epsilon"
	}
	m.own(norm, float64(c.NormEps))
	if c.Rotary() {
		m.own("rope.dimension_count", c.RotaryDims())
		m.own("rope.freq_base", c.RopeTheta)
		m.scaling(c)
	}
	m.features(c)
	m.mixers(c)
}

// features writes the features that only some families have.
func (m *metaWriter) features(c config.Config) {
	if window := slices.Max(append([]int{0}, c.Window...)); window > 0 || m.arch == "phi3" {
		m.own("attention.sliding_window", window)
	}
	m.ownFactor("attn_logit_softcapping", c.AttentionCap)
	m.ownFactor("final_logit_softcapping", c.LogitCap)
	m.ownFactor("attention.scale", c.AttentionMultiplier)
	m.ownFactor("embedding_scale", c.EmbeddingMultiplier)
	m.ownFactor("residual_scale", c.ResidualMultiplier)
	m.ownFactor("logit_scale", c.LogitsScaling)
	m.ownFactor("logit_scale", c.LogitScale)
	if m.arch == "gptneox" {
		m.own("use_parallel_residual", c.Parallel)
	}
	if c.Experts > 0 {
		m.experts(c)
	}
}

// scaling writes how rotary frequencies are stretched, if the metadata and not a tensor says it.
func (m *metaWriter) scaling(c config.Config) {
	r := c.Rope
	switch r.Kind {
	case "linear":
		m.own("rope.scaling.type", "linear")
		m.own("rope.scaling.factor", r.Factor)
	case "yarn":
		m.own("rope.scaling.type", "yarn")
		m.own("rope.scaling.factor", r.Factor)
		m.own("rope.scaling.original_context_length", r.OriginalMaxPositions)
		if r.BetaFast != 32 || r.BetaSlow != 1 {
			m.own("rope.scaling.yarn_beta_fast", r.BetaFast)
			m.own("rope.scaling.yarn_beta_slow", r.BetaSlow)
		}
		m.ownFactor("rope.scaling.yarn_attn_factor", r.AttentionFactor)
		m.ownFactor("rope.scaling.yarn_log_multiplier", r.MScaleAllDim*map[string]float64{"deepseek2": 0.1, "mistral3": 1}[m.arch])
		m.ownFactor("attention.temperature_scale", r.QueryBeta)
	case "longrope":
		_, attention := c.InvFreq(1)
		m.own("rope.scaling.original_context_length", r.OriginalMaxPositions)
		m.own("rope.scaling.attn_factor", float64(attention))
	}
}

// ropeTensors adds the tensors with divisors of the rotary frequencies. They come before all others.
func (s *sheet) ropeTensors(c config.Config) {
	add := func(name string, values []float32) {
		s.entries = append(s.entries, &entry{name: name, shape: []int64{int64(len(values))}, kind: encodings["F32"], values: values})
	}
	switch c.Rope.Kind {
	case "llama3":
		scaled, _ := c.InvFreq(1)
		plain := c
		plain.Rope = config.RopeScaling{Kind: "default"}
		values, _ := plain.InvFreq(1)
		for i := range values {
			values[i] /= scaled[i]
		}
		add(ropeFactors, values)
	case "longrope":
		for _, x := range []struct {
			name    string
			factors []float64
		}{{longFactors, c.Rope.LongFactors}, {shortFactors, c.Rope.ShortFactors}} {
			values := make([]float32, len(x.factors))
			for i, v := range x.factors {
				values[i] = float32(v)
			}
			add(x.name, values)
		}
	}
}

// vocabulary writes the tokenizer.
func (m *metaWriter) vocabulary(c config.Config, opts Options) {
	const prefix = "tokenizer.ggml."
	v := opts.Vocabulary
	if len(v.Tokens) == 0 {
		m.set(prefix+"model", "none")
		m.own("vocab_size", c.Vocab)
		return
	}
	m.set(prefix+"model", v.Model)
	m.set(prefix+"pre", v.Pre)
	m.set(prefix+"tokens", v.Tokens)
	m.set(prefix+"token_type", v.Types)
	if v.Scores != nil {
		m.set(prefix+"scores", v.Scores)
		m.set(prefix+"add_space_prefix", v.SpacePrefix)
	} else {
		m.set(prefix+"merges", v.Merges)
	}
	bos := c.BOS
	if bos < 0 {
		bos = v.BOS
	}
	for _, x := range []struct {
		name string
		id   int32
	}{{"bos", bos}, {"padding", c.Pad}, {"unknown", v.Unk}} {
		if x.id >= 0 {
			m.set(prefix+x.name+"_token_id", int(x.id))
		}
	}
	for i, id := range c.EOS[:min(2, len(c.EOS))] {
		m.set(prefix+[]string{"eos", "eot"}[i]+"_token_id", int(id))
	}
	if v.AddBOS != nil {
		m.set(prefix+"add_bos_token", *v.AddBOS)
	}
	if opts.ChatTemplate != "" {
		m.set("tokenizer.chat_template", opts.ChatTemplate)
	}
}

package gguf

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// ropeFactors is the name of the tensor of divisors for llama3 rope scaling, the others are the names of those for
// longrope.
const (
	ropeFactors  = "rope_freqs.weight"
	shortFactors = "rope_factors_short.weight"
	longFactors  = "rope_factors_long.weight"
)

// metadata reads typed values and keeps the first error.
type metadata struct {
	arch   string // the architecture, whose name begins its keys
	values map[string]any
	read   map[string]bool
	err    error
}

// own is the full name of a key of the architecture.
func (m *metadata) own(key string) string { return m.arch + "." + key }

func (m *metadata) fail(format string, args ...any) {
	if m.err == nil {
		m.err = fmt.Errorf(format, args...)
	}
}

func (m *metadata) get(key string) (any, bool) {
	m.read[key] = true
	v, ok := m.values[key]
	return v, ok
}

// integer reads a whole number below 2^31.
func (m *metadata) integer(key string, absent int) int {
	v, ok := m.get(key)
	if !ok {
		return absent
	}
	if list, ok := v.(numbers); ok && list.len() > 0 && bytes.Count(list.raw, list.raw[:widthOf[list.kind]]) == list.len() {
		v = list.at(0) // it is the same in all layers
	}
	switch n := v.(type) {
	case uint64:
		if n <= math.MaxInt32 {
			return int(n)
		}
	case int64:
		if n >= math.MinInt32 && n <= math.MaxInt32 {
			return int(n)
		}
	case []string, numbers:
		m.fail("metadata %s differs between layers, which is not read", key)
		return 0
	}
	m.fail("metadata %s is %v; it must be a whole number below 2^31", key, v)
	return 0
}

func (m *metadata) need(key string) int {
	if _, ok := m.get(key); !ok {
		m.fail("metadata %s is missing; the file is incomplete", key)
	}
	return m.integer(key, 0)
}

func (m *metadata) number(key string, absent float64) float64 {
	v, ok := m.get(key)
	if !ok {
		return absent
	}
	x, ok := v.(float64)
	if !ok {
		m.fail("metadata %s must be a floating-point number", key)
	}
	return x
}

func (m *metadata) text(key, absent string) string {
	v, ok := m.get(key)
	if !ok {
		return absent
	}
	s, ok := v.(string)
	if !ok {
		m.fail("metadata %s must be a string", key)
	}
	return s
}

func (m *metadata) boolean(key string, absent bool) bool {
	v, ok := m.get(key)
	if !ok {
		return absent
	}
	b, ok := v.(bool)
	if !ok {
		m.fail("metadata %s must be true or false", key)
	}
	return b
}

// resolve makes the model's configuration from the metadata.
func (f *File) resolve() (config.Config, error) {
	m := &metadata{values: f.header.meta, read: map[string]bool{}}
	m.arch = m.text("general.architecture", "")
	var known bool
	if f.arch, known = archs[m.arch]; m.err == nil && !known {
		return config.Config{}, fmt.Errorf("%w: GGUF architecture %q is not read, only %s; choose the model's Hugging Face folder",
			config.ErrUnsupported, m.arch, strings.Join(slices.Sorted(maps.Keys(archs)), ", "))
	}
	if m.arch == "llama" && m.integer("llama.expert_count", 0) > 0 {
		f.arch = mixtral
	}
	if kind := m.text("general.type", "model"); kind != "model" {
		m.fail("general.type is %q; only whole models are read", kind)
	}
	if n := m.integer("split.count", 1); n > 1 {
		m.fail("this is one of %d parts of a split file; join them with llama.cpp's gguf-split --merge", n)
	}
	embedding, ok := f.header.tensors["token_embd.weight"]
	if !ok || len(embedding.shape) != 2 || embedding.shape[0] > math.MaxInt32 {
		m.fail(`tensor "token_embd.weight" is missing or not a matrix`)
		return config.Config{}, m.err
	}
	c := config.Of(f.arch.family)
	c.Layers, c.Hidden = m.need(m.own("block_count")), m.need(m.own("embedding_length"))
	if c.MLP = m.integer(m.own("feed_forward_length"), 0); m.arch != "qwen35moe" { // which has experts in every layer
		m.need(m.own("feed_forward_length"))
	}
	f.blocks = c.Layers
	c.Layers -= m.integer(m.own("nextn_predict_layers"), 0)
	c.Heads, c.MaxPositions = m.need(m.own("attention.head_count")), m.need(m.own("context_length"))
	c.Vocab, c.InitStd, c.Tied = int(embedding.shape[0]), 0.02, !f.has("output.weight")
	c.NormEps = float32(m.number(m.own("attention.layer_norm_rms_epsilon"), m.number(m.own("attention.layer_norm_epsilon"), 0)))
	f.readMixers(m, &c)
	c.KVHeads = m.integer(m.own("attention.head_count_kv"), c.Heads)
	if n := m.integer(m.own("vocab_size"), c.Vocab); n != c.Vocab {
		m.fail("%s is %d, but the embedding has %d rows", m.own("vocab_size"), n, c.Vocab)
	}
	f.readHeadDim(m, &c)
	f.readTokens(m, &c)
	f.readFeatures(m, &c)
	if m.err != nil {
		return config.Config{}, m.err
	}
	if c.Rotary() {
		if err := f.readRope(m, &c); err != nil {
			return config.Config{}, err
		}
	}
	if err := refuseOthers(m); err != nil {
		return config.Config{}, err
	}
	if c.Family == "llama" && c.AttentionBias != c.OutputBias {
		return config.Config{}, fmt.Errorf("%w: a llama model has biases on q, k and v, but not on o (or the reverse); choose the model's Hugging Face folder", config.ErrUnsupported)
	}
	if err := c.Validate(); err != nil {
		return config.Config{}, fmt.Errorf("metadata (in the words of config.json): %w", err)
	}
	return c, nil
}

// readFeatures reads the features that only some families have.
func (f *File) readFeatures(m *metadata, c *config.Config) {
	if c.Family != "gpt2" {
		c.AttentionBias = f.has("blk.0.attn_q.bias") || f.has("blk.0.attn_qkv.bias")
		c.OutputBias, c.MLPBias = f.has("blk.0.attn_output.bias"), f.has("blk.0.ffn_down.bias")
	}
	if f.arch.read != nil {
		f.arch.read(f, m, c)
	}
}

func (f *File) has(tensor string) bool {
	_, ok := f.header.tensors[tensor]
	return ok
}

func (f *File) readHeadDim(m *metadata, c *config.Config) {
	if c.Heads < 1 {
		m.fail("metadata %s is %d; it must be positive", m.own("attention.head_count"), c.Heads)
		return
	}
	if m.arch == "deepseek2" {
		f.readLatent(m, c)
		return
	}
	c.HeadDim = m.integer(m.own("attention.key_length"), 0)
	if c.HeadDim == 0 {
		if c.Hidden%c.Heads != 0 {
			m.fail("%s (%d) is not a multiple of %s (%d), and key_length is not given", m.own("embedding_length"), c.Hidden, m.own("attention.head_count"), c.Heads)
		}
		c.HeadDim = c.Hidden / c.Heads
	}
	same := []string{m.own("attention.value_length"), m.own("rope.dimension_count")}
	if f.arch.partial {
		same = same[:1]
		c.RotaryShare = float64(m.integer(m.own("rope.dimension_count"), c.HeadDim)) / float64(c.HeadDim)
	}
	for _, key := range same {
		if n := m.integer(key, c.HeadDim); n != c.HeadDim {
			m.fail("metadata %s is %d, but heads have %d elements; only whole heads are rotated, and values as long as keys", key, n, c.HeadDim)
		}
	}
}

func (f *File) readTokens(m *metadata, c *config.Config) {
	id := func(key string) int32 { return int32(m.integer("tokenizer.ggml."+key+"_token_id", -1)) }
	c.BOS, c.Pad = id("bos"), id("padding")
	for _, key := range []string{"eos", "eot"} {
		if n := id(key); n != -1 && !slices.Contains(c.EOS, n) {
			c.EOS = append(c.EOS, n)
		}
	}
}

// readRope resolves the base and the scaling of the rotary embedding.
func (f *File) readRope(m *metadata, c *config.Config) error {
	c.Rope.Kind, c.RopeTheta = "default", m.number(m.own("rope.freq_base"), 0)
	if c.RopeTheta == 0 {
		c.RopeTheta = 10000
		f.notice("%s is absent; 10,000 is used, as llama.cpp does", m.own("rope.freq_base"))
	}
	factor := m.number(m.own("rope.scaling.factor"), m.number(m.own("rope.scale_linear"), 0))
	switch kind := m.text(m.own("rope.scaling.type"), ""); kind {
	case "none":
	case "":
		if factor > 1 {
			c.Rope = config.RopeScaling{Kind: "linear", Factor: factor}
		}
	case "linear":
		c.Rope = config.RopeScaling{Kind: "linear", Factor: factor}
	case "yarn":
		c.Rope = config.RopeScaling{Kind: "yarn", Factor: factor, OriginalMaxPositions: m.need(m.own("rope.scaling.original_context_length")),
			BetaFast: m.number(m.own("rope.scaling.yarn_beta_fast"), 32), BetaSlow: m.number(m.own("rope.scaling.yarn_beta_slow"), 1),
			AttentionFactor: m.factor("rope.scaling.yarn_attn_factor")}
		f.readYarn(m, &c.Rope)
	case "longrope":
		if !f.has(shortFactors) {
			m.fail("tensor %q is missing, which %s %q needs", shortFactors, m.own("rope.scaling.type"), kind)
		}
	default:
		m.fail("%w: %s %q is not read from GGUF; choose the model's Hugging Face folder", config.ErrUnsupported, m.own("rope.scaling.type"), kind)
	}
	if m.err == nil && f.has(shortFactors) {
		return f.readLongFactors(m, c)
	}
	if m.err != nil || !f.has(ropeFactors) {
		return m.err
	}
	if c.Rope.Kind != "default" {
		return fmt.Errorf("%s and %s are both given; correct the file", m.own("rope.scaling"), ropeFactors)
	}
	return f.readRopeFactors(c)
}

// readRopeFactors recognizes Llama 3's scaling by its divisors: the greatest divisor is the factor, and the others
// must be those of the published scaling, which has only one shape.
func (f *File) readRopeFactors(c *config.Config) error {
	divisors, err := f.divisors(ropeFactors, c.HeadDim/2)
	if err != nil {
		return err
	}
	plain := *c
	c.Rope = config.RopeScaling{Kind: "llama3", Factor: float64(slices.Max(divisors)),
		LowFreqFactor: 1, HighFreqFactor: 4, OriginalMaxPositions: 8192}
	if c.Family == "llama4_text" && !slices.ContainsFunc(divisors, func(d float32) bool { return d > 1.0001 && float64(d) < c.Rope.Factor*0.9999 }) {
		c.Rope.HighFreqFactor = 1 // Scout has no frequencies between those that stay and those that are divided
	}
	if err := c.Validate(); err != nil {
		return fmt.Errorf("tensor %q: %w", ropeFactors, err)
	}
	base, _ := plain.InvFreq(1)
	scaled, _ := c.InvFreq(1)
	for j, d := range divisors {
		if want := float64(base[j]) / float64(scaled[j]); !(math.Abs(float64(d)-want) <= 1e-4*want) {
			return fmt.Errorf("%w: divisor %d of tensor %q is %v, where Llama 3's scaling has %.6g; choose the model's Hugging Face folder",
				config.ErrUnsupported, j, ropeFactors, d, want)
		}
	}
	f.notice("rope factors recognized as llama3 scaling with factor %g", c.Rope.Factor)
	return nil
}

// divisors reads a tensor with one number for each pair of elements that are rotated together.
func (f *File) divisors(name string, pairs int) ([]float32, error) {
	t := f.header.tensors[name]
	if len(t.shape) != 1 || t.shape[0] != int64(pairs) || t.shape[0] > 1<<16 {
		return nil, fmt.Errorf("tensor %q has shape %v; it must have a number for each of %d pairs of a head's elements", name, t.shape, pairs)
	}
	values := make([]float32, pairs)
	return values, f.readStored(source{tensor: t}, 0, values)
}

// harmless is metadata of the architecture that changes nothing here.
var harmless = []string{"rope.scaling.original_context_length", "rope.scaling.finetuned", "tensor_data_layout"}

// refuseOthers refuses metadata of the architecture that resolve does not know. In GGUF, all of it is about the
// model's arithmetic, unlike in config.json.
func refuseOthers(m *metadata) error {
	var unknown []string
	for key, value := range m.values {
		own, mine := strings.CutPrefix(key, m.arch+".")
		if !mine || m.read[key] || slices.Contains(harmless, own) {
			continue
		}
		switch value {
		case uint64(0), int64(0), 0.0, false: // the value turns an extension off
			continue
		}
		unknown = append(unknown, key)
	}
	if len(unknown) > 0 {
		slices.Sort(unknown)
		return fmt.Errorf("%w: metadata %s is not known and may change arithmetic; choose the model's Hugging Face folder", config.ErrUnsupported, unknown[0])
	}
	return nil
}

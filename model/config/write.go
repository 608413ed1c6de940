package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// JSON returns the config.json of c for weights stored as dtype ("float32", "bfloat16" or "float16"). Every key is
// written, none left to a default. Keys that transformers 4 and 5 spell differently are written in both spellings.
// Parse reads the result back to an equal Config. A multimodal model keeps its own config.json.
func (c Config) JSON(dtype string) ([]byte, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	fam, w := families[c.Family], writer{}
	put := func(name string, value any) { w.put(c.key(name), value) }
	w.put("architectures", []string{fam.architecture})
	w.put("model_type", c.Family)
	w.put("dtype", dtype)
	w.put("torch_dtype", dtype)
	w.put("vocab_size", c.Vocab)
	w.put("initializer_range", json.RawMessage(decimal(c.InitStd, 64)))
	w.put("tie_word_embeddings", c.Tied)
	w.put("use_cache", true)
	w.put("bos_token_id", idOrNull(c.BOS))
	w.put("pad_token_id", idOrNull(c.Pad))
	w.put("eos_token_id", eosValue(c.EOS))
	if c.Multimodal.Type != "" {
		return c.multimodalJSON(w)
	}
	put("hidden_size", c.Hidden)
	put("intermediate_size", c.MLP)
	put("num_hidden_layers", c.Layers)
	put("num_attention_heads", c.Heads)
	put("max_position_embeddings", c.MaxPositions)
	put("rms_norm_eps", json.RawMessage(decimal(float64(c.NormEps), 32)))
	put("hidden_act", c.activationName())
	if !fam.manyHeads {
		w.put("num_key_value_heads", c.KVHeads)
		if fam.hasLatent() {
			c.writeLatent(&w)
		} else if c.Family != "qwen2" || c.HeadDim*c.Heads != c.Hidden {
			w.put("head_dim", c.HeadDim)
		}
	}
	c.writeKeys(&w, fam.keys)
	c.writeExperts(&w)
	c.writeChunks(&w)
	c.writeWindow(&w)
	c.writeMixers(&w)
	c.writeUnlikeLayers(&w)
	c.writeRope(&w)
	for key, value := range fam.constant {
		w.put(key, json.RawMessage(value))
	}
	return w.bytes()
}

// activationName is the activation's name in the family's config.json.
func (c Config) activationName() string {
	if c.Family == "gpt2" && c.Act == GELUTanh {
		return "gelu_new"
	}
	return string(c.Act)
}

// writeWindow writes which layers have a window.
func (c Config) writeWindow(w *writer) {
	rule, window := families[c.Family].windows, 0
	for _, v := range c.Window {
		window = max(window, v)
	}
	if rule == noWindows {
		return
	}
	if window == 0 {
		w.put("sliding_window", nil)
	} else {
		w.put("sliding_window", window)
	}
	if rule == usedWindows {
		w.put("use_sliding_window", window != 0)
	}
	if rule.alike() {
		return
	}
	types, first := make([]string, c.Layers), c.Layers
	for i := range types {
		types[i] = "full_attention"
		if c.WindowAt(i) != 0 {
			types[i] = "sliding_attention"
			first = min(first, i)
		}
	}
	w.put("layer_types", types)
	if rule != typedWindows {
		w.put("use_sliding_window", window != 0)
	}
	if rule == lastWindows {
		w.put("max_window_layers", first)
	}
}

// writeRope writes the rotation in the spellings of transformers 4 and of 5.
func (c Config) writeRope(w *writer) {
	if !c.Rotary() || c.Family == nemotronType {
		return
	}
	all := c.ropeObject()
	old := all
	switch c.Rope.Kind {
	case "default":
		old = json.RawMessage("null")
	case "longrope": // transformers 4 refuses any other keys
		old, _ = json.Marshal(map[string]any{"type": "longrope", "short_factor": c.Rope.ShortFactors, "long_factor": c.Rope.LongFactors})
		w.put("original_max_position_embeddings", c.Rope.OriginalMaxPositions)
	}
	if c.LocalTheta != 0 {
		local := c
		local.RopeTheta, local.Rope = c.LocalTheta, RopeScaling{Kind: "default"}
		all, _ = json.Marshal(map[string]json.RawMessage{"full_attention": all, "sliding_attention": local.ropeObject()})
	}
	w.put("rope_parameters", all)
	if families[c.Family].unlikeLayers {
		return
	}
	if c.LocalTheta != 0 {
		w.put("rope_local_base_freq", json.RawMessage(decimal(c.LocalTheta, 64)))
	}
	w.put(c.key("rope_theta"), json.RawMessage(decimal(c.RopeTheta, 64)))
	w.put("rope_scaling", old)
	if families[c.Family].rotation == allOrNoLayers {
		w.put("position_embedding_type", map[bool]string{true: "rope", false: "nope"}[c.RotatedAt(0)])
	}
	if families[c.Family].rotation == listedLayers {
		rotates := make([]int, c.Layers)
		for i := range rotates {
			if c.RotatedAt(i) {
				rotates[i] = 1
			}
		}
		w.put("no_rope_layers", rotates)
	}
}

// ropeObject is the dictionary that transformers 5 calls rope_parameters and transformers 4, without the base,
// rope_scaling. "type" is the oldest spelling of rope_type.
func (c Config) ropeObject() json.RawMessage {
	r := c.Rope
	w := writer{}
	number := func(key string, x float64) { w.put(key, json.RawMessage(decimal(x, 64))) }
	positive := func(key string, x float64) {
		if x > 0 {
			number(key, x)
		}
	}
	w.put("rope_type", r.Kind)
	number("rope_theta", c.RopeTheta)
	positive("partial_rotary_factor", c.RotaryShare)
	if r.Kind == "proportional" {
		number("partial_rotary_factor", r.Share)
		if r.Factor != 1 { // transformers computes with it, but warns of it
			number("factor", r.Factor)
		}
	} else if r.Kind != "default" {
		w.put("type", r.Kind)
		number("factor", r.Factor)
	}
	switch r.Kind {
	case "longrope":
		w.put("short_factor", r.ShortFactors)
		w.put("long_factor", r.LongFactors)
		positive("attention_factor", r.AttentionFactor)
		w.put("original_max_position_embeddings", r.OriginalMaxPositions)
	case "llama3":
		number("low_freq_factor", r.LowFreqFactor)
		number("high_freq_factor", r.HighFreqFactor)
		w.put("original_max_position_embeddings", r.OriginalMaxPositions)
	case "yarn":
		number("beta_fast", r.BetaFast)
		number("beta_slow", r.BetaSlow)
		positive("attention_factor", r.AttentionFactor)
		positive("mscale", r.MScale)
		positive("mscale_all_dim", r.MScaleAllDim)
		if c.Family == "ministral3" {
			number("llama_4_scaling_beta", r.QueryBeta)
		}
		w.put("truncate", !r.ExactCorrectionBounds)
		w.put("original_max_position_embeddings", r.OriginalMaxPositions)
	}
	raw, err := w.bytes()
	if err != nil {
		panic("config: " + err.Error()) // numbers, strings and bools always encode
	}
	return raw
}

// writer collects the members of an object and writes them sorted by key.
type writer struct {
	keys   []string
	values map[string]any
}

func (w *writer) put(key string, value any) {
	if w.values == nil {
		w.values = map[string]any{}
	}
	w.remove(key)
	w.keys = append(w.keys, key)
	w.values[key] = value
}

func (w *writer) bytes() ([]byte, error) {
	slices.Sort(w.keys)
	var b bytes.Buffer
	b.WriteByte('{')
	for i, key := range w.keys {
		if i > 0 {
			b.WriteByte(',')
		}
		value, err := json.Marshal(w.values[key])
		if err != nil {
			return nil, fmt.Errorf("config.json: %s: %w", key, err)
		}
		fmt.Fprintf(&b, "%s:%s", mustJSON(key), value)
	}
	b.WriteByte('}')
	var out bytes.Buffer
	if err := json.Indent(&out, b.Bytes(), "", "  "); err != nil {
		return nil, fmt.Errorf("config.json: %w", err)
	}
	out.WriteByte('\n')
	return out.Bytes(), nil
}

// decimal writes x with a decimal point even if x is whole, because transformers 5 checks types and does not accept
// 1 as a float.
func decimal(x float64, bits int) string {
	s := strconv.FormatFloat(x, 'g', -1, bits)
	if !strings.ContainsAny(s, ".e") {
		s += ".0"
	}
	return s
}

func idOrNull(id int32) any {
	if id < 0 {
		return nil
	}
	return id
}

func eosValue(ids []int32) any {
	switch len(ids) {
	case 0:
		return nil
	case 1:
		return ids[0]
	}
	return ids
}

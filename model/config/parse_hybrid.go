package config

import (
	"bytes"
	"encoding/json"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/strictjson"
)

// openStepLimit finds the Infinity that Python writes into the limits of Mamba-2's step, though JSON has no such number.
var openStepLimit = regexp.MustCompile(`("time_step_limit"\s*:\s*\[[^\]"]*)Infinity`)

// StrictJSON returns a config.json with null in place of that Infinity.
func StrictJSON(configJSON []byte) []byte {
	return openStepLimit.ReplaceAll(configJSON, []byte("${1}null"))
}

// set gives a key a value, as if the file had it.
func (o *object) set(key string, value any) {
	o.members = slices.DeleteFunc(o.members, func(m strictjson.Member) bool { return m.Key == key })
	o.members = append(o.members, strictjson.Member{Key: key, Value: mustJSON(value)})
}

// prepareHybrid rewrites the keys of a hybrid family that say in another way what all families say.
func (o *object) prepareHybrid(name string) {
	h := families[name].hybrid
	for _, other := range sortedKeys(h.renamed) {
		if raw, ok := o.value(other); ok {
			o.set(h.renamed[other], raw)
			o.set(other, nil)
		}
	}
	for _, key := range sortedKeys(h.only) {
		if raw, ok := o.value(key); ok && string(bytes.TrimSpace(raw)) != h.only[key] {
			o.fail("%w: %s is %s; only %s is computed for a %s model", ErrUnsupported, key, abbreviate(string(raw)), h.only[key], name)
		}
	}
	switch {
	case h.mixer == GatedDeltaNet && o.has("rope_parameters"):
		raw, _ := o.take("rope_parameters")
		o.set("rope_parameters", withoutImageRope(raw))
	case h.oneBlock:
		o.set("num_hidden_layers", len(o.blockPattern()))
		o.set("rope_theta", 10000) // nothing is rotated, so no export has a base
	case name == "lfm2":
		o.adjustWidth()
	case name == "lfm3" && !o.present("layer_types"):
		o.set("layer_types", lfm3Layers(o.integer("num_hidden_layers", 0)))
	}
}

// lfm3Layers are the layer_types of an LFM3 that names none: every second layer but the first has attention, global and local in turn.
func lfm3Layers(n int) []string {
	types := make([]string, min(max(n, 0), layersMax))
	for i := range types {
		types[i] = [4]string{"sliding_attention", "conv", "full_attention", "conv"}[i%4]
		if i == 0 {
			types[i] = "conv"
		}
	}
	return types
}

// adjustWidth replaces LFM2's intermediate_size by the width that its MLP has.
func (o *object) adjustWidth() {
	width, multiple := 2*o.need("intermediate_size")/3, o.step("block_multiple_of")
	if o.present("block_ffn_dim_multiplier") {
		width = (int(min(o.number("block_ffn_dim_multiplier", 1)*float64(width), 1<<30)) + multiple - 1) / multiple * multiple
	}
	if o.boolean("block_auto_adjust_ff_dim", false) {
		o.set("intermediate_size", width)
	}
}

// blockLetters are the letters of Nemotron's hybrid_override_pattern, by the names of layers_block_type.
var blockLetters = map[string]string{"linear_attention": "M", "mamba": "M", "full_attention": "*", "attention": "*", "mlp": "-", "moe": "E"}

// blockPattern returns a letter for each layer of a Nemotron.
func (o *object) blockPattern() string {
	pattern := o.text("hybrid_override_pattern", "")
	if raw, ok := o.value("layers_block_type"); ok {
		var kinds []string
		if json.Unmarshal(raw, &kinds) != nil || slices.ContainsFunc(kinds, func(kind string) bool { return blockLetters[kind] == "" }) {
			o.fail("layers_block_type must be a list of the names %s", strings.Join(sortedKeys(blockLetters), ", "))
		}
		for i, kind := range kinds {
			kinds[i] = blockLetters[kind]
		}
		pattern = strings.Join(kinds, "")
	}
	if pattern == "" || strings.Trim(pattern, "M*-E") != "" {
		o.fail("hybrid_override_pattern is %q; it must have one of M, *, - and E for each layer", abbreviate(pattern))
	}
	return pattern
}

// readMixers finds each layer's mixer, and the sizes of the recurrent ones. It comes after readKeys, and takes away the experts
// that the keys describe but no layer has.
func (c *Config) readMixers(o *object) {
	fam := families[c.Family]
	if fam.hybrid.mixer == Attention || c.Layers < 1 || c.Layers > layersMax {
		return // Validate reports the number of layers
	}
	mixers := make([]Mixer, c.Layers)
	if fam.hybrid.oneBlock {
		c.readBlocks(o, mixers)
	} else {
		o.readLayerMixers(fam.hybrid, mixers)
	}
	if slices.ContainsFunc(mixers, func(m Mixer) bool { return m != Attention }) {
		c.Mixers = mixers
	}
	if linear := c.readLinear(o, fam.hybrid); c.Recurrent() {
		c.Linear = linear
	}
	if fam.mixture.optional && c.Experts == 0 {
		c.TokenExperts, c.ExpertMLP, c.SharedMLP, c.RoutedScale, c.ExpertsNormed = 0, 0, 0, 0, false
		for _, key := range []string{"output_router_logits", "n_group", "topk_group", predictionKey} {
			o.take(key)
		}
	}
}

func (c *Config) readBlocks(o *object, mixers []Mixer) {
	pattern := o.blockPattern()
	if o.err != nil {
		return
	}
	for i := range mixers {
		mixers[i] = map[byte]Mixer{'M': Mamba2, '*': Attention, '-': NoMixer, 'E': NoMixer}[pattern[i]]
	}
	switch {
	case !strings.Contains(pattern, "E"):
		c.Experts = 0
	case c.Experts == 0:
		o.fail("n_routed_experts is 0, but some layers have experts; correct config.json")
	default:
		c.Dense = denseWhere(c.Layers, func(i int) bool { return pattern[i] != 'E' })
	}
}

// readLayerMixers reads layer_types, or what stands for it. Then layer_types says full_attention for the recurrent layers too,
// which leaves windows and unknown kinds to readWindow.
func (o *object) readLayerMixers(h hybrid, mixers []Mixer) {
	types := o.layerTypes()
	interval := o.step("full_attention_interval")
	attending, listed := o.layerList("full_attn_idxs")
	for i := range mixers {
		recurrent := h.mixer == Mamba2 || (i+1)%interval != 0 || listed && !slices.Contains(attending, i)
		if types != nil {
			if recurrent = i < len(types) && slices.Contains(h.layerTypes, types[i]); recurrent {
				types[i] = "full_attention"
			}
		}
		if recurrent {
			mixers[i] = h.mixer
		}
	}
	if types != nil {
		o.set("layer_types", types)
	}
}

func (c *Config) readLinear(o *object, h hybrid) Linear {
	x := Linear{Heads: 1, ValueDim: c.Hidden, Taps: o.integer(h.taps, 0), ConvBias: o.boolean(h.convBias, false), Bias: o.boolean(h.bias, false)}
	if h.mixer == ShortConv {
		return x
	}
	x.Heads, x.KeyHeads, x.KeyDim = o.integer(h.heads, 0), o.integer(h.keyHeads, 0), o.integer(h.keyDim, 0)
	if c.Family != graniteHybridType {
		x.ValueDim, x.StepMin = o.integer(h.valueDim, 0), o.number("time_step_min", 0)
		return x
	}
	width := o.integer("mamba_expand", 0) * c.Hidden
	x.ValueDim = width / max(x.Heads, 1)
	if raw, ok := o.value(h.valueDim); ok && !bytes.Contains(raw, []byte(`"auto"`)) {
		x.ValueDim = o.integer(h.valueDim, 0)
	}
	if x.Width() != width && c.Recurrent() {
		o.fail("mamba_n_heads (%d) times mamba_d_head (%d) is not mamba_expand times hidden_size (%d); correct config.json", x.Heads, x.ValueDim, width)
	}
	if raw, ok := o.value("time_step_limit"); ok {
		var limits []json.RawMessage
		if json.Unmarshal(raw, &limits) != nil || len(limits) != 2 || json.Unmarshal(limits[0], &x.StepMin) != nil ||
			!bytes.Contains(limits[1], []byte("Infinity")) && json.Unmarshal(limits[1], &x.StepMax) != nil { // transformers 5 writes an object for Infinity
			o.fail("time_step_limit must be a list of two numbers")
		}
		if x.StepMax >= math.MaxFloat32 {
			x.StepMax = 0
		}
	}
	return x
}

// writeMixers writes what readMixers reads. It comes after writeKeys and writeWindow.
func (c Config) writeMixers(w *writer) {
	fam := families[c.Family]
	h, x := fam.hybrid, c.Linear
	if h.mixer == Attention {
		return
	}
	for _, k := range fam.keys {
		if fam.mixture.optional && c.Experts == 0 && (k.name == fam.widthKey() || k.name == routedScale.name) {
			w.remove(k.name)
		}
	}
	c.writeLayerKinds(w, h)
	if !c.Recurrent() {
		if c.Family == graniteHybridType {
			w.put(h.heads, 1) // transformers checks that the heads divide their width, even if there is no such layer
		}
		return
	}
	for key, value := range map[string]any{h.heads: x.Heads, h.keyHeads: x.KeyHeads, h.keyDim: x.KeyDim, h.valueDim: x.ValueDim, h.taps: x.Taps, h.convBias: x.ConvBias, h.bias: x.Bias} {
		if key != "" {
			w.put(key, value)
		}
	}
	number := func(x float64) json.RawMessage { return json.RawMessage(decimal(x, 64)) }
	switch c.Family {
	case nemotronType:
		w.put("time_step_min", number(x.StepMin))
	case graniteHybridType:
		w.put("mamba_expand", x.Width()/c.Hidden)
		if x.StepMax != 0 {
			w.put("time_step_limit", []json.RawMessage{number(x.StepMin), number(x.StepMax)})
		} else if x.StepMin != 0 {
			w.put("time_step_limit", []json.RawMessage{number(x.StepMin), number(math.MaxFloat32)})
		}
	}
}

func (c Config) writeLayerKinds(w *writer, h hybrid) {
	kinds := make([]string, c.Layers)
	for i := range kinds {
		switch mixer := c.MixerAt(i); {
		case c.ExpertsAt(i) && h.oneBlock:
			kinds[i] = "E"
		case h.oneBlock:
			kinds[i] = map[Mixer]string{Mamba2: "M", Attention: "*", NoMixer: "-"}[mixer]
		case mixer != Attention:
			kinds[i] = h.layerTypes[0]
		case c.WindowAt(i) > 0:
			kinds[i] = "sliding_attention"
		default:
			kinds[i] = h.attention
		}
	}
	if h.oneBlock {
		w.put("hybrid_override_pattern", strings.Join(kinds, ""))
		return
	}
	w.put("layer_types", kinds)
}

// remove takes back a key that was put.
func (w *writer) remove(key string) {
	w.keys = slices.DeleteFunc(w.keys, func(k string) bool { return k == key })
}

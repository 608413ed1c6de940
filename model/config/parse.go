package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/strictjson"
)

// fileBytesMax bounds config.json; the largest published ones are a few KiB.
const fileBytesMax = 4 << 20

// Parse resolves the bytes of a config.json as written by transformers 4 or 5. For each unknown key it returns a
// notice, which is a line to show to the user. A key that asks for arithmetic which is not computed here is an error
// that names the key. So are two keys that contradict each other where transformers would silently choose one.
func Parse(configJSON []byte) (Config, []string, error) {
	if len(configJSON) > fileBytesMax {
		return Config{}, nil, fmt.Errorf("config.json has %d bytes, more than %d; is it a configuration?", len(configJSON), fileBytesMax)
	}
	keys, err := newObject("config.json", StrictJSON(configJSON))
	if err != nil {
		return Config{}, nil, err
	}
	var c Config
	if name := keys.text("model_type", ""); composites[name].architecture != "" {
		c, err = resolveMultimodal(keys, name)
	} else {
		c, err = resolve(keys)
		keys.noticeUnread()
	}
	if err != nil {
		return Config{}, nil, fmt.Errorf("config.json: %w", err)
	}
	return c, *keys.notices, nil
}

func resolve(o *object) (Config, error) {
	name, err := readFamily(o)
	if err != nil {
		return Config{}, err
	}
	fam := families[name]
	o.defaults = append(o.defaults, mustObject(fam.defaults)...)
	o.members = slices.DeleteFunc(o.members, func(m strictjson.Member) bool { return slices.Contains(fam.ignored, m.Key) })
	o.prepareHybrid(name)
	if err := refuseForeignArithmetic(o, fam); err != nil {
		return Config{}, err
	}
	c := Config{Family: name, Features: fam.features, Vocab: o.need("vocab_size")}
	c.Layers, c.Hidden = c.size(o, "num_hidden_layers"), c.size(o, "hidden_size")
	c.Heads, c.MaxPositions = c.size(o, "num_attention_heads"), c.size(o, "max_position_embeddings")
	if fam.manyHeads && !o.present(c.key("intermediate_size")) {
		c.MLP = 4 * c.Hidden
	} else {
		c.MLP = c.size(o, "intermediate_size")
	}
	c.NormEps = float32(o.number(c.key("rms_norm_eps"), 1e-6))
	c.InitStd = o.number("initializer_range", 0.02)
	c.Tied = o.boolean("tie_word_embeddings", false)
	c.readActivation(o)
	c.readHeads(o)
	o.sameInAllLayers(fam.mixture.lists)
	c.readKeys(o, fam.keys)
	c.readMixers(o)
	c.readExperts(o)
	c.readTokens(o)
	c.readChunks(o)
	c.readUnrotated(o)
	c.readWindow(o)
	c.rotateWindows(o)
	c.readUnlikeLayers(o)
	if o.err != nil {
		return Config{}, o.err
	}
	if c.Rotary() {
		if err := c.readRope(o); err != nil {
			return Config{}, err
		}
	}
	return c, c.Validate()
}

// size reads a size that must be given, under the family's own name or the common one.
func (c *Config) size(o *object, name string) int {
	if alias := c.key(name); alias != name && name != families[c.Family].widthKey() {
		return o.needEither(alias, name)
	}
	return o.need(c.key(name))
}

// readFamily reads model_type, and checks it against architectures.
func readFamily(o *object) (string, error) {
	name := o.text("model_type", "")
	if o.err != nil {
		return "", o.err
	}
	if name == "" {
		return "", fmt.Errorf("model_type is missing; this is no model that transformers could load")
	}
	fam, ok := families[name]
	if !ok {
		return "", unknownModel(o, name)
	}
	return name, checkArchitectures(o, fam.architecture)
}

// checkArchitectures checks that architectures names the language model: a classifier or a model without a head has other
// tensors.
func checkArchitectures(o *object, want string) error {
	var architectures []string
	if raw, ok := o.take("architectures"); ok {
		if err := json.Unmarshal(raw, &architectures); err != nil {
			return fmt.Errorf("architectures must be a list of names")
		}
	}
	if len(architectures) > 0 && !slices.Contains(architectures, want) {
		return fmt.Errorf("%w: architectures is %q; only %s can be trained here", ErrUnsupported, strings.Join(architectures, ", "), want)
	}
	return nil
}

func (c *Config) readActivation(o *object) {
	key := c.key("hidden_act")
	name := o.text(key, string(c.Act))
	act, known := activations[name]
	if !known || act == SiLU && !c.Gated || act == ReLU2 && c.Gated {
		o.fail("%w: %s is %q, which is not computed here; choose another model", ErrUnsupported, key, name)
	}
	c.Act = act
}

func (c *Config) readHeads(o *object) {
	if families[c.Family].hasLatent() {
		c.readLatent(o)
		return
	}
	c.KVHeads = c.Heads
	if !families[c.Family].manyHeads {
		c.KVHeads = o.integer("num_key_value_heads", c.Heads)
		c.HeadDim = o.integer("head_dim", 0)
		if o.present("head_dim") {
			return
		}
	}
	if c.Heads > 0 {
		if c.Hidden%c.Heads != 0 {
			o.fail("%s (%d) is not a multiple of %s (%d), and head_dim is not given", c.key("hidden_size"), c.Hidden, c.key("num_attention_heads"), c.Heads)
		}
		c.HeadDim = c.Hidden / c.Heads
	}
}

// readTokens reads the special tokens. Ids that come from the family's defaults are ignored if they lie beyond the
// vocabulary.
func (c *Config) readTokens(o *object) {
	list := func(key string) []int32 {
		ids := o.ids(key)
		if !o.has(key) && slices.ContainsFunc(ids, func(id int32) bool { return int(id) >= c.Vocab }) {
			return nil
		}
		return ids
	}
	single := func(key string) int32 {
		ids := list(key)
		if len(ids) > 1 {
			o.fail("%s lists %d ids; it must be one", key, len(ids))
		}
		return append(ids, -1)[0]
	}
	c.BOS, c.Pad, c.EOS = single("bos_token_id"), single("pad_token_id"), list("eos_token_id")
}

// windows is c.Window with an entry for each layer, even if no layer has a window.
func (c *Config) windows() []int {
	if c.Window == nil && c.Layers >= 0 && c.Layers <= layersMax {
		return make([]int, c.Layers)
	}
	return c.Window
}

// readUnrotated finds the layers that do not rotate.
func (c *Config) readUnrotated(o *object) {
	if c.Layers < 1 || c.Layers > layersMax {
		return // Validate reports the number of layers
	}
	rule := families[c.Family].rotation
	if rule == allOrNoLayers && o.text("position_embedding_type", "") != "rope" {
		c.Unrotated = slices.Repeat([]bool{true}, c.Layers)
	}
	if rule != listedLayers {
		return
	}
	interval := o.integer("no_rope_layer_interval", 0)
	rotates := make([]int, c.Layers)
	for i := range rotates {
		if interval < 1 || (i+1)%interval != 0 {
			rotates[i] = 1
		}
	}
	if raw, ok := o.value("no_rope_layers"); ok {
		if err := json.Unmarshal(raw, &rotates); err != nil || len(rotates) != c.Layers {
			o.fail("no_rope_layers must be a list of %d numbers, 1 for each layer that rotates queries and keys and 0 for the others", c.Layers)
			return
		}
	}
	if slices.Contains(rotates, 0) {
		c.Unrotated = make([]bool, c.Layers)
		for i, r := range rotates {
			c.Unrotated[i] = r == 0
		}
	}
}

// rotateWindows finds the layers that do not rotate, in families where those with a window do.
func (c *Config) rotateWindows(o *object) {
	rule := families[c.Family].rotation
	if (rule == windowLayers || rule == windowOrAllLayers && o.present("sliding_window")) && slices.Contains(c.windows(), 0) {
		for _, w := range c.windows() {
			c.Unrotated = append(c.Unrotated, w == 0)
		}
	}
}

// layerTypes returns layer_types; nil if there is none.
func (o *object) layerTypes() (types []string) {
	if raw, ok := o.value("layer_types"); ok {
		if err := json.Unmarshal(raw, &types); err != nil {
			o.fail("layer_types must be a list of names")
		}
	}
	return types
}

// windowPattern returns the n of "every n-th layer has no window". EXAONE spells it as in "LLLG": local, global.
func (o *object) windowPattern() int {
	const key = "sliding_window_pattern"
	var letters string
	if raw, ok := o.value(key); ok && json.Unmarshal(raw, &letters) == nil && strings.TrimLeft(letters, "L") == "G" {
		return len(letters)
	}
	return o.integer(key, 0)
}

// readWindow resolves sliding_window to one entry per layer.
func (c *Config) readWindow(o *object) {
	types := o.layerTypes()
	rule, window := families[c.Family].windows, 0
	if rule != noWindows {
		window = o.integer("sliding_window", 0)
		if window < 1 && o.present("sliding_window") {
			o.fail("sliding_window is %d; it must be from 1 to %d", window, positionsMax)
		}
	}
	if (rule == usedWindows || rule == lastWindows || rule == unrotatedWindows) && !o.boolean("use_sliding_window", false) {
		window = 0
	}
	first, full := o.integer("max_window_layers", 0), o.windowPattern()
	if o.err != nil || c.Layers < 1 || c.Layers > layersMax {
		return // Validate reports the number of layers
	}
	windows := make([]int, c.Layers)
	for i := range windows {
		switch {
		case rule == lastWindows && i < first, rule == unrotatedWindows && c.RotatedAt(i), rule == typedWindows && full > 0 && (i+1)%full == 0:
		default:
			windows[i] = window
		}
	}
	if types != nil {
		c.applyLayerTypes(o, types, windows, window)
	}
	if slices.ContainsFunc(windows, func(w int) bool { return w != 0 }) {
		c.Window = windows
	}
}

// applyLayerTypes sets the windows by layer_types, for families in which layers can differ. For all other families
// it checks that layer_types agrees with the other keys.
func (c *Config) applyLayerTypes(o *object, types []string, windows []int, window int) {
	if len(types) != c.Layers {
		o.fail("layer_types has %d entries, but num_hidden_layers is %d", len(types), c.Layers)
		return
	}
	for i, kind := range types {
		want := 0
		switch kind {
		case "full_attention", "attention":
		case "sliding_attention":
			if window == 0 {
				o.fail("layer_types asks for sliding_attention in layer %d, but the other keys give %s no window; correct config.json", i, c.Family)
				return
			}
			want = window
		default:
			o.fail("%w: layer_types has %q in layer %d; only full_attention and sliding_attention are computed here", ErrUnsupported, kind, i)
			return
		}
		if families[c.Family].windows.alike() && want != windows[i] {
			o.fail("layer_types says %s in layer %d, against sliding_window; correct config.json", kind, i)
			return
		}
		windows[i] = want
	}
}

// neutral lists keys that change the arithmetic, with the values at which they change nothing.
var neutral = map[string][]string{
	"partial_rotary_factor":           {"1", "1.0"},
	"rotary_pct":                      {"1", "1.0"},
	"attention_bias":                  {"false"},
	"mlp_bias":                        {"false"},
	"rope_interleaved":                {"false"},
	"rope_interleave":                 {"false"},
	"attn_logit_softcapping":          nil,
	"final_logit_softcapping":         nil,
	"query_pre_attn_scalar":           nil,
	"logit_scale":                     {"1", "1.0"},
	"logits_scaling":                  {"1", "1.0"},
	"embedding_multiplier":            {"1", "1.0"},
	"residual_multiplier":             {"1", "1.0"},
	"attention_multiplier":            nil,
	"scale_emb":                       {"1", "1.0"},
	"scale_depth":                     nil,
	"dim_model_base":                  nil,
	"no_rope_layers":                  {"[]"},
	"no_rope_layer_interval":          nil,
	"num_experts":                     {"0"},
	"num_local_experts":               {"0"},
	"n_routed_experts":                {"0"},
	"clip_qkv":                        nil,
	"use_qk_norm":                     {"false"},
	"qk_layernorm":                    {"false"},
	"parallel_residual":               {"false"},
	"use_parallel_residual":           {"false"},
	"is_encoder_decoder":              {"false"},
	"add_cross_attention":             {"false"},
	"use_bidirectional_attention":     {"false", `"vision"`},
	"scale_attn_weights":              {"true"},
	"scale_attn_by_inverse_layer_idx": {"false"},
	"reorder_and_upcast_attn":         {"false"},
	"is_causal":                       {"true"},
	"text_config":                     nil,
	"vision_config":                   nil,
	"audio_config":                    nil,
}

// refuseForeignArithmetic refuses settings that transformers computes and Skein does not, or not for this family.
func refuseForeignArithmetic(o *object, fam family) error {
	for _, m := range o.members {
		allowed, listed := neutral[m.Key]
		if !listed || slices.ContainsFunc(fam.keys, func(k key) bool { return k.name == m.Key }) ||
			fam.rotation == listedLayers && strings.HasPrefix(m.Key, "no_rope_layer") || fam.hasExperts() && m.Key == otherExperts {
			continue
		}
		o.take(m.Key)
		value := string(bytes.TrimSpace(m.Value))
		if value == "null" || slices.Contains(allowed, value) || m.Key == "attention_bias" && fam.features.AttentionBias {
			continue
		}
		return fmt.Errorf("%w: %s is %s, which is not computed here; choose another model", ErrUnsupported, m.Key, abbreviate(value))
	}
	return nil
}

// silent are keys that are understood and change nothing here. How weights are quantized, package hf reads.
var silent = []string{
	"quantization_config", "compression_config",
	"transformers_version", "torch_dtype", "dtype", "use_cache", "_name_or_path", "_attn_implementation",
	"pretraining_tp", "attention_dropout", "hidden_dropout", "classifier_dropout", "hidden_act", "cache_implementation", "_sliding_window_pattern", "is_decoder", "output_attentions", "output_hidden_states", "return_dict", "original_max_position_embeddings", "layer_types", "attn_pdrop", "embd_pdrop", "resid_pdrop", "auto_map", "sliding_window", "use_sliding_window", "max_window_layers",
	"n_ctx", "task_specific_params", "summary_activation", "summary_first_dropout", "summary_proj_to_labels", "summary_type", "summary_use_proj",
	"residual_dropout", "id2label", "label2id", "_num_labels", "is_llama_config", "transformers.js_config",
}

var dropouts = []string{"attention_dropout", "attn_pdrop", "embd_pdrop", "resid_pdrop", "hidden_dropout", "residual_dropout"}

// noticeUnread makes a notice of every key that has not been read.
func (o *object) noticeUnread() {
	for _, m := range o.members {
		if o.read[m.Key] || isNull(m.Value) {
			continue
		}
		value := strings.TrimSpace(string(m.Value))
		switch {
		case slices.Contains(dropouts, m.Key) && value != "0" && value != "0.0":
			o.notice("%s %s is ignored: there is no dropout but that of train.dropout", m.Key, abbreviate(value))
		case m.Key == "pretraining_tp" && value != "1":
			o.notice("pretraining_tp %s is ignored, as transformers 5 does", abbreviate(value))
		case slices.Contains(silent, m.Key):
		default:
			o.notice("key %q is unknown and ignored", m.Key)
		}
	}
}

// newObject reads data as an object whose errors and notices name the file.
func newObject(file string, data []byte) (*object, error) {
	members, err := strictjson.Object(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return &object{prefix: file + ": ", members: members, read: map[string]bool{}, notices: new([]string)}, nil
}

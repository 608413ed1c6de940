package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/strictjson"
)

// Multimodal describes the model with images of which a [Config] is the text part. Only the text part is computed, and its
// tensors have the names of a text model. The zero value stands for a text model.
type Multimodal struct {
	Type string // model_type of the whole model, one of [SupportedMultimodal]
	// JSON is its config.json with sorted keys, without those that [Config.JSON] writes anew.
	JSON string
}

// composite is what all multimodal models of one model_type have in common.
type composite struct {
	architecture string
	// text maps the model_type of text_config to its family; "" is a text_config that names none.
	text map[string]string
	// defaults is a JSON object with the values of keys that text_config lacks. transformers leaves them out there.
	defaults string
	tied     bool // the default of tie_word_embeddings at the top level, which decides
	anyTied  bool // true in text_config ties the head too, whatever the top level says
	flat     bool // older files have the text part's keys at the top level
}

var composites = map[string]composite{
	"gemma3": {
		architecture: "Gemma3ForConditionalGeneration", text: map[string]string{"": "gemma3_text", "gemma3_text": "gemma3_text"}, tied: true,
		defaults: `{"vocab_size": 262208, "hidden_size": 2304, "intermediate_size": 9216, "num_hidden_layers": 26, "num_attention_heads": 8}`,
	},
	"gemma4": {
		architecture: "Gemma4ForConditionalGeneration", text: map[string]string{"": "gemma4_text", "gemma4_text": "gemma4_text"}, tied: true, defaults: gemma4Sizes,
	},
	"gemma4_unified": {
		architecture: "Gemma4UnifiedForConditionalGeneration", tied: true, defaults: gemma4Sizes,
		text: map[string]string{"": "gemma4_unified_text", "gemma4_unified_text": "gemma4_unified_text"},
	},
	"mistral3": {
		architecture: "Mistral3ForConditionalGeneration", text: map[string]string{"": "mistral", "mistral": "mistral", "ministral3": "ministral3"}, tied: true,
		defaults: `{"num_attention_heads": 32, "hidden_size": 4096, "intermediate_size": 14336}`,
	},
	"llama4": llama4,
	"qwen2_5_vl": {
		architecture: "Qwen2_5_VLForConditionalGeneration", text: map[string]string{"": "qwen2", "qwen2_5_vl": "qwen2", "qwen2_5_vl_text": "qwen2"}, anyTied: true, flat: true,
		defaults: `{"vocab_size": 152064, "hidden_size": 8192, "intermediate_size": 29568, "num_hidden_layers": 80, "num_attention_heads": 64,
			"num_key_value_heads": 8, "rms_norm_eps": 1e-5, "rope_theta": 1000000.0, "max_window_layers": 80, "bos_token_id": 151643, "eos_token_id": 151645}`,
	},
	"qwen3_5": {
		architecture: "Qwen3_5ForConditionalGeneration", text: map[string]string{"": "qwen3_5_text", "qwen3_5_text": "qwen3_5_text"},
		defaults: `{"vocab_size": 248320, "hidden_size": 4096, "intermediate_size": 12288, "num_hidden_layers": 32, "num_attention_heads": 16}`,
	},
	"qwen3_5_moe": {
		architecture: "Qwen3_5MoeForConditionalGeneration", text: map[string]string{"": "qwen3_5_moe_text", "qwen3_5_moe_text": "qwen3_5_moe_text"},
		defaults: `{"vocab_size": 248320, "hidden_size": 2048, "num_hidden_layers": 40, "num_attention_heads": 16}`,
	},
	"qwen3_vl": {
		architecture: "Qwen3VLForConditionalGeneration", text: map[string]string{"": "qwen3", "qwen3_vl_text": "qwen3"},
		defaults: `{"vocab_size": 151936, "hidden_size": 4096, "intermediate_size": 22016, "num_hidden_layers": 32, "num_attention_heads": 32,
			"max_position_embeddings": 128000, "rope_theta": 500000.0}`,
	},
}

// SupportedMultimodal lists the model types of which Parse resolves the text part, sorted.
func SupportedMultimodal() []string { return sortedKeys(composites) }

// fields are the keys of a JSON object with their values.
type fields map[string]json.RawMessage

func fieldsOf(members []strictjson.Member) fields {
	f := fields{}
	for _, m := range members {
		f[m.Key] = m.Value
	}
	return f
}

// rewrittenKeys are the keys of a multimodal config.json, at both levels, that an export may change.
var rewrittenKeys = []string{"dtype", "torch_dtype", "vocab_size", "tie_word_embeddings", "bos_token_id", "eos_token_id", "pad_token_id"}

// resolveMultimodal resolves the text part of a model with images. Token ids and tie_word_embeddings of the top level
// count before those of text_config, as in transformers.
func resolveMultimodal(top *object, name string) (Config, error) {
	kind := composites[name]
	if err := checkArchitectures(top, kind.architecture); err != nil {
		return Config{}, err
	}
	source, where := top.inner("text_config"), "text_config: "
	switch {
	case top.err != nil:
		return Config{}, top.err
	case source == nil && !kind.flat:
		return Config{}, fmt.Errorf("text_config is missing or empty; a %s model describes its text part there", name)
	case source == nil:
		source, where = top, ""
	}
	family, ok := kind.text[source.text("model_type", "")]
	if !ok {
		return Config{}, unknownModel(top, source.text("model_type", ""))
	}
	o := &object{prefix: top.prefix + where, read: map[string]bool{}, notices: top.notices, nested: true}
	o.members = append(textMembers(top, source),
		strictjson.Member{Key: "model_type", Value: mustJSON(family)},
		strictjson.Member{Key: "tie_word_embeddings", Value: mustJSON(kind.readTied(top, source))})
	o.defaults = mustObject(kind.defaults)
	c, err := resolve(o)
	if err = cmp.Or(top.err, source.err, err); err != nil {
		return Config{}, fmt.Errorf("%s%w", where, err)
	}
	o.noticeUnread()
	members := slices.DeleteFunc(top.members, func(m strictjson.Member) bool { return source == top && m.Key == "text_config" })
	c.Multimodal = Multimodal{Type: name, JSON: string(withoutRewritten(members))}
	return c, nil
}

// readTied tells whether the head is the embedding. Where the two levels differ, the user is told.
func (kind composite) readTied(top, text *object) bool {
	const key = "tie_word_embeddings"
	inner := text.boolean(key, false)
	tied := top.boolean(key, kind.tied)
	if !top.present(key) || kind.anyTied {
		return tied || inner
	}
	if text.present(key) && inner != tied {
		top.notice("%s is %t at the top level and %t in text_config; the top level counts, as in transformers", key, tied, inner)
	}
	return tied
}

// textMembers returns the keys of the text part as a text model has them, but for model_type and tie_word_embeddings.
func textMembers(top, text *object) (members []strictjson.Member) {
	ids := []string{"bos_token_id", "eos_token_id", "pad_token_id"}
	for _, m := range text.members {
		switch {
		case slices.Contains(ids, m.Key):
			if top.present(m.Key) {
				continue
			}
		case slices.Contains([]string{"model_type", "architectures", "tie_word_embeddings", "vision_config", "text_config"}, m.Key), strings.HasSuffix(m.Key, "_token_id"):
			continue
		case m.Key == "rope_scaling" || m.Key == "rope_parameters":
			m.Value = withoutImageRope(m.Value)
		}
		members = append(members, m)
	}
	for _, key := range ids {
		if raw, ok := top.value(key); ok {
			members = append(members, strictjson.Member{Key: key, Value: raw})
		}
	}
	return members
}

// withoutImageRope removes M-RoPE from a rope dictionary. It rotates by time, row and column, and in text all three are the
// token's position.
func withoutImageRope(raw json.RawMessage) json.RawMessage {
	members, err := strictjson.Object(raw)
	if err != nil {
		return raw // null, or an error that readRope reports
	}
	f := fieldsOf(members)
	for key, value := range f {
		if strings.HasPrefix(key, "mrope_") || string(value) == `"mrope"` {
			delete(f, key)
		}
	}
	return mustJSON(f)
}

// withoutRewritten returns a config.json without the keys that an export writes anew or leaves out.
func withoutRewritten(members []strictjson.Member) json.RawMessage {
	f := fieldsOf(members)
	for key := range f {
		if slices.Contains(rewrittenKeys, key) || key == perLayerVocabKey || key == "quantization_config" || key == "compression_config" || strings.HasPrefix(key, "skein_") {
			delete(f, key)
		}
	}
	if text, err := strictjson.Object(f["text_config"]); err == nil {
		f["text_config"] = withoutRewritten(text)
	}
	return mustJSON(f)
}

// multimodalJSON returns the config.json of the whole model as it was read, with the rewritten keys of the text part's.
func (c Config) multimodalJSON(textPart writer) ([]byte, error) {
	var top, text fields
	if err := json.Unmarshal([]byte(c.Multimodal.JSON), &top); err != nil {
		return nil, fmt.Errorf("config.json of the %s model: %w", c.Multimodal.Type, err)
	}
	_ = json.Unmarshal(top["text_config"], &text) // flat files have none
	for _, key := range rewrittenKeys {
		top[key] = mustJSON(textPart.values[key])
		if text != nil {
			text[key] = top[key]
		}
	}
	if text != nil && c.PerLayerWidth > 0 {
		text[perLayerVocabKey] = mustJSON(c.Vocab)
	}
	if text != nil {
		top["text_config"] = mustJSON(text)
	}
	w := writer{}
	for key, value := range top {
		w.put(key, value)
	}
	return w.bytes()
}

// The prefixes of a text part's tensors in multimodal models, in place of "model.".
const (
	// LanguageTrunk is that of the modules of transformers 4.52 and later, by which peft and vLLM know adapters.
	LanguageTrunk = "model.language_model."
	// LegacyTrunk is that of the published files of Gemma 3 and Mistral. Their head has the prefix LegacyHead.
	LegacyTrunk = "language_model.model."
	LegacyHead  = "language_model."
)

// TextName returns the name that a tensor or module of a multimodal model has in its text part.
func TextName(name string) string {
	for _, trunk := range []string{LanguageTrunk, LegacyTrunk} {
		if rest, ok := strings.CutPrefix(name, trunk); ok {
			return "model." + rest
		}
	}
	return strings.TrimPrefix(name, LegacyHead)
}

// ModuleName returns the name that a tensor or module of the text part has in the whole model, as transformers loads it.
func (c Config) ModuleName(name string) string {
	if c.Multimodal.Type == "llama4" { // it still has the whole language model as one module
		return LegacyHead + name
	}
	if rest, ok := strings.CutPrefix(name, "model."); ok && c.Multimodal.Type != "" {
		return LanguageTrunk + rest
	}
	return name
}

// OutsideText tells whether a tensor or module of a multimodal model is no part of its text model: it belongs to an encoder
// of images or sound, its projector, or the layers for multi-token prediction.
func OutsideText(name string) bool {
	part, _, _ := strings.Cut(strings.TrimPrefix(name, "model."), ".")
	return slices.Contains([]string{"vision_tower", "vision_model", "multi_modal_projector", "visual", "mtp", "audio_tower", "embed_vision", "embed_audio", "vision_embedder"}, part)
}

func mustJSON(v any) json.RawMessage {
	raw, err := json.Marshal(v)
	if err != nil {
		panic("config: " + err.Error()) // only plain values and checked JSON are encoded
	}
	return raw
}

// mustObject reads a JSON object of this package's tables.
func mustObject(text string) []strictjson.Member {
	members, err := strictjson.Object([]byte(text))
	if err != nil {
		panic("config: " + text + ": " + err.Error())
	}
	return members
}

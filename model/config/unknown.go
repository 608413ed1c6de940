package config

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// feature is something that only unsupported families have.
type feature struct {
	about string
	keys  []string // of config.json that set it
	// layers are its names in layer_types. Files list a layer's keys even if no layer is of its kind, so where there is a
	// layer_types, the keys count only with one of these.
	layers []string
}

var foreign = []feature{
	{about: "an encoder", keys: []string{"is_encoder_decoder", "num_encoder_layers", "encoder_layers"}},
	{about: "linear attention of a kind of its own", keys: []string{"linear_num_key_heads", "linear_key_head_dim", "linear_attn_config"}, layers: []string{"linear_attention"}},
	{about: "state-space or recurrent layers of a kind of its own", layers: []string{"mamba", "linear_attention"},
		keys: []string{"state_size", "mamba_d_state", "mamba_n_heads", "ssm_state_size", "lru_width", "rwkv_version", "attention_hidden_size"}},
	{about: "short convolutions of a kind of its own", keys: []string{"conv_L_cache"}, layers: []string{"conv"}},
	{about: "latent attention of a kind of its own", keys: []string{"kv_lora_rank"}},
	{about: "attention in chunks", keys: []string{"attention_chunk_size"}, layers: []string{"chunked_attention"}},
	{about: "a mixture of experts of a kind of its own", keys: []string{"num_experts", "num_local_experts", "n_routed_experts", "moe_num_experts"}},
	{about: "positions by ALiBi", keys: []string{"alibi"}},
	{about: "several residual streams", keys: []string{"altup_num_inputs"}},
}

// lacking lists what a config.json, or its text part, asks for and is not computed here, each with its key.
func lacking(o *object) (list []string) {
	if text := o.inner("text_config"); text != nil {
		o = text
	}
	kinds := o.layerTypes()
	for _, f := range foreign {
		key := slices.IndexFunc(f.keys, func(key string) bool {
			raw, ok := o.value(key)
			return ok && string(raw) != "false" && string(raw) != "0"
		})
		used := kinds == nil || f.layers == nil || slices.ContainsFunc(kinds, func(kind string) bool { return slices.Contains(f.layers, kind) })
		if key >= 0 && used {
			list = append(list, fmt.Sprintf("%s (%s)", f.about, f.keys[key]))
		}
	}
	for _, key := range []string{"hidden_act", "mlp_hidden_act"} {
		var name string
		if raw, ok := o.value(key); ok && json.Unmarshal(raw, &name) == nil && activations[name] == "" {
			list = append(list, fmt.Sprintf("the activation %q (%s)", name, key))
		}
	}
	return list
}

// unknownModel refuses a model of an unsupported family. The error names what is missing here, as far as config.json says.
func unknownModel(o *object, name string) error {
	if err := refuseLacking(o, name); err != nil {
		return err
	}
	if o.present("vision_config") || o.present("audio_config") {
		return fmt.Errorf("%w: model_type %q has images or sound beside text, and its text part is not read; that of %s is",
			ErrUnsupported, name, strings.Join(SupportedMultimodal(), ", "))
	}
	return unknownFamily(name)
}

// refuseLacking refuses a model that has any of the foreign features.
func refuseLacking(o *object, name string) error {
	list := lacking(o)
	if len(list) == 0 {
		return nil
	}
	return fmt.Errorf("%w: model_type %q has what is not computed here: %s; choose a model of %s", ErrUnsupported, name, strings.Join(list, ", "), supportedTypes())
}

func unknownFamily(name string) error {
	return fmt.Errorf("%w: model_type %q is not one that can be trained here; choose a model of %s", ErrUnsupported, name, supportedTypes())
}

// supportedTypes names the best-known families; all would not fit into a line.
func supportedTypes() string {
	known := []string{"llama", "qwen3", "qwen3_5", "gemma4", "gpt_oss", "mistral"}
	return fmt.Sprintf("%s, or the %d others in docs/MODELS.md", strings.Join(known, ", "), len(families)+len(composites)-len(known))
}

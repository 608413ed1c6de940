package config

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
)

// key is a key of config.json that sets features. The entries of families say which keys a family has, and the
// values of absent ones.
type key struct {
	name string
	// fields returns the features that the key sets: pointers of one type, *bool, *int or *float64, or a *Span that is [EachHead] for true.
	fields func(*Features) []any
}

var (
	attentionBias       = key{"attention_bias", func(f *Features) []any { return []any{&f.AttentionBias, &f.OutputBias} }}
	queryBias           = key{"attention_bias", func(f *Features) []any { return []any{&f.AttentionBias} }}
	outputBias          = key{"attention_out_bias", func(f *Features) []any { return []any{&f.OutputBias} }}
	allBiases           = key{"use_bias", func(f *Features) []any { return []any{&f.AttentionBias, &f.OutputBias, &f.MLPBias} }}
	mlpBias             = key{"mlp_bias", func(f *Features) []any { return []any{&f.MLPBias} }}
	parallelResidual    = key{"use_parallel_residual", func(f *Features) []any { return []any{&f.Parallel} }}
	rotaryShare         = key{"partial_rotary_factor", func(f *Features) []any { return []any{&f.RotaryShare} }}
	rotaryPart          = key{"rotary_pct", func(f *Features) []any { return []any{&f.RotaryShare} }}
	queryScalar         = key{"query_pre_attn_scalar", func(f *Features) []any { return []any{&f.QueryScalar} }}
	attentionCap        = key{"attn_logit_softcapping", func(f *Features) []any { return []any{&f.AttentionCap} }}
	logitCap            = key{"final_logit_softcapping", func(f *Features) []any { return []any{&f.LogitCap} }}
	embeddingMultiplier = key{"embedding_multiplier", func(f *Features) []any { return []any{&f.EmbeddingMultiplier} }}
	residualMultiplier  = key{"residual_multiplier", func(f *Features) []any { return []any{&f.ResidualMultiplier} }}
	attentionMultiplier = key{"attention_multiplier", func(f *Features) []any { return []any{&f.AttentionMultiplier} }}
	logitsScaling       = key{"logits_scaling", func(f *Features) []any { return []any{&f.LogitsScaling} }}
	experts             = key{"num_experts", func(f *Features) []any { return []any{&f.Experts} }}
	tokenExperts        = key{"num_experts_per_tok", func(f *Features) []any { return []any{&f.TokenExperts} }}
	expertMLP           = key{"moe_intermediate_size", func(f *Features) []any { return []any{&f.ExpertMLP} }}
	expertsNormed       = key{"norm_topk_prob", func(f *Features) []any { return []any{&f.ExpertsNormed} }}
	logitScale          = key{"logit_scale", func(f *Features) []any { return []any{&f.LogitScale} }}
)

func (k key) get(f *Features) any {
	switch p := k.fields(f)[0].(type) {
	case *int:
		return *p
	case *float64:
		return *p
	case *Span:
		return *p == EachHead
	default:
		return *p.(*bool)
	}
}

func (k key) set(f *Features, value any) {
	for _, field := range k.fields(f) {
		switch p := field.(type) {
		case *int:
			*p = value.(int)
		case *float64:
			*p = value.(float64)
		case *bool:
			*p = value.(bool)
		case *Span:
			*p = map[bool]Span{true: EachHead}[value.(bool)]
		}
	}
}

// readKeys sets the features that the family's keys describe.
func (c *Config) readKeys(o *object, keys []key) {
	for _, k := range keys {
		switch fallback := k.get(&c.Features).(type) {
		case int:
			k.set(&c.Features, o.integer(k.name, fallback))
		case float64:
			k.set(&c.Features, o.number(k.name, fallback))
		case bool:
			k.set(&c.Features, o.boolean(k.name, fallback))
		}
	}
}

// writeKeys writes the family's keys. A feature of type float64 that is 0 is written as null.
func (c Config) writeKeys(w *writer, keys []key) {
	for _, k := range keys {
		value := k.get(&c.Features)
		if x, ok := value.(float64); ok && x != 0 {
			value = json.RawMessage(decimal(x, 64))
		} else if ok {
			value = nil
		}
		w.put(k.name, value)
	}
}

// validateFeatures refuses features for which the family's config.json has no key: such a model would change when it
// is written and read back.
func (c Config) validateFeatures() error {
	fam := families[c.Family]
	can := fam.features
	for _, k := range fam.keys {
		k.set(&can, k.get(&c.Features))
	}
	can.Tied, can.Act = c.Tied, c.Act // every family can describe these
	c.expertFeatures(&can)
	has, may := reflect.ValueOf(c.Features), reflect.ValueOf(can)
	for _, field := range reflect.VisibleFields(has.Type()) {
		name, value := field.Name, has.FieldByIndex(field.Index).Interface()
		if !field.Anonymous && value != may.FieldByIndex(field.Index).Interface() {
			return fmt.Errorf("%s is %v; the config.json of a %s model cannot say so", name, value, c.Family)
		}
		if x, ok := value.(float64); ok && (!(x >= 0) || x > math.MaxFloat32) {
			return fmt.Errorf("%s is %v; it must be a positive number", name, x)
		}
	}
	if _, known := activations[string(c.Act)]; !known || c.Act == SiLU && !c.Gated || c.Act == ReLU2 && c.Gated {
		return fmt.Errorf("act is %s in an MLP without a gate; it must be %s or %s", c.Act, GELU, GELUTanh)
	}
	if c.Act == XIELU && fam.features.Act != XIELU {
		return fmt.Errorf("%w: hidden_act is xielu, and a %s model has no tensors for its parameters", ErrUnsupported, c.Family)
	}
	if c.QueryScalar < 0 {
		return fmt.Errorf("query_pre_attn_scalar is %d; it must be positive", c.QueryScalar)
	}
	return nil
}

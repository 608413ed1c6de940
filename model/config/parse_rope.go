package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/exact"
)

// readRope resolves the rotary embedding from the three places where the versions of transformers keep it:
// rope_theta and rope_scaling (4), and rope_parameters (5). Values that a file gives twice have to be the same.
func (c *Config) readRope(o *object) error {
	theta, thetaFrom := 0.0, c.key("rope_theta")
	if o.has(thetaFrom) {
		theta = o.number(thetaFrom, 0)
	}
	rope := RopeScaling{Kind: "default"}
	ropeFrom := ""
	for _, key := range []string{"rope_parameters", "rope_scaling"} {
		in := o.inner(key)
		if o.err != nil {
			return o.err
		}
		if in == nil || !o.has(key) && o.present("rope_scaling") { // the family's default gives way to either spelling
			continue
		}
		if in = c.readLocal(in); in == nil {
			continue
		}
		r, t, err := c.readRopeObject(o, in)
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if ropeFrom != "" && !reflect.DeepEqual(r, rope) {
			return fmt.Errorf("%s and %s differ; remove one of them", ropeFrom, key)
		}
		rope, ropeFrom = r, key
		if t != 0 && theta != 0 && t != theta {
			return fmt.Errorf("%s is %g but %s.rope_theta is %g; correct config.json", thetaFrom, theta, key, t)
		}
		if t != 0 && theta == 0 {
			theta, thetaFrom = t, key+".rope_theta"
		}
	}
	if o.err != nil {
		return o.err
	}
	if theta == 0 && o.has(thetaFrom) && o.present(thetaFrom) {
		return fmt.Errorf("%s is 0; it must be greater than 1", thetaFrom)
	}
	if err := c.readLocalTheta(o); err != nil {
		return err
	}
	if theta == 0 {
		theta = o.number("rope_theta", 10000)
		if !o.nested {
			o.notice("no rope_theta is given; %.0f is used, as transformers does", theta)
		}
	}
	if families[c.Family].ropes && c.LocalTheta == 0 && !o.present("rope_local_base_freq") {
		c.LocalTheta = theta
	}
	if rope.Kind == ntkAlpha {
		d := float64(c.HeadDim)
		theta, rope = theta*exact.Pow(rope.Factor, d/(d-2)), RopeScaling{Kind: "default"}
	}
	if rope.Kind == "dynamic" {
		o.notice("rope_type dynamic stretches only sequences beyond max_position_embeddings (%d), which are refused here", c.MaxPositions)
	}
	c.RopeTheta, c.Rope = theta, rope
	return nil
}

// ntkAlpha stands for Hunyuan's rope_type dynamic with an alpha, which is the plain rotation with a greater base at every
// length. Only that base is kept.
const ntkAlpha = "ntk_alpha"

// readLocalTheta reads the base of layers with a window where transformers 4 has it.
func (c *Config) readLocalTheta(o *object) error {
	if !families[c.Family].ropes {
		return nil
	}
	local := o.number("rope_local_base_freq", 0)
	if c.LocalTheta == 0 {
		c.LocalTheta = local
	} else if o.has("rope_local_base_freq") && local != c.LocalTheta {
		return fmt.Errorf("rope_local_base_freq is %g but rope_theta of sliding_attention is %g; correct config.json", local, c.LocalTheta)
	}
	return nil
}

// readRopeKind reads the kind of a rope dictionary, and the keys that only one family has.
func (c *Config) readRopeKind(in *object) (r RopeScaling) {
	r.Kind = in.text("rope_type", "")
	if old := in.text("type", r.Kind); r.Kind == "" {
		r.Kind = cmp.Or(old, "default")
	} else if old != r.Kind {
		in.fail("rope_type is %q but type is %q; remove one of them", r.Kind, old)
	}
	switch {
	case c.Family == "phi3" && (r.Kind == "su" || r.Kind == "yarn"):
		r.Kind = "longrope" // the name in the first versions of transformers
	case c.Family == "ministral3":
		r.QueryBeta = in.number("llama_4_scaling_beta", 0)
		in.take("max_position_embeddings") // a copy of the model's
	case strings.HasPrefix(c.Family, "hunyuan_v1_") && r.Kind == "dynamic" && in.present("alpha"):
		if r.Kind, r.Factor = ntkAlpha, in.number("alpha", 0); !(r.Factor >= 1) || c.HeadDim <= 2 {
			in.fail("alpha is %g with heads of %d; it must be at least 1, and the heads larger than 2", r.Factor, c.HeadDim)
		}
	case r.Kind == ntkAlpha:
		in.fail("%w", r.validate())
	}
	return r
}

// readLocal handles a rope_parameters that has one dictionary for each kind of layer: it reads the one for layers
// with a window, and returns the one for all other layers. A plain dictionary is returned as it is.
func (c *Config) readLocal(in *object) *object {
	if !families[c.Family].ropes || !in.has("full_attention") && !in.has("sliding_attention") {
		return in
	}
	if local := in.inner("sliding_attention"); local != nil {
		if kind := local.text("rope_type", "default"); kind != "default" {
			in.fail("%w: rope_type of sliding_attention is %q; only default is computed there", ErrUnsupported, kind)
		}
		c.LocalTheta = local.number("rope_theta", 0)
		in.err = cmp.Or(in.err, local.err)
	}
	full := in.inner("full_attention")
	if full == nil {
		full = &object{prefix: in.prefix, read: map[string]bool{}, notices: in.notices}
	}
	full.err = cmp.Or(full.err, in.err)
	return full
}

// ropeKeys lists the keys that each kind reads, beyond rope_type and rope_theta.
var ropeKeys = map[string][]string{
	"linear":   {"factor"},
	"dynamic":  {"factor"},
	"llama3":   {"factor", "low_freq_factor", "high_freq_factor", "original_max_position_embeddings"},
	"longrope": {"factor", "short_factor", "long_factor", "original_max_position_embeddings", "attention_factor"},
	"yarn": {"factor", "original_max_position_embeddings", "beta_fast", "beta_slow", "attention_factor",
		"mscale", "mscale_all_dim", "truncate"},
}

// readRopeObject reads one rope dictionary; theta is 0 if it holds none.
func (c *Config) readRopeObject(top, in *object) (r RopeScaling, theta float64, err error) {
	r, theta = c.readRopeKind(in), in.number("rope_theta", 0)
	if r.Kind == "proportional" {
		r.Share, r.Factor = in.number("partial_rotary_factor", 1), in.number("factor", 1)
	} else if share := in.number("partial_rotary_factor", orOne(c.RotaryShare)); share != orOne(c.RotaryShare) {
		if c.RotaryShare == 0 {
			return r, 0, fmt.Errorf("%w: partial_rotary_factor is %g, and a %s model rotates whole heads here", ErrUnsupported, share, c.Family)
		}
		c.RotaryShare = share
	}
	if in.err != nil || r.Kind == ntkAlpha {
		return r, theta, in.err
	}
	if !slices.Contains(ropeKinds, r.Kind) {
		return r, 0, r.validate()
	}
	for _, m := range in.members {
		if !in.read[m.Key] && !isNull(m.Value) && !slices.Contains(ropeKeys[r.Kind], m.Key) {
			return r, 0, fmt.Errorf("%w: key %q is not known for rope_type %s; remove it or choose another model", ErrUnsupported, m.Key, r.Kind)
		}
	}
	if r.Kind == "longrope" {
		err = c.readLongRope(top, in, &r)
		return r, theta, err
	}
	if r.Kind != "default" && r.Kind != "proportional" {
		if !in.present("factor") {
			return r, 0, fmt.Errorf("factor is missing; rope_type %s needs it", r.Kind)
		}
		r.Factor = in.number("factor", 0)
	}
	switch r.Kind {
	case "llama3":
		r.LowFreqFactor = in.number("low_freq_factor", 0)
		r.HighFreqFactor = in.number("high_freq_factor", 0)
		r.OriginalMaxPositions, err = c.originalPositions(top, in)
	case "yarn":
		r.BetaFast, r.BetaSlow = in.number("beta_fast", 32), in.number("beta_slow", 1)
		r.MScale, r.MScaleAllDim = in.number("mscale", 0), in.number("mscale_all_dim", 0)
		r.AttentionFactor = in.number("attention_factor", 0)
		if in.present("attention_factor") && r.AttentionFactor <= 0 {
			in.fail("attention_factor is %g; it must be above 0", r.AttentionFactor)
		}
		r.ExactCorrectionBounds = !in.boolean("truncate", true)
		r.OriginalMaxPositions, err = c.originalPositions(top, in)
	}
	if in.err != nil {
		err = in.err
	}
	return r, theta, err
}

// readLongRope reads the factors by which longrope divides each frequency.
func (c *Config) readLongRope(top, in *object, r *RopeScaling) (err error) {
	for _, f := range []struct {
		key string
		to  *[]float64
	}{{"short_factor", &r.ShortFactors}, {"long_factor", &r.LongFactors}} {
		raw, ok := in.value(f.key)
		if !ok || json.Unmarshal(raw, f.to) != nil {
			return fmt.Errorf("%s must be a list of numbers", f.key)
		}
	}
	if r.OriginalMaxPositions, err = c.originalPositions(top, in); err != nil {
		return err
	}
	r.Factor = in.number("factor", max(1, float64(c.MaxPositions)/float64(max(1, r.OriginalMaxPositions))))
	r.AttentionFactor = in.number("attention_factor", 0)
	return in.err
}

// originalPositions finds the length of the sequences on which the model was first trained. Some files keep it
// beside the rope dictionary and some leave it out.
func (c *Config) originalPositions(top, in *object) (int, error) {
	const key = "original_max_position_embeddings"
	inside, outside := in.integer(key, 0), top.integer(key, 0)
	switch {
	case inside != 0 && outside != 0 && inside != outside:
		return 0, fmt.Errorf("%s is %d here but %d at the top of the file; remove one of them", key, inside, outside)
	case inside != 0:
		return inside, nil
	case outside != 0:
		return outside, nil
	}
	in.notice("%s is absent; max_position_embeddings (%d) is used, as transformers does", key, c.MaxPositions)
	return c.MaxPositions, nil
}

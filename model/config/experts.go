package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// These bound the experts of a layer, and the groups that they form.
const (
	expertsMax = 1 << 12
	groupsMax  = 64
)

// Routing describes what a mixture of experts has beyond a softmax over its experts. It is a part of [Features].
type Routing struct {
	Sigmoid bool // an expert's score is the sigmoid of its logit; else the scores are the softmax of all
	// With ExpertGroups above 0, the experts form so many groups of neighbours, and a token chooses among those of its
	// TokenGroups best groups. A group counts as its best score or, with Sigmoid, as the sum of its best two.
	ExpertGroups, TokenGroups int
	RoutedScale               float64 // factor on the shares; 0: none
	SharesOnInput             bool    // a share multiplies its expert's input; else its result

	// SharedMLP is the inner width of the shared expert, which computes every token beside the chosen ones; 0: there is none. It
	// is the MLP of its layer. If the layer has a [SharedGate], the sigmoid of that product multiplies its result.
	SharedMLP int
}

// mixture says how the config.json of a family describes its experts, beyond the family's keys.
type mixture struct {
	dense denseRule
	// sharedCount is the key that gives the width of the shared expert as a number of experts; oneShared: it is as wide as one.
	sharedCount string
	oneShared   bool
	sharedIsMLP bool // it is as wide as the family's MLP
	normed      bool // in those models that have experts, their shares add up to 1
	optional    bool // some models of the family have no experts
	groups      groupRule
	// lists are keys that may have one value for each layer. All of them have to be the same.
	lists []string
	// only are keys with the one value, as JSON, that is computed for the family. An export has them.
	only map[string]string
	// predicts: files may have num_nextn_predict_layers more layers, see [Config].PredictionLayers.
	predicts bool
}

// groupRule says whether a family's experts form groups.
type groupRule uint8

const (
	noGroups     groupRule = iota
	alwaysGroups           // as n_group and topk_group say
	methodGroups           // the same, if topk_method is group_limited_greedy
)

// experts appends the router and the experts of a layer: first gate | up of each expert, then down of each. So all
// matrices of one kind can be read as one matrix.
func (c Config) experts(ts []Tensor, prefix string) []Tensor {
	n := families[c.Family].names.modules
	ts = append(ts, matrix(Router, prefix+n[Router], c.Experts, c.Hidden))
	for e := range c.Experts {
		if n[ExpertUp] == "" { // gate and up are one matrix
			ts = append(ts, matrix(ExpertInner, prefix+fmt.Sprintf(n[ExpertInner], e), c.ExpertCols(), c.Hidden))
			continue
		}
		ts = append(ts, matrix(ExpertInner, prefix+fmt.Sprintf(n[ExpertInner], e), c.ExpertMLP, c.Hidden))
		if c.Gated {
			ts = append(ts, matrix(ExpertUp, prefix+fmt.Sprintf(n[ExpertUp], e), c.ExpertMLP, c.Hidden))
		}
	}
	for e := range c.Experts {
		ts = append(ts, matrix(ExpertDown, prefix+fmt.Sprintf(n[ExpertDown], e), c.Hidden, c.ExpertMLP))
	}
	if n[SharedGate] != "" {
		ts = append(ts, matrix(SharedGate, prefix+n[SharedGate], 1, c.Hidden))
	}
	if n[CorrectionBias] != "" {
		ts = append(ts, vector(CorrectionBias, prefix+n[CorrectionBias]+CorrectionSuffix, CorrectionTerms*c.Experts))
	}
	return ts
}

// Routes tells whether tensors of a role decide how much each expert of a layer counts.
func (r Role) Routes() bool { return r == Router || r == SharedGate || r == CorrectionBias }

// ExpertCols is the number of columns of an expert's first product.
func (c Config) ExpertCols() int { return Layer{MLP: c.ExpertMLP, Gated: c.Gated}.InnerCols() }

// HasSharedGate tells whether the shared expert has a gate.
func (c Config) HasSharedGate() bool { return families[c.Family].names.modules[SharedGate] != "" }

// HasPassthrough tells whether the model's files may have tensors that are not computed here, and that an export carries over.
func (c Config) HasPassthrough() bool { return c.Multimodal.Type != "" || c.PredictionLayers > 0 }

// OfPredictionLayer tells whether a tensor of files belongs to a layer for multi-token prediction.
func (c Config) OfPredictionLayer(name string) bool {
	for i := range c.PredictionLayers {
		if strings.HasPrefix(name, fmt.Sprintf(families[c.Family].names.layer, c.Layers+i)) || strings.HasPrefix(name, "model.mtp_") {
			return true
		}
	}
	return false
}

// otherExperts is another name of the key for the number of experts, which transformers accepts too.
const otherExperts = "num_local_experts"

const predictionKey = "num_nextn_predict_layers"

func (f family) hasExperts() bool { return f.names.modules[Router] != "" }

// keyOf returns the name of the family's key that sets a feature, "" if it has none.
func (f family) keyOf(feature func(*Features) any) string {
	var x Features
	for _, k := range f.keys {
		if k.fields(&x)[0] == feature(&x) {
			return k.name
		}
	}
	return ""
}

// widthKey is the key for the width of experts; "" if they are as wide as an MLP.
func (f family) widthKey() string { return f.keyOf(func(x *Features) any { return &x.ExpertMLP }) }

func (f family) countKey() string { return f.keyOf(func(x *Features) any { return &x.Experts }) }

// sameInAllLayers replaces a list with one value for each layer by that value.
func (o *object) sameInAllLayers(keys []string) {
	for i, m := range o.members {
		var list []int
		if !slices.Contains(keys, m.Key) || json.Unmarshal(m.Value, &list) != nil || len(list) == 0 {
			continue
		}
		if slices.Min(list) != slices.Max(list) {
			o.fail("%w: %s differs between layers, which is not computed here; choose another model", ErrUnsupported, m.Key)
		}
		o.members[i].Value = mustJSON(list[0])
	}
}

// readExperts reads the settings of experts other than the family's keys, and finds the layers without experts.
func (c *Config) readExperts(o *object) {
	fam := families[c.Family]
	if !fam.hasExperts() {
		return
	}
	if o.has(otherExperts) {
		n := o.integer(otherExperts, 0)
		if o.has(fam.countKey()) && c.Experts != n {
			o.fail("%s is %d but %s is %d; correct config.json", fam.countKey(), c.Experts, otherExperts, n)
		}
		c.Experts = n
	}
	if c.Experts == 0 || c.Layers < 1 || c.Layers > layersMax {
		return // Validate reports the number of layers
	}
	if o.boolean("output_router_logits", false) {
		o.fail("%w: output_router_logits is true, which adds the router's auxiliary loss; that is not computed here; set it to false in config.json", ErrUnsupported)
	}
	o.number("router_aux_loss_coef", 0) // the weight of that loss, which is not computed
	if noise := o.number("router_jitter_noise", 0); noise != 0 {
		o.notice("router_jitter_noise %g is ignored: training here uses no noise", noise)
	}
	mix := fam.mixture
	for _, key := range sortedKeys(mix.only) {
		if raw, ok := o.value(key); ok && string(bytes.TrimSpace(raw)) != mix.only[key] {
			o.fail("%w: %s is %s; only %s is computed for a %s model", ErrUnsupported, key, abbreviate(string(raw)), mix.only[key], c.Family)
		}
	}
	if fam.widthKey() == "" {
		c.ExpertMLP = c.MLP
	}
	c.ExpertsNormed = c.ExpertsNormed || mix.normed
	if mix.sharedIsMLP {
		c.SharedMLP = c.MLP
	} else if mix.oneShared {
		c.SharedMLP = c.ExpertMLP
	} else if mix.sharedCount != "" {
		c.SharedMLP = o.integer(mix.sharedCount, 0) * c.ExpertMLP
	}
	if mix.predicts {
		c.PredictionLayers = o.integer(predictionKey, 0)
	}
	c.readGroups(o, mix.groups)
	c.readDense(o)
}

// readGroups reads how the experts are grouped. Groups of which a token may use all count as none.
func (c *Config) readGroups(o *object, rule groupRule) {
	if rule == noGroups {
		return
	}
	groups, chosen := o.integer("n_group", 1), o.integer("topk_group", 1)
	if rule == methodGroups {
		switch method := o.text("topk_method", "greedy"); method {
		case "greedy":
			return
		case "group_limited_greedy":
		default:
			o.fail("%w: topk_method is %q; only greedy and group_limited_greedy are computed for a %s model", ErrUnsupported, method, c.Family)
		}
	}
	if groups != chosen {
		c.ExpertGroups, c.TokenGroups = groups, chosen
	}
}

// writeExperts writes what readExperts reads.
func (c Config) writeExperts(w *writer) {
	if c.Experts == 0 {
		return
	}
	fam := families[c.Family]
	if fam.countKey() == "num_experts" {
		w.put(otherExperts, c.Experts)
	}
	mix := fam.mixture
	for key, value := range mix.only {
		w.put(key, json.RawMessage(value))
	}
	if mix.sharedCount != "" {
		w.put(mix.sharedCount, c.SharedMLP/c.ExpertMLP)
	}
	if mix.predicts {
		w.put(predictionKey, c.PredictionLayers)
	}
	if mix.groups != noGroups {
		w.put("n_group", max(1, c.ExpertGroups))
		w.put("topk_group", max(1, c.TokenGroups))
	}
	if mix.groups == methodGroups {
		w.put("topk_method", map[bool]string{false: "greedy", true: "group_limited_greedy"}[c.ExpertGroups > 0])
	}
	c.writeDense(w)
}

// expertFeatures sets those features of can that readExperts finds, as far as the family's config.json can say c's.
func (c Config) expertFeatures(can *Features) {
	fam := families[c.Family]
	if !fam.hasExperts() || c.Experts == 0 {
		return
	}
	if fam.widthKey() == "" {
		can.ExpertMLP = c.MLP
	}
	can.ExpertsNormed = can.ExpertsNormed || fam.mixture.normed
	if fam.mixture.sharedIsMLP {
		can.SharedMLP = c.MLP
	} else if fam.mixture.oneShared {
		can.SharedMLP = c.ExpertMLP
	} else if fam.mixture.sharedCount != "" && c.ExpertMLP > 0 {
		can.SharedMLP = c.SharedMLP / c.ExpertMLP * c.ExpertMLP
	}
	if fam.mixture.groups != noGroups {
		can.ExpertGroups, can.TokenGroups = c.ExpertGroups, c.TokenGroups
	}
}

func (c Config) validateExperts() error {
	fam := families[c.Family]
	if c.PredictionLayers < 0 || c.PredictionLayers > layersMax || c.PredictionLayers > 0 && !fam.mixture.predicts {
		return fmt.Errorf("%s is %d, which a %s model cannot have", predictionKey, c.PredictionLayers, c.Family)
	}
	if c.Experts == 0 {
		if fam.hasExperts() && !fam.mixture.optional || c.Dense != nil {
			return fmt.Errorf("%s is 0; a %s model needs some", fam.countKey(), c.Family)
		}
		return nil
	}
	sharedMin := 0
	if c.HasSharedGate() {
		sharedMin = 1
	}
	for _, f := range []struct {
		key             string
		value, min, max int
	}{
		{fam.countKey(), c.Experts, 1, expertsMax}, {fam.keyOf(func(x *Features) any { return &x.TokenExperts }), c.TokenExperts, 1, c.Experts},
		{fam.widthKey(), c.ExpertMLP, 1, widthMax}, {"the width of the shared expert", c.SharedMLP, sharedMin, widthMax},
	} {
		if f.value < f.min || f.value > f.max {
			return fmt.Errorf("%s is %d; it must be from %d to %d", f.key, f.value, f.min, f.max)
		}
	}
	if fam.keyOf(func(x *Features) any { return &x.RoutedScale }) != "" && c.RoutedScale == 0 {
		return fmt.Errorf("routed_scaling_factor is 0; it must be a positive number")
	}
	if n := c.ExpertGroups; n != 0 || c.TokenGroups != 0 {
		if n < 2 || n > groupsMax || c.Experts%n != 0 || c.Experts == n || c.TokenGroups >= n || c.TokenGroups*(c.Experts/n) < c.TokenExperts {
			return fmt.Errorf("n_group is %d and topk_group %d; %d experts must form up to %d equal groups of two or more, and the chosen groups must hold the %d experts of a token",
				n, c.TokenGroups, c.Experts, groupsMax, c.TokenExperts)
		}
	}
	return c.validateDense()
}

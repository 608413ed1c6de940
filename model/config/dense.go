package config

import (
	"encoding/json"
	"fmt"
	"slices"
)

// denseRule says how a family's config.json names the layers that have an MLP instead of experts. Only families whose experts
// have a width of their own have such layers.
type denseRule uint8

const (
	sparseStep  denseRule = iota // all but every decoder_sparse_step-th, and mlp_only_layers
	firstDense                   // the first first_k_dense_replace, or as mlp_layer_types says
	sparseRange                  // all but every moe_layer_interval-th from moe_layer_start_index to moe_layer_end_index
	sparseList                   // all but moe_layers, or but every interleave_moe_layer_step-th
	blockKinds                   // all but the blocks of experts, see readBlocks
	neverDense
)

func (f family) denseRule() denseRule {
	if f.widthKey() == "" {
		return neverDense
	}
	return f.mixture.dense
}

// SparseLayers returns the [Config].Dense of a model in which every step-th layer from first to last has experts.
func SparseLayers(layers, step, first, last int) []bool {
	return denseWhere(layers, func(i int) bool { return (i+1)%step != 0 || i < first || i > last })
}

// denseWhere returns the [Config].Dense in which the layers that f names have no experts.
func denseWhere(layers int, f func(layer int) bool) []bool {
	dense := make([]bool, layers)
	for i := range dense {
		dense[i] = f(i)
	}
	if !slices.Contains(dense, true) {
		return nil
	}
	return dense
}

// SparseRange returns the arguments with which [SparseLayers] gives c.Dense, if there are any.
func (c Config) SparseRange() (step, first, last int) {
	with := c.layersWhere(true)
	switch {
	case len(with) == 0:
		return 1, c.Layers, c.Layers - 1
	case len(with) == 1:
		return 1, with[0], with[0]
	}
	return with[1] - with[0], with[0], with[len(with)-1]
}

// layersWhere lists the layers with experts, or those without.
func (c Config) layersWhere(experts bool) []int {
	list := []int{}
	for i := range c.Layers {
		if c.ExpertsAt(i) == experts {
			list = append(list, i)
		}
	}
	return list
}

// step reads the n of "every n-th layer".
func (o *object) step(key string) int {
	n := o.integer(key, 1)
	if n < 1 {
		o.fail("%s is %d; it must be at least 1", key, n)
	}
	return max(n, 1)
}

// layerList reads a list of layers; ok is false if there is none.
func (o *object) layerList(key string) (list []int, ok bool) {
	raw, ok := o.value(key)
	if ok && json.Unmarshal(raw, &list) != nil {
		o.fail("%s must be a list of layers, counted from 0", key)
	}
	return list, ok
}

// readDense finds the layers without experts.
func (c *Config) readDense(o *object) {
	switch families[c.Family].denseRule() {
	case sparseStep:
		step := o.step("decoder_sparse_step")
		without, _ := o.layerList("mlp_only_layers")
		c.Dense = denseWhere(c.Layers, func(i int) bool { return (i+1)%step != 0 || slices.Contains(without, i) })
	case firstDense:
		c.Dense = SparseLayers(c.Layers, 1, o.integer("first_k_dense_replace", 0), c.Layers)
		if raw, ok := o.value("mlp_layer_types"); ok {
			var types []string
			if json.Unmarshal(raw, &types) != nil || len(types) != c.Layers || slices.ContainsFunc(types, func(t string) bool { return t != "dense" && t != "sparse" }) {
				o.fail(`mlp_layer_types must say "dense" or "sparse" for each of %d layers`, c.Layers)
				return
			}
			c.Dense = denseWhere(c.Layers, func(i int) bool { return types[i] == "dense" })
		}
	case sparseRange:
		last := o.integer("moe_layer_end_index", -1)
		if last == -1 {
			last = c.Layers
		}
		c.Dense = SparseLayers(c.Layers, o.step("moe_layer_interval"), o.integer("moe_layer_start_index", 0), last)
	case sparseList:
		c.Dense = SparseLayers(c.Layers, o.step("interleave_moe_layer_step"), 0, c.Layers)
		if with, ok := o.layerList("moe_layers"); ok {
			c.Dense = denseWhere(c.Layers, func(i int) bool { return !slices.Contains(with, i) })
		}
	case blockKinds, neverDense:
	}
}

// writeDense writes which layers have no experts.
func (c Config) writeDense(w *writer) {
	step, first, last := c.SparseRange()
	switch families[c.Family].denseRule() {
	case sparseStep:
		w.put("mlp_only_layers", c.layersWhere(false))
	case firstDense:
		w.put("first_k_dense_replace", first)
		w.put("mlp_layer_types", slices.Concat(slices.Repeat([]string{"dense"}, first), slices.Repeat([]string{"sparse"}, c.Layers-first)))
	case sparseRange:
		w.put("moe_layer_interval", step)
		w.put("moe_layer_start_index", first)
		w.put("moe_layer_end_index", last)
	case sparseList:
		w.put("interleave_moe_layer_step", first+1)
		w.put("moe_layers", c.layersWhere(true))
	case blockKinds, neverDense:
	}
}

func (c Config) validateDense() error {
	rule := families[c.Family].denseRule()
	switch {
	case c.Dense == nil:
		return nil
	case rule == neverDense:
		return fmt.Errorf("all layers of a %s model have experts; Dense must be nil", c.Family)
	case len(c.Dense) != c.Layers || !slices.Contains(c.Dense, true):
		return fmt.Errorf("%d layers are said to have experts or not: Dense must be nil, or name each of %d", len(c.Dense), c.Layers)
	}
	step, first, last := c.SparseRange()
	if rule == firstDense {
		step, last = 1, c.Layers
	}
	if (rule == firstDense || rule == sparseRange) && !slices.Equal(c.Dense, SparseLayers(c.Layers, step, first, last)) {
		return fmt.Errorf("%w: layers %v have no experts, which the config.json of a %s model cannot say to every program", ErrUnsupported, c.layersWhere(false), c.Family)
	}
	return nil
}

package adapter

import (
	"fmt"
	"math"

	"github.com/skein-ml/skein/model/config"
)

// Rates make the learning rate differ from tensor to tensor. The zero Rates leave it as it is.
type Rates struct {
	// LayerDecay multiplies the rate once for each layer between a tensor and the head; 0 or 1: all layers have the
	// same rate.
	LayerDecay float64
	// Factors multiply the rates of the tensors that fit a [Selection] of one entry. Several may fit a tensor.
	Factors []Factor
}

// Factor is a factor on the learning rate of some tensors.
type Factor struct {
	Of string // as in a [Selection]
	By float64
}

// factorMax is the largest factor of a tensor that is taken.
const factorMax = 1e6

// Of returns the factors on the rates of the tensors in groups, by name. Those that are not there have the factor 1.
func (r Rates) Of(c config.Config, groups []config.Group) (map[string]float32, error) {
	by := map[string]float64{}
	all := places(c, groups)
	if r.LayerDecay != 0 && r.LayerDecay != 1 {
		for _, p := range all {
			depth := 0 // of the final norm and the head
			switch {
			case p.layer >= 0:
				depth = c.Layers - p.layer
			case p.Role == config.Embedding || p.Role == config.Positions || p.Role >= config.PerLayerEmbedding && p.Role <= config.PerLayerNorm:
				depth = c.Layers + 1
			}
			factor := 1.0
			for range depth {
				factor *= r.LayerDecay
			}
			by[p.Name] = factor
		}
	}
	for _, f := range r.Factors {
		names, err := fit(f.Of, c, all)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if _, ok := by[name]; !ok {
				by[name] = 1
			}
			by[name] *= f.By
		}
	}
	factors := map[string]float32{}
	for name, x := range by {
		if !(x > 0) || x > factorMax || math.IsInf(1/float64(float32(x)), 0) {
			return nil, fmt.Errorf("the learning rate of %s would be multiplied by %g; use less extreme factors", name, x)
		}
		factors[name] = float32(x)
	}
	return factors, nil
}

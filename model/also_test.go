package model_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// beside draws some modules of a model that have no adapter, and are no experts.
func beside(t *testing.T, c config.Config, a adapter.Config, r *rand.Rand) (s adapter.Selection) {
	t.Helper()
	modules, err := a.Modules(c)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range c.Groups() {
		for _, name := range adapter.ModulesOf([]config.Group{g}) {
			adapted := slices.ContainsFunc(modules, func(m adapter.Module) bool { return m.Name == name })
			bare := slices.ContainsFunc(g.Tensors, func(x config.Tensor) bool { return x.Name == name }) // a tensor that is no module's
			if !adapted && !bare && !strings.Contains(name, ".experts.") && r.IntN(2) == 0 {
				s = append(s, name)
			}
		}
	}
	return s
}

// What is trained beside an adapter has the gradients that it has in a model with the adapter in its weights, and the adapter
// has the bits that it has alone.
func TestPartsOfTheModelAreTrainedBesideAnAdapter(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for i, name := range modeltest.Names(t) {
			g := modeltest.Load(t, name)
			r := rand.New(rand.NewPCG(11, uint64(i)))
			a := adapter.Config{Rank: 3, Alpha: 1.5}
			every, err := a.Modules(g.Config)
			if err != nil {
				t.Fatal(err)
			}
			a.Targets = []string{every[len(every)-1].Name, every[len(every)/2].Name}
			opt := model.Options{DType: device.F32, Checkpointing: model.Checkpointing(r.IntN(3))}
			_, alone := adapted(t, dev, g, a, opt)
			whole := merged{modeltest.Weights{Model: g.Config}, map[string]adapter.Module{}}
			modules, err := a.Modules(g.Config)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range modules {
				whole.modules[m.Name+".weight"] = m
			}
			want := runGolden(t, dev, g, g.Config, whole, model.Options{DType: device.F32})
			targets := float32(0)
			for _, id := range g.Targets {
				if id >= 0 {
					targets++
				}
			}
			if a.Also = beside(t, g.Config, a, r); len(a.Also) == 0 {
				t.Fatal("nothing was drawn")
			}
			_, grads := adapted(t, dev, g, a, opt)
			for tensor, x := range grads {
				if was, ok := alone[tensor]; ok {
					if d := distance(x, was); d != 0 {
						t.Errorf("%s: the gradient of %s is another by %.2g with %v", name, tensor, d, a.Also)
					}
					continue
				}
				for i := range x {
					x[i] /= targets
				}
				if d := distance(x, want.grads[tensor]); d > 3*gradTol {
					t.Errorf("%s: gradient of %s differs by %.2g of its largest, allowed %.2g", name, tensor, d, 3*gradTol)
				}
			}
			if len(grads) == len(alone) {
				t.Errorf("%s: no gradient of %v", name, a.Also)
			}
		}
	})
}

func TestPartsBesideAnAdapterAreWholeModulesWithoutOne(t *testing.T) {
	biased, llama := modeltest.Load(t, "llama-untied-bias").Config, modeltest.Load(t, "llama-tied-gqa").Config
	for want, x := range map[string]struct {
		c    config.Config
		also string
	}{
		"has an adapter, so it is not trained whole too": {llama, "attention"},
		"would be trained without":                       {biased, "q_proj biases"},
		"experts are not trained beside":                 {modeltest.Load(t, "mixtral").Config, "experts"},
		"nothing fits this; there are":                   {llama, "biases"},
	} {
		a := adapter.Config{Rank: 2, Alpha: 4, Targets: []string{"o_proj"}, Also: adapter.Selection{x.also}}
		if _, err := a.Groups(x.c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", x.also, err, want)
		}
	}
}

package model_test

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
	"github.com/skein-ml/skein/model/peft"
)

// prefixed is a model with a prefix.
type prefixed struct {
	config.Weights
	vectors int
	layers  map[string][]float32
}

func (w prefixed) Config() config.Config {
	c := w.Weights.Config()
	c.VirtualTokens, c.Prefix = w.vectors, true
	return c
}

func (w prefixed) ReadRange(name string, off int64, dst []float32) error {
	if values, ok := w.layers[name]; ok {
		copy(dst, values[off:])
		return nil
	}
	return w.Weights.ReadRange(name, off, dst)
}

// A prefix of the keys and values of tokens does what the tokens do. A small step along its gradient changes the loss by as
// much as the gradient says.
func TestAPrefixDoesWhatItsTokensWouldDo(t *testing.T) {
	tokens := []int32{5, 9, 11}
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range modeltest.Names(t) {
			t.Run(name, func(t *testing.T) {
				g := modeltest.Load(t, name)
				c, base := g.Config, modeltest.Weights{Model: g.Config}
				if c.Mixers != nil {
					if _, err := model.Context(dev, base, device.F32, g.SeqLen, tokens); !errors.Is(err, config.ErrUnsupported) {
						t.Errorf("a prefix for layers without attention: %v", err)
					}
					return
				}
				if err := peft.CheckPrompt(prefixed{base, len(tokens), nil}.Config()); err != nil {
					return // no job has a prefix with this family
				}
				g.IDs, g.Targets = slices.Clone(g.IDs), slices.Clone(g.Targets)
				virtual := slices.Clone(g.IDs)
				var own []int // rows of the documents' own tokens
				for i, from := range g.CuDocs[:len(g.CuDocs)-1] {
					for at := from; at < g.CuDocs[i+1]; at++ {
						if n := at - from; int(n) < len(tokens) {
							g.IDs[at], virtual[at], g.Targets[at] = tokens[n], int32(c.Vocab)+n, -100
						} else {
							own = append(own, int(at))
						}
					}
				}
				want := runGolden(t, dev, g, c, base, model.Options{DType: device.F32})
				context, err := model.Context(dev, base, device.F32, g.SeqLen, tokens)
				if err != nil {
					t.Fatal(err)
				}
				w := prefixed{base, len(tokens), map[string][]float32{}}
				for i, values := range context {
					w.layers[config.PrefixName(i)] = values
				}
				g.IDs = virtual
				opt := model.Options{DType: device.F32, Freeze: adapter.Freeze{Only: adapter.Selection{config.PrefixNames}}}
				got := runGolden(t, dev, g, w.Config(), w, opt)
				for _, at := range own {
					if d := distance(got.logits[at*c.Vocab:][:c.Vocab], want.logits[at*c.Vocab:][:c.Vocab]); d > logitTol {
						t.Fatalf("logits of row %d differ by %.2g of the largest", at, d)
					}
				}
				if math.Abs(got.loss-want.loss) > 1e-5 || len(got.grads) != c.Layers {
					t.Errorf("loss %v, want %v; %d gradients", got.loss, want.loss, len(got.grads))
				}
				if dev.Info().Path != "generic" {
					return // one path is enough for the gradient, which takes two more runs
				}
				var square float64
				for _, grad := range got.grads {
					for _, x := range grad {
						square += float64(x) * float64(x)
					}
				}
				const step = 2e-4
				moved := func(by float64) float64 {
					at := prefixed{base, len(tokens), map[string][]float32{}}
					for name, values := range w.layers {
						values = slices.Clone(values)
						for i, x := range got.grads[name] {
							values[i] += float32(by * float64(x) / math.Sqrt(square))
						}
						at.layers[name] = values
					}
					return runGolden(t, dev, g, at.Config(), at, opt).loss
				}
				if slope := (moved(step) - moved(-step)) / (2 * step); math.Abs(slope/math.Sqrt(square)-1) > 2e-2 {
					t.Errorf("along its gradient the loss changes by %g, and the gradient is %g", slope, math.Sqrt(square))
				}
			})
		}
	})
}

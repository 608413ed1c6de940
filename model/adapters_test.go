package model_test

import (
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/nf4"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// adapted runs a model with adapters whose values are drawn by name.
func adapted(t *testing.T, dev device.Device, g modeltest.Golden, a adapter.Config, opt model.Options) (logits []float32, grads map[string][]float32) {
	t.Helper()
	return adaptedOver(t, dev, g, modeltest.Weights{Model: g.Config}, a, opt)
}

func adaptedOver(t *testing.T, dev device.Device, g modeltest.Golden, base config.Weights, a adapter.Config, opt model.Options) (logits []float32, grads map[string][]float32) {
	t.Helper()
	s := dev.Stream(device.StreamCompute)
	opt.SeqLen, opt.Sequences, opt.Adapter = g.SeqLen, len(g.IDs)/g.SeqLen, a
	m, err := model.New(dev, g.Config, opt)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.LoadWeights(s, base); err != nil {
		t.Fatal(err)
	}
	groups, err := a.Groups(g.Config)
	if err != nil {
		t.Fatal(err)
	}
	b := model.Batch{IDs: g.IDs, Targets: g.Targets, CuDocs: g.CuDocs}
	flat, slots := newGrads(t, dev, g.Config, groups, b)
	if len(a.Tokens) > 0 {
		slots.Of = a.Tokens
		slots.Reset()
		flat.Sparse = alloc(t, dev, len(slots.IDs), g.Config.Hidden)
	}
	for b, group := range groups {
		var values []float32
		for _, x := range group.Tensors {
			one := modeltest.Draw(x.Name, int(x.Elements()))
			var err error
			switch x.Part {
			case config.NoAdapter: // a part of the model itself
				err = base.ReadRange(x.Name, 0, one)
			case config.TokenRows:
				err = adapter.ReadTokenRows(base, a.Tokens, 0, one)
			}
			if err != nil {
				t.Fatal(err)
			}
			values = append(values, one...)
		}
		from := alloc(t, dev, 1, len(values))
		dev.Upload(s, from.Buf, device.HostBytes(values))
		dev.Cast(s, m.Bucket(b), from)
		m.Repack(s, b)
	}
	logits = make([]float32, len(g.IDs)*g.Config.Vocab)
	out := alloc(t, dev, len(g.IDs), g.Config.Vocab)
	if err := m.Logits(s, b, 0, len(g.IDs), out, eval.Resident{}); err != nil {
		t.Fatal(err)
	}
	dev.Download(s, device.HostBytes(logits), out.Buf)
	if err := m.Train(s, b, &flat, 1, eval.Resident{}); err != nil {
		t.Fatal(err)
	}
	grads = map[string][]float32{}
	readGrads(t, dev, s, g.Config, groups, flat, slots, 1, grads)
	return logits, grads
}

// merged is a model's weights with scale·B·A added.
type merged struct {
	config.Weights
	modules map[string]adapter.Module // by the matrix's name
}

func (w merged) ReadRange(name string, off int64, dst []float32) error {
	if err := w.Weights.ReadRange(name, off, dst); err != nil {
		return err
	}
	m, ok := w.modules[name]
	if !ok {
		return nil
	}
	a, b := modeltest.Draw(m.A(), m.Rank*m.In), modeltest.Draw(m.B(), m.Out*m.Rank)
	for i := range dst {
		row, col := (int(off)+i)/m.In, (int(off)+i)%m.In
		var sum float64
		for k := range m.Rank {
			sum += float64(b[row*m.Rank+k]) * float64(a[k*m.In+col])
		}
		dst[i] += float32(m.Scale * sum)
	}
	return nil
}

// A model with adapters computes what the model with merged weights computes. By the chain rule dB = s·dW·Aᵀ and dA
// = s·Bᵀ·dW, so the logits and gradients that PyTorch has computed for each family's golden also hold for its
// adapters.
func TestAdaptersDoWhatMergedWeightsDo(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for i, name := range modeltest.Names(t) {
			t.Run(name, func(t *testing.T) {
				g := modeltest.Load(t, name)
				a := adapter.Config{Rank: 3, Alpha: 1.5}
				if i%2 == 1 { // only some layers and modules have adapters, with ranks of their own
					every, err := a.Modules(g.Config)
					if err != nil {
						t.Fatal(err)
					}
					a.Targets = []string{every[1].Name, every[len(every)-1].Name, every[len(every)-2].Name}
					a.Ranks, a.Alphas = map[string]int{every[1].Name: 5}, map[string]float64{every[len(every)-2].Name: 0.75}
				}
				modules, err := a.Modules(g.Config)
				if err != nil {
					t.Fatal(err)
				}
				whole := merged{modeltest.Weights{Model: g.Config}, map[string]adapter.Module{}}
				for _, m := range modules {
					whole.modules[m.Name+".weight"] = m
				}
				want := runGolden(t, dev, g, g.Config, whole, model.Options{DType: device.F32})
				logits, grads := adapted(t, dev, g, a, model.Options{DType: device.F32})
				if d := distance(logits, want.logits); d > logitTol {
					t.Errorf("logits differ by %.2g of the largest, allowed %.2g", d, logitTol)
				}
				targets := 0
				for _, id := range g.Targets {
					if id >= 0 {
						targets++
					}
				}
				for _, m := range modules {
					wantA, wantB := chain(m, want.grads[m.Name+".weight"], float64(targets))
					for name, pair := range map[string][2][]float32{m.A(): {grads[m.A()], wantA}, m.B(): {grads[m.B()], wantB}} {
						if d := distance(pair[0], pair[1]); d > 3*gradTol {
							t.Errorf("gradient of %s differs by %.2g of its largest, allowed %.2g", name, d, 3*gradTol)
						}
					}
				}
			})
		}
	})
}

// chain computes the gradients of A and B from the gradient of the merged matrix, all times factor.
func chain(m adapter.Module, dw []float32, factor float64) (da, db []float32) {
	a, b := modeltest.Draw(m.A(), m.Rank*m.In), modeltest.Draw(m.B(), m.Out*m.Rank)
	da, db = make([]float32, len(a)), make([]float32, len(b))
	for k := range m.Rank {
		for col := range m.In {
			var sum float64
			for row := range m.Out {
				sum += float64(b[row*m.Rank+k]) * float64(dw[row*m.In+col])
			}
			da[k*m.In+col] = float32(m.Scale * factor * sum)
		}
		for row := range m.Out {
			var sum float64
			for col := range m.In {
				sum += float64(a[k*m.In+col]) * float64(dw[row*m.In+col])
			}
			db[row*m.Rank+k] = float32(m.Scale * factor * sum)
		}
	}
	return da, db
}

func TestCheckpointingModesGiveAdaptersTheSameBits(t *testing.T) {
	dev := genericDevice(t)
	g := modeltest.Load(t, "llama-tied-gqa")
	a := adapter.Config{Rank: 4, Alpha: 8}
	for _, dt := range []device.DType{device.F32, device.BF16} {
		_, none := adapted(t, dev, g, a, model.Options{DType: dt})
		for _, mode := range []model.Checkpointing{model.CheckpointSelective, model.CheckpointFull} {
			_, again := adapted(t, dev, g, a, model.Options{DType: dt, Checkpointing: mode})
			for name, x := range none {
				if d := distance(again[name], x); d != 0 {
					t.Errorf("%v, mode %d: gradient of %s differs", dt, mode, name)
				}
			}
		}
	}
}

// inFourBits is a model's weights after they were rounded to four bits each.
type inFourBits struct{ config.Weights }

func (w inFourBits) ReadRange(name string, off int64, dst []float32) error {
	for _, x := range w.Config().Tensors() {
		if x.Name != name || x.Vector || x.Role < config.AttentionNorm || x.Role.Routes() {
			continue
		}
		whole := make([]float32, x.Elements())
		if err := w.Weights.ReadRange(name, 0, whole); err != nil {
			return err
		}
		a := nf4.Quantize(whole)
		a.Read(int(off), dst)
		return nil
	}
	return w.Weights.ReadRange(name, off, dst)
}

// inCodes is a model whose files have its matrices in four bits each, with scales in fp32.
type inCodes struct{ inFourBits }

func (w inCodes) NF4(name string) (a nf4.Array, ok bool, err error) {
	for _, x := range w.Config().Tensors() {
		if x.Name == name {
			whole := make([]float32, x.Elements())
			err = w.Weights.ReadRange(name, 0, whole)
			a = nf4.Quantize(whole)
		}
	}
	scales := make([]float32, len(a.Scales))
	for i := range scales {
		scales[i] = a.Scale(i)
	}
	a.Scales, a.Nested = nil, scales
	return a, true, err
}

func TestCodesOfFilesAreNotRoundedAgain(t *testing.T) {
	dev := genericDevice(t)
	g, a := modeltest.Load(t, "llama-tied-gqa"), adapter.Config{Rank: 4, Alpha: 8}
	values := inFourBits{modeltest.Weights{Model: g.Config}}
	want, _ := adaptedOver(t, dev, g, values, a, model.Options{DType: device.F32})
	got, _ := adaptedOver(t, dev, g, inCodes{values}, a, model.Options{DType: device.F32, Quantize: true})
	again, _ := adaptedOver(t, dev, g, values, a, model.Options{DType: device.F32, Quantize: true})
	if d := distance(got, want); d != 0 {
		t.Errorf("logits differ by %.2g", d)
	}
	if distance(again, want) == 0 {
		t.Error("the test sees no difference where values are rounded again")
	}
}

func TestABaseInFourBitsIsThatOfItsValues(t *testing.T) {
	dev := genericDevice(t)
	for _, name := range []string{"llama-tied-gqa", "gpt2-tanh", "gemma2", "gemma4-e2b", "gemma4-moe", "gpt-oss", "apertus", "qwen3-moe", "qwen2-moe", "deepseek-v3"} {
		g, a := modeltest.Load(t, name), adapter.Config{Rank: 4, Alpha: 8, Also: adapter.Selection{"embedding", "norms"}}
		for _, dt := range []device.DType{device.F32, device.BF16} {
			values := inFourBits{modeltest.Weights{Model: g.Config}}
			want, wantGrads := adaptedOver(t, dev, g, values, a, model.Options{DType: dt})
			for _, mode := range []model.Checkpointing{model.CheckpointNone, model.CheckpointFull} {
				got, grads := adapted(t, dev, g, a, model.Options{DType: dt, Quantize: true, Checkpointing: mode})
				if d := distance(got, want); d != 0 {
					t.Errorf("%s, %v, mode %d: logits differ by %.2g", name, dt, mode, d)
				}
				for tensor, x := range wantGrads {
					if d := distance(grads[tensor], x); d != 0 {
						t.Errorf("%s, %v, mode %d: gradient of %s differs by %.2g", name, dt, mode, tensor, d)
					}
				}
			}
		}
	}
	c, matrix := modeltest.Load(t, "llama-tied-gqa").Config, adapter.Config{Rank: 4, Alpha: 8, Targets: []string{"q_proj"}, Also: adapter.Selection{"mlp"}}
	for _, a := range []adapter.Config{{}, matrix} {
		if _, err := model.New(dev, c, model.Options{SeqLen: 8, Sequences: 1, Quantize: true, Adapter: a}); err == nil || !strings.Contains(err.Error(), "four bits") {
			t.Errorf("matrices in four bits were to be trained themselves: %v", err)
		}
	}
}

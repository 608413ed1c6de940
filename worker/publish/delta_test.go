package publish

import (
	"context"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/internal/delta"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/peft"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/workertest"
)

// drawnTensors are tensors of random numbers, larger in layer 1.
type drawnTensors struct {
	config.Weights
	values map[string][]float32
}

func (d drawnTensors) ReadRange(name string, off int64, dst []float32) error {
	copy(dst, d.values[name][off:])
	return nil
}

// countedReads counts the elements that are read of a model.
type countedReads struct {
	config.Weights
	elements *int
}

func (c countedReads) ReadRange(name string, off int64, dst []float32) error {
	*c.elements += len(dst)
	return c.Weights.ReadRange(name, off, dst)
}

func TestAnAdapterHasTheDeltaOfTheModelThatItIsMergedInto(t *testing.T) {
	dir := t.TempDir() + "/model"
	workertest.Model{Layers: 6}.Write(t, dir)
	base, err := weights.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer base.Close()
	env := admit.Env{OpenProcessor: func(int) (device.Device, error) { return cpu.New(cpu.Options{Threads: 1}) }}
	measure := func(job *jobspec.Job, base config.Weights, trained hf.Source, limits deltaLimits) *delta.Report {
		r, err := measureDelta(t.Context(), env, job, base, trained, 1, limits)
		if err != nil || r == nil {
			t.Fatal(r, err)
		}
		return r
	}
	lora := &jobspec.Job{Method: jobspec.MethodLoRA, Adapter: jobspec.Adapter{Rank: 8, Alpha: 4}}
	full := &jobspec.Job{Method: jobspec.MethodFull, Train: jobspec.Train{Freeze: &jobspec.Names{"embedding"}}}
	groups, err := admit.AdapterOf(lora).Groups(base.Config())
	if err != nil {
		t.Fatal(err)
	}
	trained, rng := drawnTensors{base, map[string][]float32{}}, rand.New(rand.NewPCG(1, 2))
	for _, g := range groups {
		for _, x := range g.Tensors {
			size := map[bool]float64{true: 0.06, false: 0.02}[strings.Contains(x.Name, "layers.1.")]
			for range x.Elements() {
				trained.values[x.Name] = append(trained.values[x.Name], float32(size*rng.NormFloat64()))
			}
		}
	}
	merged, err := peft.MergeTrained(base, admit.AdapterOf(lora), trained)
	if err != nil {
		t.Fatal(err)
	}
	var all, some int
	byFactors, dense := measure(lora, base, trained, usualLimits), measure(full, countedReads{base, &all}, merged, usualLimits)
	sampled := measure(full, countedReads{base, &some}, merged, deltaLimits{whole: 60_000, matrix: 3000, block: 512})
	if !sampled.Sampled || some > 2*all/3 || len(sampled.All.Held) == 0 || sampled.All.Held[3] < 0.99 {
		t.Errorf("%d of %d elements are read for %+v", some, all, sampled)
	}
	for i, want := range byFactors.Layers {
		got := dense.Layers[i]
		if got.Name != want.Name || math.Abs(got.Change/want.Change-1) > 0.01 || math.Abs(sampled.Layers[i].Change/want.Change-1) > 0.15 || got.Held[3] != 1 {
			t.Errorf("dense %+v, sampled %+v, by factors %+v", got, sampled.Layers[i], want)
		}
		for r, held := range want.Held {
			if math.Abs(got.Held[r]-held) > 0.002 {
				t.Errorf("%s: dense %v, by factors %v", got.Name, got.Held, want.Held)
			}
		}
	}
	// Each element of B·A is a sum of 8 products of two numbers of that size, and is scaled by 4/8.
	var weight, elements float64
	for _, x := range base.Config().Groups()[1].Tensors {
		values := make([]float32, x.Elements())
		if err := base.ReadRange(x.Name, 0, values); err == nil && !x.Vector {
			weight, elements = weight+squared(values), elements+float64(len(values))
		}
	}
	if want := 0.5 * 0.02 * 0.02 * math.Sqrt(8*elements/weight); math.Abs(byFactors.Layers[0].Change/want-1) > 0.05 {
		t.Errorf("layer 0 has moved by %g, want about %g", byFactors.Layers[0].Change, want)
	}
	if advice := strings.Join(dense.Advice, "\n"); len(dense.Modules) != 7 || !strings.Contains(advice, "Layer 1 has moved 9 times") || !strings.Contains(advice, "adapter.rank: 8") {
		t.Errorf("%+v", dense)
	}
}

func TestAMeasurementThatHangsPanicsOrIsNotFiniteIsOnlyAnError(t *testing.T) {
	for want, measure := range map[string]func(context.Context) (*delta.Report, error){
		"`skein report store`": func(ctx context.Context) (*delta.Report, error) { <-ctx.Done(); return nil, ctx.Err() },
		"no such tensor":       func(context.Context) (*delta.Report, error) { panic("no such tensor") },
		"not all finite": func(context.Context) (*delta.Report, error) {
			return &delta.Report{All: delta.Part{Change: math.NaN()}}, nil
		},
	} {
		if r, err := guardDelta(t.Context(), time.Millisecond, "store", measure); r != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, %v; want %q", r, err, want)
		}
	}
}

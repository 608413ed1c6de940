package trainer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"testing"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/internal/pairs"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/modeltest"
	"github.com/skein-ml/skein/optim"
	"github.com/skein-ml/skein/shard"
)

// member is one of several adapters that are trained over one base.
type member struct {
	adapter adapter.Config
	rate    float64
	steps   int
	shift   int64 // of the samples: members read other data
}

var members = []member{
	{adapter.Config{Rank: 4, Alpha: 8}, 1e-3, 4, 0},
	{adapter.Config{Rank: 2, Alpha: 8, Targets: []string{"first"}}, 3e-3, 2, 1},
	{adapter.Config{Rank: 7, Alpha: 3, RankStabilized: true, Dropout: 0.2}, 2e-3, 3, 2},
	{adapter.Config{Rank: 3, Alpha: 6, Layers: []int{1}}, 1e-2, 3, 1},
	{adapter.Config{Rank: 4, Alpha: 8, DoRA: true}, 1e-3, 2, 1},
	{adapter.Config{Rank: 2, Alpha: 2, DoRA: true, Dropout: 0.1}, 2e-3, 3, 0},
	{adapter.Config{IA3: true}, 5e-3, 2, 2},
	{adapter.Config{IA3: true}, 1e-2, 2, 1},
}

func (m member) config(c Config) Config {
	if len(m.adapter.Targets) > 0 { // families have other names for it
		all, _ := adapter.Config{Rank: 1, Alpha: 1}.Modules(c.Model)
		m.adapter.Targets = []string{all[0].Name, all[len(all)-1].Name}
	}
	c.Adapter, c.Schedule, c.Order.Seed = m.adapter, optim.Schedule{Kind: optim.Constant, Peak: m.rate}, uint64(m.shift)
	c.Order.Sequential = m.shift == 0
	return c
}

// alone trains a member by itself.
func (m member) alone(t *testing.T, dev device.Device, g golden, c Config) string {
	tr := newTrainer(t, dev, g, m.config(c))
	last := steps(t, tr, m.steps)
	return fmt.Sprint(hash(t, tr), last.Decision)
}

// joined trains all members over one base, of which so many are in a pass at most. between is called after each step.
func joined(t *testing.T, dev device.Device, g golden, c Config, room int, between func(i int, tr *Trainer) error) []string {
	base, err := NewBase(dev, c, len(members))
	if err != nil {
		t.Fatal(err)
	}
	defer base.Close()
	base.room = min(base.room, room)
	if err := base.Load(modeltest.Weights{Model: g.Config}); err != nil {
		t.Fatal(err)
	}
	got, errs := make([]string, len(members)), make([]error, len(members))
	base.Expect(len(members))
	var all sync.WaitGroup
	for i, m := range members {
		all.Go(func() {
			base.Enter()
			defer base.Leave()
			errs[i] = func() error {
				tr, err := base.New(m.config(c), g)
				if err != nil {
					return err
				}
				defer tr.Close()
				if err := g.begin(tr); err != nil {
					return err
				}
				var last Result
				for range m.steps {
					if last, err = tr.Step(t.Context()); err != nil {
						return err
					}
					if err := between(i, tr); err != nil {
						return err
					}
				}
				h, err := tr.WeightsHash()
				got[i] = fmt.Sprint(h, last.Decision)
				return err
			}()
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestAdaptersOverOneBaseHaveTheBitsThatTheyHaveAlone(t *testing.T) {
	paths := available(t)
	for _, x := range short.Or(pairs.Singles, pairs.Cover)(len(paths), 2, len(precisions), 2, 2, len(keeps), 2, 2, len(dropouts)) {
		t.Run(fmt.Sprint(x), func(t *testing.T) { // whose end frees the memory: all of it would be too many mappings
			path, g := paths[x[0]], golden{modeltest.Load(t, goldens[x[1]])}
			c := g.config(worldSizes[x[3]], 4*worldSizes[x[3]])
			c.Precision, c.Stage, c.Checkpointing, c.Batch.Micro, c.Quantize = precisions[x[2]], stages[2*x[4]], keeps[x[5]], microBatches[x[6]], x[7] == 1
			c.Dropout = dropouts[x[8]]
			dev := newDevice(t, path, 2)
			got := joined(t, dev, g, c, 2+6*x[6], func(i int, tr *Trainer) error {
				if i != 2 || tr.StepsDone() != 2 {
					return nil
				}
				m, s, hooks, err := tr.Model(context.Background()) // one is measured on the way
				if err != nil {
					return err
				}
				var b rankBatch
				if err := g.Batch(context.Background(), []int64{1}, &b.Batch); err != nil {
					return err
				}
				return m.Evaluate(s, b.slice(0, 1), device.Tensor{}, hooks)
			})
			for i, m := range members {
				if want := m.alone(t, dev, g, c); got[i] != want {
					t.Errorf("%s, %s, %v, %d ranks, ZeRO-%d, checkpointing %v, micro-batch %d, quantized %t, dropout %v, adapter %d: together %s, alone %s",
						path, goldens[x[1]], c.Precision, c.WorldSize, c.Stage, c.Checkpointing, c.Batch.Micro, c.Quantize, c.Dropout, i, got[i], want)
				}
			}
		})
	}
}

// These models have products, activations or documents of their own, which a pass has to divide among its adapters.
func TestAdaptersOverOneBaseHaveTheirBitsInEveryKindOfLayer(t *testing.T) {
	names := []string{"gemma4-moe", "qwen3_5-moe", "deepseek-v3", "gpt-oss", "llama4", "nemotron-h-moe", "lfm2"}
	paths := available(t)
	for i, name := range short.Or(names[:3], names) {
		t.Run(name, func(t *testing.T) {
			g := golden{modeltest.Load(t, name)}
			c, dev := g.config(1, 2), newDevice(t, paths[len(paths)-1], 1)
			c.Checkpointing = keeps[i%len(keeps)]
			got := joined(t, dev, g, c, len(members), func(int, *Trainer) error { return nil })
			for i, m := range members {
				if want := m.alone(t, dev, g, c); got[i] != want {
					t.Errorf("adapter %d: together %s, alone %s", i, got[i], want)
				}
			}
		})
	}
}

// passes counts the passes through the head.
type passes struct {
	*cpu.Device
	n int
}

func (p *passes) HeadLoss(s device.Stream, h device.HeadLossArgs, ws device.Buf) {
	p.n++
	p.Device.HeadLoss(s, h, ws)
}

func TestOnePassServesAllAdapters(t *testing.T) {
	g := golden{modeltest.Load(t, "llama-tied-gqa")}
	dev := &passes{Device: newDevice(t, "", 1).(*cpu.Device)}
	joined(t, dev, g, g.config(1, 2), len(members), func(int, *Trainer) error { return nil })
	// Of two sequences a step: two adapters of all products for three steps and one of them for a fourth, two that need
	// passes of their own because they are beside other products, two of DoRA and two of IA3.
	if want := 2 * (4 + 2 + 3 + 3 + 2); dev.n != want {
		t.Errorf("%d passes, want %d", dev.n, want)
	}
}

func TestAWideAdapterMayFollowANarrowOneInAPass(t *testing.T) {
	all := members
	defer func() { members = all }()
	members = []member{
		{adapter.Config{Rank: 1, Alpha: 8}, 1e-3, 2, 0},
		{adapter.Config{Rank: 16, Alpha: 8}, 1e-3, 2, 0},
	}
	g := golden{modeltest.Load(t, "llama-tied-gqa")}
	c, dev := g.config(1, 2), newDevice(t, "", 8) // whose products need more memory than the loss
	c.Precision = device.BF16
	got := joined(t, dev, g, c, len(members), func(int, *Trainer) error { return nil })
	for i, m := range members {
		if want := m.alone(t, dev, g, c); got[i] != want {
			t.Errorf("adapter %d: together %s, alone %s", i, got[i], want)
		}
	}
}

func TestAnAdapterThatIsNotFiniteDisturbsNoOther(t *testing.T) {
	g := golden{modeltest.Load(t, "llama-tied-gqa")}
	c, dev := g.config(1, 2), newDevice(t, "auto", 2)
	found := ""
	got := joined(t, dev, g, c, len(members), func(i int, tr *Trainer) error {
		if i == 0 && tr.StepsDone() == 1 {
			tr.dev.Upload(tr.stream, tr.segments[0].state[checkpoint.Master][1].ColRange(5, 6).Buf, device.HostBytes([]float32{float32(math.Inf(1))}))
			return tr.refresh()
		}
		if i == 0 && tr.StepsDone() == 2 {
			found = fmt.Sprint(tr.result.NotFinite)
		}
		return nil
	})
	if want := "[first in the forward of layer.1]"; found != want {
		t.Errorf("infinity was found in %s, want %s", found, want)
	}
	for i, m := range members[1:] {
		if want := m.alone(t, dev, g, c); got[i+1] != want {
			t.Errorf("adapter %d: beside infinity %s, alone %s", i+1, got[i+1], want)
		}
	}
}

func TestPassesOnAProcessorAreShort(t *testing.T) {
	g := golden{modeltest.Load(t, "llama-tied-gqa")}
	c, dev := g.config(1, 2), newDevice(t, "auto", 1)
	for trainers, want := range map[int]int{3: 3, 1000: PassRows(dev, false) / c.Batch.SeqLen} {
		base, err := NewBase(device.NewCounter(dev), c, trainers)
		if err != nil {
			t.Fatal(err)
		}
		if base.room != want {
			t.Errorf("of %d trainers, %d are in a pass, want %d", trainers, base.room, want)
		}
		base.Close()
	}
}

func TestABaseRefusesMoreThanItHasRoomFor(t *testing.T) {
	g := golden{modeltest.Load(t, "llama-tied-gqa")}
	c := g.config(1, 2)
	base, err := NewBase(newDevice(t, "auto", 1), c, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer base.Close()
	c.Batch.Micro = 2
	base.Expect(1)
	base.Enter()
	defer base.Leave()
	if _, err := base.New(members[0].config(c), g); err == nil {
		t.Error("micro-batches of two sequences fit where there is room for one")
	}
	c.Stage, c.Adapter = shard.StageWeights, adapter.Config{}
	if _, err := base.New(c, g); err == nil {
		t.Error("a trainer of all weights is beside a base")
	}
}

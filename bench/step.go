package bench

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/optim"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/trainer"
)

// Choices are settings that change the time of a step, and on a processor not its bits. A micro-batch is one gradient group.
type Choices struct {
	Micro         int // sequences in a micro-batch; 0: one, which was the fastest in measurements and needs the least memory
	Checkpointing model.Checkpointing
	Stage         shard.Stage  // 0: that of most jobs, 1
	Disk          trainer.Disk // for part of the optimizer's state
}

// Stepper takes training steps of a workload.
type Stepper struct {
	Workload
	dev device.Device
	tr  *trainer.Trainer
}

// Round is the result of one step.
type Round struct {
	Seconds float64
	Loss    float64 // mean loss of the step's targets
	Timing  trainer.Timing
}

// NewStepper allocates a trainer with one rank and random weights.
func NewStepper(dev device.Device, w Workload, c Choices) (*Stepper, error) {
	if c.Micro == 0 {
		c.Micro = 1
	}
	tr, err := trainer.New(dev, w.config(c), samples{w.SeqLen, w.Model.Vocab})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", w.Name, err)
	}
	if err := begin(tr, w); err != nil {
		tr.Close()
		return nil, fmt.Errorf("%s: %w", w.Name, err)
	}
	return &Stepper{Workload: w, dev: dev, tr: tr}, nil
}

// config is the configuration of the workload's trainer.
func (w Workload) config(c Choices) trainer.Config {
	return trainer.Config{
		Model: w.Model, Adapter: w.Adapter, Quantize: w.Quantize, WorldSize: 1, Precision: w.Precision, Stage: cmp.Or(c.Stage, shard.StageOptimizer),
		Batch:         trainer.Batching{Global: w.Batch, Micro: c.Micro, Group: c.Micro, SeqLen: w.SeqLen},
		Optimizer:     optim.Settings{Beta1: 0.9, Beta2: 0.999, Epsilon: 1e-8, WeightDecay: 0.01, Clip: 1},
		Schedule:      optim.Schedule{Kind: optim.Constant, Peak: 1e-4},
		Order:         shard.Order{Samples: 1 << 20, GlobalBatch: int64(w.Batch)},
		Checkpointing: c.Checkpointing, Disk: c.Disk,
	}
}

// begin sets a trainer to random weights.
func begin(tr *trainer.Trainer, w Workload) error {
	start, err := adapter.NewStart(w.Adapter, weights{w.Model}, 1)
	if err != nil {
		return err
	}
	if err := tr.SetBase(start); err != nil {
		return err
	}
	return tr.Import(start)
}

// Close frees the trainer's memory.
func (s *Stepper) Close() { s.tr.Close() }

// Step takes one step, and returns when the new weights are ready.
func (s *Stepper) Step(ctx context.Context) (Round, error) {
	began := time.Now()
	res, err := s.tr.Step(ctx)
	if err != nil {
		return Round{}, fmt.Errorf("%s: %w", s.Name, err)
	}
	return Round{Seconds: time.Since(began).Seconds(), Loss: res.Decision.Loss, Timing: res.Timing}, nil
}

package admit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/trainer"
)

// DoesNotFitError says that a job needs more memory than it may use, and what reduces that.
type DoesNotFitError struct{ Err error }

func (e *DoesNotFitError) Error() string { return "resources.memory: " + e.Err.Error() }

// Unwrap gives the cause.
func (e *DoesNotFitError) Unwrap() error { return e.Err }

// memoryInput is all that the memory of a job depends on, if its ranks are spread over that many workers with devices
// like dev.
func memoryInput(dev device.Device, c config.Config, job *jobspec.Job, table shard.Table, workers, micro int) shard.MemoryInput {
	share := job.Train.GlobalBatch / job.Cluster.WorldSize
	in := shard.MemoryInput{
		Table: table, GradOrder: model.GradOrder(c, MethodOf(job)), Hidden: c.Hidden, Model: measured(dev, c, job),
		Stage: shard.Stage(*job.Cluster.Zero), WorkersMin: workers, WorkersMax: workers,
		MicroBatch: micro, MicroBatches: share / micro, Group: job.Train.Group(), SparseRows: MethodOf(job).EmbeddingRows(c, share*job.Data.SequenceLength),
		WireBF16: job.Cluster.Wire == jobspec.WireBF16, Mirror: job.Cluster.Protect == jobspec.ProtectMirror,
	}
	in.Offload, in.Offloads = job.Resources.Offload, dev.Info().Offloads
	if _, ok := dev.(device.Files); ok {
		in.Disk, in.DiskStaging = int64(job.Resources.Disk), device.FileStaging
	}
	in.Checkpointing = map[jobspec.ActivationCheckpointing]shard.Checkpointing{
		jobspec.ActivationCheckpointingSelective: shard.KeepSome, jobspec.ActivationCheckpointingFull: shard.KeepInputs,
	}[job.Train.ActivationCheckpointing]
	return in
}

// measured returns what the model of a job takes in each use. Each use is measured once.
func measured(dev device.Device, c config.Config, job *jobspec.Job) func(shard.ModelUse) shard.ModelBytes {
	known := map[shard.ModelUse]shard.ModelBytes{}
	precision := device.F32
	if job.Train.Precision == jobspec.PrecisionBF16 {
		precision = device.BF16
	}
	return func(use shard.ModelUse) shard.ModelBytes {
		b, ok := known[use]
		if !ok {
			batch := trainer.Batching{Global: job.Train.GlobalBatch, Micro: use.MicroBatch, Group: job.Train.Group(), SeqLen: job.Data.SequenceLength}
			opt := trainer.ModelOptions(trainer.Config{Model: c, Precision: precision, Batch: batch, WorldSize: job.Cluster.WorldSize,
				Loss: LossOf(job), Adapter: AdapterOf(job), Freeze: FreezeOf(job), Quantize: job.Model.NF4(), Stage: use.Stage, Checkpointing: model.Checkpointing(use.Checkpointing)})
			// A model that cannot be made is refused before anything is planned.
			b.Weights, b.Activations, b.Workspace, _ = model.Measure(dev, c, opt, use.Together)
			known[use] = b
		}
		return b
	}
}

// microBatch decides how many sequences one forward takes: the job's own number, or the most that fit the budget. The
// weights' bits do not depend on it.
func microBatch(dev device.Device, c config.Config, job *jobspec.Job, table shard.Table, workers int, budget int64) (int, shard.Memory) {
	share := job.Train.GlobalBatch / job.Cluster.WorldSize
	fixed, group := int(job.Train.MicroBatch), job.Train.Group()
	memory := func(n int) shard.Memory {
		in := memoryInput(dev, c, job, table, workers, n)
		in.Budget = budget
		return shard.MemoryOn(in, workers)
	}
	for n := share; n >= group; n -= group {
		if share%n != 0 || fixed > 0 && n != fixed {
			continue
		}
		m := memory(n)
		if fixed > 0 || n == group || budget == 0 || m.Total() <= budget && m.OnDisk == 0 { // the disk takes more time than a larger micro-batch saves
			return n, m
		}
	}
	return group, memory(group)
}

// fit refuses a job that needs more memory than it may use.
func (a *ResolvedJob) fit(env Env) error {
	if a.Budget == 0 {
		return nil
	}
	job := &a.Spec.Job
	workers := env.workers(job)
	in := memoryInput(env.Device, a.Config.Model, job, a.Table, workers, int(job.Train.MicroBatch))
	in.Fewer = func(worldSize int) (shard.MemoryInput, bool) {
		fewer := *job
		fewer.Cluster.WorldSize = worldSize
		table, err := newTable(a.Config.Model, &fewer)
		if err != nil || job.Train.GlobalBatch%worldSize != 0 {
			return shard.MemoryInput{}, false
		}
		return memoryInput(env.Device, a.Config.Model, &fewer, table, workers, 1), true
	}
	in.Lighter = a.lighter(env, workers)
	if err := shard.CheckMemory(in, a.Budget); err != nil {
		return &DoesNotFitError{err}
	}
	return nil
}

// lighter are the ways to learn the job's data in less memory: an adapter in place of all weights, and one beside a base
// in four bits.
func (a *ResolvedJob) lighter(env Env, workers int) (ways []shard.Lighter) {
	way := func(advice string, method jobspec.Method, quantize string) {
		ways = append(ways, shard.Lighter{Advice: advice, Input: func() (shard.MemoryInput, bool) {
			job := a.Spec.Job
			job.Method = method
			if quantize != "" {
				job.Model.Quantize = quantize
			}
			job.EnsureDefaults()
			table, err := newTable(a.Config.Model, &job)
			if err != nil {
				return shard.MemoryInput{}, false
			}
			in := memoryInput(env.Device, a.Config.Model, &job, table, workers, 1)
			return in, in.Model(shard.ModelUse{Stage: in.Stage, Checkpointing: in.Checkpointing, MicroBatch: 1, Together: 1}).Weights > 0
		}})
	}
	job := &a.Spec.Job
	switch {
	case job.Method == jobspec.MethodFull && job.Train.Freeze == nil && job.Train.Only == nil:
		way("train an adapter in place of all weights: --set method=lora", jobspec.MethodLoRA, "")
		way("train an adapter beside the model in four bits: --set method=lora --set model.quantize=nf4", jobspec.MethodLoRA, jobspec.QuantizeNF4)
	case job.Method.Adapts() && !job.Model.NF4():
		way("keep the model in four bits: --set model.quantize=nf4", job.Method, jobspec.QuantizeNF4)
	}
	return ways
}

// Alone is the memory that the job takes in one process with all ranks, and micro the number of sequences of one
// forward there.
func (a *ResolvedJob) Alone(env Env, job *jobspec.Job) (micro int, m shard.Memory) {
	return microBatch(env.Device, a.Config.Model, job, a.Table, 1, a.Budget)
}

// calibrationLong is the longest first step after which Calibrate takes a second one.
const calibrationLong = 15 * time.Second

// Calibrate measures the time of a step: it takes one or two real steps of the job, throws their results away, and
// returns the shorter time.
func Calibrate(ctx context.Context, env Env, a *ResolvedJob) (time.Duration, error) {
	_, end := env.Working("timing a step")
	defer end()
	tr, err := trainer.New(env.Device, a.Config, a.Train)
	if err != nil {
		return 0, err
	}
	defer tr.Close()
	if err := tr.SetBase(model.Until(ctx, a.Base)); err != nil {
		return 0, err
	}
	if err := a.Begin(ctx, tr); err != nil {
		return 0, err
	}
	var best time.Duration
	for range 2 {
		res, err := tr.Step(ctx)
		if err != nil {
			return 0, err
		}
		if took := res.Timing.Total(); best == 0 || took < best {
			best = took
		}
		if best > calibrationLong {
			break
		}
	}
	return best, nil
}

// Prepared is the event that describes the admitted job.
func (a *ResolvedJob) Prepared() console.Prepared {
	r := a.Data.TrainManifest.Report
	size := int64(4)
	if a.Config.Precision == device.BF16 {
		size = 2
	}
	all, trained := a.Config.Model.Params(), int64(0)
	if a.Config.Frozen() {
		trained = a.Table.Params()
	}
	return console.Prepared{
		Parameters: all, Trained: trained, Architecture: a.Config.Model.Family, ModelBytes: all * size,
		Examples: r.Examples, Sequences: r.Packs, Padding: r.PaddingShare(), Prompts: a.Tasks != nil,
		NumericClass: a.Spec.Job.Train.NumericClass, DataHash: a.Spec.DataHash,
	}
}

// IsTooBig tells whether an error says that a job does not fit.
func IsTooBig(err error) bool {
	var big *DoesNotFitError
	return errors.As(err, &big)
}

// budget is the memory that a job may use: what the job file says, or what is free on the machine.
func budget(env Env, job *jobspec.Job) (int64, error) {
	free := env.MemoryFree
	asked := int64(job.Resources.Memory)
	if asked > 0 && free > 0 && asked > free {
		return 0, &DoesNotFitError{fmt.Errorf("%s is asked for and %s is free on this machine; lower it, or free some", console.Bytes(asked), console.Bytes(free))}
	}
	if asked > 0 {
		return asked, nil
	}
	return free, nil
}

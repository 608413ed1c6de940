package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data/check"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/fleet"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/machine"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/worker"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/agent"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/pretrained"
	"github.com/skein-ml/skein/worker/publish"
)

// localEngine is the engine of the real program: this process and this machine.
type localEngine struct{}

func newEngine() engine { return localEngine{} }

// env opens the device and describes the machine to a run. Close the device.
func (localEngine) env(class string, threads int, cache string, emit func(console.Event)) (worker.Env, device.Device, error) {
	m := machine.Look(".")
	if threads == 0 {
		threads = m.Threads()
	}
	dev, err := openDevice(class, threads, 0)
	if err != nil {
		return worker.Env{}, nil, err
	}
	return worker.Env{FS: vfs.OS, Device: dev, Program: version, CacheDir: cache, MemoryFree: memoryFor(dev, m.MemoryFree), Emit: emit, OpenProcessor: processor(threads)}, dev, nil
}

// processor opens the host's processor with so many threads, or if that is 0, with those that are asked for.
func processor(usual int) func(threads int) (device.Device, error) {
	return func(threads int) (device.Device, error) { return cpu.New(cpu.Options{Threads: cmp.Or(usual, threads)}) }
}

// jobEnv is env for a job.
func (l localEngine) jobEnv(job *jobspec.Job, cache string, emit func(console.Event)) (worker.Env, device.Device, error) {
	env, dev, err := l.env(kernelsOf(job), job.Resources.Threads, cache, emit)
	if err == nil && dev.Info().Advice != "" {
		env.Note("%s", dev.Info().Advice)
	}
	return env, dev, err
}

// kernelsOf are the kernels that the job needs. A run that was begun with an earlier revision of them, or with others of the
// same GPU, goes on with those.
func kernelsOf(job *jobspec.Job) string {
	want := job.Train.Kernels()
	for _, begun := range admit.ClassesBegunWith(vfs.OS, job) {
		if onGPU(begun) && (want == jobspec.Auto || want == "cuda") {
			// Without its revision, so that admission says which version of skein a run of an earlier one needs.
			path, _, _ := strings.Cut(begun, " ")
			if own, err := gpuOf("", 0); err == nil && own != nil && slices.ContainsFunc(own.Classes, func(c string) bool { return strings.HasPrefix(c, path+" ") }) {
				return path
			}
		}
		for _, p := range cpu.EarlierPaths() {
			if p.Class == begun && p.Available && (want == jobspec.Auto || want == p.Name || want == "high" && p.High) {
				return begun
			}
		}
	}
	return want
}

// Train implements engine.
func (l localEngine) Train(ctx context.Context, c trainConfig, emit func(console.Event)) error {
	if c.Workers > 0 {
		return l.trainApart(ctx, c, emit)
	}
	if c.Job.Sweep != nil {
		return l.sweep(ctx, c, emit)
	}
	env, dev, err := l.jobEnv(c.Job, c.Cache, emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	env.Past = c.Past
	env.Traces = traces(func(text string) { emit(console.Note{Text: text}) })
	defer env.Traces.Close()
	if len(c.Job.Adapters) > 0 {
		_, err = worker.TrainTogether(ctx, env, c.Job)
	} else {
		_, err = worker.Train(ctx, env, c.Job)
	}
	return err
}

// trainApart runs the job on worker processes of this machine.
func (localEngine) trainApart(ctx context.Context, c trainConfig, emit func(console.Event)) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	m := machine.Look(".")
	threads := c.Job.Resources.Threads
	if threads == 0 {
		threads = max(1, m.Threads()/c.Workers)
	}
	memory, found := m.MemoryFree/int64(c.Workers), []cuda.GPU(nil)
	if path := c.Job.Train.Kernels(); path == jobspec.Auto || onGPU(path) {
		if found, err = gpus(); err != nil {
			return err
		}
	}
	var numbers []int
	if len(found) > 0 {
		if numbers, memory, err = shareGPUs(found, c.Workers, func(text string) { emit(console.Note{Text: text}) }); err != nil {
			return err
		}
	}
	var offered []string
	for _, n := range numbers {
		offered = append(offered, found[n].Classes...)
	}
	slices.Sort(offered)
	err = fleet.Run(ctx, fleet.Config{
		Job: c.Job, Workers: c.Workers, Program: []string{self}, Build: version, Threads: threads,
		Memory: memory, GPUs: numbers, Classes: slices.Compact(offered), Emit: emit, Opened: c.Opened, Registry: c.Registry,
		Fetch: func(ctx context.Context) error {
			_, err := admit.Fetch(ctx, admit.Env{FS: vfs.OS, Program: version, Emit: emit}, c.Job)
			return err
		},
	})
	if stopped, ok := errors.AsType[*fleet.Interrupted](err); ok {
		stopped.Doubt = publish.DoubtIn(vfs.OS, stopped.Store, stopped.Step)
	}
	return err
}

// Suggest implements engine.
func (l localEngine) Suggest(ctx context.Context, c initConfig, emit func(console.Event)) (jobspec.Suggestion, error) {
	env, dev, err := l.env(jobspec.Auto, 0, c.Cache, emit)
	if err != nil {
		return jobspec.Suggestion{}, err
	}
	defer dev.Close()
	return admit.Suggest(ctx, env, c.Dir, c.Seen)
}

// Plan implements engine. A job that does not fit is reported with its error.
func (l localEngine) Plan(ctx context.Context, c planConfig, emit func(console.Event)) (*planReport, error) {
	env, dev, err := l.jobEnv(c.Job, c.Cache, emit)
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	env.Ahead = true
	if len(c.Job.Adapters) > 0 {
		return planTogether(ctx, env, c)
	}
	adm, err := admit.Job(ctx, env, c.Job)
	if adm == nil {
		return nil, err
	}
	defer adm.Close()
	report := planned(adm)
	if s := c.Job.Sweep; s != nil {
		report.Notes = append(report.Notes, fmt.Sprintf("this is one of the sweep's %d trials; together they take about %.1f times its steps, and each keeps a checkpoint", s.Trials, s.Cost()))
	}
	disk := machine.Look(c.Job.Path(c.Job.Checkpoint.Store))
	if report.DiskFree = disk.DiskFree; report.DiskFree > 0 && report.DiskBytes > report.DiskFree {
		report.Notes = append(report.Notes, "the disk will be full before the job ends; --set checkpoint.keep=1, or another disk with --set checkpoint.store=FOLDER")
	}
	if err != nil {
		return report, err
	}
	micro, alone := adm.Alone(env, c.Job)
	if workers := c.Job.Cluster.Workers.Min; workers > 1 {
		report.Notes = append(report.Notes, fmt.Sprintf("the memory is that of each of %d workers (cluster.workers.min); one process for all ranks, as `skein train` has it, takes %s",
			workers, console.Bytes(alone.Total())))
	}
	if c.Calibrate && c.Job.Train.Loss.Samples() {
		report.Notes = append(report.Notes, "no step is timed, because its time depends on the answers that the model samples; their KV cache comes on top of this memory")
	} else if c.Calibrate && adm.Budget > 0 && alone.Total() > adm.Budget {
		report.Notes = append(report.Notes, "no step is timed, because this machine has no room for all ranks")
	} else if c.Calibrate {
		adm.Config.Batch.Micro = micro // the same bits
		took, err := admit.Calibrate(ctx, env, adm)
		if err != nil {
			return report, err
		}
		report.StepSeconds = took.Seconds()
	}
	return report, nil
}

// stepSent is how many bytes each worker sends in a step, if the job has the most workers that it may have.
func stepSent(adm *admit.ResolvedJob) int64 {
	c, job := adm.Config, &adm.Spec.Job
	c.Mirror = job.Cluster.Protect == jobspec.ProtectMirror
	return c.StepBytes(adm.Table, job.Cluster.Workers.Max)
}

// planned turns an admitted job into its report.
func planned(adm *admit.ResolvedJob) *planReport {
	job, data, prepared := &adm.Spec.Job, adm.Data.TrainManifest.Report, adm.Prepared()
	r := &planReport{
		Name: job.Name, Parameters: prepared.Parameters, Trained: prepared.Trained, Architecture: prepared.Architecture, NumericClass: prepared.NumericClass,
		Examples: data.Examples, Sequences: data.Packs, Tokens: data.Tokens, Targets: data.Targets, Padding: data.PaddingShare(),
		Steps: adm.Steps, StepTokens: int64(job.Train.GlobalBatch) * int64(job.Data.SequenceLength),
		Epochs:    epochs(adm.Spec),
		WorldSize: job.Cluster.WorldSize, MicroBatch: int(job.Train.MicroBatch),
		MemoryTotal: adm.Memory.Total(), MemoryBudget: adm.Budget, MemoryOffloaded: adm.Memory.Offloaded, MemoryOnDisk: adm.Memory.OnDisk,
		StepSent: stepSent(adm), anyWorkers: job.Cluster.Workers == jobspec.Workers{Min: 1, Max: job.Cluster.WorldSize}, every: job.Checkpoint.Every.Interval(),
	}
	if r.every != (jobspec.Interval{}) {
		r.SavedEvery = r.every.String()
	}
	if adm.Validation != nil {
		held := adm.Validation.Len()
		if r.MeasureEvery = int64(job.Eval.Every); r.MeasureEvery == 0 {
			r.MeasureEvery = adm.Spec.MeasureEvery(held)
		}
		r.MeasureShare = adm.Spec.MeasureShare(r.MeasureEvery, held)
	}
	r.Memory = partsOf(adm.Memory)
	// A checkpoint holds fp32 weights and what the optimizer keeps. While one is written, one more than the kept ones is there.
	exportBytes := int64(2)
	if job.Output.DType == jobspec.DTypeFP32 {
		exportBytes = 4
	}
	exported := r.Parameters
	if (job.Method.Adapts() || job.Method.Precedes()) && !job.Output.Merged {
		exported, exportBytes = r.Trained, 4
	}
	kept := job.Checkpoint.Keep + 1
	if job.KeepsBest() {
		kept++
	}
	_, words := adm.Table.StateWords()
	r.DiskBytes = 4*words*int64(kept) + exported*exportBytes
	if job.Cluster.Workers.Min > 1 {
		r.DiskBytes += adm.KeptBytes() // all workers read it in the job's folder
	}
	return r
}

// epochs is how often a job reads its data. Places of the last batch that its epochs leave empty count for nothing.
func epochs(r *jobspec.Resolved) float64 {
	samples := r.Samples()
	if samples == 0 {
		samples = int64(r.Job.Train.Steps) * int64(r.Job.Train.StepSamples())
	}
	return float64(samples) / float64(r.Sequences)
}

// dtype is the device's word for a precision.
func dtype(p jobspec.Precision) device.DType {
	if p == jobspec.PrecisionBF16 {
		return device.BF16
	}
	return device.F32
}

// Eval implements engine.
func (l localEngine) Eval(ctx context.Context, c evalConfig, emit func(console.Event)) error {
	env, dev, err := l.env(c.NumericClass, c.Threads, c.Cache, emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	env.Weights = inBits[c.Weights]
	return inference.Eval(ctx, env, inference.EvalConfig{
		Model: c.Model, Base: c.Base, Data: c.Data, Rows: c.Rows, SequenceLength: c.SequenceLength, Precision: dtype(c.Precision),
		ExactMatch: c.ExactMatch, Metrics: c.Metrics, Answers: c.Answers, Show: c.Show, MaxNewTokens: c.MaxNewTokens, Limit: c.Limit,
		By: c.By, Save: c.Save, Tasks: c.Tasks, Mistakes: c.Mistakes, Answered: c.Answered,
	})
}

// Surprise implements engine.
func (l localEngine) Surprise(ctx context.Context, c inference.SurpriseConfig, emit func(console.Event)) ([]check.Surprise, error) {
	env, dev, err := l.env(jobspec.Auto, 0, "", emit)
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	return inference.Surprise(ctx, env, c)
}

// Compare implements engine.
func (l localEngine) Compare(ctx context.Context, c compareConfig, emit func(console.Event)) error {
	env, dev, err := l.env(c.NumericClass, c.Threads, c.Cache, emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	return inference.Compare(ctx, env, c.CompareConfig)
}

// Generate implements engine.
func (l localEngine) Generate(ctx context.Context, c generateConfig, write func(string), emit func(console.Event)) error {
	env, dev, err := l.env(c.NumericClass, c.Threads, "", emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	env.Weights = inBits[c.Weights]
	return inference.Generate(ctx, env, answering(c), write)
}

// answering is the part of a generateConfig that package inference reads.
func answering(c generateConfig) inference.GenerateConfig {
	form := pretrained.FormTrained
	if c.Raw != nil {
		form = map[bool]pretrained.Form{true: pretrained.FormRaw, false: pretrained.FormChat}[*c.Raw]
	}
	return inference.GenerateConfig{
		Model: c.Model, Base: c.Base, Adapters: c.Adapters, Prompts: c.Prompts, System: c.System, Form: form, Precision: dtype(c.Precision), MaxNewTokens: c.MaxNewTokens,
		Temperature: c.Temperature, TopK: c.TopK, TopP: c.TopP, Seed: c.Seed, Schema: c.Schema,
	}
}

// conversation is a talker with the device that it needs.
type conversation struct {
	*inference.Conversation
	dev device.Device
}

// Close ends the conversation, then the device.
func (c conversation) Close() error { return errors.Join(c.Conversation.Close(), c.dev.Close()) }

// Converse implements engine.
func (l localEngine) Converse(ctx context.Context, c generateConfig, emit func(console.Event)) (talker, error) {
	env, dev, err := l.env(c.NumericClass, c.Threads, "", emit)
	if err != nil {
		return nil, err
	}
	env.Weights = inBits[c.Weights]
	how := answering(c)
	if err := how.Fetch(ctx, env); err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	talk, err := inference.Converse(ctx, env, how)
	if err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	return conversation{talk, dev}, nil
}

// Export implements engine.
func (localEngine) Export(ctx context.Context, c exportConfig, emit func(console.Event)) (int64, error) {
	options := hf.Options{DType: hf.BF16, ShardBytesMax: int64(c.MaxShard)}
	if c.DType == jobspec.DTypeFP32 {
		options.DType = hf.F32
	}
	export := publish.ExportCheckpoint
	if c.Here {
		export = publish.ExportForHere
	}
	return export(ctx, admit.Env{FS: vfs.OS, Emit: emit}, c.Store, c.Step, c.Dir, options)
}

// classes are the numeric classes that a worker offers, the best first: that of its GPU, or all that its processor can
// run, or the one that is asked for. Earlier revisions, for jobs that were begun with them, come last.
// The GPU is nil if it computes on its processor.
func classes(want string, gpu int) ([]string, *cuda.GPU, error) {
	if want == jobspec.Auto || want == "" {
		want = os.Getenv(cpu.PathVariable)
	}
	if own, err := gpuOf(want, gpu); err != nil {
		return nil, nil, err
	} else if own != nil {
		return own.Classes, own, nil
	}
	var offered []string
	for _, p := range slices.Concat(cpu.Paths(), cpu.HighPaths(), cpu.EarlierPaths()) {
		switch {
		case want != "" && want != p.Name && want != p.Class:
		case want == "" && p.High && p.Behind != "": // fp32 is faster and better
		case p.Available:
			offered = append(offered, p.Class)
		case want != "":
			return nil, nil, fmt.Errorf("numeric class %s cannot run here: this machine lacks %s; see skein doctor", want, p.Why)
		}
	}
	if len(offered) == 0 {
		return nil, nil, fmt.Errorf("there is no numeric class %q; skein doctor lists those of this machine", want)
	}
	return offered, nil, nil
}

// traces opens the collector of traces that the environment names; nil: it names none, or not as it should.
func traces(say func(text string)) *otlp.Collector {
	c, err := otlp.Open(os.Getenv, version, say)
	if err != nil {
		say(fmt.Sprintf("%v; the work goes on without traces", err))
	}
	return c
}

// newTasks carries out the orders of a worker of a cluster.
func newTasks(dir string, memory int64, threads, gpu int, traces *otlp.Collector) agent.Tasks {
	return agent.Bind(worker.Env{
		Traces: traces,
		FS:     vfs.OS, Program: version, CacheDir: filepath.Join(dir, "data"), MemoryFree: memory, Cluster: true,
		OpenDevice: func(class string) (device.Device, error) { return openDevice(class, threads, gpu) }, OpenProcessor: processor(threads),
	})
}

// Package admit turns a job file into a job of which nothing is open any more: it opens the model, prepares the data,
// decides every "auto", and refuses what does not fit the machine before anything is computed. It also opens a job
// that another worker has prepared, by what the job's folder holds.
package admit

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/optim"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/pretrained"
	"github.com/skein-ml/skein/worker/reference"
	"github.com/skein-ml/skein/worker/trainer"
)

// ResolvedJob is a job that is ready to train: model and data are there,
// and every "auto" is decided. Close it when done.
type ResolvedJob struct {
	Spec     *jobspec.Resolved
	Base     *pretrained.Model
	Language *pretrained.Language
	Data     *data.Prepared
	Config   trainer.Config
	Steps    int64
	Table    shard.Table
	Memory   shard.Memory
	Budget   int64 // bytes that the job may use, 0: no limit is known

	Train      *data.Dataset
	Validation *data.Dataset // nil: the job has no held-out data
	// Tasks and HeldOutTasks are the prompts of a job whose model samples its answers; else nil.
	Tasks, HeldOutTasks *data.Tasks
	DataSpec            data.Spec     // what Data was prepared from
	device              device.Device // computes what the training of a prefix begins with
	exact               bool          // BF16 holds the base model's weights exactly

	template pretrained.TemplateChange // what data.chatTemplate has changed in Base

	reference     *reference.Table // nil: the loss has none, or it is not computed yet
	referencePath string           // of the model that train.loss.reference names

	hash   string             // of the base model's weights, once they were read
	asked  jobspec.MicroBatch // of the job file; 0: auto
	beside *ResolvedJob       // the job that has opened the base model, if that was another one
	from   *weights.Adapted   // the adapter that training goes on from, with its base; nil: a new one
}

// Close closes the model and the data sets.
func (a *ResolvedJob) Close() error {
	var errs []error
	for _, set := range []*data.Dataset{a.Train, a.Validation} {
		if set != nil {
			errs = append(errs, set.Close())
		}
	}
	for _, tasks := range []*data.Tasks{a.Tasks, a.HeldOutTasks} {
		if tasks != nil {
			errs = append(errs, tasks.Close())
		}
	}
	if a.beside != nil {
		return errors.Join(errs...)
	}
	if a.Base != nil {
		errs = append(errs, a.Base.Close())
	}
	if a.from != nil {
		errs = append(errs, a.from.Adapter.Close())
	}
	return errors.Join(errs...)
}

// ErrUnreachable marks an error that another worker, or this one later, may not meet.
var ErrUnreachable = errors.New("out of reach")

// Job opens a valid job's model, prepares its data, and resolves its spec. A job that
// does not fit is returned with a [DoesNotFitError].
func Job(ctx context.Context, env Env, job *jobspec.Job) (*ResolvedJob, error) {
	return open(ctx, env, job, nil)
}

// open is Job for a job that may be beside the base model of another one, which is closed after it.
func open(ctx context.Context, env Env, job *jobspec.Job, beside *ResolvedJob) (admitted *ResolvedJob, err error) {
	a := &ResolvedJob{asked: job.Train.MicroBatch, beside: beside, device: env.Device}
	o := &job.Train.Optimizer
	if doubt := o.Rule().Doubt(o.LearningRate, job.Method == jobspec.MethodLoRA); doubt != "" && !job.Method.Precedes() && job.Method != jobspec.MethodIA3 && !job.Train.Loss.Enabled() {
		env.Note("train.optimizer.learningRate is %g, %s", o.LearningRate, doubt)
	}
	defer func() {
		if admitted == nil {
			err = errors.Join(err, a.Close())
		}
	}()
	if job, err = Fetch(ctx, env, job); err != nil {
		return nil, err
	}
	if err := a.openBase(env, job); err != nil {
		return nil, err
	}
	if job, err = a.trainingTemplate(env, job); err != nil {
		return nil, err
	}
	if job, err = numbered(job, a.Base); err != nil {
		return nil, err
	}
	c := a.Base.Config()
	if err := model.Supported(c); err != nil {
		return nil, fmt.Errorf("%s: %w", job.Model.Base, err)
	}
	if err := a.takeOff(job); err != nil {
		return nil, err
	}
	if job, err = a.keptAsTheyAre(env, job); err != nil {
		return nil, err
	}
	if err := checkParts(job, c); err != nil {
		return nil, err
	}
	noteAdapter(env, job, c)
	a.noteTokenizerClass(env, job)
	if err := a.addPrompt(job); err != nil {
		return nil, err
	}
	if job.Data.SequenceLength > c.MaxPositions {
		return nil, fmt.Errorf("data.sequenceLength: %d is beyond the model's %d positions; lower it: --set data.sequenceLength=%[2]d", job.Data.SequenceLength, c.MaxPositions)
	}
	if beside != nil {
		a.Language = beside.Language.Clone()
	} else if a.Language, err = a.Base.Language(); err != nil {
		return nil, err
	}
	if err := a.prepare(ctx, env, job); err != nil {
		return nil, err
	}
	if err := a.lookAtHeldOut(ctx, env, job); err != nil {
		return nil, err
	}
	if err := a.resolve(ctx, env, job); err != nil {
		return nil, err
	}
	env.Tell(a.Prepared())
	return a, a.fit(env)
}

// openBase opens the base model, or takes that of the job beside.
func (a *ResolvedJob) openBase(env Env, job *jobspec.Job) (err error) {
	if a.beside != nil {
		a.Base, a.from = a.beside.Base.Clone(), a.beside.from
		return nil
	}
	if a.Base, a.template, err = OpenModel(env.FS, job); err != nil {
		return err
	}
	for _, n := range a.Base.Notices {
		env.Note("%s", n)
	}
	return nil
}

// hashBase is the hash of the base model's weights, or of those of the adapter from which the job goes on.
func (a *ResolvedJob) hashBase(ctx context.Context, env Env) (hash string, err error) {
	if a.hash != "" {
		return a.hash, nil
	}
	defer func() {
		if err == nil {
			a.hash = hash
		}
	}()
	if a.beside != nil {
		a.exact = a.beside.exact
		return a.beside.Spec.ModelHash, nil
	}
	_, end := env.Working("reading the model")
	defer end()
	of, exact, err := hashModel(model.Until(ctx, a.Plain()))
	a.exact = exact
	if err == nil && a.from != nil {
		of, _, err = hashModel(model.Until(ctx, a.from))
	}
	return of.String(), err
}

// resolve decides what the job leaves open, and derives the configuration of the trainer.
func (a *ResolvedJob) resolve(ctx context.Context, env Env, job *jobspec.Job) error {
	c := a.Base.Config()
	var err error
	if a.Table, err = newTable(c, job); err != nil {
		return err
	}
	modelHash, err := a.hashBase(ctx, env)
	if err != nil {
		return err
	}
	if a.Budget, err = budget(env, job); err != nil {
		return err
	}
	if in := env.Device.Info(); strings.HasSuffix(in.Path, "-high") != (job.Train.Precision == jobspec.PrecisionHigh) {
		return fmt.Errorf("train.precision: is %s, and the kernels %s that were asked for are not for it; leave the choice of kernels to it: --set train.numericClass=auto", job.Train.Precision, in.Path)
	}
	var micro int
	micro, a.Memory = microBatch(env.Device, c, job, a.Table, env.workers(job), a.Budget)
	facts := jobspec.Facts{
		ModelHash: modelHash, DataHash: a.Data.TrainManifest.ContentHash, Sequences: a.Train.Len(),
		NumericClass: env.Device.Info().Class, MicroBatch: micro,
	}
	if a.Validation != nil {
		facts.HeldOut, facts.HeldOutTargets = a.Validation.Len(), a.Data.ValidationManifest.Report.Targets
	}
	if job.Train.Loss.Enabled() && a.Validation != nil { // a pair or an answer varies about as a token does
		facts.HeldOutTargets = a.Data.ValidationManifest.Report.Examples
	}
	if facts.LossHash, err = a.lossHash(ctx, env, job); err != nil {
		return err
	}
	a.Spec, err = job.Resolve(facts)
	if err != nil {
		return err
	}
	a.Steps = int64(a.Spec.Job.Train.Steps)
	a.Config = trainerConfig(c, a.Spec)
	if a.Config.Disk, err = a.disk(env); err != nil {
		return err
	}
	if err := checkRates(a.Config); err != nil {
		return err
	}
	return a.Config.Validate()
}

// ScheduleOf gives the learning rate of each step of a resolved spec.
func ScheduleOf(spec *jobspec.Resolved) optim.Schedule {
	t := spec.Job.Train
	return optim.Schedule{Kind: optim.Kind(t.Schedule.Kind), Peak: t.Optimizer.LearningRate, WarmupSteps: int64(t.Schedule.WarmupSteps),
		Steps: spec.FloorStep(), DecaySteps: int64(t.Schedule.DecaySteps), Floor: t.Schedule.Floor}
}

// settings are those of an optimizer; what it does not have is 0.
func settings(o jobspec.Optimizer) optim.Settings {
	or0 := func(x *float64) float64 {
		if x == nil {
			return 0
		}
		return *x
	}
	return optim.Settings{Rule: o.Rule(), Beta1: or0(o.Beta1), Beta2: or0(o.Beta2), Epsilon: or0(o.Epsilon), WeightDecay: or0(o.WeightDecay), Clip: or0(o.Clip)}
}

// trainerConfig is the numeric part of a resolved spec.
func trainerConfig(c config.Config, spec *jobspec.Resolved) trainer.Config {
	j := &spec.Job
	t, o := j.Train, j.Train.Optimizer
	cfg := trainer.Config{
		Model: c, Adapter: AdapterOf(j), Freeze: FreezeOf(j), Quantize: j.Model.NF4(), Smoothing: t.LabelSmoothing, Dropout: t.Dropout, WorldSize: j.Cluster.WorldSize, Stage: shard.Stage(*j.Cluster.Zero),
		Batch:     trainer.Batching{Global: t.GlobalBatch, Micro: int(t.MicroBatch), Group: t.Group(), SeqLen: j.Data.SequenceLength},
		Optimizer: settings(o),
		Schedule:  ScheduleOf(spec),
		Order:     shard.Order{Seed: t.Seed, Samples: spec.Sequences, GlobalBatch: int64(t.StepSamples()), Sequential: !*j.Data.Shuffle, Total: spec.Samples()},
	}
	cfg.Rates, cfg.Loss = ratesOf(o), LossOf(j)
	if t.Precision == jobspec.PrecisionBF16 {
		cfg.Precision = device.BF16
	}
	cfg.Wire = map[jobspec.Wire]allreduce.Wire{jobspec.WireBF16: allreduce.WireBF16, jobspec.WireFP8: allreduce.WireFP8}[j.Cluster.Wire]
	cfg.Checkpointing = map[jobspec.ActivationCheckpointing]model.Checkpointing{
		jobspec.ActivationCheckpointingSelective: model.CheckpointSelective, jobspec.ActivationCheckpointingFull: model.CheckpointFull,
	}[t.ActivationCheckpointing]
	cfg.Offload = j.Resources.Offload
	return cfg
}

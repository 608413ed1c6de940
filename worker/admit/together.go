package admit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/trainer"
)

// Together is several jobs that train adapters over one base.
type Together struct {
	Jobs   []*ResolvedJob
	AtOnce int          // how many of them have room at a time; the others begin when one has ended
	Micro  int          // sequences of each job in one pass
	Memory shard.Memory // of AtOnce jobs with the largest states
	State  []int64      // bytes that each job adds to those of the base
}

// Close closes all jobs.
func (t *Together) Close() error {
	var errs []error
	for _, a := range slices.Backward(t.Jobs) { // the first has opened the base
		errs = append(errs, a.Close())
	}
	return errors.Join(errs...)
}

// JobsTogether opens the jobs of a job's adapters, see [jobspec.Job.Each]. The base model is opened and read once. envs has
// the surroundings of each.
func JobsTogether(ctx context.Context, envs []Env, job *jobspec.Job) (together *Together, err error) {
	t := &Together{}
	defer func() {
		if together == nil {
			err = errors.Join(err, t.Close())
		}
	}()
	var first *ResolvedJob
	for i, one := range job.Each() {
		a, err := open(ctx, envs[i], one, first)
		if a != nil {
			t.Jobs = append(t.Jobs, a)
		}
		if err != nil {
			return nil, fmt.Errorf("adapter %s: %w", job.Adapters[i].Name, err)
		}
		first = t.Jobs[0]
	}
	return t, t.plan(envs[0])
}

// JobBeside is [Job] for an adapter over the base that another job has opened, which is closed after it; nil: the job opens
// its own. A job that does not fit is not returned.
func JobBeside(ctx context.Context, env Env, job *jobspec.Job, beside *ResolvedJob) (*ResolvedJob, error) {
	a, err := open(ctx, env, job, beside)
	if a != nil && err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, err
}

// PlanTogether plans the passes of jobs that are beside the base of the first one.
func PlanTogether(env Env, jobs []*ResolvedJob) (*Together, error) {
	if jobs[0].Config.Loss != nil {
		return nil, errors.New("train.loss weighs the rows of one adapter at a time")
	}
	t := &Together{Jobs: jobs}
	return t, t.plan(env)
}

// rowsWanted is how many tokens a pass has at least, if the jobs have as many in a step and a pass has room for them. More make
// products no faster.
const rowsWanted = 1024

// plan decides how many jobs train at a time, and how many sequences of each are in a pass. No bit depends on it.
func (t *Together) plan(env Env) error {
	first := t.Jobs[0]
	job := &first.Spec.Job
	share, fixed := job.Train.GlobalBatch/job.Cluster.WorldSize, int(first.asked)
	wanted := rowsWanted
	if rows := trainer.PassRows(env.Device, first.Config.Quantize); rows > 0 {
		wanted = min(wanted, rows)
	}
	for n := 1; n <= share; n++ {
		if share%n == 0 && (fixed == 0 || n == fixed) {
			if t.Micro = n; n*len(t.Jobs)*job.Data.SequenceLength >= wanted {
				break
			}
		}
	}
	for t.AtOnce = len(t.Jobs); ; {
		if err := t.measure(env); err != nil {
			return err
		}
		switch {
		case first.Budget == 0 || t.Memory.Total() <= first.Budget:
			return nil
		case fixed == 0 && t.Micro > 1:
			for t.Micro--; share%t.Micro != 0; {
				t.Micro--
			}
		case t.AtOnce > 1:
			t.AtOnce--
		default:
			return &DoesNotFitError{fmt.Errorf("an adapter beside the base needs %d MB and has %d MB; use shorter sequences (--set data.sequenceLength=N), or --set train.activationCheckpointing=full",
				t.Memory.Total()/1e6, first.Budget/1e6)}
		}
	}
}

// measure sets the memory of the plan.
func (t *Together) measure(env Env) error {
	var configs []trainer.Config
	t.State = t.State[:0]
	order := make([]int, len(t.Jobs))
	for i, a := range t.Jobs {
		a.Config.Batch.Micro, a.Config.Batch.Group = t.Micro, 0 // a group is for the model's own weights
		job := a.Spec.Job
		stage := min(*job.Cluster.Zero, 1) // see trainer.Base
		job.Cluster.Zero = &stage
		in := memoryInput(env.Device, a.Config.Model, &job, a.Table, 1, t.Micro)
		in.Model = func(shard.ModelUse) shard.ModelBytes { return shard.ModelBytes{} }
		t.State, order[i] = append(t.State, shard.MemoryOn(in, 1).Total()), i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(t.State[b], t.State[a]) })
	t.Memory = shard.Memory{Workers: 1, Ranks: t.Jobs[0].Config.WorldSize}
	for _, i := range order[:t.AtOnce] {
		configs = append(configs, t.Jobs[i].Config)
		t.Memory.Optimizer += t.State[i]
	}
	var err error
	t.Memory.Weights, t.Memory.Activations, t.Memory.Workspace, err = trainer.MeasureBase(env.Device, configs)
	return err
}

// Finished tells whether a job has come to its end before: its store, see FindStore, is that of the same job with as many
// steps, and the export is there, which is written last.
func (a *ResolvedJob) Finished(env Env, job *jobspec.Job, store string) (bool, error) {
	there, err := vfs.Exists(env.FS, job.Path(job.Output.Export))
	if err != nil || !there {
		return false, err
	}
	b, err := a.begunIn(env.FS, store)
	return err == nil && b.saved != nil && b.ours() && b.saved.Job.Train.Steps == a.Spec.Job.Train.Steps, err
}

// CalibrateTogether measures the time of a step of as many jobs as run at a time, and throws the results away.
func CalibrateTogether(ctx context.Context, env Env, t *Together) (time.Duration, error) {
	_, end := env.Working("timing a step")
	defer end()
	base, err := trainer.NewBase(env.Device, t.Jobs[0].Config, t.AtOnce)
	if err != nil {
		return 0, err
	}
	defer base.Close()
	if err := base.Load(model.Until(ctx, t.Jobs[0].Base)); err != nil {
		return 0, err
	}
	errs, best := make([]error, t.AtOnce), make([]time.Duration, t.AtOnce)
	var all sync.WaitGroup
	base.Expect(t.AtOnce)
	for i, a := range t.Jobs[:t.AtOnce] {
		all.Go(func() {
			base.Enter()
			defer base.Leave()
			tr, err := base.New(a.Config, a.Train)
			if err != nil {
				errs[i] = err
				return
			}
			defer tr.Close()
			if errs[i] = a.Begin(ctx, tr); errs[i] != nil {
				return
			}
			for range 2 {
				began := time.Now()
				if _, errs[i] = tr.Step(ctx); errs[i] != nil {
					return
				}
				if took := time.Since(began); best[i] == 0 || took < best[i] {
					best[i] = took
				}
			}
		})
	}
	all.Wait()
	return slices.Max(best), errors.Join(errs...)
}

package worker

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/trainer"
)

// TrainTogether trains the adapters of a job that has several, in one process. Each is a job of its own, see
// [jobspec.Job.Each], with the bits that it has alone; only the base model is there once, and read once for all in each
// step. If one fails, the others go on. The next call goes on with those that have not come to their end.
func TrainTogether(ctx context.Context, env Env, job *jobspec.Job) (_ []Outcome, err error) {
	end := traced(&env, oneTrace(), "train", otlp.Text("skein.job", job.Name))
	defer func() { end(err) }()
	g := &together{jobs: job.Each(), names: job.Adapters}
	for i := range g.jobs {
		g.envs = append(g.envs, g.surroundings(env, i))
	}
	if err := g.checkFolders(); err != nil {
		return nil, err
	}
	t, err := admit.JobsTogether(ctx, g.envs, job)
	if err != nil {
		return nil, (&localRun{}).stopped(ctx, err)
	}
	defer t.Close()
	left, err := g.begin(t)
	if err != nil {
		return nil, err
	}
	if t.AtOnce < len(left) {
		env.Note("there is room for %s at a time: each of the others begins when one has ended", console.Plural(t.AtOnce, "adapter"))
	}
	base, err := trainer.NewBase(env.Device, t.Jobs[0].Config, min(t.AtOnce, len(left)))
	if err != nil {
		return nil, err
	}
	defer base.Close()
	if err := base.Load(model.Until(ctx, t.Jobs[0].Base)); err != nil {
		return nil, (&localRun{}).stopped(ctx, fmt.Errorf("%s: %w", job.Model.Base, err))
	}
	outcomes, errs := trainOver(ctx, base, left, t.AtOnce)
	return outcomes, g.failure(left, errs)
}

// together is the adapters of a job that trains several.
type together struct {
	names jobspec.Entries
	jobs  []*jobspec.Job
	envs  []Env
}

// surroundings are those of one adapter, whose events have its name.
func (g *together) surroundings(env Env, i int) Env {
	name := g.names[i].Name
	if past := env.Past; past != nil {
		env.Past = func(_ string, went *curve.Set) { past(name, went) }
	}
	if emit := env.Emit; emit != nil {
		env.Emit = func(e console.Event) { emit(console.Of{Adapter: name, Event: e}) }
	}
	return env
}

// store is the folder in which an adapter's checkpoints are, unless it has had several experiments.
func (g *together) store(i int) string {
	dir := g.jobs[i].Path(g.jobs[i].Checkpoint.Store)
	if g.jobs[i].OwnStore() {
		dir = filepath.Join(dir, g.jobs[i].Name)
	}
	return dir
}

// checkFolders refuses, before anything is computed, adapters whose export would fail at the end. Where there are
// checkpoints too, an adapter may be finished, which shows when its data is known.
func (g *together) checkFolders() error {
	for i, job := range g.jobs {
		if begun, err := vfs.Exists(g.envs[i].FS, g.store(i)); err != nil || begun {
			continue
		}
		if err := job.CheckFolders(g.envs[i].FS, g.store(i)); err != nil {
			return err
		}
	}
	return nil
}

// begin returns the adapters that are not finished. If all are, it refuses the job.
func (g *together) begin(t *admit.Together) (left []*localRun, err error) {
	for i, a := range t.Jobs {
		r := &localRun{run: run{Env: g.envs[i], ResolvedJob: a, export: g.jobs[i].Path(g.jobs[i].Output.Export), boards: g.jobs[i].Path(g.jobs[i].Output.TensorBoard)}, name: g.names[i].Name}
		if r.dir, err = a.FindStore(r.Env, g.jobs[i]); err != nil {
			return nil, err
		}
		a.Config.Batch.Micro = t.Micro // FindStore may have changed the configuration
		finished, err := a.Finished(r.Env, g.jobs[i], r.dir)
		if err != nil {
			return nil, err
		}
		if finished {
			r.Note("is finished: %s", r.export)
			continue
		}
		if err := g.jobs[i].CheckFolders(r.FS, r.dir); err != nil {
			return nil, err
		}
		left = append(left, r)
	}
	if len(left) == 0 {
		return nil, fmt.Errorf("output.export: all adapters of this job are done, and in %s; for others choose another name with --set name=NAME", filepath.Dir(g.jobs[0].Output.Export))
	}
	return left, nil
}

// trainOver trains adapters over a base, so many at a time, and returns how each has ended.
func trainOver(ctx context.Context, base *trainer.Base, left []*localRun, atOnce int) ([]Outcome, []error) {
	outcomes, errs := make([]Outcome, len(left)), make([]error, len(left))
	var all sync.WaitGroup
	first := min(atOnce, len(left))
	next := first // changed by who has the turn
	var begin func(i int)
	begin = func(i int) {
		r := left[i]
		r.base = base
		all.Go(func() {
			base.Enter()
			defer base.Leave()
			outcomes[i], errs[i] = r.train(ctx)
			if next < len(left) && ctx.Err() == nil {
				base.Follow()
				begin(next)
				next++
			}
		})
	}
	base.Expect(first)
	for i := range first {
		begin(i)
	}
	all.Wait()
	for ; next < len(left); next++ {
		errs[next] = &Interrupted{Err: ctx.Err()}
	}
	return outcomes, errs
}

// failure is what kept adapters from their end. Adapters that were asked to stop are one interruption.
func (g *together) failure(left []*localRun, errs []error) error {
	var failed []error
	var stopped []string
	var interrupted *Interrupted
	for i, err := range errs {
		one, ok := errors.AsType[*Interrupted](err)
		switch {
		case ok:
			interrupted = one
			stopped = append(stopped, fmt.Sprintf("%s after step %d of %d", left[i].name, one.Step, left[i].Steps))
		case err != nil:
			failed = append(failed, fmt.Errorf("%s: %w", left[i].name, err))
		}
	}
	if len(failed) == 0 && interrupted != nil {
		return &InterruptedTogether{stopped, interrupted}
	}
	return errors.Join(failed...)
}

// InterruptedTogether is the error of adapters that were asked to stop and can go on.
type InterruptedTogether struct {
	Adapters []string // where each of them stopped
	Err      error    // that of one of them
}

func (e *InterruptedTogether) Error() string {
	return fmt.Sprintf("interrupted, with everything saved: %s; the same command goes on from there", strings.Join(e.Adapters, ", "))
}

// Unwrap gives the error of one adapter.
func (e *InterruptedTogether) Unwrap() error { return e.Err }

package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/publish"
	"github.com/skein-ml/skein/worker/trainer"
)

// Outcome is what a finished job reports.
type Outcome struct {
	console.Done
	Dir string
}

// Train runs a valid job to its end. Interrupting ctx stops the job after the step under way. Published checkpoints
// stay, and the next call of Train goes on from the newest one.
func Train(ctx context.Context, env Env, job *jobspec.Job) (out Outcome, err error) {
	end := traced(&env, oneTrace(), "train", otlp.Text("skein.job", job.Name))
	defer func() { end(err) }()
	r := &localRun{run: run{Env: env, export: job.Path(job.Output.Export), boards: job.Path(job.Output.TensorBoard), dir: job.Path(job.Checkpoint.Store)}}
	if err := job.CheckFolders(r.FS, r.dir); err != nil {
		return Outcome{}, err
	}
	err = phase(env, "admission", func(env Env) (err error) {
		r.ResolvedJob, err = admit.Job(ctx, env, job)
		return err
	})
	if r.ResolvedJob != nil { // a job that does not fit is returned with the error
		defer r.ResolvedJob.Close()
	}
	if err != nil {
		return Outcome{}, r.stopped(ctx, err)
	}
	if r.dir, err = r.FindStore(env, job); err != nil {
		return Outcome{}, err
	}
	return r.train(ctx)
}

// Interrupted is the error of a job that was asked to stop and can go on.
type Interrupted struct {
	Step, Steps int64  // the last decided step, and the steps of the job
	Store       string // where Step is published; "": no step was taken
	Doubt       string // why going on may be in vain; "": nothing speaks for that
	Err         error  // wraps the context's error
}

func (e *Interrupted) Error() string {
	if e.Store == "" {
		return "interrupted before it took a step; the same command starts again"
	}
	text := fmt.Sprintf("interrupted after step %d of %d, which is published in %s; the same command goes on from there", e.Step, e.Steps, e.Store)
	if e.Doubt != "" {
		text += ". But " + e.Doubt
	}
	return text
}

// Unwrap gives the context's error.
func (e *Interrupted) Unwrap() error { return e.Err }

// stopped words the error of a run that ctx has ended, and publishes the steps since the last checkpoint. Other
// errors are returned as they are.
func (r *localRun) stopped(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		return err
	}
	if !r.ready || r.tr.StepsDone() == 0 {
		return &Interrupted{Err: err}
	}
	step := r.tr.StepsDone()
	if r.store.Published().Step < step {
		r.Note("interrupted: step %d is being saved; another interruption ends it at once", step)
		if failed := r.publish(context.WithoutCancel(ctx)); failed != nil {
			return failed
		}
	}
	return &Interrupted{step, r.Steps, r.dir, r.store.Doubt(step), err}
}

// localRun is a job that trains in one process.
type localRun struct {
	run
	base  *trainer.Base // the base that the job shares with others; nil: it has its own
	name  string        // of the adapter, if it is one of several
	ready bool          // the trainer holds the state of a step
	out   Outcome

	scored func(sweep.Score) error // takes the score of a trial at its rung
}

func (r *localRun) train(ctx context.Context) (Outcome, error) {
	open := func(c trainer.Config, s trainer.Samples) (*trainer.Trainer, error) {
		return trainer.New(r.Device, c, s)
	}
	if r.base != nil {
		open = r.base.New
	}
	if err := r.ComputeReference(ctx, r.Env); err != nil {
		return Outcome{}, r.stopped(ctx, err)
	}
	samples, err := r.trainingSamples(r.ResolvedJob.Train)
	if err != nil {
		return Outcome{}, err
	}
	tr, err := open(r.Config, samples)
	if err != nil {
		return Outcome{}, err
	}
	defer tr.Close()
	if err := tr.SetBase(model.Until(ctx, r.Base)); err != nil {
		return Outcome{}, r.stopped(ctx, err)
	}
	r.tr, r.clock = tr, time.Now()
	if r.store, err = publish.New(r.Env, r.ResolvedJob, tr, r.dir); err != nil {
		return Outcome{}, err
	}
	if err := r.store.Hold(); err != nil {
		return Outcome{}, err
	}
	defer r.store.Close()
	err = phase(r.Env, "load", func(Env) error { return r.start(ctx) })
	if err == nil {
		err = r.toTheEnd(ctx, r)
	}
	return r.out, r.stopped(ctx, err)
}

// start makes the trainer's state that of the last checkpoint, or of the base model.
func (r *localRun) start(ctx context.Context) error {
	from, resumed, err := r.store.Resume(ctx)
	if err != nil {
		return err
	}
	if from > r.Steps {
		return fmt.Errorf("train.steps: is %d, but %s holds step %d of this job; ask for more steps, choose another store with --set checkpoint.store=FOLDER, or use `skein export --step`", r.Steps, r.dir, from)
	}
	if err := r.store.Claim(); err != nil {
		return err
	}
	if resumed {
		c := r.store.Counts()
		r.tokens, r.earlier = c.Tokens, c.Seconds
		err = r.store.Prune() // a run that was killed may have left half a checkpoint, and the next one may need the room
	} else if err = r.Begin(ctx, r.tr); err != nil {
		err = fmt.Errorf("%s: %w", r.Spec.Job.Model.Base, err)
	}
	if err != nil {
		return err
	}
	r.ready = true
	return nil
}

// publish saves a checkpoint of the newest step, with the tokens and seconds that the job has taken.
func (r *localRun) publish(ctx context.Context) error {
	return r.store.Publish(ctx, publish.Counts{Tokens: r.tokens, Seconds: r.seconds()})
}

func (r *localRun) workers() int { return 1 }

func (r *localRun) measure(ctx context.Context, full bool) error {
	return r.measureWith(ctx, measure.Alone{}, full)
}

func (r *localRun) makeUp(ctx context.Context) error {
	if r.store.Published().Step == r.tr.StepsDone() {
		return nil
	}
	return r.publish(ctx)
}

func (r *localRun) take(ctx context.Context) (allreduce.Decision, error) {
	res, err := r.step(ctx, measure.Alone{})
	if err != nil {
		return allreduce.Decision{}, err
	}
	r.tokens += res.Tokens
	r.pace.add(res.Timing.Total(), res.Tokens)
	r.store.Decided(res.Decision)
	r.Tell(r.stepped(res, res.Tokens))
	r.watchFigures(res.Figures)
	return res.Decision, nil
}

func (r *localRun) save(ctx context.Context, d allreduce.Decision) error {
	every := r.Spec.Job.Checkpoint.Every.Interval()
	if due(d.Step, int64(every.Steps)) || every.Time > 0 && r.store.Unsaved() >= every.Time || d.Step == r.Steps || r.ends() != "" || r.bestAt(d.Step) || r.atRung() {
		return r.publish(ctx)
	}
	return ctx.Err()
}

func (r *localRun) lastPublished(context.Context) error { return nil }

func (r *localRun) failed(ctx context.Context, err error) bool { return ctx.Err() == nil }

// handOver writes the lineage and then the export. The export is the last thing to appear: where it is, the job is
// complete.
func (r *localRun) handOver(ctx context.Context) error {
	step, err := r.choose()
	if err != nil {
		return err
	}
	if err := r.store.WriteLineage(); err != nil {
		return err
	}
	if step == r.tr.StepsDone() {
		err = r.store.ExportTrained(r.export)
	} else {
		err = r.store.ExportStep(ctx, step, r.export)
	}
	if err != nil {
		return vfs.AdviseOnSpace(err) // the step is published: the next run exports it
	}
	done := r.summary(ctx)
	r.Tell(done)
	r.out = Outcome{Done: done, Dir: r.export}
	return nil
}

package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/sweep"
	sweepjournal "github.com/skein-ml/skein/sweep/journal"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/trainer"
)

// SweepConfig is a sweep in one process.
type SweepConfig struct {
	Job *jobspec.Job // with a sweep
	FS  vfs.FS
	// Open returns the surroundings of a trial, with a device for its kernels. done gives the device back.
	Open func(*jobspec.Job) (env Env, done func(), err error)
	// Begins is told the job of a trial before each of its runs, and Changed each state once it is on disk. Neither is
	// called by two goroutines at a time.
	Begins  func(trial string, job *jobspec.Job)
	Changed func(dir string, s sweep.State)
}

// adaptersAtOnce is how many trials are opened together to share the passes over their base.
const adaptersAtOnce = 16

// Sweep runs the trials of a sweep and exports its winner. Each result is on disk as soon as it is known, and the next
// call goes on from there. If no trial is left, the error says why, and the next call tries them again.
func Sweep(ctx context.Context, c SweepConfig) error {
	log, err := sweepjournal.Open(c.FS, c.Job)
	if err != nil {
		return err
	}
	defer log.Close()
	s := &sweeper{SweepConfig: c, spec: c.Job.Sweep, log: log, errs: map[int]error{}}
	err = s.run(ctx)
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return &InterruptedSweep{log.Dir, ctx.Err()}
	}
	return err
}

// InterruptedSweep is the error of a sweep that was asked to stop and can go on.
type InterruptedSweep struct {
	Store string
	Err   error // the context's
}

func (e *InterruptedSweep) Error() string {
	return fmt.Sprintf("interrupted, with all results and steps saved in %s; the same command goes on from there", e.Store)
}

// Unwrap gives the context's error.
func (e *InterruptedSweep) Unwrap() error { return e.Err }

// sweepFailure is the error of a sweep without a trial left. It wraps that of a trial that did not fit.
type sweepFailure struct {
	text  string
	cause error
}

func (e sweepFailure) Error() string { return e.text }
func (e sweepFailure) Unwrap() error { return e.cause }

type sweeper struct {
	SweepConfig
	spec *jobspec.Sweep

	mu   sync.Mutex // trials that share a base end on goroutines of their own
	log  *sweepjournal.Journal
	errs map[int]error // of trials that have failed in this call
}

func (s *sweeper) run(ctx context.Context) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	room := 1
	if baseKey(s.Job) != "" {
		room = adaptersAtOnce
	}
	for ctx.Err() == nil {
		state := s.log.State
		d := sweep.Decide(s.spec, state, room)
		var err error
		switch {
		case state.Over():
			return nil
		case d.Failure != "":
			return s.fail(d.Failure)
		case d.Reason != "":
			if state, err = state.Apply(d); err == nil {
				err = s.change(func(sweep.State) sweep.State { return state })
			}
		case state.Winner != 0:
			err = s.export(ctx, state.Winner)
		default:
			err = s.trainDue(ctx)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// resume refuses an export folder that is taken, and results that were measured with another model or other data.
func (s *sweeper) resume(ctx context.Context) error {
	export := vfs.Address(s.Job.Path(s.Job.Output.Export))
	there, err := vfs.Exists(s.FS, export)
	if err != nil {
		return fmt.Errorf("output.export: %w", err)
	}
	if s.log.State.Export = ""; there && s.log.Exporting == export {
		s.log.State.Export = export
	} else if err := s.Job.CheckFolders(s.FS, s.log.Dir); err != nil {
		return err
	}
	if inputs := s.log.Inputs; inputs.Trial != 0 && !there {
		now, err := s.inputsOf(ctx, inputs.Trial)
		if err != nil {
			return err
		}
		if now != inputs.Hash {
			return fmt.Errorf("the model or the data has changed since the sweep in %s began, so new results could not be compared with its own; put them back, remove that folder, or --set name=OTHER", s.log.Dir)
		}
	}
	s.Changed(s.log.Dir, s.log.State)
	return nil
}

// inputsOf admits a trial to see what it would be trained and measured on.
func (s *sweeper) inputsOf(ctx context.Context, number int) (string, error) {
	job, err := s.job(number)
	if err != nil {
		return "", err
	}
	env, done, err := s.Open(job)
	if err != nil {
		return "", err
	}
	defer done()
	env.Emit = nil
	a, err := admit.Job(ctx, env, job)
	if a == nil {
		return "", err
	}
	defer a.Close()
	return inputs(a), nil
}

func inputs(a *admit.ResolvedJob) string {
	return a.Spec.ModelHash + " " + a.Spec.DataHash + " " + a.Data.ValidationManifest.ContentHash
}

// change makes a new state durable, and tells of it.
func (s *sweeper) change(to func(sweep.State) sweep.State) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log.State = to(s.log.State)
	if err := s.log.Save(); err != nil {
		return err
	}
	s.Changed(s.log.Dir, s.log.State)
	return nil
}

// fail ends a sweep that has no trial left. The last failures are not kept: their cause may be mended.
func (s *sweeper) fail(reason string) error {
	state, failure := s.log.State, sweepFailure{text: reason}
	if cause := s.errs[sweep.Failures(s.spec, state)[0].Trials[0]]; admit.IsTooBig(cause) {
		failure.cause = cause
	}
	state.Failure = reason
	s.Changed(s.log.Dir, state)
	last := slices.MaxFunc(state.Trials, func(a, b sweep.Trial) int { return a.Rung - b.Rung }).Rung
	s.log.State.Trials = slices.Clone(state.Trials)
	for i, t := range state.Trials {
		if t.Rung == last {
			s.log.State.Trials[i].Failure = ""
		}
	}
	if err := s.log.Save(); err != nil {
		return err
	}
	return failure
}

// job is that of a trial, with a store in the sweep's folder.
func (s *sweeper) job(number int) (*jobspec.Job, error) {
	store, err := filepath.Rel(s.Job.Path(s.Job.Checkpoint.Store), s.log.TrialDir(number))
	if err != nil {
		return nil, err
	}
	spec, err := s.spec.With("checkpoint.store=" + jobspec.Quoted(vfs.Address(filepath.Join(s.Job.Checkpoint.Store, store))))
	if err != nil {
		return nil, err
	}
	job, err := spec.Trial(number, s.log.State.Trials[number-1].Values)
	if err != nil {
		return nil, err
	}
	return job.In(s.Job.Dir()), nil
}

// baseKey is equal for jobs that can share the passes over their base; "": the job shares none.
func baseKey(job *jobspec.Job) string {
	j, a := *job, job.Adapter
	if !j.Method.Adapts() || len(a.AlsoTrain)+len(a.TrainTokens) > 0 || j.Data.ChatTemplate != "" || j.Train.Loss.Enabled() {
		return ""
	}
	if a.Dropout == 0 && j.Train.Dropout == 0 {
		j.Train.Seed = 0
	}
	j.Name, j.Adapter, j.Checkpoint, j.Output = "", jobspec.Adapter{Dropout: a.Dropout}, jobspec.Checkpoint{}, jobspec.Output{}
	j.Data.Train, j.Data.Shuffle = nil, nil
	j.Train.Steps, j.Train.Epochs, j.Train.Optimizer, j.Train.Schedule, j.Train.StopEarly = 0, 0, jobspec.Optimizer{}, jobspec.Schedule{}, jobspec.StopEarly{}
	key, err := json.Marshal(j)
	if err != nil {
		return ""
	}
	return string(key)
}

// trainDue takes the first trial that is due to its rung, together with those that can share its base.
func (s *sweeper) trainDue(ctx context.Context) error {
	var numbers []int
	var jobs []*jobspec.Job
	for i, t := range s.log.State.Trials {
		if !t.Due() {
			continue
		}
		job, err := s.job(i + 1)
		if err != nil {
			return s.ended(ctx, i+1, err)
		}
		if len(jobs) == 0 || baseKey(job) != "" && baseKey(job) == baseKey(jobs[0]) {
			numbers, jobs = append(numbers, i+1), append(jobs, job)
		}
	}
	if len(jobs) == 0 {
		return fmt.Errorf("%s: no trial is due, and nothing is to decide; remove that folder", s.log.Dir)
	}
	env, done, err := s.Open(jobs[0])
	if err != nil {
		return s.ended(ctx, numbers[0], err)
	}
	defer done()
	var runs []*localRun
	var admitted []int
	for i, job := range jobs {
		var beside *admit.ResolvedJob
		if len(runs) > 0 {
			beside = runs[0].ResolvedJob
		}
		r, err := s.admit(ctx, env, numbers[i], job, beside)
		if err != nil {
			if err := s.ended(ctx, numbers[i], err); err != nil {
				return err
			}
			continue
		}
		defer r.ResolvedJob.Close() //nolint:errcheck // its files were only read. The first, which has opened the base, is closed last
		r.until = s.spec.Until(s.log.State.Trials[numbers[i]-1].Rung)
		runs, admitted = append(runs, r), append(admitted, numbers[i])
	}
	var abort error
	for i, err := range trainTrials(ctx, env, runs) {
		if err := s.ended(ctx, admitted[i], err); abort == nil {
			abort = err
		}
	}
	return abort
}

// admit opens a trial, if possible beside the base of another one.
func (s *sweeper) admit(ctx context.Context, env Env, number int, job *jobspec.Job, beside *admit.ResolvedJob) (*localRun, error) {
	name := s.spec.TrialName(number)
	s.Begins(name, job)
	if past := env.Past; past != nil {
		env.Past = func(_ string, went *curve.Set) { past(name, went) }
	}
	if emit := env.Emit; emit != nil {
		env.Emit = func(e console.Event) { emit(console.Of{Adapter: name, Trial: true, Event: e}) }
	}
	a, err := admit.JobBeside(ctx, env, job, beside)
	if err != nil {
		return nil, err
	}
	r := &localRun{run: run{Env: env, ResolvedJob: a, export: job.Path(job.Output.Export), boards: job.Path(job.Output.TensorBoard)}, name: name}
	r.scored = func(score sweep.Score) error {
		return s.change(func(state sweep.State) sweep.State { return state.Scored(number, score) })
	}
	if r.dir, err = a.FindStore(env, job); err == nil && s.log.Inputs.Trial == 0 {
		s.log.Inputs = sweepjournal.Inputs{Trial: number, Hash: inputs(a)}
		err = s.log.Save()
	}
	if err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return r, nil
}

// ended notes the failure of a trial. It returns the errors that are not the trial's own, and end the call: an
// interruption, or a fault of a disk or bucket.
func (s *sweeper) ended(ctx context.Context, number int, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil && errors.Is(err, ctx.Err()), vfs.IsError(err):
		return err
	}
	s.errs[number] = err
	return s.change(func(state sweep.State) sweep.State { return state.Failed(number, err.Error()) })
}

// trainTrials trains admitted trials over one base, or one after the other, and returns the error of each.
func trainTrials(ctx context.Context, env Env, runs []*localRun) []error {
	errs := make([]error, len(runs))
	if len(runs) > 1 {
		var jobs []*admit.ResolvedJob
		for _, r := range runs {
			jobs = append(jobs, r.ResolvedJob)
		}
		if base, atOnce, err := sharedBase(ctx, env, jobs); err == nil {
			defer base.Close()
			_, errs = trainOver(ctx, base, runs, atOnce)
			return errs
		}
	}
	for i, r := range runs { // each was admitted to fit alone
		r.Config.Batch.Micro = int(r.Spec.Job.Train.MicroBatch)
		_, errs[i] = r.train(ctx)
	}
	return errs
}

// sharedBase loads the base of several adapters, and says how many of them have room at a time.
func sharedBase(ctx context.Context, env Env, jobs []*admit.ResolvedJob) (base *trainer.Base, atOnce int, err error) {
	t, err := admit.PlanTogether(env, jobs)
	if err != nil {
		return nil, 0, err
	}
	if base, err = trainer.NewBase(env.Device, jobs[0].Config, t.AtOnce); err != nil {
		return nil, 0, err
	}
	if err := base.Load(model.Until(ctx, jobs[0].Base)); err != nil {
		base.Close()
		return nil, 0, err
	}
	return base, t.AtOnce, nil
}

// export takes the winner from its last checkpoint to the end of an ordinary job.
func (s *sweeper) export(ctx context.Context, winner int) error {
	job, err := s.job(winner)
	if err != nil {
		return err
	}
	env, done, err := s.Open(job)
	if err != nil {
		return err
	}
	defer done()
	r, err := s.admit(ctx, env, winner, job, nil)
	if err != nil {
		return err
	}
	defer r.ResolvedJob.Close()
	s.log.Exporting = vfs.Address(r.export)
	if err := s.log.Save(); err != nil {
		return err
	}
	if _, err := r.train(ctx); err != nil {
		return err
	}
	return s.change(func(state sweep.State) sweep.State {
		state.Export = s.log.Exporting
		return state
	})
}

package finetuning

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
)

// process passes the jobs of a status to do, one at a time and the oldest first, until ctx ends. do is called with s.mu held and
// returns with it. Its context ends when the job is paused or cancelled.
func (s *Service) process(ctx context.Context, of status, do func(context.Context, *job)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ctx.Err() == nil {
		var next *job
		for _, j := range s.jobs {
			if j.Status == of && !j.busy && (next == nil || j.ID < next.ID) {
				next = j
			}
		}
		if next == nil {
			changed := s.changed
			s.unlocked(func() {
				select {
				case <-changed:
				case <-ctx.Done():
				}
			})
			continue
		}
		s.attempt(ctx, next, do)
	}
}

// attemptsMax is how often a job may run into the end of its server without getting further. It may be the cause, as by taking all
// memory, and would keep the server from answering for ever.
const attemptsMax = 5

func (s *Service) attempt(ctx context.Context, j *job, do func(context.Context, *job)) {
	if j.Attempts >= attemptsMax {
		text := fmt.Sprintf("the server has ended %d times before the job could save a step, perhaps for lack of memory", j.Attempts)
		s.log(j, levelWarn, "The job was paused: "+text+"; resume it to try again")
		s.note("job %s is paused: %s", j.ID, text)
		s.advance(j, func(r *record) { r.Status = statusPaused })
		return
	}
	ctx, j.interrupt = context.WithCancel(ctx)
	defer j.interrupt()
	s.advance(j, func(r *record) { r.Attempts++ })
	do(ctx, j)
	s.advance(j, func(r *record) { r.Attempts = 0 })
}

// unlocked calls f without s.mu, which is held.
func (s *Service) unlocked(f func()) {
	s.mu.Unlock()
	defer s.mu.Lock()
	f()
}

// validate reads a job's files and writes its job file. It does not wait for the job that trains, so that a fault shows at once.
func (s *Service) validate(ctx context.Context, j *job) {
	r := j.record
	var v survey
	var p recipe
	var err error
	s.unlocked(func() {
		if v, err = s.survey(ctx, r); err == nil {
			p = newRecipe(r, v)
			err = vfs.AdviseOnSpace(vfs.ReplaceFile(vfs.OS, s.jobPath(r.ID, jobFileName), []byte(p.text(r))))
		}
	})
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.fail(j, err)
	default:
		batch := console.Plural(int(p.globalBatch), "example")
		if p.packing {
			batch = fmt.Sprintf("%s of %d tokens, into which examples are packed", console.Plural(int(p.globalBatch), "sequence"), p.sequenceLength)
		}
		s.log(j, levelInfo, fmt.Sprintf("Files validated: %s, %s tokens. A LoRA adapter of %s is trained for %s at a learning rate of %.2g; a step takes %s",
			console.Plural(int(v.examples), "example"), console.Count(v.tokens), r.Base.Name, console.Plural(int(p.Epochs), "epoch"), p.learningRate, batch))
		s.advance(j, func(r *record) {
			r.Status, r.Hyperparameters, r.EpochSteps = statusQueued, p.hyperparameters, p.epochSteps
		})
	}
}

// train runs a job until it ends or is interrupted.
func (s *Service) train(ctx context.Context, j *job) {
	s.advance(j, func(r *record) { r.Status = statusRunning })
	j.busy, j.estimate = true, 0
	t := &training{Service: s, job: j, record: j.record, ctx: ctx}
	var result outcome
	var err error
	s.unlocked(func() { result, err = t.run() })
	if s.Cluster != nil && j.Status == statusCancelled {
		s.unlocked(func() { s.haltOnCluster(t.record.ID, "cancel", s.Cluster.Cancel) })
	}
	j.busy = false
	switch {
	case j.Status == statusCancelled:
	case err == nil:
		s.succeed(j, result)
	case ctx.Err() != nil:
		return
	default:
		s.fail(j, err)
	}
	s.tidy(j)
}

func (s *Service) succeed(j *job, o outcome) {
	if err := s.addFile(o.file); err != nil {
		s.fail(j, err)
		return
	}
	s.log(j, levelInfo, "New fine-tuned model created: "+j.Name)
	s.log(j, levelInfo, "The job has successfully completed")
	s.addCheckpoint(j, o.last, func(r *record) {
		r.Tokens, r.ResultFile = o.tokens, o.file.ID
		r.end(statusSucceeded)
	})
	s.note("job %s has made %s, in %s", j.ID, j.Name, s.jobPath(j.ID, modelName))
}

func (s *Service) fail(j *job, err error) {
	why, ok := errors.AsType[*Error](err)
	if !ok {
		why = invalid("", "%s", s.forClients(j.record, err.Error())).withCode(http.StatusInternalServerError, "training_failed")
	}
	s.log(j, levelError, "The job has failed: "+why.Message)
	s.advance(j, func(r *record) {
		r.Error = why
		r.end(statusFailed)
	})
	s.note("job %s has failed: %q", j.ID, err)
}

package worker

import (
	"context"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/mlflow"
)

// host is the place where a job runs: one process ([localRun]), or a worker of a cluster ([clusterRun]). When a method is
// called, the trainer holds the state of a whole step.
type host interface {
	// workers is the number of workers that share the job.
	workers() int
	// measure evaluates the model, unless that was done at this step before. A full measurement asks questions too.
	measure(ctx context.Context, full bool) error
	// makeUp publishes the state from which the job goes on, if an interruption came before its checkpoint.
	makeUp(ctx context.Context) error
	// take takes the next step and reports it.
	take(ctx context.Context) (allreduce.Decision, error)
	// save publishes the state of the step just taken, if a checkpoint is due or was asked for, or if the step is the
	// last or the best one. It may return before the checkpoint is published, unless the step is the best.
	save(ctx context.Context, d allreduce.Decision) error
	// lastPublished waits until the last step is published.
	lastPublished(ctx context.Context) error
	// score measures a trial at its rung, unless its score of a step is known, and hands that score to the sweep.
	score(ctx context.Context, step int64) error
	// handOver exports the model and ends the job.
	handOver(ctx context.Context) error
	// failed tells whether an error has ended the job for good.
	failed(ctx context.Context, err error) bool
}

// toTheEnd takes a job to its end, from the step whose state the trainer holds.
func (r *run) toTheEnd(ctx context.Context, h host) (err error) {
	from := r.tr.StepsDone()
	defer r.followOnBoard(from)()
	end := r.followOnServer()
	defer func() {
		switch {
		case err == nil:
			end(mlflow.Finished)
		case h.failed(ctx, err):
			end(mlflow.Failed)
		default:
			end(mlflow.Killed)
		}
	}()
	if !r.mute {
		r.tellPast()
		r.Tell(console.Started{
			Steps: r.Steps, From: from, WorldSize: r.Config.WorldSize, Workers: h.workers(),
			Threads: r.Device.Info().Threads, SpecHash: r.Spec.Hash(),
		})
	}
	// A run may have been interrupted between publishing a step and measuring it.
	if from == 0 || r.evaluationDue(from) {
		if err := r.measureFor(ctx, h, from == 0); err != nil {
			return err
		}
	}
	if err := h.makeUp(ctx); err != nil {
		return err
	}
	for r.tr.StepsDone() < r.Steps && r.ends() == "" && !r.atRung() {
		d, err := h.take(ctx)
		if err != nil {
			return err
		}
		r.watchLoss()
		if r.evaluationDue(d.Step) {
			if err := r.measureFor(ctx, h, false); err != nil {
				return err
			}
		}
		if err := h.save(ctx, d); err != nil {
			return err
		}
	}
	if why := r.endedEarly(); why != "" && !r.mute {
		r.Note("%s", why)
	}
	if err := h.lastPublished(ctx); err != nil {
		return err
	}
	if r.until > 0 {
		return r.hold(ctx, h)
	}
	if err := r.measureFor(ctx, h, true); err != nil {
		return err
	}
	return phase(r.Env, "export", func(Env) error { return h.handOver(ctx) })
}

// measureFor evaluates the model where the job runs.
func (r *run) measureFor(ctx context.Context, h host, full bool) error {
	return phase(r.Env, "evaluation", func(Env) error { return h.measure(ctx, full) })
}

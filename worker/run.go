// Package worker runs a job, from its spec to a Hugging Face folder: alone, see [Train], or as one of the workers of a
// cluster, see [Host]. Both take the job through the one loop of loop.go. However often a job is interrupted, it ends
// on the same bits.
//
// The packages below have a part each: admit decides what a job leaves open, trainer takes the steps, measure and
// inference evaluate the model, publish saves and exports it.
package worker

import (
	"context"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/publish"
	"github.com/skein-ml/skein/worker/rollout"
	"github.com/skein-ml/skein/worker/trainer"
)

// Env is what a job finds around it.
type Env = admit.Env

// run is a job between its first and its last step.
type run struct {
	Env
	*admit.ResolvedJob
	export string // folder of the exported model
	boards string // folder for TensorBoard, "": none
	dir    string // the job's store
	tr     *trainer.Trainer
	store  *publish.Store
	clock  time.Time
	tokens int64
	// earlier is how many seconds earlier runs of the job took.
	earlier     float64
	pace        pace
	evaluation  measure.Evaluation // measurements of the step that was evaluated last, as far as they have come
	evalHistory evalHistory
	rollouts    *rollout.Sampler // nil: the job's loss needs no sampled answers
	figures     figureHistory
	mute        bool   // another worker reports the job's events
	label       string // name of the job in a cluster; "": that of its file
	older       bool   // a worker of the generation is of an older release, see older.go
	// oneByOne tells that a worker of the generation answers questions one after the other, as older releases do.
	oneByOne bool
	// until is the share of its steps at which a trial of a sweep is held, see rung.go; 0: the job goes to its end.
	until float64
}

// seconds is how long the job has trained, without the time between its runs.
func (r *run) seconds() float64 { return r.earlier + time.Since(r.clock).Seconds() }

// evaluationDue tells whether held-out loss is measured after a step that is not the last.
func (r *run) evaluationDue(step int64) bool {
	return due(step, r.measureEvery()) && step < r.Steps
}

// stepped is the event of a step in which that many tokens were computed.
func (r *run) stepped(res trainer.Result, tokens int64) console.Step {
	d := res.Decision
	ev := console.Step{
		Step: d.Step, Steps: r.Steps, Loss: d.Loss, LearningRate: r.Config.Schedule.Rate(d.Step), GradientNorm: d.GradNorm,
		Targets: d.Tokens, Tokens: tokens, TokensPerSecond: r.pace.tokensPerSecond(),
		Seconds: res.Timing.Total().Seconds(), ETASeconds: r.pace.eta(r.Steps - d.Step).Seconds(),
	}
	if d.Action == allreduce.Apply {
		ev.Figures = res.Figures
	} else {
		ev.Skipped = d.String()
		ev.Skipped += whereNotFinite(res)
	}
	return ev
}

func due(step, every int64) bool { return every > 0 && step%every == 0 }

// summary is the event that ends a job.
func (r *run) summary(ctx context.Context) console.Done {
	exported := r.evalHistory.exported
	done := console.Done{
		Steps: r.tr.StepsDone(), Stopped: r.endedEarly(), Tokens: r.tokens, Targets: r.store.Targets(), Seconds: r.seconds(), Exported: vfs.Address(r.export),
		WeightsHash: r.store.WeightsOf(exported).String(), Lineage: vfs.Address(r.store.LineagePath()),
	}
	if first, ok := r.store.Loss(false); ok {
		last, _ := r.store.Loss(true)
		before, after := float64(first.Value), float64(last.Value)
		for _, m := range r.measured() {
			if m.Step == exported {
				after = m.Loss
			}
		}
		done.LossBefore, done.LossAfter, done.Rewarded = &before, &after, r.rollouts != nil && r.rollouts.Scorer != nil
	}
	done.Best, done.Doubt = r.best().Step, r.store.Doubt(exported)
	if r.Spec.Job.KeepsBest() {
		done.ExportedStep = exported
	}
	var err error
	if done.Delta, err = r.store.Delta(ctx, exported, time.Duration(done.Seconds*float64(time.Second))); err != nil && ctx.Err() == nil { // the job is done all the same
		r.Note("how far the weights have moved is not measured: %v", err)
	}
	return done
}

// pace is the speed of the last steps.
type pace struct {
	seconds, tokens, steps float64
}

// add counts a step. Older steps count less, so that the estimate follows a change of speed.
func (p *pace) add(d time.Duration, tokens int64) {
	const keep = 0.8
	p.seconds = p.seconds*keep + d.Seconds()
	p.tokens = p.tokens*keep + float64(tokens)
	p.steps = p.steps*keep + 1
}

func (p *pace) tokensPerSecond() float64 { return p.tokens / p.seconds }

func (p *pace) eta(steps int64) time.Duration {
	return time.Duration(p.seconds / p.steps * float64(steps) * float64(time.Second))
}

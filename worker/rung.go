package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"math"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/worker/measure"
)

// A trial of a sweep is an ordinary job that is held at rungs: it publishes a checkpoint, is scored, and goes on from that
// checkpoint if it is promoted. Scores have names of their own among the job's results, so the measurements that decide
// early stopping and the best step are those that the job has alone.
const (
	scoreName        = "score"
	scorePartLoss    = "score_%02d_loss"
	scorePartTargets = "score_%02d_targets"
)

// atRung tells whether the job is a trial that has taken all the steps that it may take for now.
func (r *run) atRung() bool {
	return r.until > 0 && (float64(r.tr.StepsDone()) >= max(1, math.Round(r.until*float64(r.Steps))) || r.ends() != "")
}

// hold scores a trial at its rung, whose step is published, and hands the score over.
func (r *run) hold(ctx context.Context, h host) error {
	step := r.tr.StepsDone()
	if step == r.Steps || r.ends() != "" {
		if err := r.measureFor(ctx, h, true); err != nil {
			return err
		}
		if best := r.best().Step; r.Spec.Job.KeepsBest() && r.store.HasResult(best, scoreName) {
			step = best // which is the one that would be exported
		}
	}
	return h.score(ctx, step)
}

// measureScore measures the model for its score, unless that of a step is known.
func (r *run) measureScore(ctx context.Context, t measure.Team, step int64) error {
	if over, err := r.evaluation.Begin(ctx, t, r.tr.StepsDone(), r.store.HasResult(step, scoreName)); over || err != nil {
		return err
	}
	x, err := r.model(ctx)
	if err != nil {
		return err
	}
	held, err := r.heldOut(ctx, t, x)
	if err == nil {
		r.noteScore(held.Loss)
	}
	return err
}

// noteScoreIfNeeded keeps an ordinary evaluation as a score, where a trial may be scored by its step.
func (r *run) noteScoreIfNeeded(loss float64) {
	if r.atRung() || r.until > 0 && r.bestAt(r.tr.StepsDone()) {
		r.noteScore(loss)
	}
}

// noteScore keeps the evaluation of this step as a score.
func (r *run) noteScore(loss float64) {
	step := r.tr.StepsDone()
	for i := range measure.DocumentParts {
		if sum, targets := r.evaluation.DocumentPart(i); targets > 0 {
			r.store.SetResult(step, fmt.Sprintf(scorePartLoss, i), sum)
			r.store.SetResult(step, fmt.Sprintf(scorePartTargets, i), float64(targets))
		}
	}
	r.store.SetResult(step, scoreName, loss)
}

// scoreOf is the score that was noted of a step.
func (r *run) scoreOf(step int64) sweep.Score {
	noted := map[string]checkpoint.Number{}
	for _, result := range r.store.Results() {
		if result.Step == step {
			noted[result.Name] = result.Value
		}
	}
	s := sweep.Score{Step: step, Steps: r.Steps, Weights: r.store.WeightsOf(step).String(), Tokens: r.store.Counts().Tokens}
	loss := float64(noted[scoreName])
	if s.Diverged = math.IsNaN(loss) || math.IsInf(loss, 0); s.Diverged {
		return s
	}
	s.Loss = loss
	for i := range measure.DocumentParts {
		if targets := noted[fmt.Sprintf(scorePartTargets, i)]; targets > 0 {
			s.Parts = append(s.Parts, sweep.Part{Loss: float64(noted[fmt.Sprintf(scorePartLoss, i)]), Targets: int64(targets)})
		}
	}
	return s
}

// score implements [host].
func (r *localRun) score(ctx context.Context, step int64) error {
	if err := r.measureScore(ctx, measure.Alone{}, step); err != nil {
		return err
	}
	if err := r.store.WriteLineage(); err != nil {
		return err
	}
	return r.scored(r.scoreOf(step))
}

// score implements [host]: the score is the result of the generation, after which the job waits.
func (h *clusterRun) score(ctx context.Context, step int64) error {
	var team measure.Team = measure.Alone{}
	if h.link != nil {
		team = ring{h}
	}
	h.measuring.Store(true)
	err := h.measureScore(ctx, team, step)
	h.measuring.Store(false)
	h.spent.lap(&h.spent.evaluation)
	if err == nil && h.leads() {
		err = h.reportScore(ctx, step)
	}
	if err != nil {
		return err
	}
	return h.over(ctx)
}

func (h *clusterRun) reportScore(ctx context.Context, step int64) error {
	if err := h.store.Complete(h.Order.GetResume()); err != nil {
		return err
	}
	if err := h.store.WriteLineage(); err != nil {
		return err
	}
	result, err := json.Marshal(h.scoreOf(step))
	if err != nil {
		return err
	}
	return h.Complete(ctx, result, h.spent.message())
}

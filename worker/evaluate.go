package worker

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/pretrained"
	"github.com/skein-ml/skein/worker/publish"
)

// answersShown is how many of a number of held-out answers a run prints: a few are all shown, of more some examples.
func answersShown(asked int) int {
	if asked <= 5 {
		return asked
	}
	return 3
}

// evaluate measures the job's model on its held-out data, together with the other workers of a team. A full
// evaluation also asks questions, which takes longer; on the way those of eval.exactMatch are asked now and then.
func (r *run) evaluate(ctx context.Context, t measure.Team, full bool) error {
	job, emit, step := &r.Spec.Job, r.Tell, r.tr.StepsDone()
	keep := func() {}
	if r.mute {
		emit = func(console.Event) {}
	} else if full {
		emit, keep = r.keepingAnswers(emit)
	}
	x, err := r.model(ctx)
	if err != nil {
		return err
	}
	asks := t
	if r.tr.OnDemand() { // all workers have to run the model equally often, and answers differ in length: so each worker answers all questions
		asks, x.OneByOne = measure.Alone{}, r.oneByOne
	}
	var qs, prompts []inference.Question
	ev, err := r.heldOut(ctx, t, x)
	if err != nil {
		return err
	}
	show := 0
	if full {
		show = answersShown(job.Eval.ExactMatch)
		if prompts, err = r.prompts(); err != nil {
			return err
		}
	}
	asked := full || r.asks(step)
	if asked {
		if qs, err = r.heldOutQuestions(ctx, t); err != nil {
			return err
		}
		if err := x.Ask(ctx, asks, &r.evaluation, slices.Concat(qs, prompts), job.Eval.MaxNewTokens); err != nil {
			return err
		}
	}
	// The results are noted at the very end: an interrupted evaluation is repeated, and a step that has a loss is not
	// measured again.
	if r.Validation != nil {
		exactMatch := asked && job.Eval.ExactMatch > 0
		again := r.store.HasResult(step, publish.LossName) && (!exactMatch || r.store.HasResult(step, publish.ExactName))
		if exactMatch {
			exact := inference.Compared(step, qs, r.evaluation.Answers, show, emit)
			ev.ExactMatch, ev.Asked = &exact, len(qs)
			r.store.SetResult(step, publish.ExactName, float64(exact))
			r.store.SetResult(step, publish.AskedName, float64(len(qs)))
		}
		r.store.SetResult(step, publish.LossName, ev.Loss)
		r.noteScoreIfNeeded(ev.Loss)
		if r.compare(&ev); again { // it was told when the job ended early; what follows are the answers
			emit = func(console.Event) {}
		}
		emit(ev)
	}
	if full {
		inference.Compared(step, prompts, r.evaluation.Answers[len(qs):], len(prompts), emit)
	}
	keep()
	return nil
}

// heldOutQuestions are the questions of eval.exactMatch. Worker 0 reads them, because the others may not have the
// files.
func (r *run) heldOutQuestions(ctx context.Context, t measure.Team) ([]inference.Question, error) {
	if r.Validation == nil || r.Spec.Job.Eval.ExactMatch == 0 {
		return nil, nil
	}
	return measure.First(ctx, t, func() ([]inference.Question, error) {
		return inference.Questions(ctx, r.FS, r.DataSpec, r.Language, r.Spec.Job.Eval.ExactMatch)
	})
}

// prompts are the questions of eval.prompts.
func (r *run) prompts() ([]inference.Question, error) {
	var qs []inference.Question
	for _, p := range r.Spec.Job.Eval.Prompts {
		ids, err := r.Language.Question(pretrained.FormTrained, []data.Message{{Role: "user", Content: p}})
		if err != nil {
			return nil, fmt.Errorf("eval.prompts: %q: %w", p, err)
		}
		qs = append(qs, inference.Question{Text: p, IDs: ids})
	}
	return qs, nil
}

// heldOut measures the job's loss on its held-out data, if it has any.
func (r *run) heldOut(ctx context.Context, t measure.Team, x inference.Model) (console.Evaluated, error) {
	ev := console.Evaluated{Step: r.tr.StepsDone()}
	if r.Validation == nil {
		return ev, nil
	}
	if l := r.Config.Loss; l != nil {
		sums, err := r.heldOutObjective(ctx, t, x)
		ev.Loss, ev.Targets, ev.Figures = sums.Mean(), int64(sums[loss.Items]), l.Figures(sums)
		if ev.Targets == 0 { // a server has failed for every answer; a loss of 0 might count as the best
			ev.Loss = math.NaN()
			delete(ev.Figures, loss.FigureReward)
		}
		return ev, err
	}
	data := x.HeldOut(r.Device, r.Validation)
	if data.OnDemand, data.ByDocument = r.tr.OnDemand(), r.until > 0; !r.mute {
		data.Say = r.Note
	}
	held, err := r.evaluation.HeldOut(ctx, t, data)
	ev.Loss, ev.Targets = held.Loss, held.Targets
	return ev, err
}

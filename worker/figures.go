package worker

import (
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/loss"
)

// figureSteps is over how many steps figures are averaged before anything is said of them.
const figureSteps = 5

// figureHistory has the figures of the last steps, and what was said of them.
type figureHistory struct {
	last []map[string]float64
	told map[string]bool
}

func (h *figureHistory) mean(name string) (sum float64) {
	for _, figures := range h.last {
		sum += figures[name]
	}
	return sum / float64(len(h.last))
}

// watchFigures says in words, once for each run, what the figures of a loss show to be going wrong.
func (r *run) watchFigures(figures map[string]float64) {
	h, l := &r.figures, r.Spec.Job.Train.Loss
	if h.last = append(h.last, figures); len(h.last) > figureSteps {
		h.last = h.last[1:]
	}
	if figures == nil || r.mute || len(h.last) < figureSteps {
		return
	}
	say := func(name, format string, args ...any) {
		if !h.told[name] {
			r.Note(format, args...)
		}
		if h.told == nil {
			h.told = map[string]bool{}
		}
		h.told[name] = true
	}
	if l.HasReference() {
		if nats := h.mean(loss.FigureChosen) / *l.Beta; nats < -1 {
			say(loss.FigureChosen, "the chosen answers are becoming less likely too, by %.1f nats each: the model learns more what to avoid than what to say. If its answers get worse, raise train.loss.beta, lower the learning rate, or take kind orpo", -nats)
		}
	}
	if share := h.mean(loss.FigureEqual); l.Kind == jobspec.LossGRPO && share >= 0.8 {
		say(loss.FigureEqual, "in %.0f %% of the groups all answers have the same reward (%.3g on average), and such groups teach nothing: the prompts are too easy or too hard, or the reward tells no answers apart", 100*share, h.mean(loss.FigureReward))
	}
	if share := h.mean(loss.FigureCut); share >= 0.5 {
		say(loss.FigureCut, "%.0f %% of the answers are cut off after %d tokens; if they need more, raise train.loss.maxNewTokens", 100*share, l.MaxNewTokens)
	}
}

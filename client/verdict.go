package client

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/jobspec"
)

// Verdict says in a sentence whether a job learns.
type Verdict struct {
	Tone string `json:"tone"` // good, flat, bad, or open: too early to tell
	Text string `json:"text"`
}

// Tones of a [Verdict].
const (
	toneGood = "good"
	toneFlat = "flat"
	toneBad  = "bad"
	toneOpen = "open"
)

// noise is the share of a held-out loss by which two measurements may differ without a meaning.
const noise = 0.01

// trendSteps are the fewest points of training loss that show a trend.
const trendSteps = 6

// Verdict judges a job by how it went: by held-out loss where that was measured twice, else by training loss. Whether
// it over-fits the workers know best, as they know the noise of the measure.
func (j *Job) Verdict(h History) Verdict {
	v := j.judge(h)
	if j.Phase == "done" {
		v.Text = strings.NewReplacer("It learns", "It learned", "It hardly learns", "It hardly learned", "It over-fits", "It over-fitted", "It gets", "It got", ", and", ", but").Replace(v.Text)
	}
	return v
}

func (j *Job) judge(h History) Verdict {
	loss, held, s := h.Find(curve.Loss), h.Find(curve.HeldOut), j.settings()
	if j.Progress != nil && j.Progress.Overfitting != "" {
		return Verdict{toneBad, "It learns its data by heart: " + j.Progress.Overfitting + "."}
	}
	if v, doubtful := s.doubt(h, loss, held); doubtful {
		return v
	}
	if held != nil && len(held.Means) > 1 {
		if j.Progress != nil {
			loss = nil
		}
		return s.judgeHeldOut(held, loss)
	}
	if loss == nil || len(loss.Means) < trendSteps {
		return Verdict{toneOpen, "Too early to tell: a few steps show no trend."}
	}
	first, last := loss.ends()
	change := "training " + s.change(first, last)
	switch {
	case last > first+3*noiseOf(first):
		return Verdict{toneBad, "It does not learn: " + change + ". A lower learning rate is the first thing to try."}
	case last >= first-noiseOf(first):
		return Verdict{toneFlat, "It hardly learns yet: " + change + "."}
	}
	return Verdict{toneGood, "It learns its data: " + change + ". Held-out data would show whether it learns more than that."}
}

// doubt is the verdict on a job whose model is worse than its losses tell: the training diverged, or fewer answers are
// right. A model that has lost everything but the commonest words may still have a lower loss than before.
func (s verdictSettings) doubt(h History, loss, held *Series) (v Verdict, doubtful bool) {
	since := ""
	if held != nil && len(held.Means) > 1 {
		since = "held-out " + s.change(held.Means[0], held.Means[len(held.Means)-1])
	}
	if loss != nil && !(jobspec.Loss{Kind: s.Train.Loss.Kind}).Samples() { // the loss of sampled answers goes up and down with their prompts
		var c curve.Climb
		for i, v := range loss.Means {
			c.Add(loss.Steps[i], float64(v))
		}
		if c.Step > 0 {
			text := fmt.Sprintf("The training diverged: its loss rose from %.3g to %.3g by step %d. A lower learning rate is the first thing to try.", c.From, c.To, c.Step)
			if since != "" {
				text += " Whatever was measured since (" + since + "), much of what the model knew is likely lost."
			}
			return Verdict{toneBad, text}, true
		}
	}
	exact := h.Find(curve.ExactMatch)
	if exact == nil || len(exact.Means) < 2 {
		return v, false
	}
	n := float64(s.Eval.ExactMatch)
	was, is := math.Round(n*float64(exact.Means[0])), math.Round(n*float64(exact.Means[len(exact.Means)-1]))
	if curve.FewerRight(was, is) {
		text := fmt.Sprintf("The answers became worse: %g of %g are right, and %g were before", is, n, was)
		if since != "" {
			text += "; " + since
		}
		return Verdict{toneBad, text + "."}, true
	}
	return v, false
}

// verdictSettings are the keys of a job file on which a verdict depends.
type verdictSettings struct {
	Train struct {
		Loss struct {
			Kind string `json:"kind"`
		} `json:"loss"`
	} `json:"train"`
	Eval struct {
		ExactMatch int `json:"exactMatch"`
	} `json:"eval"`
}

// settings are those of the job; zero where they are not known.
func (j *Job) settings() (s verdictSettings) {
	if json.Unmarshal(j.Spec, &s) != nil {
		return verdictSettings{}
	}
	return s
}

// shown is a loss as people read it: that of a job with rewards is the negative reward.
func (s verdictSettings) shown(loss float32) (name string, value float32) {
	if s.Train.Loss.Kind == jobspec.LossGRPO {
		return "reward", 0 - loss
	}
	return "loss", loss
}

// change words two losses, as "loss 2.000 → 1.000".
func (s verdictSettings) change(from, to float32) string {
	name, first := s.shown(from)
	_, last := s.shown(to)
	return fmt.Sprintf("%s %.3f → %.3f", name, first, last)
}

// noiseOf is by how much another loss may differ from this one without a meaning. A loss may be negative.
func noiseOf(loss float32) float32 { return noise * max(loss, -loss) }

// judgeHeldOut judges by held-out loss. With the training loss it also tells whether the job over-fits.
func (s verdictSettings) judgeHeldOut(held, loss *Series) Verdict {
	first, last := held.Means[0], held.Means[len(held.Means)-1]
	best := 0
	for i, v := range held.Means {
		if v < held.Means[best] {
			best = i
		}
	}
	least, at := held.Means[best], held.Steps[best]
	rose := best > 0 && last > least+2*noiseOf(least) && last-least > noise*(first-least)
	name, now := s.shown(last)
	switch {
	case rose && loss.fellSince(at) && name != "loss":
		return Verdict{toneBad, fmt.Sprintf("It over-fits since step %d: held-out %s while that of training rose.", at, s.change(least, last))}
	case rose && loss.fellSince(at):
		return Verdict{toneBad, fmt.Sprintf("It over-fits since step %d: held-out loss rose from %.3f to %.3f while training loss fell.", at, least, last)}
	case last > first+noiseOf(first):
		return Verdict{toneBad, "It gets worse: held-out " + s.change(first, last) + ". A lower learning rate is the first thing to try."}
	case last >= first-noiseOf(first):
		return Verdict{toneFlat, "It hardly learns: held-out " + s.change(first, last) + "."}
	case rose:
		return Verdict{toneFlat, fmt.Sprintf("It learned until step %d: held-out %s, and %.3f now.", at, s.change(first, least), now)}
	}
	return Verdict{toneGood, "It learns: held-out " + s.change(first, last) + "."}
}

// ends are the means of the first and of the last tenth of a series.
func (s *Series) ends() (first, last float32) {
	n := max(3, len(s.Means)/10)
	return mean(s.Means[:n]), mean(s.Means[len(s.Means)-n:])
}

func mean(list []float32) float32 {
	sum := 0.0
	for _, v := range list {
		sum += float64(v)
	}
	return float32(sum / float64(len(list)))
}

// fellSince tells whether a series fell after a step.
func (s *Series) fellSince(step int64) bool {
	if s == nil {
		return false
	}
	for i, at := range s.Steps {
		if at >= step {
			rest := Series{Means: s.Means[i:]}
			if len(rest.Means) < trendSteps {
				return false
			}
			first, last := rest.ends()
			return last < first
		}
	}
	return false
}

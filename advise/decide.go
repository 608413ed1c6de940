package advise

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
)

// Advice is the way to take, and why.
type Advice struct {
	Way     Way      `json:"way"`
	Tune    bool     `json:"tune"`
	Sure    bool     `json:"sure"`    // whether the measurements rule out chance
	Summary string   `json:"summary"` // one sentence
	Reasons []string `json:"reasons"`
}

// evidence is all that the advice follows from.
type evidence struct {
	metric   metric.Metric
	trials   []Trial // the first is the model as it is
	rows     int     // distinct ones of the whole data
	targets  int64   // tokens of the whole data that are trained on
	capacity int64   // parameters of the adapter
}

// Thresholds, in points of a score.
const (
	margin   = 3  // a dearer way has to be better by more
	enough   = 95 // from here on little is left to gain
	hopeless = 10 // below it a task is not done
)

// bitsPerParameter is what an adapter can store. A trained token brings about one bit that the model lacks.
const bitsPerParameter = 2

func (e evidence) of(ways ...Way) []Trial {
	return slices.DeleteFunc(slices.Clone(e.trials), func(t Trial) bool { return !slices.Contains(ways, t.Way) })
}

// largest is the last trial of a way.
func (e evidence) largest(way Way) (Trial, bool) {
	list := e.of(way)
	if len(list) == 0 {
		return Trial{}, false
	}
	return list[len(list)-1], true
}

// untuned is the cheapest way without training that is about as good as the best of them.
func (e evidence) untuned() Trial {
	list := e.of(WayPrompt, WayRetrieve)
	best := slices.MaxFunc(list, func(a, b Trial) int { return cmp.Compare(a.Score, b.Score) })
	return list[slices.IndexFunc(list, func(t Trial) bool { return t.Score >= best.Score-margin })]
}

// lossFalls tells whether the first trial's loss is below the second's by more than chance.
func lossFalls(one, other Trial) bool {
	return compare.Paired(lossMetric, one.losses, other.losses).Verdict == compare.Worse // less is better
}

func tooFew(rows int) Advice {
	return Advice{Way: WayPrompt, Sure: true, Summary: "Do not tune yet: put the rows into the prompt as examples.", Reasons: []string{
		fmt.Sprintf("%s cannot both teach a task and show that it was learned, so nothing was tried. From %d distinct rows on it is, and a few hundred give a clear answer.", rowsText(rows), RowsMin)}}
}

// decide compares the largest adapter, and what it is projected to reach on all rows, with the best way that needs no training.
func decide(e evidence) Advice {
	adapter, _ := e.largest(WayAdapter)
	if e.metric.Open {
		return e.decideByLoss(adapter)
	}
	rival := e.untuned()
	d := compare.Paired(e.metric, adapter.counts, rival.counts)
	onAll := Projection{Rows: adapter.Rows, Score: adapter.Score, Within: adapter.Within}
	for _, p := range e.projections() {
		if p.Rows <= e.rows {
			onAll = p
		}
	}
	measured := fmt.Sprintf("The %s scores %.1f; the best way without training (%s) scores %.1f. The difference is %+.1f points (%+.1f to %+.1f), which %s with %d questions.",
		adapter.Name, adapter.Score, rival.Name, rival.Score, d.By, d.Within.Low, d.Within.High, chance(d), len(adapter.counts))
	var a Advice
	switch learns := lossFalls(adapter, e.trials[0]); {
	case d.Verdict == compare.Better:
		a = e.tune(adapter, true, measured)
	case rival.Score >= enough:
		a = leave(rival, rival.Within.Low >= enough-10, measured, "That leaves tuning little to gain, unless the examples make requests too long or too dear.")
	case onAll.Score > rival.Score+margin && onAll.Score >= hopeless:
		a = e.tune(adapter, false, measured)
	case rival.Score >= hopeless:
		a = leave(rival, d.Verdict == compare.Worse && onAll.Within.High < rival.Score, measured)
	case learns:
		a = Advice{Way: WayNone, Summary: "Cannot tell yet: the adapter learns, but no way does the task.", Reasons: []string{measured,
			fmt.Sprintf("Its loss fell from %.2f to %.2f. Try more rows (--rows), a larger model, or a metric that gives credit for part of an answer (--metric chrf).", *e.trials[0].Loss, *adapter.Loss)}}
	default:
		a = Advice{Way: WayNone, Summary: "Do not tune: nothing has helped.", Reasons: []string{measured,
			"Even the loss did not fall. See whether the answers follow from the questions (skein data check), or try a larger model."}}
	}
	if !a.Sure && a.Way != WayNone {
		a.Reasons = append(a.Reasons, "More questions (--answers) or larger trials (--rows) would make this surer.")
	}
	a.Reasons = append(a.Reasons, e.moreRows(adapter, rival)...)
	return a
}

func chance(d compare.Difference) string {
	switch {
	case d.Verdict != compare.Unclear:
		return "is more than chance"
	case d.Within.Low > 0 || d.Within.High < 0:
		return fmt.Sprintf("may still be chance (p = %.2f), as such an interval is too narrow", d.Chance)
	}
	return fmt.Sprintf("may be chance (p = %.2f)", d.Chance)
}

// decideByLoss is for plain text, which has no questions to prompt for.
func (e evidence) decideByLoss(adapter Trial) Advice {
	base := e.trials[0]
	measured := fmt.Sprintf("The %s has a held-out loss of %.3f, the model as it is %.3f.", adapter.Name, adapter.Score, base.Score)
	facts := "The data is plain text, so no prompts were tried. Tuning on it teaches style and vocabulary; to answer questions about its facts, retrieve from it."
	if !lossFalls(adapter, base) || adapter.Score > 0.98*base.Score {
		return Advice{Way: WayNone, Summary: "Do not tune: the model hardly learns anything from this text.", Reasons: []string{measured, facts}}
	}
	a := e.tune(adapter, true, measured)
	a.Reasons = append(append(a.Reasons, facts), e.moreRows(adapter, base)...)
	return a
}

// leave is the advice not to tune.
func leave(best Trial, sure bool, reasons ...string) Advice {
	a := Advice{Way: best.Way, Sure: sure, Reasons: reasons}
	switch {
	case best.Way == WayRetrieve:
		a.Summary = "retrieve similar rows for each question"
		a.Reasons = append(a.Reasons, "The questions repeat what other rows answer. Retrieval also follows changed facts at once, where a tuned model has to be trained again.")
	case best.Rows > 0:
		a.Summary = "a prompt with examples does as well"
	default:
		a.Summary = "the model does as well as it is"
	}
	a.Summary = pick(sure, "Do not tune: ", "Probably do not tune: ") + a.Summary + "."
	return a
}

// tune is the advice to tune: an adapter, unless all weights were better, or the data holds more than an adapter can.
func (e evidence) tune(adapter Trial, sure bool, measured string) Advice {
	a := Advice{Way: WayAdapter, Tune: true, Sure: sure, Reasons: []string{measured}}
	full, tried := e.largest(WayAllWeights)
	better := tried && (e.metric.Open && lossFalls(full, adapter) && full.Score < 0.98*adapter.Score ||
		!e.metric.Open && compare.Paired(e.metric, full.counts, adapter.counts).Verdict == compare.Better)
	var why string
	switch {
	case better:
		a.Way, why = WayAllWeights, fmt.Sprintf("All weights did better than the adapter on the same rows, by more than chance: %s beside %s.", e.number(full.Score), e.number(adapter.Score))
	case e.capacity > 0 && e.targets > bitsPerParameter*e.capacity:
		a.Way, why = WayAllWeights, fmt.Sprintf("The whole data has about %.0f million trained tokens, more than an adapter of %.1f million parameters holds. A higher rank is the other way.", float64(e.targets)/1e6, float64(e.capacity)/1e6)
	case tried:
		why = fmt.Sprintf("All weights were not clearly better on the same rows (%s), and cost more.", e.number(full.Score))
	default:
		why = "All weights were not tried. The data is small enough for an adapter to hold, and then they are seldom better."
	}
	a.Summary = pick(sure, "Tune ", "Probably tune ") + pick(a.Way == WayAdapter, "an adapter.", "all weights.")
	a.Reasons = append(a.Reasons, why)
	return a
}

// moreRows says what more rows would bring.
func (e evidence) moreRows(adapter, rival Trial) (sentences []string) {
	list := e.projections()
	if len(list) == 0 {
		return nil
	}
	far := list[len(list)-1]
	if gain := math.Abs(far.Score - adapter.Score); !e.metric.Open && gain < 1 || e.metric.Open && gain < 0.01*adapter.Score {
		if tried := e.of(WayAdapter); lossFalls(adapter, tried[len(tried)-2]) {
			return []string{"The score is level, but the loss still falls with more rows. They may well help; trials this small (--rows) cannot say by how much."}
		}
		return []string{fmt.Sprintf("The curve is flat: it promises no gain from more rows (%s for %s).", e.span(far), rowsText(far.Rows))}
	}
	for _, p := range list {
		what := fmt.Sprintf("%s more than you have", rowsText(p.Rows-e.rows))
		if p.Rows == e.rows {
			what = "All your " + rowsText(p.Rows)
		} else if p.Rows < e.rows {
			what = rowsText(p.Rows) + " of yours"
		}
		sentences = append(sentences, fmt.Sprintf("%s would bring an adapter to about %s.", what, e.span(p)))
	}
	if far.Rows < e.rows {
		sentences = append(sentences, "You have more rows than these trials can speak for; --rows makes them larger.")
	}
	if !e.metric.Open && rival.Way == WayRetrieve && far.Rows > e.rows {
		sentences = append(sentences, "Retrieval gains from more rows too.")
	}
	return sentences
}

func (e evidence) number(x float64) string { return number(x, e.metric.Open) }

func (e evidence) span(p Projection) string {
	return fmt.Sprintf("%s, within %s to %s", e.number(p.Score), e.number(p.Within.Low), e.number(p.Within.High))
}

// number writes a score, or a loss.
func number(x float64, loss bool) string { return fmt.Sprintf(pick(loss, "%.3f", "%.1f"), x) }

func pick(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}

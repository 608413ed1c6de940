package panel

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
)

// Results is what the verdicts so far show.
type Results struct {
	Models    [2]string         `json:"models"`
	Questions int               `json:"questions"`
	Same      int               `json:"same"`   // questions with equal answers, which only metrics count
	Scores    []Score           `json:"scores"` // people together, each of several people, models, metrics
	Agreement compare.Agreement `json:"agreement"`
	Notes     []string          `json:"notes,omitempty"`
	Remarks   []Remark          `json:"remarks,omitempty"`

	Preferences int `json:"preferences"` // rows of preference data
}

// Score compares the models by one way of judging.
type Score struct {
	By   string `json:"by"`
	Kind string `json:"kind"` // people, person, model or metric
	compare.Scores
	Tied int `json:"tied,omitempty"`
	// Agrees is the share of the pairs that people have decided on which a model judges as they do, from 0 to 100.
	Agrees *float64 `json:"agrees,omitempty"`
}

// Remark is a pair on which people prefer different answers, or have commented.
type Remark struct {
	Pair
	Question string    `json:"question"`
	Disputed bool      `json:"disputed"`
	Verdicts []Verdict `json:"verdicts"`
}

// votes counts the verdicts on a pair: for A, for B, and ties.
type votes [3]int

func (v *votes) add(c Choice) {
	if c != "" {
		v[min(uint(slices.Index([]Choice{A, B}, c)), 2)]++
	}
}

func (v votes) all() int { return v[0] + v[1] + v[2] }

// winner is the model with more votes than the other; 2 for a tie.
func (v votes) winner() int {
	switch {
	case v[0] > v[1]:
		return 0
	case v[1] > v[0]:
		return 1
	}
	return 2
}

// majority is the model that more than half of the judges prefer; ok is false if there is none.
func (v votes) majority() (model int, ok bool) {
	model = v.winner()
	return model, model < 2 && 2*v[model] > v.all()
}

// people are the judges that are no models.
func (p *Panel) people() []*member {
	return slices.DeleteFunc(slices.Clone(p.judges), func(m *member) bool { return m.model })
}

// tally counts the verdicts of some judges, for each pair.
func (p *Panel) tally(judges ...*member) []votes {
	all := make([]votes, len(p.Pairs))
	for _, m := range judges {
		for pair, v := range m.verdicts {
			all[pair].add(v.Choice)
		}
	}
	return all
}

// scoreOf counts a pair once, however many have judged it: the verdicts on one pair are no independent evidence.
func scoreOf(by, kind string, tally []votes) Score {
	var wins votes
	for _, v := range tally {
		if v.all() > 0 {
			wins[v.winner()]++
		}
	}
	return Score{By: by, Kind: kind, Scores: compare.ByWins(wins[0], wins[1], wins.all()), Tied: wins[2]}
}

// Results evaluates the verdicts so far.
func (p *Panel) Results() Results {
	p.mu.Lock()
	defer p.mu.Unlock()
	people := p.people()
	tally := p.tally(people...)
	r := Results{Models: p.Models, Questions: len(p.Pairs), Same: len(p.Pairs) - p.Differing(), Scores: []Score{}}
	if len(people) > 0 {
		r.Scores = append(r.Scores, scoreOf("people", "people", tally))
	}
	for _, m := range people {
		if len(people) > 1 {
			r.Scores = append(r.Scores, scoreOf(m.name, "person", p.tally(m)))
		}
		r.Notes = append(r.Notes, p.positionBias(m)...)
	}
	for _, m := range p.judges {
		if m.model {
			own := p.tally(m)
			s := scoreOf(m.name, "model", own)
			s.Agrees = agrees(own, tally)
			r.Scores = append(r.Scores, s)
		}
	}
	r.Scores = append(r.Scores, p.metrics...)
	counts := make([][]int, len(tally))
	for i, v := range tally {
		counts[i] = v[:]
		if _, ok := v.majority(); ok {
			r.Preferences++
		}
	}
	r.Agreement, r.Remarks = compare.Agree(counts), p.remarks(people, tally)
	r.Notes = append(r.notes(people), r.Notes...)
	return r
}

// agrees is the share of the pairs with a winner among people that another judge gives to the same model; nil if there are none.
func agrees(other, people []votes) *float64 {
	same, all := 0, 0
	for i, v := range people {
		if v.winner() < 2 && other[i].all() > 0 {
			if all++; other[i].winner() == v.winner() {
				same++
			}
		}
	}
	if all == 0 {
		return nil
	}
	return new(100 * float64(same) / float64(all))
}

// positionBias tells of a judge who prefers a place on the page more often than chance explains.
func (p *Panel) positionBias(m *member) []string {
	const chanceMax = 0.01
	var byPlace [2]int
	for pair, v := range m.verdicts {
		if side := slices.Index([]Choice{A, B}, v.Choice); side >= 0 {
			byPlace[side^p.firstShown(m.name, pair)]++
		}
	}
	if compare.Wins(byPlace[0], byPlace[1], byPlace[0]+byPlace[1]).Chance >= chanceMax {
		return nil
	}
	return []string{fmt.Sprintf("%s chose answer 1 %d times and answer 2 %d times, although their order is random", m.name, byPlace[0], byPlace[1])}
}

const (
	pairsFew = 30 // fewer show only differences of about 35 points and more
	// Judges are taken to disagree below both of these: α alone is low, too, where one model wins almost every pair.
	alphaLow, shareLow = 0.4, 75
)

func (r Results) notes(people []*member) (notes []string) {
	if len(people) == 0 {
		return []string{"nobody has judged yet"}
	}
	if n := r.Scores[0].Questions; n < pairsFew {
		notes = append(notes, fmt.Sprintf("people have judged only %s; a hundred show a difference of about 20 points", console.Plural(n, "pair")))
	}
	if a := r.Agreement.Alpha; a != nil && *a < alphaLow && r.Agreement.Share < shareLow {
		notes = append(notes, "the judges disagree: the answers are alike, or the judges want different things; read the disputed pairs, and say what counts with --criterion")
	}
	bad, all := 0, 0
	for _, m := range people {
		for _, v := range m.verdicts {
			if all++; v.Choice == BothBad {
				bad++
			}
		}
	}
	if bad > 0 {
		notes = append(notes, fmt.Sprintf("both answers are bad in %d of %s", bad, console.Plural(all, "verdict")))
	}
	return notes
}

func (p *Panel) remarks(people []*member, tally []votes) (list []Remark) {
	for i, pair := range p.Pairs {
		r, commented := Remark{Pair: pair, Disputed: tally[i][0] > 0 && tally[i][1] > 0}, false
		for _, m := range people {
			if v, ok := m.verdicts[i]; ok {
				r.Verdicts, commented = append(r.Verdicts, v), commented || v.Comment != ""
			}
		}
		if r.Disputed || commented {
			r.Question = pair.question(false)
			list = append(list, r)
		}
	}
	return list
}

// scoreMetrics scores the answers to the questions that have a reference.
func (p *Panel) scoreMetrics() (scores []Score, err error) {
	var answers, wanted [2][]string
	for _, pair := range p.Pairs {
		for side := range 2 {
			if pair.Want[0] != "" && pair.Want[1] != "" {
				answers[side], wanted[side] = append(answers[side], pair.Answers[side]), append(wanted[side], pair.Want[side])
			}
		}
	}
	metrics := p.cfg.Metrics
	if len(wanted[0]) == 0 {
		if len(metrics) > 0 {
			return nil, fmt.Errorf("metric %s: the rows have no answers to compare with; leave out --metric", metrics[0].Name)
		}
		return nil, nil
	}
	if len(metrics) == 0 {
		metrics = []metric.Metric{metric.Fitting(wanted[1])}
	}
	for _, m := range metrics {
		s, err := compare.ByMetric(m, answers, wanted)
		if err != nil {
			return nil, err
		}
		scores = append(scores, Score{By: m.Name, Kind: "metric", Scores: s})
	}
	return scores, nil
}

package panel

import (
	"context"

	"github.com/skein-ml/skein/eval/judge"
)

// ModelPairs are the pairs on which a judging model has no verdict yet, with their places in the study.
func (p *Panel) ModelPairs(model string) (pairs []judge.Pair, places []int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.member(model, true)
	for i, pair := range p.Pairs {
		if !pair.same() && (m == nil || m.verdicts[i].Choice == "") {
			pairs, places = append(pairs, judge.Pair{Question: pair.question(true), Want: pair.Want[1], One: pair.Answers[1], Other: pair.Answers[0]}), append(places, i)
		}
	}
	return pairs, places
}

// AskModel has a model judge those pairs, and keeps its verdicts. missing says why some have none, and how often.
func (p *Panel) AskModel(ctx context.Context, j *judge.Judge) (missing map[string]int, err error) {
	pairs, places := p.ModelPairs(j.Model)
	r, err := j.Compare(ctx, pairs)
	if err != nil {
		return nil, err
	}
	var verdicts []Verdict
	for i, score := range r.Scores {
		if choice, ok := map[float64]Choice{0: A, 0.5: Tie, 1: B}[score]; ok {
			verdicts = append(verdicts, Verdict{Pair: places[i], Judge: j.Model, Model: true, Choice: choice, Time: p.now()})
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return r.Missing, p.record(verdicts...)
}

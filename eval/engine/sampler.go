package engine

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/skein-ml/skein/eval/grammar"
	"github.com/skein-ml/skein/internal/exact"
)

// Sampling says how the next token is chosen. The same seed and logits lead to the same tokens.
type Sampling struct {
	TokensMax   int     // most tokens of an answer
	Temperature float64 // 0: greedy
	TopK        int     // sample among this many tokens; 0: all
	TopP        float64 // sample among the likeliest tokens that have this share together; 0 or 1: all
	MinP        float64 // sample among tokens that are at least so likely, as a share of the likeliest one; 0: all
	Seed        uint64
	Stop        []int32         // ids that end an answer; they are part of it
	IDsMax      int             // ids from here on are never sampled: the size of the tokenizer; 0: that of the vocabulary
	Constraint  *grammar.Answer // masks the tokens that may follow; it belongs to one answer; nil: all may
}

// sampler chooses tokens from logits. It holds scratch only, so one serves many sequences.
type sampler struct {
	histogram histogram
	ranks     []candidate
}

type candidate struct {
	id     int32
	weight float64 // its probability, as a share of the likeliest token's
}

// next chooses an id. Of equally likely ids greedy decoding takes the lowest.
func (p *sampler) next(logits []float32, o *Sampling, rng *rand.Rand) (int32, error) {
	if o.IDsMax > 0 && o.IDsMax < len(logits) {
		logits = logits[:o.IDsMax]
	}
	if o.Constraint == nil {
		return p.choose(logits, o, rng)
	}
	logits, ok := o.Constraint.Allowed(logits)
	if !ok {
		return 0, errors.New("the model's vocabulary lacks a character with which the answer would have to go on")
	}
	id, err := p.choose(logits, o, rng)
	if err == nil {
		o.Constraint.Take(id)
	}
	return id, err
}

// choose chooses among all logits.
func (p *sampler) choose(logits []float32, o *Sampling, rng *rand.Rand) (int32, error) {
	best, top := 0, logits[0]
	for i, x := range logits {
		if x <= top {
			continue
		}
		if x != x {
			return 0, fmt.Errorf("the model's logit of id %d is not a number: its weights are damaged", i)
		}
		best, top = i, x
	}
	if o.Temperature <= 0 || math.IsInf(float64(top), 0) {
		return int32(best), nil
	}
	u := rng.Float64()
	if id, ok := p.histogram.sample(logits, float64(top), o, u); ok {
		return id, nil
	}
	return p.sorted(logits, float64(top), o, u), nil
}

// weight is the probability of a logit, as a share of that of the top one.
func (o *Sampling) weight(logit float32, top float64) float64 {
	return exact.Exp((float64(logit) - top) / o.Temperature)
}

// likeliestFirst sorts candidates. Those of equal weight stay in the order of their ids.
func likeliestFirst(list []candidate) {
	slices.SortFunc(list, func(a, b candidate) int { return cmp.Or(cmp.Compare(b.weight, a.weight), cmp.Compare(a.id, b.id)) })
}

// sorted defines sampling: with the candidates in a row, the likeliest first, it returns the one at which their weights
// add up to the share u of all.
func (p *sampler) sorted(logits []float32, top float64, o *Sampling, u float64) int32 {
	p.ranks = p.ranks[:0]
	for i, x := range logits {
		if x < -math.MaxFloat32 { // −∞, as what may not be chosen has
			continue
		}
		if w := o.weight(x, top); w >= o.MinP {
			p.ranks = append(p.ranks, candidate{int32(i), w})
		}
	}
	likeliestFirst(p.ranks)
	keep := p.ranks
	if o.TopK > 0 && o.TopK < len(keep) {
		keep = keep[:o.TopK]
	}
	keep = nucleus(keep, o.TopP)
	at := float64(u * totalWeight(keep))
	for _, c := range keep {
		if at -= c.weight; at < 0 {
			return c.id
		}
	}
	return keep[len(keep)-1].id
}

func totalWeight(list []candidate) (total float64) {
	for _, c := range list {
		total += c.weight
	}
	return total
}

// nucleus keeps the fewest candidates whose weights together reach the share topP.
func nucleus(ranks []candidate, topP float64) []candidate {
	if topP <= 0 || topP >= 1 {
		return ranks
	}
	total, sum := totalWeight(ranks), 0.0
	for i, c := range ranks {
		if sum += c.weight; sum >= topP*total {
			return ranks[:i+1]
		}
	}
	return ranks
}

package compare

import (
	"math"
	"math/rand/v2"

	"github.com/skein-ml/skein/eval/metric"
)

// Verdict says what a comparison has shown.
type Verdict string

// The verdicts.
const (
	Better  Verdict = "better"
	Worse   Verdict = "worse"
	Unclear Verdict = "cannot tell" // the difference may be chance
)

// Difference is how much better one model does than another one at the same questions.
type Difference struct {
	By      float64  `json:"by"` // the score of the first less that of the second
	Within  Interval `json:"within"`
	Chance  float64  `json:"chance"` // probability of such a difference between models that are equally good
	Verdict Verdict  `json:"verdict"`
}

// chanceMax is the probability from which on a difference is taken for chance.
const chanceMax = 0.05

// Paired compares the counts of two models' answers to the same questions, in the same order.
func Paired(m metric.Metric, one, other [][]float64) Difference {
	d := Difference{By: m.Of(one, nil) - m.Of(other, nil)}
	d.Within = middle(sample(len(one), func(drawn []int) float64 { return m.Of(one, drawn) - m.Of(other, drawn) }))
	if won, lost, ok := Tally(one, other); ok {
		d.Chance = signTest(won, lost)
	} else {
		d.Chance = swapped(m, one, other, math.Abs(d.By))
	}
	d.decide()
	return d
}

// decide sets the verdict.
func (d *Difference) decide() {
	switch {
	case d.Chance >= chanceMax || d.By == 0:
		d.Verdict = Unclear
	case d.By > 0:
		d.Verdict = Better
	default:
		d.Verdict = Worse
	}
}

// signTest, which for right and wrong answers is McNemar's exact test, looks only at the questions that one model wins or
// loses. Between equally good models each of them is decided by a fair coin.
func signTest(won, lost int) float64 {
	n, few := won+lost, min(won, lost)
	chance := 0.0
	for k := range few + 1 {
		chance += math.Exp(logChoose(n, k) - float64(n)*math.Ln2)
	}
	return min(1, 2*chance)
}

// logChoose is the logarithm of n over k.
func logChoose(n, k int) float64 {
	a, _ := math.Lgamma(float64(n + 1))
	b, _ := math.Lgamma(float64(k + 1))
	c, _ := math.Lgamma(float64(n - k + 1))
	return a - b - c
}

// swaps is how often answers are swapped at random.
const swaps = 2000

// swapped is the share of random swaps of the two answers to a question that lead to a difference as large.
func swapped(m metric.Metric, one, other [][]float64, by float64) float64 {
	rng := rand.New(rand.NewPCG(12345, 1))
	a, b := make([][]float64, len(one)), make([][]float64, len(one))
	as := 0
	for range swaps {
		for i := range one {
			a[i], b[i] = one[i], other[i]
			if rng.Uint64()&1 == 0 {
				a[i], b[i] = b[i], a[i]
			}
		}
		if math.Abs(m.Of(a, nil)-m.Of(b, nil)) >= by-1e-9 {
			as++
		}
	}
	return float64(as+1) / (swaps + 1)
}

package loss

import (
	"math"

	"github.com/skein-ml/skein/internal/exact"
)

// ORPO is odds ratio preference optimization (Hong et al., 2024): the chosen answer's cross-entropy, plus
// −β·log σ(o chosen − o rejected), with o the log-odds of an answer's mean log-probability. It needs no reference, and no
// supervised training before it. The cross-entropy is the paper's, of the answer alone and by pair.
type ORPO struct {
	pairwise
	Beta float64
}

// Weigh implements [Loss].
func (l ORPO) Weigh(docs []Document, s *Sums) {
	l.each(docs, s, func(c, r Document) (loss, better, worse float64) {
		pc, pr := c.sum()/c.tokens(), r.sum()/r.tokens()
		if math.IsNaN(pc + pr) {
			return math.NaN(), pc, pr
		}
		notC, notR := complement(pc), complement(pr)
		z := (pc - exact.Log(notC)) - (pr - exact.Log(notR))
		w := l.Beta * sigmoid(-z)
		c.weigh((1 + w/notC) / c.tokens())
		r.weigh(-w / notR / r.tokens())
		return mul(l.Beta, surprise(z)) - pc, mul(l.Beta, pc), mul(l.Beta, pr)
	})
}

// complement is 1 − e^p. It is kept above 0, which an answer reaches whose tokens are all certain in F32.
func complement(p float64) float64 { return max(1-exact.Exp(p), 1e-7) }

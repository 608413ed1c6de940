package loss

// SimPO is simple preference optimization (Meng et al., 2024): −log σ(β·(p chosen − p rejected) − γ), with p the mean
// log-probability of an answer's tokens. It needs no reference.
type SimPO struct {
	pairwise
	Beta, Gamma float64
}

// Weigh implements [Loss].
func (l SimPO) Weigh(docs []Document, s *Sums) {
	l.each(docs, s, func(c, r Document) (loss, better, worse float64) {
		better, worse = mul(l.Beta, c.sum()/c.tokens()), mul(l.Beta, r.sum()/r.tokens())
		z := better - worse - l.Gamma
		c.weigh(l.Beta * sigmoid(-z) / c.tokens())
		r.weigh(-l.Beta * sigmoid(-z) / r.tokens())
		return surprise(z), better, worse
	})
}

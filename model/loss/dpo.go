package loss

// DPO is direct preference optimization (Rafailov et al., 2023): −log σ(z), with z = β·(Δ chosen − Δ rejected) and Δ the
// logarithm of how much likelier an answer is than under the reference. With Smoothing it is conservative DPO (Mitchell,
// 2023), which takes that share of the pairs to be ranked the wrong way round.
type DPO struct {
	pairwise
	Beta, Smoothing float64
}

// Weigh implements [Loss].
func (l DPO) Weigh(docs []Document, s *Sums) {
	l.each(docs, s, func(c, r Document) (loss, better, worse float64) {
		better, worse = mul(l.Beta, c.gain()), mul(l.Beta, r.gain())
		z := better - worse
		w := l.Beta * (sigmoid(-z) - l.Smoothing)
		c.weigh(w)
		r.weigh(-w)
		return surprise(z) + mul(l.Smoothing, z), better, worse // −log σ(−z) is z − log σ(z)
	})
}

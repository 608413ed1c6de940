package loss

// IPO is identity preference optimization (Azar et al., 2023): (Δ chosen − Δ rejected − 1/2β)², with Δ as in [DPO] but
// divided by the answer's tokens. It asks for a margin, and for no more, where DPO lets it grow.
type IPO struct {
	pairwise
	Beta float64
}

// Weigh implements [Loss].
func (l IPO) Weigh(docs []Document, s *Sums) {
	l.each(docs, s, func(c, r Document) (loss, better, worse float64) {
		off := c.gain()/c.tokens() - r.gain()/r.tokens() - 1/(2*l.Beta)
		c.weigh(-2 * off / c.tokens())
		r.weigh(2 * off / r.tokens())
		return mul(off, off), mul(l.Beta, c.gain()), mul(l.Beta, r.gain())
	})
}

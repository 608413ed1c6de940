package loss

// KTO is Kahneman-Tversky optimization (Ethayarajh et al., 2024), for answers that are each rated good or bad:
// 1 − σ(β·(Δ − k)) for a good one and 1 − σ(β·(k − Δ)) for a bad one, with Δ as in [DPO]. k estimates how far the model has
// moved in general: the mean Δ of answers that stand behind other rows' prompts, at least 0, and without a gradient.
// It is taken over the rows of one sequence.
//
// A row is two documents, its answer and the mismatched one. A document without targets stands before a bad row.
type KTO struct {
	Beta, Desirable, Undesirable float64 // the last two are factors on the losses of good and of bad answers
}

// goodRows counts the desirable answers. The rewards are summed as for pairs.
const goodRows = ranked

// Weigh implements [Loss].
func (l KTO) Weigh(docs []Document, s *Sums) {
	var k, n float64
	ratings(docs, func(_, mismatched Document, _ bool) { k, n = k+mismatched.gain(), n+1 })
	k = max(0, k/n)
	ratings(docs, func(d, _ Document, good bool) {
		factor, sign, reward := l.Undesirable, -1.0, rejectedReward
		if good {
			factor, sign, reward = l.Desirable, 1, chosenReward
			s[goodRows]++
		}
		p := sigmoid(sign * l.Beta * (d.gain() - k))
		d.weigh(sign * factor * l.Beta * p * (1 - p))
		s.count(mul(factor, 1-p))
		s[reward] += mul(l.Beta, d.gain())
	})
}

// ratings calls row with the rows of a sequence.
func ratings(docs []Document, row func(answer, mismatched Document, good bool)) {
	for len(docs) >= 2 {
		good := len(docs[0].LogProbs) > 0
		if !good {
			docs = docs[1:]
		}
		if len(docs) >= 2 {
			row(docs[0], docs[1], good)
			docs = docs[2:]
		}
	}
}

// Figures implements [Loss].
func (KTO) Figures(s Sums) map[string]float64 {
	figures, bad := map[string]float64{}, s[Items]-s[goodRows]
	if s[goodRows] > 0 {
		figures[FigureChosen] = s.per(chosenReward, goodRows)
	}
	if bad > 0 {
		figures[FigureRejected] = s[rejectedReward] / bad
	}
	if len(figures) == 2 {
		figures[FigureMargin] = figures[FigureChosen] - figures[FigureRejected]
	}
	return figures
}

package loss

// The sums of losses on pairs. A reward is the number by which a loss ranks an answer.
const (
	chosenReward = own + iota
	rejectedReward
	ranked // pairs whose chosen answer has the higher reward
)

// Names of the figures of losses on preferences.
const (
	FigureMargin   = "margin"   // the chosen answers' reward less the rejected ones'
	FigureAccuracy = "accuracy" // the share of pairs that are ranked as the data ranks them
	FigureChosen   = "chosen"   // the reward of the chosen answers
	FigureRejected = "rejected"
)

// pairwise is embedded by losses on pairs. A pair is two neighbouring documents: the chosen answer, then the rejected one.
type pairwise struct{}

// each counts the pairs, for which of returns the loss and the rewards of both answers.
func (pairwise) each(docs []Document, s *Sums, of func(chosen, rejected Document) (loss, better, worse float64)) {
	for i := 0; i+1 < len(docs); i += 2 {
		loss, better, worse := of(docs[i], docs[i+1])
		s.count(loss)
		s[chosenReward] += better
		s[rejectedReward] += worse
		if better > worse {
			s[ranked]++
		}
	}
}

// Figures implements [Loss].
func (pairwise) Figures(s Sums) map[string]float64 {
	chosen, rejected := s.per(chosenReward, Items), s.per(rejectedReward, Items)
	return map[string]float64{FigureMargin: chosen - rejected, FigureAccuracy: s.per(ranked, Items), FigureChosen: chosen, FigureRejected: rejected}
}

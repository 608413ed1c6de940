package loss

// Distill is distillation on policy (Agarwal et al., 2023): the model samples answers, and each of their tokens is made
// likelier by as much as a teacher finds it likelier. That is the gradient of the reverse Kullback-Leibler divergence,
// estimated by the sampled token alone; the loss is that estimate, by token.
type Distill struct{}

// Count counts a sampled answer.
func (Distill) Count(a Answer, s *Sums) { s.answer(a) }

// Weigh implements [Loss].
func (Distill) Weigh(docs []Document, s *Sums) {
	for _, d := range docs {
		for i, own := range d.LogProbs {
			d.Weights[i] = d.Teacher[i] - own
			s.count(-d.Weights[i])
		}
	}
}

// Figures implements [Loss].
func (Distill) Figures(s Sums) map[string]float64 {
	return map[string]float64{FigureLength: s.per(answerTokens, answers), FigureCut: s.per(cutAnswers, answers)}
}

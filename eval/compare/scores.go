package compare

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/eval/metric"
)

// Scores are two models side by side. The difference, its interval and the verdict are those of the second against the first.
type Scores struct {
	Questions  int        `json:"questions"`
	Of         [2]float64 `json:"scores"` // from 0 to 100
	Difference float64    `json:"difference"`
	Within     *Interval  `json:"within,omitempty"` // nil: there are too few questions for one
	Chance     float64    `json:"chance"`
	Verdict    Verdict    `json:"verdict"`
}

func scoresOf(questions int, scores [2]float64, d Difference) Scores {
	return Scores{Questions: questions, Of: scores, Difference: d.By, Within: &d.Within, Chance: d.Chance, Verdict: d.Verdict}
}

// ByWins scores two models by the shares of all questions that each has won.
func ByWins(first, second, of int) Scores {
	n := float64(max(of, 1))
	return scoresOf(of, [2]float64{100 * float64(first) / n, 100 * float64(second) / n}, Wins(second, first, of))
}

// bootstrapMin is the number of questions below which samples of them say nothing about other questions.
const bootstrapMin = 10

// Fit makes a metric for answers to questions with these references, and refuses one that cannot score them.
func Fit(m metric.Metric, wanted []string) (_ metric.Metric, err error) {
	name := m.Name
	if m.Count == nil && m.For == nil {
		return m, fmt.Errorf("metric %s needs no answers, and this compares answers; skein eval measures it", name)
	}
	if m.For != nil {
		if m, err = m.For(wanted); err != nil {
			return m, fmt.Errorf("metric %s: %w", name, err)
		}
	}
	if m.Unfit != nil && m.Unfit(wanted) != "" {
		return m, fmt.Errorf("metric %s: %s", name, m.Unfit(wanted))
	}
	return m, nil
}

// ByMetric scores the answers of two models to the same questions, each against its own references.
func ByMetric(m metric.Metric, answers, wanted [2][]string) (Scores, error) {
	m, err := Fit(m, slices.Concat(wanted[0], wanted[1]))
	if err != nil {
		return Scores{}, err
	}
	var rows [2][][]float64
	for side := range rows {
		for i, answer := range answers[side] {
			rows[side] = append(rows[side], m.Count(answer, wanted[side][i:i+1]))
		}
	}
	n, scores := len(rows[0]), [2]float64{m.Of(rows[0], nil), m.Of(rows[1], nil)}
	if won, lost, ok := Tally(rows[1], rows[0]); ok {
		return scoresOf(n, scores, Wins(won, lost, n)), nil
	}
	s := scoresOf(n, scores, Paired(m, rows[1], rows[0]))
	if n < bootstrapMin {
		s.Within = nil
	}
	return s, nil
}

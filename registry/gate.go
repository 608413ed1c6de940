package registry

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
)

// Evaluation is how a version answered a set of questions, by one metric.
type Evaluation struct {
	Metric    string           `json:"metric"`
	Data      string           `json:"data"`      // for people
	Questions string           `json:"questions"` // hash of the questions, their references and the longest answer
	Asked     int              `json:"asked"`
	Score     float64          `json:"score"` // the mean of Scores
	Within    compare.Interval `json:"within"`
	Scores    []float64        `json:"scores,omitempty"` // of each question, from 0 to 100
}

// mean scores rows of a share and a weight.
var mean = metric.Share("mean", "the mean of the questions' scores")

// NewEvaluation sums up the scores of questions, which it rounds to two decimals.
func NewEvaluation(metricName, data, questions string, scores []float64) Evaluation {
	e := Evaluation{Metric: metricName, Data: data, Questions: questions, Asked: len(scores)}
	for _, s := range scores {
		e.Scores = append(e.Scores, math.Round(s*100)/100)
	}
	if len(scores) > 0 {
		e.Score, e.Within = mean.Of(e.rows(), nil), compare.Around(mean, e.rows())
	}
	return e
}

func (e Evaluation) rows() [][]float64 {
	rows := make([][]float64, len(e.Scores))
	for i, s := range e.Scores {
		rows[i] = []float64{s / 100, 1}
	}
	return rows
}

// Validate refuses an evaluation that the gate cannot use.
func (e Evaluation) Validate() error {
	if e.Metric == "" || e.Questions == "" || e.Asked < 1 || e.Asked > QuestionsMax || e.Asked != len(e.Scores) {
		return fmt.Errorf("an evaluation needs a metric, the hash of its questions, and a score for each of 1 to %d questions", QuestionsMax)
	}
	if slices.ContainsFunc(e.Scores, func(s float64) bool { return !(s >= 0 && s <= 100) }) {
		return fmt.Errorf("metric %.60q has scores that are not from 0 to 100", e.Metric)
	}
	return CheckText(e.Metric, e.Data, e.Questions)
}

// Size estimates the bytes that an evaluation takes in the log's state.
func (e Evaluation) Size() int { return 256 + len(e.Metric) + len(e.Data) + 6*len(e.Scores) }

// Matches tells whether two evaluations are of the same questions by the same metric.
func (e Evaluation) Matches(o Evaluation) bool {
	return e.Metric == o.Metric && e.Questions == o.Questions && e.Asked == o.Asked
}

func (e Evaluation) String() string {
	return fmt.Sprintf("%s %.1f (%.1f to %.1f) on %d questions of %s", e.Metric, e.Score, e.Within.Low, e.Within.High, e.Asked, e.Data)
}

// Verdict is what the gate says about a version.
type Verdict struct {
	Pass bool   `json:"pass"`
	Text string `json:"text"`
}

// Gate compares a version with the one in use, question by question. It refuses a version that is significantly worse in
// any evaluation that both have, and one that shares no evaluation with it although one of the two was evaluated.
func Gate(m *Model, number int) Verdict {
	candidate, current := m.Version(number), m.Version(m.InUse)
	switch {
	case candidate == nil:
		return Verdict{Text: "there is no " + m.Title(number)}
	case current == nil:
		return Verdict{true, "no version was in use"}
	case len(candidate.Evaluations)+len(current.Evaluations) == 0:
		return Verdict{true, "not compared: neither version is evaluated"}
	}
	var worse, others, missing []string
	for _, old := range current.Evaluations {
		i := slices.IndexFunc(candidate.Evaluations, old.Matches)
		if i < 0 {
			missing = append(missing, fmt.Sprintf("not evaluated by %s on %s", old.Metric, old.Data))
			continue
		}
		e := candidate.Evaluations[i]
		d := compare.Paired(mean, e.rows(), old.rows())
		word := map[compare.Verdict]string{compare.Better: "better than", compare.Worse: "worse than", compare.Unclear: "not significantly different from"}[d.Verdict]
		text := fmt.Sprintf("%s %s by %s on %s: %.1f against %.1f, a difference of %+.1f to %+.1f", word, m.Title(m.InUse), e.Metric, e.Data, e.Score, old.Score, d.Within.Low, d.Within.High)
		if d.Verdict == compare.Worse {
			worse = append(worse, text)
		} else {
			others = append(others, text)
		}
	}
	if len(worse)+len(others) == 0 {
		return Verdict{Text: fmt.Sprintf("not comparable with %s: evaluate both on the same questions with `skein models eval`", m.Title(m.InUse))}
	}
	return Verdict{len(worse) == 0, strings.Join(slices.Concat(worse, others, missing), "; ")}
}

package curve

import "github.com/skein-ml/skein/internal/console"

// Names of the measurements that every job has. Others are named as the job's lineage has them.
const (
	Loss            = "loss"
	HeldOut         = "validation_loss"
	LearningRate    = "learning_rate"
	GradientNorm    = "gradient_norm"
	TokensPerSecond = "tokens_per_second"
	ExactMatch      = "exact_match" // share of the questions
)

// Take notes what an event of a job measured or what the model answered, and tells whether it was such an event.
func (s *Set) Take(e console.Event) bool {
	switch e := e.(type) {
	case console.Step:
		if e.Skipped == "" {
			s.Add(Loss, e.Step, e.Loss)
			s.Add(GradientNorm, e.Step, e.GradientNorm)
		}
		s.addFigures("", e.Step, e.Figures)
		s.Add(LearningRate, e.Step, e.LearningRate)
		s.Add(TokensPerSecond, e.Step, e.TokensPerSecond)
		return true
	case console.Evaluated:
		if e.Alone {
			return false
		}
		s.Add(HeldOut, e.Step, e.Loss)
		s.addFigures("validation_", e.Step, e.Figures)
		if e.ExactMatch != nil && e.Asked > 0 {
			s.Add(ExactMatch, e.Step, float64(*e.ExactMatch)/float64(e.Asked))
		}
		return true
	case console.Answered:
		if e.Alone {
			return false
		}
		s.Answer(Answer{e.Step, e.Prompt, e.Answer, e.Want})
		return true
	}
	return false
}

// drawnFigures are those figures of a loss on preferences or rewards that have a curve.
var drawnFigures = []string{"reward", "margin", "accuracy", "chosen", "rejected", "length"}

func (s *Set) addFigures(prefix string, step int64, figures console.Figures) {
	for _, name := range drawnFigures {
		if v, there := figures[name]; there {
			s.Add(prefix+name, step, v)
		}
	}
}

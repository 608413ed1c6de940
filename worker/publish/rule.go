package publish

import (
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/jobspec"
)

// Rule says which step of a job is the best, and when the job ends early. It looks at nothing but the job's
// measurements, which are the same bits however the job ran, and so are its answers.
type Rule struct {
	metric    string
	patience  int // 0: the job takes all its steps
	leastGain float64
}

// RuleOf is the rule of a resolved job.
func RuleOf(job *jobspec.Job) Rule {
	r := Rule{metric: jobspec.MetricLoss}
	if s := job.Train.StopEarly; s.Enabled() {
		r.metric, r.patience = s.Metric, s.Patience
		if s.LeastGain != nil {
			r.leastGain = *s.LeastGain
		}
	}
	return r
}

// worth is what counts of a measurement, the more the better; ok is false if it was not measured.
func (r Rule) worth(m Measured) (x float64, ok bool) {
	if r.metric == jobspec.MetricExactMatch {
		return float64(m.Exact) / float64(max(m.Asked, 1)), m.Asked > 0
	}
	if !finite(m.Loss) {
		return math.Inf(-1), true
	}
	return -m.Loss, true
}

func finite(x float64) bool { return !math.IsNaN(x) && !math.IsInf(x, 0) }

// counted lists the measurements that the rule looks at. The model before training is none of them.
func (r Rule) counted(points []Measured) []Measured {
	return slices.DeleteFunc(slices.Clone(points), func(m Measured) bool {
		_, ok := r.worth(m)
		return m.Step == 0 || !ok
	})
}

// Best returns the best measurement after the first step: of several that are alike the one with the lowest loss, and
// of those the earliest. It is the zero value if there is none.
func (r Rule) Best(points []Measured) (best Measured) {
	for _, p := range r.counted(points) {
		x, _ := r.worth(p)
		y, _ := r.worth(best)
		if !math.IsInf(x, -1) && (best.Step == 0 || x > y || x == y && p.Loss < best.Loss) {
			best = p
		}
	}
	return best
}

// Ends says why a job ends at the step of its last measurement; "" if it goes on.
func (r Rule) Ends(points []Measured) string {
	points = r.counted(points)
	if r.patience == 0 || len(points) == 0 {
		return ""
	}
	last, misses := points[0], 0
	for _, p := range points[1:] {
		x, _ := r.worth(p)
		y, _ := r.worth(last)
		halved := r.metric == jobspec.MetricLoss && p.Loss >= 0 && p.Loss < last.Loss/2 // of a small loss little is left to gain
		if x > y && (x-y >= r.leastGain || halved) {
			last, misses = p, 0
		} else {
			misses++
		}
	}
	if misses < r.patience {
		return ""
	}
	what := fmt.Sprintf("the held-out loss has not fallen by %.4g or more", r.leastGain)
	if r.metric == jobspec.MetricExactMatch {
		what = fmt.Sprintf("exact match has not risen by %.3g %% or more", 100*r.leastGain)
	}
	return fmt.Sprintf("%s in %d measurements since step %d", what, misses, last.Step)
}

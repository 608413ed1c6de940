package publish

import (
	"math"
	"strings"
	"testing"

	"github.com/skein-ml/skein/jobspec"
)

// pointsOf are measurements every ten steps, the first before training.
func pointsOf(losses ...float64) (list []Measured) {
	for i, x := range losses {
		list = append(list, Measured{Step: int64(10 * i), Loss: x})
	}
	return list
}

func TestARuleStopsAfterItsPatienceAndKnowsTheBestStep(t *testing.T) {
	nan := math.NaN()
	for _, c := range []struct {
		name   string
		rule   Rule
		points []Measured
		best   int64
		since  string // of the reason to end; empty: the job goes on
	}{
		{"nothing measured", Rule{patience: 1}, nil, 0, ""},
		{"only the model before training", Rule{patience: 1}, pointsOf(3), 0, ""},
		{"it gets better", Rule{patience: 2}, pointsOf(3, 2.5, 2.2, 2.1, 2), 40, ""},
		{"the model before training does not count", Rule{patience: 2}, pointsOf(1, 3, 2.5), 20, ""},
		{"two without a gain", Rule{patience: 2}, pointsOf(3, 2, 2.1, 2.2), 10, "in 2 measurements since step 10"},
		{"one without a gain", Rule{patience: 2}, pointsOf(3, 2, 2.1), 10, ""},
		{"a gain starts the count again", Rule{patience: 2}, pointsOf(3, 2, 2.1, 1.9, 2), 30, ""},
		{"gains that are too small", Rule{patience: 3, leastGain: .1}, pointsOf(3, 2, 1.97, 1.95, 1.93), 40, "in 3 measurements since step 10"},
		{"rewards that hardly rise", Rule{patience: 2, leastGain: .1}, pointsOf(0, -.5, -.51, -.52), 30, "since step 10"},
		{"small gains that add up", Rule{patience: 3, leastGain: .1}, pointsOf(3, 2, 1.95, 1.89, 1.85), 40, ""},
		{"alike", Rule{patience: 2}, pointsOf(3, 2, 2, 2), 10, "since step 10"},
		{"no numbers", Rule{patience: 2}, pointsOf(3, 2, nan, nan), 10, "since step 10"},
		{"nothing but no numbers", Rule{patience: 2}, pointsOf(3, nan, nan, nan), 0, "since step 10"},
		{"without patience", Rule{}, pointsOf(3, 2, 3, 4, 5, 6, 7), 10, ""},
		{"answers count", Rule{metric: jobspec.MetricExactMatch, patience: 2, leastGain: .1},
			[]Measured{{10, 2, 5, 10}, {20, 1, 4, 10}, {30, 1.5, 5, 10}}, 30, "since step 10"},
		{"questions were not asked", Rule{metric: jobspec.MetricExactMatch, patience: 1}, pointsOf(3, 2, 3, 4), 0, ""},
	} {
		if got := c.rule.Best(c.points).Step; got != c.best {
			t.Errorf("%s: step %d is the best, want %d", c.name, got, c.best)
		}
		if got := c.rule.Ends(c.points); (got == "") != (c.since == "") || !strings.HasSuffix(got, c.since) {
			t.Errorf("%s: ends %q, want %q", c.name, got, c.since)
		}
	}
}

package sweep

import (
	"math/rand/v2"
	"slices"

	"github.com/skein-ml/skein/jobspec"
)

// drawsMax is how often a trial is drawn again because the sweep has it already.
const drawsMax = 100

// informing is how many trials the proposal after so many learns from: with bayes those of the rounds before its own.
func informing(spec *jobspec.Sweep, proposed int) int {
	known := proposed - proposed%max(spec.Parallel, 1)
	if spec.Search != jobspec.SearchBayes || known < startup(spec) {
		return 0
	}
	return known
}

// startup is how many trials of a Bayesian search are drawn at random.
func startup(spec *jobspec.Sweep) int { return min(max(spec.Trials/4, 4), 10) }

// propose returns the values of the trial that follows some.
func propose(spec *jobspec.Sweep, trials []Trial) []string {
	if spec.Search == jobspec.SearchGrid {
		return gridPoint(spec, len(trials))
	}
	rng := rand.New(rand.NewPCG(spec.Seed, uint64(len(trials))))
	fresh := func(values []string) bool {
		return !slices.ContainsFunc(trials, func(t Trial) bool { return slices.Equal(t.Values, values) })
	}
	if known := informing(spec, len(trials)); known > 0 {
		if values := proposeTPE(spec.Keys, trials[:known], trials[known:], rng, fresh); values != nil {
			return values
		}
	}
	values := make([]string, len(spec.Keys))
	for range drawsMax {
		for i, k := range spec.Keys {
			values[i] = k.At(rng.Float64())
		}
		if fresh(values) {
			return values
		}
	}
	for n := 0; float64(n) < spec.Combinations() && n <= len(trials) && spec.Combinations() <= jobspec.TrialsMax*drawsMax; n++ {
		if point := gridPoint(spec, n); fresh(point) { // few combinations are left
			return point
		}
	}
	return values
}

// gridPoint is combination n of keys that have a number of values each. The last key changes fastest.
func gridPoint(spec *jobspec.Sweep, n int) []string {
	values := make([]string, len(spec.Keys))
	for i, k := range slices.Backward(spec.Keys) {
		if len(k.Values) > 0 {
			values[i] = k.Values[n%k.Count()]
		} else {
			k.Log = false // so that all whole numbers are equally wide
			values[i] = k.At((float64(n%k.Count()) + 0.5) / float64(k.Count()))
		}
		n /= k.Count()
	}
	return values
}

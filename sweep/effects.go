package sweep

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/jobspec"
)

// Effect says how much a key mattered, by the losses of the first rung, which all trials have.
type Effect struct {
	Key   string `json:"key"`
	Label string `json:"label"` // the end of its path, if no other key has the same
	// Share is how much of the variance between trials the key explains by itself, less what chance would give it.
	Share float64 `json:"share"`
	Best  string  `json:"best,omitempty"`  // the value that was tried with the lowest expected loss
	Inert bool    `json:"inert,omitempty"` // trials that differ in this key alone have the same weights
	Text  string  `json:"text,omitempty"`  // all that in words, after the key; empty: too few trials have a result
}

// trialsPerKey is about how many random trials it takes to keep the effects of keys apart.
const trialsPerKey = 5

// effects is an analysis of variance by least squares: the key that explains most is taken out of the losses first, then the next.
func effects(spec *jobspec.Sweep, s State) []Effect {
	trials := slices.DeleteFunc(slices.Clone(s.Trials), func(t Trial) bool { return len(t.Scores) == 0 })
	list, bases := make([]Effect, len(spec.Keys)), make([][][]float64, len(spec.Keys))
	var left []int
	for i, k := range spec.Keys {
		list[i], bases[i] = Effect{Key: k.Path, Label: label(spec.Keys, k.Path), Inert: inert(trials, i)}, basisOf(k, i, trials)
		if list[i].Inert {
			list[i].Text = "changed nothing: trials that differ only in it have the same weights"
		} else if len(bases[i]) > 0 {
			left = append(left, i)
		}
	}
	rest := deviations(trials)
	total, freedom := dot(rest, rest), len(trials)-1
	if total == 0 || len(trials) < 3 {
		return list
	}
	gain := func(i int) float64 { // less what chance gives so many parameters
		fitted := project(bases[i], rest)
		explained, n := dot(fitted, fitted), len(bases[i])
		return explained - float64(n)*(dot(rest, rest)-explained)/float64(max(len(trials)-1-n, 1))
	}
	var order []int
	for len(left) > 0 {
		i := slices.MaxFunc(left, func(a, b int) int { return cmp.Compare(gain(a), gain(b)) })
		left, order = slices.DeleteFunc(left, func(other int) bool { return other == i }), append(order, i)
		fitted := project(bases[i], rest)
		list[i].Share, list[i].Best = dot(fitted, fitted)/total, trials[slices.Index(fitted, slices.Min(fitted))].Values[i]
		for t := range rest {
			rest[t] -= fitted[t]
		}
		freedom -= len(bases[i])
	}
	for _, i := range order {
		e := &list[i]
		if freedom > 0 {
			e.Share = max(0, e.Share-float64(len(bases[i]))*dot(rest, rest)/float64(freedom)/total)
		}
		e.Text = fmt.Sprintf("explains %.0f %% of the differences between trials; best: %s", 100*e.Share, e.Best)
		if e.Share < 0.05 {
			e.Text = "mattered little: under 5 % of the differences between trials"
		}
		if spec.Search != jobspec.SearchGrid && len(order) > 1 && len(trials) < trialsPerKey*len(order) {
			e.Text += " (uncertain with so few trials)"
		}
	}
	return list
}

// label is the last word of a path, unless another key ends with it too.
func label(keys []jobspec.SweepKey, path string) string {
	last := path[strings.LastIndexByte(path, '.')+1:]
	if slices.ContainsFunc(keys, func(k jobspec.SweepKey) bool { return k.Path != path && strings.HasSuffix(k.Path, "."+last) }) {
		return path
	}
	return last
}

// inert tells whether some trials differ in one key alone, and all that do have the same weights.
func inert(trials []Trial, key int) (found bool) {
	weights := map[string]string{} // by the values of the other keys, and the rung
	for _, t := range trials {
		others := strings.Join(slices.Delete(slices.Clone(t.Values), key, key+1), "\n")
		for rung, score := range t.Scores {
			at := fmt.Sprint(rung, others)
			first, seen := weights[at]
			if seen && first != score.Weights {
				return false
			}
			weights[at], found = score.Weights, found || seen
		}
	}
	return found
}

// basisOf spans the ways in which the loss may depend on a key: a level for each value or, for numbers that few trials share,
// a parabola, and with many trials a cubic. Its vectors have an element for each trial, a mean of 0, and are orthonormal.
func basisOf(k jobspec.SweepKey, key int, trials []Trial) [][]float64 {
	var values []string
	for _, t := range trials {
		if !slices.Contains(values, t.Values[key]) {
			values = append(values, t.Values[key])
		}
	}
	n, smooth := len(values), ordered(k) && len(values) > 4 && (len(k.Values) == 0 || 2*len(values) > len(trials))
	if smooth {
		n = min(3+len(trials)/16, 4)
	} else if len(k.Values) == 0 && n > 2 && n == len(trials) {
		n, smooth = n-1, true
	}
	var basis [][]float64
	for j := range n {
		v := make([]float64, len(trials))
		for i, t := range trials {
			if smooth {
				v[i] = math.Pow(k.Position(t.Values[key]), float64(j))
			} else if j == 0 || t.Values[key] == values[j] {
				v[i] = 1
			}
		}
		for i, known := range project(basis, v) {
			v[i] -= known
		}
		if length := math.Sqrt(dot(v, v)); length > 1e-9 {
			for i := range v {
				v[i] /= length
			}
			basis = append(basis, v)
		}
	}
	return basis[min(1, len(basis)):] // without the constant
}

// deviations are the losses less their mean. Outliers are clipped, or one trial that diverges would be all that is explained.
func deviations(trials []Trial) []float64 {
	if len(trials) == 0 {
		return nil
	}
	losses := make([]float64, len(trials))
	for i, t := range trials {
		losses[i] = t.Scores[0].Loss
	}
	sorted := slices.Sorted(slices.Values(losses))
	low, high := sorted[len(sorted)/4], sorted[3*len(sorted)/4]
	var mean float64
	for i := range losses {
		if high > low {
			losses[i] = min(losses[i], high+1.5*(high-low))
		}
		losses[i] -= sorted[0] // so that equal losses give exact zeros
		mean += losses[i] / float64(len(losses))
	}
	for i := range losses {
		losses[i] -= mean
	}
	return losses
}

// project is the nearest vector to values that an orthonormal basis spans.
func project(basis [][]float64, values []float64) []float64 {
	out := make([]float64, len(values))
	for _, b := range basis {
		along := dot(b, values)
		for i := range out {
			out[i] += along * b[i]
		}
	}
	return out
}

func dot(x, y []float64) (sum float64) {
	for i, v := range x {
		sum += v * y[i]
	}
	return sum
}

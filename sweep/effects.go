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
	Best  string  `json:"best,omitempty"`  // the value, or stretch of values, with the lowest mean loss
	Inert bool    `json:"inert,omitempty"` // trials that differ in this key alone have the same weights
	Text  string  `json:"text,omitempty"`  // all that in words, after the key; empty: too few trials have a result
}

// levelsMax is into how many stretches the values of a range are divided.
const levelsMax = 4

// effects is an analysis of variance: the key that explains most is taken out of the losses first, then the next.
func effects(spec *jobspec.Sweep, s State) []Effect {
	trials := slices.DeleteFunc(slices.Clone(s.Trials), func(t Trial) bool { return len(t.Scores) == 0 })
	list, levels := make([]Effect, len(spec.Keys)), make([][][]int, len(spec.Keys))
	var left []int
	for i, k := range spec.Keys {
		list[i], levels[i] = Effect{Key: k.Path, Label: label(spec.Keys, k.Path), Inert: inert(trials, i)}, levelsOf(k, i, trials)
		if list[i].Inert {
			list[i].Text = "changed nothing: trials that differ only in it have the same weights"
		} else if len(levels[i]) > 1 {
			left = append(left, i)
		}
	}
	rest := deviations(trials)
	total, freedom := squares(rest), len(trials)-1
	if total == 0 || len(trials) < 3 {
		return list
	}
	var order []int
	for len(left) > 0 {
		gain := func(i int) float64 { return squares(means(levels[i], rest)) / float64(len(levels[i])-1) }
		i := slices.MaxFunc(left, func(a, b int) int { return cmp.Compare(gain(a), gain(b)) })
		left, order = slices.DeleteFunc(left, func(other int) bool { return other == i }), append(order, i)
		fitted := means(levels[i], rest)
		best := slices.MinFunc(levels[i], func(a, b []int) int { return cmp.Compare(fitted[a[0]], fitted[b[0]]) })
		list[i].Share, list[i].Best = squares(fitted)/total, trials[best[0]].Values[i]
		if last := trials[best[len(best)-1]].Values[i]; last != list[i].Best {
			list[i].Best += " to " + last
		}
		for t := range rest {
			rest[t] -= fitted[t]
		}
		freedom -= len(levels[i]) - 1
	}
	for _, i := range order {
		e := &list[i]
		if freedom > 0 {
			e.Share = max(0, e.Share-float64(len(levels[i])-1)*squares(rest)/float64(freedom)/total)
		}
		e.Text = fmt.Sprintf("explains %.0f %% of the differences between trials; best: %s", 100*e.Share, e.Best)
		if e.Share < 0.05 {
			e.Text = "mattered little: under 5 % of the differences between trials"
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

// levelsOf groups trials by their value of a key, in its order. Numbers that few trials share are grouped with their
// neighbours.
func levelsOf(k jobspec.SweepKey, key int, trials []Trial) (levels [][]int) {
	order, distinct := make([]int, len(trials)), map[string]bool{}
	for i, t := range trials {
		order[i], distinct[t.Values[key]] = i, true
	}
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(k.Position(trials[a].Values[key]), k.Position(trials[b].Values[key]))
	})
	size := 1
	if n := len(trials); ordered(k) && len(distinct) > max(levelsMax, n/2) || len(k.Values) == 0 && len(distinct) > levelsMax {
		size = int(math.Ceil(float64(n) / float64(min(levelsMax, n/2))))
	}
	for i, t := range order {
		if n := len(levels); n == 0 || len(levels[n-1]) >= size && trials[t].Values[key] != trials[order[i-1]].Values[key] {
			levels = append(levels, nil)
		}
		levels[len(levels)-1] = append(levels[len(levels)-1], t)
	}
	return levels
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

// means replaces each value by the mean of its level.
func means(levels [][]int, values []float64) []float64 {
	out := make([]float64, len(values))
	for _, level := range levels {
		var sum float64
		for _, t := range level {
			sum += values[t]
		}
		for _, t := range level {
			out[t] = sum / float64(len(level))
		}
	}
	return out
}

func squares(values []float64) (sum float64) {
	for _, v := range values {
		sum += v * v
	}
	return sum
}

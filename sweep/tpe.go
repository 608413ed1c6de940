package sweep

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/skein-ml/skein/jobspec"
)

// The tree-structured Parzen estimator (Bergstra et al. 2011), with one kernel over all keys for each trial, so that
// it sees keys that act together. Trials are split into the best few and the rest. Candidates are drawn from the
// density of the best, and the one is proposed where that density is highest relative to that of the rest.
const (
	goodShare  = 0.15
	candidates = 24
	priorShare = 1.0 // weight of the uniform density, in trials
)

// proposeTPE returns the most promising candidate that is fresh; nil if there is none. Results are those of the first
// rung, which every trial has. Failed trials count among the rest, and so do pending ones, which spreads a round.
func proposeTPE(keys []jobspec.SweepKey, known, pending []Trial, rng *rand.Rand, fresh func([]string) bool) (best []string) {
	scored := slices.DeleteFunc(slices.Clone(known), func(t Trial) bool { return len(t.Scores) == 0 })
	if len(scored) < 2 {
		return nil
	}
	slices.SortStableFunc(scored, func(a, b Trial) int { return cmp.Compare(a.Scores[0].Loss, b.Scores[0].Loss) })
	split := int(math.Ceil(goodShare * float64(len(scored))))
	failed := slices.DeleteFunc(slices.Clone(known), func(t Trial) bool { return len(t.Scores) > 0 })
	width := 0.3 * math.Pow(float64(len(known)), -0.35)
	good, rest := newDensity(keys, scored[:split], width), newDensity(keys, slices.Concat(scored[split:], failed, pending), width)
	for i := range good.weights { // the better, the heavier
		good.weights[i] = 2 * float64(split-i) / float64(split+1)
	}
	highest := math.Inf(-1)
	for range candidates {
		values := good.draw(rng)
		at := positions(keys, values)
		if ratio := good.at(at) / rest.at(at); ratio > highest && fresh(values) {
			best, highest = values, ratio
		}
	}
	return best
}

// density is a mixture of the uniform density and of one kernel around each of some trials. Keys are scaled to 0…1.
type density struct {
	keys    []jobspec.SweepKey
	widths  []float64 // by key: the standard deviation of a kernel; 0: the values have no order
	centers [][]float64
	weights []float64 // by center; their mean is 1
}

// stayShare is how much of a kernel over values without an order is on its own value, besides its even share.
const stayShare = 0.7

func newDensity(keys []jobspec.SweepKey, trials []Trial, width float64) density {
	d := density{keys: keys, widths: make([]float64, len(keys)), weights: slices.Repeat([]float64{1}, len(trials))}
	for i, k := range keys {
		if ordered(k) {
			d.widths[i] = width
			if n := k.Count(); n > 0 {
				d.widths[i] = max(width, 0.5/float64(n)) // so that the neighbours are reached
			}
		}
	}
	for _, t := range trials {
		d.centers = append(d.centers, positions(keys, t.Values))
	}
	return d
}

// ordered tells whether a key is a range, or a list of numbers that ascend or descend.
func ordered(k jobspec.SweepKey) bool {
	numbers := make([]float64, len(k.Values))
	for i, v := range k.Values {
		var err error
		if numbers[i], err = strconv.ParseFloat(v, 64); err != nil {
			return false
		}
	}
	if slices.IsSorted(numbers) {
		return k.Path != "train.seed"
	}
	slices.Reverse(numbers)
	return slices.IsSorted(numbers)
}

func positions(keys []jobspec.SweepKey, values []string) []float64 {
	at := make([]float64, len(keys))
	for i, k := range keys {
		at[i] = k.Position(values[i])
	}
	return at
}

// at is the density at a point, relative to the uniform one.
func (d density) at(point []float64) float64 {
	sum := priorShare
	for c, center := range d.centers {
		p := d.weights[c]
		for i, x := range point {
			switch w := d.widths[i]; {
			case w > 0: // a normal density, cut off at 0 and 1
				inside := (math.Erf((1-center[i])/(w*math.Sqrt2)) + math.Erf(center[i]/(w*math.Sqrt2))) / 2
				z := (x - center[i]) / w
				p *= math.Exp(-z*z/2) / (w * math.Sqrt(2*math.Pi) * inside)
			case x == center[i]:
				p *= 1 - stayShare + stayShare*float64(d.keys[i].Count())
			default:
				p *= 1 - stayShare
			}
		}
		sum += p
	}
	return sum / (priorShare + float64(len(d.centers)))
}

// draw returns a sample of the density.
func (d density) draw(rng *rand.Rand) []string {
	var center []float64 // nil: the uniform density
	left := rng.Float64() * (priorShare + float64(len(d.centers)))
	for c, w := range d.weights {
		if left -= w; left < 0 {
			center = d.centers[c]
			break
		}
	}
	values := make([]string, len(d.keys))
	for i, k := range d.keys {
		x := rng.Float64()
		switch {
		case center == nil:
		case d.widths[i] > 0:
			for x = -1; x < 0 || x > 1; {
				x = center[i] + d.widths[i]*rng.NormFloat64()
			}
		case rng.Float64() < stayShare:
			x = center[i]
		}
		values[i] = k.At(x)
	}
	return values
}

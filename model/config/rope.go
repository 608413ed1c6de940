package config

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/exact"
)

// ropeKinds lists the rotary scalings that InvFreq computes.
var ropeKinds = []string{"default", "dynamic", "linear", "llama3", "longrope", "proportional", "yarn"}

func (r RopeScaling) validate() error {
	if !slices.Contains(ropeKinds, r.Kind) {
		return fmt.Errorf("%w: rope_type %q is not computed here; choose a model with rope_type %s",
			ErrUnsupported, r.Kind, strings.Join(ropeKinds, ", "))
	}
	if r.Kind == "default" {
		return nil
	}
	if !(r.Factor >= 1) || r.Factor > 1<<20 {
		return fmt.Errorf("rope factor is %g; rope_type %s needs a number from 1 to %d", r.Factor, r.Kind, 1<<20)
	}
	if r.Kind == "llama3" && (!(r.LowFreqFactor > 0) || !(r.HighFreqFactor >= r.LowFreqFactor) || math.IsInf(r.HighFreqFactor, 0)) {
		return fmt.Errorf("rope low_freq_factor (%g) must be above 0 and high_freq_factor (%g) not smaller",
			r.LowFreqFactor, r.HighFreqFactor)
	}
	if (r.Kind == "llama3" || r.Kind == "yarn" || r.Kind == "longrope") && (r.OriginalMaxPositions < 1 || r.OriginalMaxPositions > positionsMax) {
		return fmt.Errorf("rope original_max_position_embeddings is %d; rope_type %s needs it from 1 to %d",
			r.OriginalMaxPositions, r.Kind, positionsMax)
	}
	if r.Kind == "proportional" && (!(r.Share >= 0) || r.Share > 1) {
		return fmt.Errorf("rope partial_rotary_factor is %g; it must be from 0 to 1", r.Share)
	}
	if r.Kind == "yarn" {
		return r.validateYarn()
	}
	for _, f := range append(slices.Clone(r.ShortFactors), r.LongFactors...) {
		if !(f > 0) || f > 1<<20 {
			return fmt.Errorf("rope short_factor or long_factor has %g; each must be above 0", f)
		}
	}
	if !(r.AttentionFactor >= 0) || r.AttentionFactor > 1<<20 {
		return fmt.Errorf("rope attention_factor is %g; it must not be negative", r.AttentionFactor)
	}
	return nil
}

func (r RopeScaling) validateYarn() error {
	if !(r.BetaSlow > 0) || !(r.BetaFast >= r.BetaSlow) || r.BetaFast > 1<<20 {
		return fmt.Errorf("rope beta_slow (%g) must be above 0 and beta_fast (%g) not smaller", r.BetaSlow, r.BetaFast)
	}
	for _, f := range []struct {
		key   string
		value float64
	}{{"attention_factor", r.AttentionFactor}, {"mscale", r.MScale}, {"mscale_all_dim", r.MScaleAllDim}} {
		if !(f.value >= 0) || f.value > 1<<20 {
			return fmt.Errorf("rope %s is %g; it must not be negative", f.key, f.value)
		}
	}
	return nil
}

// InvFreq returns the RotaryDims/2 angular frequencies of the rotary embedding, and the factor on cos and sin, which
// is 1 for every kind but yarn and longrope. Only longrope depends on tokens, the length of the sequences. Element j
// rotates the pair (j, j+RotaryDims/2), or neighbours, by position·freq[j]. Each operation rounds to fp32 in the
// order in which transformers does it, so that angles at far positions agree; only the power differs by at most one
// unit in the last place. Powers and logarithms are those of package exact, so all machines have the same
// frequencies.
func (c Config) InvFreq(tokens int) (freq []float32, attention float32) {
	c.HeadDim = cmp.Or(c.GlobalHeadDim, c.HeadDim)
	freq = make([]float32, c.RotaryDims()/2)
	for j := range freq {
		freq[j] = 1 / c.period(j)
	}
	r := c.Rope
	switch r.Kind {
	case "linear":
		for j := range freq {
			freq[j] /= float32(r.Factor)
		}
	case "proportional":
		for j := range freq {
			freq[j] /= float32(r.Factor)
		}
		clear(freq[int(r.Share*float64(len(freq))):])
	case "llama3":
		for j := range freq {
			freq[j] = r.llama3(freq[j])
		}
	case "yarn":
		c.yarn(freq)
		return freq, float32(r.yarnAttention())
	}
	if r.Kind == "longrope" {
		factors := r.ShortFactors
		if tokens > r.OriginalMaxPositions {
			factors = r.LongFactors
		}
		for j := range freq {
			freq[j] = 1 / float32(float32(factors[j])*c.period(j))
		}
		return freq, float32(r.longAttention())
	}
	// "dynamic" stretches only sequences that are longer than MaxPositions, and these are refused.
	return freq, 1
}

// LocalInvFreq returns the frequencies of layers with a window, if these have a base of their own.
func (c Config) LocalInvFreq() []float32 {
	c.RopeTheta, c.Rope, c.GlobalHeadDim = c.LocalTheta, RopeScaling{Kind: "default"}, 0
	freq, _ := c.InvFreq(1)
	return freq
}

// QueryFactor is the factor on the queries at a position: 1 + β·ln(1 + ⌊position / OriginalMaxPositions⌋), as in Llama 4.
func (c Config) QueryFactor(position int) float32 {
	if c.Rope.QueryBeta == 0 {
		return 1
	}
	return float32(1 + float64(c.Rope.QueryBeta*exact.Log(float64(1+position/c.Rope.OriginalMaxPositions))))
}

// period is θ^(2j/D) in fp32: the number of positions in which pair j makes one turn, divided by 2π.
func (c Config) period(j int) float32 {
	exponent := float32(2*j) / float32(c.RotaryDims())
	return float32(exact.Pow(float64(float32(c.RopeTheta)), float64(exponent)))
}

// llama3 keeps fast frequencies, divides slow ones by Factor, and interpolates
// linearly in the number of turns between the two.
func (r RopeScaling) llama3(freq float32) float32 {
	original := float64(r.OriginalMaxPositions)
	low, high := float32(r.LowFreqFactor), float32(r.HighFreqFactor-r.LowFreqFactor)
	wavelength := float32(2*math.Pi) / freq
	switch {
	case wavelength > float32(original/r.LowFreqFactor):
		return freq / float32(r.Factor)
	case wavelength < float32(original/r.HighFreqFactor), high == 0: // Llama 4 Scout has nothing between the two
		return freq
	}
	turns := float32(original) / wavelength
	smooth := float32(turns-low) / high
	slow := float32(float32(1-smooth)*freq) / float32(r.Factor)
	return slow + float32(smooth*freq)
}

// yarn mixes stretched and unstretched frequencies along a ramp over j (Peng et al., "YaRN: Efficient Context Window
// Extension of Large Language Models", 2023).
func (c Config) yarn(freq []float32) {
	r := c.Rope
	bound := func(turns float64) float64 { // the j whose pair makes the given number of turns over the original length
		return float64(c.RotaryDims()) * exact.Log(float64(r.OriginalMaxPositions)/(turns*2*math.Pi)) / (2 * exact.Log(c.RopeTheta))
	}
	low, high := bound(r.BetaFast), bound(r.BetaSlow)
	if !r.ExactCorrectionBounds {
		low, high = math.Floor(low), math.Ceil(high)
	}
	low, high = max(low, 0), min(high, float64(c.RotaryDims()-1))
	if low == high {
		high += 0.001
	}
	for j := range freq {
		ramp := float32(float32(j)-float32(low)) / float32(high-low)
		keep := 1 - min(max(ramp, 0), 1)
		stretched := 1 / float32(float32(r.Factor)*c.period(j))
		freq[j] = float32(stretched*float32(1-keep)) + float32(freq[j]*keep)
	}
}

// yarnAttention is yarn's factor on cos and sin, which keeps the entropy of attention in long sequences.
func (r RopeScaling) yarnAttention() float64 {
	if r.AttentionFactor > 0 {
		return r.AttentionFactor
	}
	scale := func(m float64) float64 {
		if r.Factor <= 1 {
			return 1
		}
		return float64(0.1*m*exact.Log(r.Factor)) + 1 // the conversion rounds the product, so that no compiler fuses it with the addition
	}
	if r.MScale > 0 && r.MScaleAllDim > 0 {
		return scale(r.MScale) / scale(r.MScaleAllDim)
	}
	return scale(1)
}

// longAttention is the factor on cos and sin for longrope.
func (r RopeScaling) longAttention() float64 {
	switch {
	case r.AttentionFactor > 0:
		return r.AttentionFactor
	case r.Factor <= 1:
		return 1
	}
	return math.Sqrt(1 + exact.Log(r.Factor)/exact.Log(float64(r.OriginalMaxPositions)))
}

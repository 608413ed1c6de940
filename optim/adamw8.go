package optim

import (
	"math"
	"slices"
	"unsafe"
)

// AdamW8 is AdamW with its two moments in 8 bits each, in blocks of 256 weights with a scale, as bitsandbytes has them
// (Dettmers et al., arXiv:2110.02861). Small tensors and embeddings keep theirs in fp32, as with transformers.
var AdamW8 = CodedAdamW("adamw8bit", 4096)

// CodedBlock is how many weights share a scale.
const CodedBlock = 256

// CodedAdamW makes AdamW8 for another size of the smallest part of a tensor of which the moments have 8 bits. Tests use
// it with small models.
func CodedAdamW(name string, least int64) *Rule {
	coded := func(p Part) bool { return p.Elems >= least && !p.Embedding }
	moment := State{Kept: true, Words: func(p Part) int64 {
		if !coded(p) {
			return p.Elems
		}
		return scales(p.Elems) + (p.Elems+3)/4 // the scales of all blocks, and then a byte for each weight
	}}
	return &Rule{
		Name: name, About: "nearly AdamW's result with a quarter of its state",
		Aliases:  []string{"adamw_8bit", "adamw_bnb_8bit", "paged_adamw_8bit", "adamw_torch_8bit"},
		Defaults: AdamW.Defaults, Rates: AdamW.Rates, M: moment, V: moment,
		Coded: coded,
		Passes: byWeight(func(s *Step, lo, hi int) {
			if !coded(s.Part) {
				AdamWRef(s.Master[lo:hi], s.M[lo:hi], s.V[lo:hi], s.Grad[lo:hi], s.Hyper)
				return
			}
			for ; lo < hi; lo += CodedBlock {
				adamWBlock(s, lo, min(lo+CodedBlock, hi))
			}
		}),
	}
}

// adamWBlock updates the weights of a block.
func adamWBlock(s *Step, lo, hi int) {
	var mean, squares [CodedBlock]float32
	m, v := mean[:hi-lo], squares[:hi-lo]
	FirstMoment.read(m, s.M, lo, s.Elems)
	SecondMoment.read(v, s.V, lo, s.Elems)
	AdamWRef(s.Master[lo:hi], m, v, s.Grad[lo:hi], s.Hyper)
	FirstMoment.write(s.M, m, lo, s.Elems)
	SecondMoment.write(s.V, v, lo, s.Elems)
}

func scales(elems int64) int64 { return (elems + CodedBlock - 1) / CodedBlock }

// Code maps bytes to numbers from −1 or 0 to 1, which become finer towards 0 by powers of ten.
type Code struct {
	Values [256]float32 // ascending
	// Middle[i] is half way between values i−1 and i; the first is −Inf and the last +Inf.
	Middle [257]float32
	Zero   uint8 // the code of 0
	// First is the code of the smallest number with these upper 16 bits. The largest one has the same or the next code.
	First [1 << 16]uint8
}

// The codes of the two moments.
var (
	FirstMoment  = newCode(true)
	SecondMoment = newCode(false)
)

func newCode(signed bool) *Code {
	values := []float32{0, 1}
	for decade, scale := range []float64{1e-6, 1e-5, 1e-4, 1e-3, 1e-2, 1e-1, 1} {
		steps := 2 << decade
		if signed {
			steps /= 2
		}
		for i := range steps {
			x := float32(scale * (0.1 + float64(0.9*(float64(i)+0.5)/float64(steps))))
			if values = append(values, x); signed {
				values = append(values, -x)
			}
		}
	}
	slices.Sort(values)
	c := &Code{Values: [256]float32(values), Zero: uint8(slices.Index(values, 0))}
	c.Middle[0], c.Middle[256] = float32(math.Inf(-1)), float32(math.Inf(1))
	for i := range values[1:] {
		c.Middle[i+1] = (values[i] + values[i+1]) / 2
	}
	at := 0 // neighbours have nearly the same code; to search from 0 for each would add 30 ms to the start of every process
	for i := range c.First {
		bits := uint32(i) << 16
		if bits>>31 == 1 {
			bits |= 0xffff // the smallest negative number has all lower bits set
		}
		x := math.Float32frombits(bits)
		for at > 0 && (x <= c.Middle[at] || math.IsNaN(float64(x))) {
			at--
		}
		for c.Middle[at+1] < x {
			at++
		}
		c.First[i] = uint8(at)
	}
	return c
}

// of is the code of the value that is nearest to x, the lower one where two are equally near.
func (c *Code) of(x float32) uint8 {
	i := c.First[math.Float32bits(x)>>16]
	if c.Middle[int(i)+1] < x {
		i++
	}
	return i
}

// Codes are the bytes of a coded moment, which follow the scales.
func Codes(words []float32, elems int64) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(&words[scales(elems)])), elems)
}

// read decodes a block that begins at a weight.
func (c *Code) read(dst, words []float32, at int, elems int64) {
	scale := words[at/CodedBlock]
	for i, b := range Codes(words, elems)[at : at+len(dst)] {
		dst[i] = float32(c.Values[b] * scale)
	}
}

// write encodes a block. A number that is not 0 gets no code of 0 in the second moment: a weight without gradient
// would then be divided by epsilon.
func (c *Code) write(words, src []float32, at int, elems int64) {
	var most float32
	for _, x := range src {
		most = max(most, float32(math.Abs(float64(x))))
	}
	words[at/CodedBlock] = most
	to := Codes(words, elems)[at : at+len(src)]
	if most == 0 {
		for i := range to {
			to[i] = c.Zero
		}
		return
	}
	for i, x := range src {
		to[i] = c.of(x / most)
		if to[i] == 0 && x > 0 && c.Zero == 0 {
			to[i] = 1
		}
	}
}

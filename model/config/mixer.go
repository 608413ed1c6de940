package config

import (
	"fmt"
	"slices"
)

// Linear has the sizes of a mixer that is not attention: linear attention, or a short convolution, which has one head as wide as
// the model and no keys. See device.MixerKind for the arithmetic.
type Linear struct {
	Heads, KeyHeads  int
	KeyDim, ValueDim int
	Taps             int     // tokens that the convolution reads
	ConvBias, Bias   bool    // the convolution has a bias; the two products have one
	StepMin, StepMax float64 // bounds of the step of Mamba-2; a StepMax of 0 is none
}

// Width is the number of columns of the mixer's result.
func (l Linear) Width() int { return l.Heads * l.ValueDim }

// Channels is the number of columns that the convolution reads.
func (l Linear) Channels() int { return 2*l.KeyHeads*l.KeyDim + l.Width() }

// OutputGate says what gates attention's result before the output product: the result is multiplied by its sigmoid.
type OutputGate string

// The gates.
const (
	NoGate    OutputGate = ""
	QueryGate OutputGate = "query" // the matrix of the queries has as many rows of gates after those of each head
	HeadGate  OutputGate = "head"  // a matrix with the role [Gate] has a row for each head
)

// Recurrent tells whether a mixer keeps a state of fixed size, in place of keys and values.
func (m Mixer) Recurrent() bool { return m == GatedDeltaNet || m == Mamba2 || m == ShortConv }

// MixerAt is the mixer of a layer.
func (c Config) MixerAt(layer int) Mixer {
	if c.Mixers == nil {
		return Attention
	}
	return c.Mixers[layer]
}

// Recurrent tells whether any layer has a recurrent mixer.
func (c Config) Recurrent() bool { return slices.ContainsFunc(c.Mixers, Mixer.Recurrent) }

// withMixer returns the shape of layer i, given the one that it would have with attention and an MLP.
func (c Config) withMixer(i int, l Layer) Layer {
	mixer := c.MixerAt(i)
	if families[c.Family].hybrid.oneBlock && mixer != NoMixer {
		l.MLP = 0
	}
	if mixer == Attention {
		l.Gate = c.OutputGate
		return l
	}
	l = Layer{Mixer: mixer, MLP: l.MLP, Gated: l.Gated, Experts: l.Experts}
	if mixer != NoMixer {
		l.Linear = c.Linear
	}
	return l
}

// Plain tells whether the layer has attention without a gate.
func (l Layer) Plain() bool { return l.Mixer == Attention && l.Gate == NoGate }

// HasMLP tells whether the layer has an MLP or experts.
func (l Layer) HasMLP() bool { return l.MLP > 0 || l.Experts }

// inRows are the rows of the matrices of the first product, with the roles from [Query] on, in a layer that is not plain.
func (l Layer) inRows() []int {
	x, q, kv := l.Linear, l.QueryCols(), l.KeyCols()
	switch {
	case l.Mixer == GatedDeltaNet:
		return []int{x.Channels(), x.Width(), x.Heads, x.Heads}
	case l.Mixer == Mamba2:
		return []int{x.Width() + x.Channels() + x.Heads}
	case l.Mixer == ShortConv:
		return []int{3 * x.Width()}
	case l.Gate == QueryGate:
		return []int{2 * q, kv, kv}
	case l.Gate == HeadGate:
		return []int{q, kv, kv, l.Heads}
	}
	return nil
}

// InColumn is where the matrix of a role from [Query] to [Gate] begins in the first product of a layer that is not plain. For a
// later role it is the product's width.
func (l Layer) InColumn(r Role) (column int) {
	for j, rows := range l.inRows() {
		if Query+Role(j) < r {
			column += rows
		}
	}
	return column
}

// mixer appends the norm before the layer's mixer, and the mixer's tensors but for those of mixerVectors.
func (t *layerTensors) mixer() {
	c, l := t.c, t.l
	if l.Mixer == NoMixer {
		return
	}
	t.norm(AttentionNorm, c.Hidden)
	switch {
	case l.Plain():
		t.attention()
	case l.Mixer == Attention:
		t.product(c.AttentionBias, c.Hidden, Query, l.inRows()...)
		t.norm(QueryNorm, l.HeadDim)
		t.norm(KeyNorm, l.HeadDim)
		t.product(c.OutputBias, l.QueryCols(), Output, c.Hidden)
	default:
		t.names = t.names.renamed(families[c.Family].hybrid.modules)
		defer t.markMixer(len(t.list))
		t.product(l.Linear.Bias, c.Hidden, Query, l.inRows()...)
		t.product(l.Linear.Bias, l.Linear.Width(), Output, c.Hidden)
	}
}

// mixerVectors appends the vectors of a recurrent mixer. They come last in their layer, so that its matrices stay aligned. The
// convolution counts as a vector: it has no adapter, is never kept in four bits, and is no matrix to an optimizer.
func (t *layerTensors) mixerVectors() {
	if !t.l.Mixer.Recurrent() {
		return
	}
	x, names := t.l.Linear, t.names.modules
	defer t.markMixer(len(t.list))
	conv := vector(Conv, t.prefix+names[Conv]+".weight", x.Channels()*x.Taps)
	conv.Taps, conv.Decay = x.Taps, true
	t.list = append(t.list, conv)
	if x.ConvBias {
		t.list = append(t.list, vector(Conv, t.prefix+names[Conv]+".bias", x.Channels()))
	}
	if t.l.Mixer == GatedDeltaNet {
		t.norm(MixerNorm, x.ValueDim)
	} else {
		t.norm(MixerNorm, x.Width())
	}
	for _, r := range []Role{ALog, StepBias, Skip} {
		if names[r] != "" {
			t.list = append(t.list, vector(r, t.prefix+names[r], x.Heads))
		}
	}
}

// markMixer says that the tensors from first on belong to the layer's mixer.
func (t *layerTensors) markMixer(first int) {
	for j := first; j < len(t.list); j++ {
		t.list[j].Mixer = t.l.Mixer
	}
}

// These bound the sizes of recurrent mixers to what every device computes.
const (
	linearDimMax = 256
	tapsMax      = 16
)

func (c Config) validateMixers() error {
	h := families[c.Family].hybrid
	if c.OutputGate == HeadGate && c.AttentionBias {
		return fmt.Errorf("%w: attention_bias is true, which is not computed beside a gate for each head; choose another model", ErrUnsupported)
	}
	if c.Mixers != nil && (len(c.Mixers) != c.Layers || !slices.ContainsFunc(c.Mixers, func(m Mixer) bool { return m != Attention })) {
		return fmt.Errorf("%d layers are given a mixer: Mixers must be nil if all have attention, or name each of %d", len(c.Mixers), c.Layers)
	}
	for i := range c.Layers {
		if m := c.MixerAt(i); m != Attention && m != h.mixer && (m != NoMixer || !h.oneBlock) || h.oneBlock && m != NoMixer && c.ExpertsAt(i) {
			return fmt.Errorf("layer %d is of a kind that a %s model cannot have", i, c.Family)
		}
	}
	if err := c.CheckPrefix(); c.Prefix && err != nil {
		return err
	}
	if !c.Recurrent() {
		return nil
	}
	return c.validateLinear(h)
}

// CheckPrefix refuses prefix tuning for a model in which it would not reach every layer.
func (c Config) CheckPrefix() error {
	if c.Mixers == nil {
		return nil
	}
	return fmt.Errorf("%w: prefix tuning trains keys and values in every layer, and not every layer of this %s model has attention; use LoRA or prompt tuning",
		ErrUnsupported, c.Family)
}

func (c Config) validateLinear(h hybrid) error {
	x := c.Linear
	for _, f := range []struct {
		key        string
		value, max int
	}{{h.taps, x.Taps, tapsMax}, {h.heads, x.Heads, headsMax}, {h.keyHeads, x.KeyHeads, headsMax}, {h.keyDim, x.KeyDim, linearDimMax}, {h.valueDim, x.ValueDim, linearDimMax}} {
		if f.key != "" && (f.value < 1 || f.value > f.max) {
			return fmt.Errorf("%s is %d; it must be from 1 to %d", f.key, f.value, f.max)
		}
	}
	switch {
	case h.mixer == ShortConv && x != Linear{Heads: 1, ValueDim: c.Hidden, Taps: x.Taps, ConvBias: x.Bias, Bias: x.Bias}:
		return fmt.Errorf("a short convolution of %+v: it is as wide as the model, and has all biases or none", x)
	case h.mixer == ShortConv:
	case x.Heads%x.KeyHeads != 0:
		return fmt.Errorf("%s (%d) is not a multiple of %s (%d)", h.heads, x.Heads, h.keyHeads, x.KeyHeads)
	case !(x.StepMin >= 0) || x.StepMax != 0 && !(x.StepMax >= x.StepMin):
		return fmt.Errorf("the time step is limited to [%g, %g]; these must be positive numbers, the lesser first", x.StepMin, x.StepMax)
	case c.Act != SiLU && !h.oneBlock:
		return fmt.Errorf("%w: hidden_act is %q; only silu is computed after the convolution of linear attention", ErrUnsupported, c.Act)
	case c.Family == graniteHybridType && x.Width()%c.Hidden != 0:
		return fmt.Errorf("mamba_n_heads (%d) times mamba_d_head (%d) is not a multiple of hidden_size (%d)", x.Heads, x.ValueDim, c.Hidden)
	}
	return nil
}

package device

import "fmt"

// MixerDimMax is the largest size of the keys and values of linear attention.
const MixerDimMax = 256

// A mixer stands in a layer in the place of attention. It lets a token see the earlier ones of its document through a
// state of fixed size, so its time grows with the number of tokens and not with their square.

// MixerKind names the arithmetic of a mixer.
type MixerKind uint8

// The kinds of mixers. conv is a causal convolution of each column by itself, y[t] = bias + Σ w[j]·x[t−(Taps−1)+j], with
// zeros before a document. The first two kinds keep a matrix S [KeyDim, ValueDim] for each head, zero before a document,
// and have step = softplus(dt + StepBias) and g = −exp(ALog)·step for each head and token.
const (
	// GatedDeltaNet (arXiv 2412.06464) reads the columns q | k | v | z | b | dt:
	//
	//	q, k, v = silu(conv(q | k | v)); q, k = q/(|q|·√KeyDim), k/|k|, with |x| = √(Σx² + 1e-6)
	//	S = e^g·S; S += σ(b)·k·(v − Sᵀk)ᵀ; raw = Sᵀq
	//	out = RMSNorm(raw)·silu(z), head by head with one weight
	GatedDeltaNet MixerKind = iota + 1
	// Mamba2 (arXiv 2405.21060) reads the columns z | v | k | q | dt, which the paper calls z, x, B, C, Δ. Its step is clamped:
	//
	//	v, k, q = silu(conv(v | k | q))
	//	S = e^g·S + step·k·vᵀ; raw = Sᵀq + Skip·v
	//	out = RMSNorm(raw·silu(z)), the heads of one key head together
	Mamba2
	// ShortConv, of LFM2, reads the columns b | c | x: out = c·conv(b·x).
	ShortConv
)

// MixerChunk is the number of tokens that linear attention computes together. Chunks begin at a document's first token.
const MixerChunk = PageRows

// MixerTapsMax is the longest convolution that every device has to support.
const MixerTapsMax = 16

// MixerShape is the geometry of a mixer. A ShortConv has one head of ValueDim columns, and no keys.
type MixerShape struct {
	Kind             MixerKind
	Heads, KeyHeads  int // head h reads the queries and keys of key head h·KeyHeads/Heads
	KeyDim, ValueDim int // of linear attention, at most MixerDimMax
	Taps             int
	Eps              float32 // of the norm
	StepMin, StepMax float32 // bounds of the step of Mamba2
}

// MixerColumns says where the parts of a mixer's input begin.
type MixerColumns struct {
	Conv, Channels int // the columns that the convolution reads, and their number
	Q, K, V        int // counted from Conv
	Gate           int // z, or c of a ShortConv
	Beta, Step     int // b and dt
	In             int // the number of all columns
}

// Columns describes the mixer's input.
func (m MixerShape) Columns() MixerColumns {
	keys, width := m.KeyHeads*m.KeyDim, m.Width()
	channels := 2*keys + width
	both := channels + width
	switch m.Kind {
	case GatedDeltaNet:
		return MixerColumns{Channels: channels, K: keys, V: 2 * keys, Gate: channels, Beta: both, Step: both + m.Heads, In: both + 2*m.Heads}
	case Mamba2:
		return MixerColumns{Conv: width, Channels: channels, K: width, Q: width + keys, Step: both, In: both + m.Heads}
	}
	return MixerColumns{Channels: width, Gate: width, In: 3 * width}
}

// Width is the number of columns of the mixer's output.
func (m MixerShape) Width() int { return m.Heads * m.ValueDim }

// NormCols is the length of the norm's weight.
func (m MixerShape) NormCols() int {
	if m.Kind == GatedDeltaNet {
		return m.ValueDim
	}
	return m.Width()
}

// NormSpan is the number of columns that are normed together.
func (m MixerShape) NormSpan() int {
	if m.Kind == GatedDeltaNet {
		return m.ValueDim
	}
	return m.Width() / m.KeyHeads
}

// MatrixElems is the number of elements of all matrices S, with which a state begins.
func (m MixerShape) MatrixElems() int { return m.Heads * m.KeyDim * m.ValueDim }

// StateElems is the length of a state: S of each head, then the convolution's last inputs [Taps−1, Channels].
func (m MixerShape) StateElems() int { return m.MatrixElems() + (m.Taps-1)*m.Columns().Channels }

// MixerWeights are the vectors of a mixer, [1, n] each, or their gradients.
type MixerWeights struct {
	Conv           Tensor // Channels·Taps, channel after channel
	ConvBias       Tensor // Channels; zero Tensor: none
	ALog, StepBias Tensor // Heads; not of a ShortConv
	Skip           Tensor // Heads; of Mamba2
	Norm           Tensor // NormCols; not of a ShortConv
}

// MixArgs are the operands of Mix. In, Out, Raw and the weights have one type.
type MixArgs struct {
	Shape   MixerShape
	Weights MixerWeights
	Docs    Docs
	In      Tensor // [rows, Columns().In]
	Raw     Tensor // [rows, Width] the result before norm and gate, kept for the backward; not of a ShortConv
	Out     Tensor // [rows, Width]
	// State, [1, StateElems] F32, is what the earlier tokens of the only document have left, zero if there are none. It is
	// updated. If their number is a multiple of MixerChunk, the bits are those of one call on all tokens. Zero Tensor: every
	// document begins here.
	State Tensor
}

// MixGradArgs are the operands of MixGrad.
type MixGradArgs struct {
	MixArgs              // as in the forward, without State; Out is not read
	DOut    Tensor       // [rows, Width]
	DIn     Tensor       // like In
	Grads   MixerWeights // F32, += by blocks; a zero Tensor is not wanted
	Seq     int          // rows of one sequence
}

// Mixers are linear attention and short convolutions over packed documents, and the gate on attention's output.
type Mixers interface {
	// Mix computes Raw and Out from In. Nothing between In and Raw is rounded to BF16.
	Mix(s Stream, a MixArgs, ws Buf)
	// MixGrad computes DIn and the gradients of the weights. It computes the convolution and the states again.
	MixGrad(s Stream, a MixGradArgs, ws Buf)
	// Gate: y = x·σ(gate), of one type. gate has a column for each column of x, or for each of its heads.
	Gate(s Stream, y, x, gate Tensor)
	// GateGrad: dx and dGate from dy; dx may be dy.
	GateGrad(s Stream, dx, dGate, dy, x, gate Tensor)
}

// Validate reports sizes that devices need not be able to compute.
func (m MixerShape) Validate() error {
	switch {
	case m.Kind < GatedDeltaNet || m.Kind > ShortConv:
		return fmt.Errorf("a mixer of kind %d", m.Kind)
	case m.Taps < 1 || m.Taps > MixerTapsMax:
		return fmt.Errorf("a convolution over %d tokens; 1 to %d are possible", m.Taps, MixerTapsMax)
	case m.Kind == ShortConv && (m.Heads != 1 || m.ValueDim < 1 || m.KeyHeads != 0 || m.KeyDim != 0):
		return fmt.Errorf("a short convolution of shape %+v; it has one head and no keys", m)
	case m.Kind == ShortConv:
	case m.KeyHeads < 1 || m.Heads < 1 || m.Heads%m.KeyHeads != 0:
		return fmt.Errorf("linear attention with %d heads on %d key heads", m.Heads, m.KeyHeads)
	case min(m.KeyDim, m.ValueDim) < 1 || max(m.KeyDim, m.ValueDim) > MixerDimMax:
		return fmt.Errorf("linear attention with keys of %d and values of %d elements; 1 to %d are possible", m.KeyDim, m.ValueDim, MixerDimMax)
	}
	return nil
}

// mixerWeights checks weights or, with optional set, gradients.
func (c check) mixerWeights(w MixerWeights, m MixerShape, dt DType, optional bool) {
	channels, linear := m.Columns().Channels, m.Kind != ShortConv
	for _, x := range [...]struct {
		name   string
		t      Tensor
		n      int
		needed bool
	}{
		{"Conv", w.Conv, channels * m.Taps, true}, {"ConvBias", w.ConvBias, channels, !w.ConvBias.IsZero()},
		{"ALog", w.ALog, m.Heads, linear}, {"StepBias", w.StepBias, m.Heads, linear},
		{"Skip", w.Skip, m.Heads, m.Kind == Mamba2}, {"Norm", w.Norm, m.NormCols(), linear},
	} {
		switch {
		case !x.needed && !x.t.IsZero():
			c.fail("%s is %v; this kind of mixer has none", x.name, x.t)
		case x.needed && !(optional && x.t.IsZero()):
			c.tensor(x.name, x.t, dt, 1, x.n)
		}
	}
}

// mixer checks the operands that forward and backward share.
func (c check) mixer(a MixArgs) {
	if err := a.Shape.Validate(); err != nil {
		c.fail("%v", err)
	}
	c.float("In", a.In, a.In.Rows, a.Shape.Columns().In)
	if a.Shape.Kind != ShortConv {
		c.tensor("Raw", a.Raw, a.In.DT, a.In.Rows, a.Shape.Width())
	}
	c.mixerWeights(a.Weights, a.Shape, a.In.DT, false)
	c.docs(a.Docs, a.In.Rows)
}

// CheckMix checks the operands of Mix.
func CheckMix(a MixArgs) {
	c := check{"Mix"}
	c.mixer(a)
	c.tensor("Out", a.Out, a.In.DT, a.In.Rows, a.Shape.Width())
	if a.State.IsZero() {
		return
	}
	c.tensor("State", a.State, F32, 1, a.Shape.StateElems())
	if len(a.Docs.Host) != 2 {
		c.fail("a state belongs to one document, not to %d", len(a.Docs.Host)-1)
	}
}

// CheckMixGrad checks the operands of MixGrad.
func CheckMixGrad(a MixGradArgs) {
	c := check{"MixGrad"}
	c.mixer(a.MixArgs)
	c.tensor("DOut", a.DOut, a.In.DT, a.In.Rows, a.Shape.Width())
	c.tensor("DIn", a.DIn, a.In.DT, a.In.Rows, a.In.Cols)
	c.mixerWeights(a.Grads, a.Shape, F32, true)
	c.seq(a.In.Rows, a.Seq)
	if !a.State.IsZero() {
		c.fail("no gradient flows into a state")
	}
}

func (c check) gate(name string, y, x, gate Tensor) {
	c.float("x", x, x.Rows, x.Cols)
	c.tensor(name, y, x.DT, x.Rows, x.Cols)
	c.tensor("gate", gate, x.DT, x.Rows, gate.Cols)
	if gate.Cols < 1 || x.Cols%gate.Cols != 0 {
		c.fail("%d gates for %d columns", gate.Cols, x.Cols)
	}
}

// CheckGate checks the operands of Gate.
func CheckGate(y, x, gate Tensor) { check{"Gate"}.gate("y", y, x, gate) }

// CheckGateGrad checks the operands of GateGrad.
func CheckGateGrad(dx, dGate, dy, x, gate Tensor) {
	c := check{"GateGrad"}
	c.gate("dy", dy, x, gate)
	c.tensor("dx", dx, x.DT, x.Rows, x.Cols)
	c.tensor("dGate", dGate, x.DT, x.Rows, gate.Cols)
}

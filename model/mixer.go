package model

import (
	"math"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// A layer with a recurrent mixer has the two products of attention, and [device.Mixers] between them in place of attention.

var mixerKinds = [...]device.MixerKind{config.GatedDeltaNet: device.GatedDeltaNet, config.Mamba2: device.Mamba2, config.ShortConv: device.ShortConv}

func (m *Model) mixerShape(l config.Layer) device.MixerShape {
	x := l.Linear
	shape := device.MixerShape{Kind: mixerKinds[l.Mixer], Heads: x.Heads, KeyHeads: x.KeyHeads, KeyDim: x.KeyDim, ValueDim: x.ValueDim, Taps: x.Taps,
		Eps: m.cfg.NormEps, StepMin: float32(x.StepMin), StepMax: float32(x.StepMax)}
	if x.StepMax == 0 {
		shape.StepMax = math.MaxFloat32
	}
	return shape
}

// mixerVectors views the vectors of a layer's recurrent mixer, or their gradients, as far as the layout has them.
func (l layout) mixerVectors(flat []device.Tensor, bucket int) device.MixerWeights {
	of := func(r config.Role, bias bool) device.Tensor { return l.vector(flat, part{bucket, r, bias}, 0) }
	return device.MixerWeights{Conv: of(config.Conv, false), ConvBias: of(config.Conv, true), ALog: of(config.ALog, false),
		StepBias: of(config.StepBias, false), Skip: of(config.Skip, false), Norm: of(config.MixerNorm, false)}
}

// mixerSpecs lists what a layer keeps of its mixer, besides the first product and the result.
func (m *Model) mixerSpecs(l config.Layer, x *layerActs) (list []tensorSpec) {
	if l.Mixer == config.Attention {
		list = m.attentionSpecs(l, x)
	}
	if l.Gate != config.NoGate || l.Linear.KeyHeads > 0 {
		list = append(list, tensorSpec{&x.raw, m.opt.DType, m.rows(), l.MixerOutCols()})
	}
	return list
}

// mixerNeed is the size of the workspace that a layer's mixer needs.
func (m *Model) mixerNeed(l config.Layer, sh device.Shape) int64 {
	if l.Mixer == config.Attention {
		return m.attentionNeed(l, sh)
	}
	if l.Mixer == config.NoMixer {
		return 0
	}
	if sh.Mixer = m.mixerShape(l); m.opt.ForwardOnly {
		return m.dev.Need(device.OpMix, sh)
	}
	return max(m.dev.Need(device.OpMix, sh), m.dev.Need(device.OpMixGrad, sh))
}

func (m *Model) mixArgs(b batchView, i int, a layerActs) device.MixArgs {
	return device.MixArgs{Shape: m.mixerShape(m.layers[i]), Weights: m.weights.layers[i].mixer, Docs: b.docs, In: a.qkv, Raw: a.raw, Out: a.o}
}

// mix computes the result of a recurrent mixer from its first product. In a decoder, each document goes on from a state; they are
// all of one length then.
func (m *Model) mix(s device.Stream, b batchView, i int, a layerActs) {
	all := m.mixArgs(b, i, a)
	if b.states == nil {
		m.dev.Mix(s, all, m.ws)
		return
	}
	for doc, state := range b.states {
		one, lo, hi := all, int(b.docs.Host[doc]), int(b.docs.Host[doc+1])
		one.Docs = device.Docs{Cu: b.docs.Cu.ColRange(0, 2), Host: b.docs.Host[:2]}
		if one.In, one.Out = a.qkv.RowRange(lo, hi), a.o.RowRange(lo, hi); !a.raw.IsZero() {
			one.Raw = a.raw.RowRange(lo, hi)
		}
		off, end := m.stateOffset(i), m.stateOffset(i+1)
		one.State = device.Make(state.Slice(off, end-off), device.F32, 1, all.Shape.StateElems())
		m.dev.Mix(s, one, m.ws)
	}
}

// stateOffset is where a layer's part of a sequence's recurrent state begins. After the last layer it is the state's size.
func (m *Model) stateOffset(layer int) (bytes int64) {
	for _, l := range m.layers[:layer] {
		if l.Mixer.Recurrent() {
			bytes += (int64(m.mixerShape(l).StateElems())*4 + 63) &^ 63
		}
	}
	return bytes
}

// mixerBackward turns the gradient at the mixer's result, in x.q, into that at its first product, in x.dqkv.
func (m *Model) mixerBackward(s device.Stream, b batchView, i int, a layerActs, x scratch, g *layerGrads) {
	switch l := m.layers[i]; {
	case l.Mixer.Recurrent():
		m.dev.MixGrad(s, device.MixGradArgs{MixArgs: m.mixArgs(b, i, a), DOut: x.q, DIn: x.dqkv, Grads: g.mixer, Seq: m.opt.SeqLen}, m.ws)
	case l.Gate != config.NoGate:
		m.dev.GateGrad(s, x.q, gates(l, x.dqkv), x.q, a.raw, gates(l, a.qkv))
		a.o = a.raw
		m.attentionBackward(s, b, i, a, x, g)
		m.interleaveGates(s, l, x.dqkv, x.q)
	default:
		m.attentionBackward(s, b, i, a, x, g)
	}
}

// gatedAttention computes attention with a gate on its result, from the first product.
func (m *Model) gatedAttention(s device.Stream, b batchView, i int, a layerActs, attend func(o, q, k, v device.Tensor)) {
	m.separateGates(s, m.layers[i], a.qkv, a.o)
	q, k, v := m.heads(s, b, i, a)
	attend(a.raw, q, k, v)
	m.dev.Gate(s, a.o, a.raw, gates(m.layers[i], a.qkv))
}

// gates views the last columns of q | k | v | gates.
func gates(l config.Layer, t device.Tensor) device.Tensor {
	return t.ColRange(l.QueryCols()+2*l.KeyCols(), t.Cols)
}

// separateGates turns a product in which each head's gates follow its queries into q | k | v | gates. The weights keep the order
// of their files, for the sake of adapters and of quantized files. spare is [N, Q].
func (m *Model) separateGates(s device.Stream, l config.Layer, t, spare device.Tensor) {
	if l.Gate != config.QueryGate {
		return
	}
	q, kv, d := l.QueryCols(), l.KeyCols(), l.HeadDim
	for h := range l.Heads {
		m.dev.Cast(s, spare.ColRange(h*d, (h+1)*d), t.ColRange((2*h+1)*d, (2*h+2)*d))
		m.moveColumns(s, t, h*d, 2*h*d, d)
	}
	m.moveColumns(s, t, q, 2*q, kv)
	m.moveColumns(s, t, q+kv, 2*q+kv, kv)
	m.dev.Cast(s, gates(l, t), spare)
}

// interleaveGates undoes separateGates.
func (m *Model) interleaveGates(s device.Stream, l config.Layer, t, spare device.Tensor) {
	if l.Gate != config.QueryGate {
		return
	}
	q, kv, d := l.QueryCols(), l.KeyCols(), l.HeadDim
	m.dev.Cast(s, spare, gates(l, t))
	m.moveColumns(s, t, 2*q+kv, q+kv, kv)
	m.moveColumns(s, t, 2*q, q, kv)
	for h := l.Heads - 1; h >= 0; h-- {
		m.moveColumns(s, t, 2*h*d, h*d, d)
		m.dev.Cast(s, t.ColRange((2*h+1)*d, (2*h+2)*d), spare.ColRange(h*d, (h+1)*d))
	}
}

// moveColumns copies n columns of t to others that they do not overlap, or leaves them where they are.
func (m *Model) moveColumns(s device.Stream, t device.Tensor, to, from, n int) {
	if to != from {
		m.dev.Cast(s, t.ColRange(to, to+n), t.ColRange(from, from+n))
	}
}

//go:build cuda

package cuda

import "github.com/skein-ml/skein/device"

// bundleHeads is the most heads of one key head whose gradients of queries and keys a warp adds up.
const bundleHeads = 4

// mixerVectors are [device.MixerWeights] as kernels take them.
type mixerVectors struct{ conv, convBias, aLog, stepBias, skip, norm uintptr }

// mixerLayout is the workspace of a mixer; kernels/mixer.cu describes its parts.
type mixerLayout struct {
	x, gates, dx                                     mat
	dRaw, recalled, betaTerms, decayTerms, normTerms mat
	headTerms                                        mat
	kept                                             uintptr
}

// mix is the argument of all kernels of a mixer.
type mix struct {
	size                    uint64
	in, raw, out, dIn, dOut mat
	w, grads                mixerVectors
	state, cu               uintptr
	mixerLayout
	rows, seq                                                     int64
	docs, kind, heads, keyHeads, keyDim, valueDim, taps, channels int32
	convAt, q, k, v, gate, beta, step                             int32
	eps, stepMin, stepMax                                         float32
}

func bundlesOf(m device.MixerShape) int { return pieces(m.Heads/m.KeyHeads, bundleHeads) }

// mixerLayoutOf places the workspace at base, and returns its size.
func mixerLayoutOf(base uintptr, m device.MixerShape, rows int, backward bool) (l mixerLayout, bytes int64) {
	take := func(rows, cols int) mat {
		t := mat{base + uintptr(bytes), int64(cols)}
		bytes += int64(rows) * int64(cols) * 4
		return t
	}
	if m.Kind == device.ShortConv {
		if backward {
			l.dx = take(rows, m.Width())
		}
		return l, bytes
	}
	l.x, l.gates = take(rows, m.Columns().Channels), take(rows, 2*(m.Heads+m.KeyHeads))
	if !backward {
		return l, bytes
	}
	l.dx, l.headTerms = take(rows, m.Width()+bundlesOf(m)*2*m.KeyHeads*m.KeyDim), take(rows, 3*m.Heads)
	for _, t := range [...]*mat{&l.dRaw, &l.recalled, &l.betaTerms, &l.decayTerms, &l.normTerms} {
		*t = take(rows, m.Width())
	}
	l.kept = take(rows/device.MixerChunk, m.MatrixElems()).p
	return l, bytes
}

func mixerNeed(m device.MixerShape, rows int, backward bool) int64 {
	_, bytes := mixerLayoutOf(0, m, rows, backward)
	return bytes
}

func (d *Device) mixerVectors(w device.MixerWeights) mixerVectors {
	return mixerVectors{d.at(w.Conv.Buf), d.at(w.ConvBias.Buf), d.at(w.ALog.Buf), d.at(w.StepBias.Buf), d.at(w.Skip.Buf), d.at(w.Norm.Buf)}
}

func (d *Device) mixOf(op string, a device.MixArgs, ws device.Buf, backward bool) mix {
	m, c, rows := a.Shape, a.Shape.Columns(), a.In.Rows
	layout, _ := mixerLayoutOf(d.workspace(op, ws, mixerNeed(m, rows, backward)), m, rows, backward)
	return mix{in: d.mat(a.In), raw: d.mat(a.Raw), out: d.mat(a.Out), w: d.mixerVectors(a.Weights), state: d.at(a.State.Buf), cu: d.at(a.Docs.Cu.Buf),
		mixerLayout: layout, rows: int64(rows), docs: int32(len(a.Docs.Host) - 1), kind: int32(m.Kind), heads: int32(m.Heads), keyHeads: int32(m.KeyHeads),
		keyDim: int32(m.KeyDim), valueDim: int32(m.ValueDim), taps: int32(m.Taps), channels: int32(c.Channels),
		convAt: int32(c.Conv), q: int32(c.Q), k: int32(c.K), v: int32(c.V), gate: int32(c.Gate), beta: int32(c.Beta), step: int32(c.Step),
		eps: m.Eps, stepMin: m.StepMin, stepMax: m.StepMax}
}

// onWarps runs a kernel with n warps.
func (a mix) onWarps(s *stream, name string, n int) {
	launch(s, name, extent{pieces(n, rowsPerBlock), 1, 1}, extent{blockThreads, 1, 1}, 0, a)
}

// onChannels runs a kernel for each channel of so many rows.
func (a mix) onChannels(s *stream, name string, rows int) {
	grid, block := s.dev.over(rows, int(a.channels))
	launch(s, name, grid, block, 0, a)
}

// Mix is the operation of package device.
func (d *Device) Mix(s device.Stream, a device.MixArgs, ws device.Buf) {
	device.CheckMix(a)
	own, m, dt, rows := d.stream(s), a.Shape, a.In.DT, a.In.Rows
	args := d.mixOf("Mix", a, ws, false)
	if rows == 0 {
		return
	}
	args.onChannels(own, of("mix_convolve", dt), rows)
	if !a.State.IsZero() {
		args.onChannels(own, of("mix_history", dt), 1)
	}
	if m.Kind != device.ShortConv {
		args.onWarps(own, of("mix_prepare", dt), rows)
		args.onWarps(own, of("mix_scan", dt), int(args.docs)*m.Width())
		args.onWarps(own, of("mix_norm", dt), rows*m.Width()/m.NormSpan())
	}
}

// MixGrad is the operation of package device.
func (d *Device) MixGrad(s device.Stream, a device.MixGradArgs, ws device.Buf) {
	device.CheckMixGrad(a)
	own, m, dt, rows := d.stream(s), a.Shape, a.In.DT, a.In.Rows
	args := d.mixOf("MixGrad", a.MixArgs, ws, true)
	args.dIn, args.dOut, args.grads, args.seq = d.mat(a.DIn), d.mat(a.DOut), d.mixerVectors(a.Grads), int64(a.Seq)
	if rows == 0 {
		return
	}
	if m.Kind != device.ShortConv {
		args.onChannels(own, of("mix_convolve", dt), rows)
		args.onWarps(own, of("mix_prepare", dt), rows)
		args.onWarps(own, of("mix_norm_grad", dt), rows*m.Width()/m.NormSpan())
		args.onWarps(own, "mix_scan_grad", int(args.docs)*m.Width())
		args.onWarps(own, "mix_keys_grad", int(args.docs)*bundlesOf(m)*m.KeyHeads*m.KeyDim)
		args.onWarps(own, of("mix_prepare_grad", dt), rows)
	}
	args.onChannels(own, of("mix_activate_grad", dt), rows)
	args.onChannels(own, of("mix_convolve_grad", dt), rows)
	args.onChannels(own, of("mix_weights_grad", dt), m.Taps+5)
}

type outputGate struct {
	size                  uint64
	y, dGate, x, gate, dy mat
	rows, gates, width    int64
}

func (d *Device) outputGate(s device.Stream, y, dGate, x, gate, dy device.Tensor) {
	grid, block := d.over(gate.Rows, gate.Cols)
	launch(d.stream(s), of("output_gate", x.DT), grid, block, 0, outputGate{y: d.mat(y), dGate: d.mat(dGate), x: d.mat(x), gate: d.mat(gate), dy: d.mat(dy),
		rows: int64(x.Rows), gates: int64(gate.Cols), width: int64(x.Cols / gate.Cols)})
}

// Gate is the operation of package device.
func (d *Device) Gate(s device.Stream, y, x, gate device.Tensor) {
	device.CheckGate(y, x, gate)
	d.outputGate(s, y, device.Tensor{}, x, gate, device.Tensor{})
}

// GateGrad is the operation of package device.
func (d *Device) GateGrad(s device.Stream, dx, dGate, dy, x, gate device.Tensor) {
	device.CheckGateGrad(dx, dGate, dy, x, gate)
	d.outputGate(s, dx, dGate, x, gate, dy)
}

package devicetest

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
)

// mixerCase is a mixer with its documents.
type mixerCase struct {
	device.MixerShape
	biased bool
	docs   []int32
}

// mixerOf is a mixer whose steps are clamped at both ends, if it is a Mamba2.
func mixerOf(kind device.MixerKind, heads, keyHeads, keyDim, valueDim, taps int) device.MixerShape {
	return device.MixerShape{Kind: kind, Heads: heads, KeyHeads: keyHeads, KeyDim: keyDim, ValueDim: valueDim, Taps: taps, Eps: 1e-2, StepMin: 0.1, StepMax: 1.5}
}

// smallMixers has one mixer of each kind. Their heads are so few and narrow that an emulated device runs them on many rows.
var smallMixers = []device.MixerShape{mixerOf(device.GatedDeltaNet, 2, 1, 5, 3, 4), mixerOf(device.Mamba2, 5, 1, 3, 2, 4), mixerOf(device.ShortConv, 1, 0, 0, 19, 3)}

var mixerCases = []mixerCase{
	{mixerOf(device.GatedDeltaNet, 4, 2, 7, 5, 4), false, []int32{0, 3, 3, 137, 138}},
	{mixerOf(device.GatedDeltaNet, 1, 1, 1, 2, 1), false, []int32{0, 1}},
	{mixerOf(device.GatedDeltaNet, 1, 1, 70, 81, 2), true, []int32{0, 9}},
	{mixerOf(device.GatedDeltaNet, 5, 1, 3, 2, 4), false, []int32{0, 64, 129, 257}},
	{mixerOf(device.GatedDeltaNet, 1, 1, 256, 3, 4), false, []int32{0, 5}},
	{mixerOf(device.Mamba2, 10, 2, 3, 4, 4), true, []int32{0, 2, 135}},
	{mixerOf(device.Mamba2, 2, 2, 2, 256, 3), false, []int32{0, 4}},
	{mixerOf(device.Mamba2, 1, 1, 3, 2, 4), true, []int32{0, 500, 600}},
	{mixerOf(device.ShortConv, 1, 0, 0, 1, 1), false, []int32{0, 2}},
	{mixerOf(device.ShortConv, 1, 0, 0, 150, 3), false, []int32{0, 1, 40}},
	{mixerOf(device.ShortConv, 1, 0, 0, 17, device.MixerTapsMax), true, []int32{0, 7, 530, 600}},
}

func (c mixerCase) rows() int { return int(c.docs[len(c.docs)-1]) }

// mixerOperands are the inputs of a mixer and its backward.
type mixerOperands struct {
	in, dOut mat
	w        [mixerVectors]mat
}

// operands draws inputs. The first head keeps its state over several chunks, and the others over fewer and fewer tokens.
func (c mixerCase) operands(draw func(rows, cols int) mat, dt device.DType) (o mixerOperands) {
	cols := c.Columns()
	o.in, o.dOut, o.w[convWeight] = draw(c.rows(), cols.In), draw(c.rows(), c.Width()), scaled(draw(1, cols.Channels*c.Taps), 0.5)
	if c.biased {
		o.w[convBias] = draw(1, cols.Channels)
	}
	if c.Kind != device.ShortConv {
		o.w[aLog], o.w[stepBias], o.w[normWeight] = newMat(1, c.Heads), scaled(draw(1, c.Heads), 0.5), draw(1, c.NormCols())
		for h := range c.Heads {
			o.w[aLog].v[h] = float64(h%4*3)/2 - 3
		}
	}
	if c.Kind == device.Mamba2 {
		o.w[skipWeight] = draw(1, c.Heads)
	}
	for _, m := range append(o.w[:], o.in, o.dOut) {
		roundMat(m, dt)
	}
	return o
}

func vectorsOf(w *device.MixerWeights) [mixerVectors]*device.Tensor {
	return [...]*device.Tensor{&w.Conv, &w.ConvBias, &w.ALog, &w.StepBias, &w.Skip, &w.Norm}
}

// place uploads the operands. Gradients begin with the values of their weights.
func (c mixerCase) place(r *rig, dt device.DType, o mixerOperands) (a device.MixGradArgs) {
	n := c.rows()
	a.Shape, a.Docs, a.Seq = c.MixerShape, device.Docs{Cu: r.ints(c.docs), Host: c.docs}, n
	a.In, a.DOut, a.Out, a.DIn = r.in(dt, o.in), r.in(dt, o.dOut), r.out(dt, n, c.Width()), r.out(dt, n, o.in.cols)
	if c.Kind != device.ShortConv {
		a.Raw = r.out(dt, n, c.Width())
	}
	for i, w := range o.w {
		if w.v != nil {
			*vectorsOf(&a.Weights)[i], *vectorsOf(&a.Grads)[i] = r.in(dt, w), r.in(device.F32, w)
		}
	}
	return a
}

// mixerCall returns a function that runs forward and backward on rows [lo, hi), which are whole documents.
func mixerCall(r *rig, all device.MixGradArgs, lo, hi int) func() {
	a := mixerRows(r, all, lo, hi)
	shape := device.Shape{Rows: hi - lo, Seq: a.Seq, DT: a.In.DT, Mixer: a.Shape}
	forward, backward := r.workspace(device.OpMix, shape), r.workspace(device.OpMixGrad, shape)
	return func() {
		r.d.Mix(r.s, a.MixArgs, forward)
		r.d.MixGrad(r.s, a, backward)
	}
}

// mixerRows views rows [lo, hi) of the operands.
func mixerRows(r *rig, a device.MixGradArgs, lo, hi int) device.MixGradArgs {
	for _, t := range []*device.Tensor{&a.In, &a.Raw, &a.Out, &a.DIn, &a.DOut} {
		if !t.IsZero() {
			*t = t.RowRange(lo, hi)
		}
	}
	docs := []int32{0}
	for _, first := range a.Docs.Host {
		if int(first) > lo && int(first) < hi {
			docs = append(docs, first-int32(lo))
		}
	}
	docs = append(docs, int32(hi-lo))
	a.Docs = device.Docs{Cu: r.ints(docs), Host: docs}
	return a
}

// mixerOutputs lists what forward and backward write: those with a row for each token, and then gradients of weights.
func mixerOutputs(a device.MixGradArgs, weights bool) []device.Tensor {
	list := []device.Tensor{a.Out, a.Raw, a.DIn}
	for _, g := range vectorsOf(&a.Grads) {
		if weights {
			list = append(list, *g)
		}
	}
	return slices.DeleteFunc(list, device.Tensor.IsZero)
}

func mixerTrials() (all []trial) {
	for _, dt := range bothTypes {
		for _, c := range mixerCases {
			name := title("Mix", dt, "kind %d %d over %d heads %dx%d taps %d docs %v", c.Kind, c.Heads, c.KeyHeads, c.KeyDim, c.ValueDim, c.Taps, c.docs)
			all = append(all, trial{name, func(r *rig) (func(), []result) { return c.trial(r, newSource(name), dt) }})
		}
		for _, sh := range [][3]int{{5, 36, 3}, {1, 1, 1}, {3, 1100, 1100}, {40, 70, 70}, {2, 2060, 1030}} { // rows, columns, gates
			name := title("Gate", dt, "%dx%d by %d", sh[0], sh[1], sh[2])
			all = append(all, trial{name, func(r *rig) (func(), []result) { return gateCall(r, newSource(name), dt, sh) }})
		}
	}
	return all
}

func (c mixerCase) trial(r *rig, s source, dt device.DType) (func(), []result) {
	o := c.operands(s.normal, dt)
	want := memo(s.name, func() mixed { return mixModel(c.MixerShape, c.docs, o.in, o.w, o.dOut) })
	a := c.place(r, dt, o)
	r.slack = 7 // a decay is rounded once and applied at every token: the worst case errs by 1.6e-5
	results := []result{{"Out", a.Out, want.out, dt, false}, {"DIn", a.DIn, want.dIn, dt, false}}
	if c.Kind != device.ShortConv {
		results = append(results, result{"Raw", a.Raw, want.raw, dt, false})
	}
	for i, g := range vectorsOf(&a.Grads) {
		if !g.IsZero() {
			results = append(results, result{fmt.Sprint("gradient of vector ", i), *g, want.grads[i].plus(o.w[i]), dt, false})
		}
	}
	return mixerCall(r, a, 0, c.rows()), results
}

func gateCall(r *rig, s source, dt device.DType, sh [3]int) (func(), []result) {
	rows, cols, width := sh[0], sh[1], sh[1]/sh[2]
	x, dy, gate := roundMat(s.normal(rows, cols), dt), roundMat(s.normal(rows, cols), dt), roundMat(s.normal(rows, sh[2]), dt)
	want, wantDX, wantGate := newMat(rows, cols), newMat(rows, cols), newMat(rows, sh[2])
	for i := range x.v {
		share := 1 / (1 + math.Exp(-gate.v[i/width]))
		want.v[i], wantDX.v[i] = x.v[i]*share, dy.v[i]*share
		wantGate.v[i/width] += dy.v[i] * x.v[i] * share * (1 - share)
	}
	xt, dyt, gt, y, dGate := r.in(dt, x), r.in(dt, dy), r.in(dt, gate), r.out(dt, rows, cols), r.out(dt, rows, sh[2])
	return func() {
		r.d.Gate(r.s, y, xt, gt)
		r.d.GateGrad(r.s, dyt, dGate, dyt, xt, gt)
	}, []result{{"y", y, want, dt, false}, {"dx", dyt, wantDX, dt, false}, {"dGate", dGate, wantGate, dt, false}}
}

// runMixers compares mixers with themselves, bit for bit, and with a state with the model.
func runMixers(t *testing.T, d device.Device, dt device.DType) {
	for _, shape := range smallMixers {
		s := newSource(fmt.Sprint("mixers ", dt, shape.Kind))
		t.Run(fmt.Sprint("Batches ", shape.Kind), func(t *testing.T) {
			const seq = 75
			c := mixerCase{shape, true, []int32{0, 4, seq, 2 * seq, 2*seq + 70, 3 * seq}}
			o := c.operands(s.normal, dt)
			checkParts(t, d, 3, []int{0, 1, 3}, func(r *rig) parts {
				a := c.place(r, dt, o)
				a.Seq = seq
				return parts{"Mix", mixerOutputs(a, true), func(lo, hi int) { mixerCall(r, a, lo*seq, hi*seq)() }}
			})
		})
		t.Run(fmt.Sprint("Documents ", shape.Kind), func(t *testing.T) { runMixerDocuments(t, d, dt, shape, s) })
		t.Run(fmt.Sprint("State ", shape.Kind), func(t *testing.T) { runMixerState(t, d, dt, shape, s) })
	}
}

// runMixerDocuments: a document has the same bits alone, and between documents of NaN.
func runMixerDocuments(t *testing.T, d device.Device, dt device.DType, shape device.MixerShape, s source) {
	const lo, hi = 7, 77
	c := mixerCase{shape, true, []int32{0, lo, hi, hi + 3}}
	o := c.operands(s.normal, dt)
	for _, m := range []mat{o.in.slice(0, lo), o.in.slice(hi, hi+3), o.dOut.slice(0, lo), o.dOut.slice(hi, hi+3)} {
		for i := range m.v {
			m.v[i] = math.NaN()
		}
	}
	var alone [][]byte
	for _, rows := range [][2]int{{lo, hi}, {0, c.rows()}} {
		r := newRig(t, d, layouts[0])
		a := c.place(r, dt, o)
		a.Seq, a.Grads = rows[1]-rows[0], device.MixerWeights{}
		mixerCall(r, a, rows[0], rows[1])()
		for i, out := range mixerOutputs(a, false) {
			size := out.Cols * int(dt.Size())
			if bits := r.raw(out)[lo*size : hi*size]; len(alone) <= i {
				alone = append(alone, bits)
			} else if !bytes.Equal(bits, alone[i]) {
				t.Errorf("output %d of a document depends on its neighbours", i)
			}
		}
		r.close()
	}
}

// runMixerState: a document that is cut at whole chunks has the bits of one call, and token by token nearly its values.
func runMixerState(t *testing.T, d device.Device, dt device.DType, shape device.MixerShape, s source) {
	const n = 2*device.MixerChunk + 6
	c := mixerCase{shape, true, []int32{0, n}}
	o := c.operands(s.normal, dt)
	run := func(cuts ...int) []byte {
		r := newRig(t, d, layouts[0])
		defer r.close()
		a := c.place(r, dt, o)
		if len(cuts) > 2 {
			a.State = r.in(device.F32, newMat(1, shape.StateElems()))
		}
		for i := range len(cuts) - 1 {
			r.d.Mix(r.s, mixerRows(r, a, cuts[i], cuts[i+1]).MixArgs, r.workspace(device.OpMix, device.Shape{Rows: n, Seq: n, DT: dt, Mixer: shape}))
		}
		return r.raw(a.Out)
	}
	whole := run(0, n)
	if !bytes.Equal(run(0, device.MixerChunk, 2*device.MixerChunk, n), whole) {
		t.Error("a document that is cut at whole chunks has other bits")
	}
	want := result{name: "Out, token by token", want: mat{n, shape.Width(), decode(dt, whole)}, dt: dt}
	compare(t, want, decode(dt, run(0, 1, 2, n-4, n-3, n-2, n-1, n)), Tolerance{F32: 1e-5, BF16: 1e-2})
}

// MixerDigest is Digest for mixers and the gate on attention's output.
func MixerDigest(t *testing.T, d device.Device) string {
	return digestOf(t, d, func(r *rig, dt device.DType) (outs []device.Tensor) {
		rng := rand.New(rand.NewPCG(11, 12))
		draw := func(rows, cols int) mat { return dyadic(rng, rows, cols) }
		for _, shape := range []device.MixerShape{mixerOf(device.GatedDeltaNet, 4, 2, 20, 70, 4), mixerOf(device.Mamba2, 6, 1, 20, 9, 4), smallMixers[2]} {
			c := mixerCase{shape, true, []int32{0, 77, 530}}
			a := c.place(r, dt, c.operands(draw, dt))
			mixerCall(r, a, 0, c.rows())()
			outs = append(outs, mixerOutputs(a, true)...)
		}
		x, gate, y, dGate := r.in(dt, draw(3, 40)), r.in(dt, draw(3, 2)), r.out(dt, 3, 40), r.out(dt, 3, 2)
		r.d.Gate(r.s, y, x, gate)
		r.d.GateGrad(r.s, y, dGate, y, x, gate)
		return append(outs, y, dGate)
	})
}

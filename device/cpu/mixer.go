package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// A mixer is computed in stages, each of which is one task of the pool:
//
//	forward    convolve → scan → norm
//	backward   convolve → normGrad → scanGrad → convolveGrad → sums of the heads' and the norm's gradients
//
// All paths run the same code, and differ only in the operations on small matrices.

// bundleHeads is the most heads of one key head that a piece of the backward computes. They add up their gradients of
// queries and keys, which makes the workspace so many times smaller.
const bundleHeads = 4

// mixerVectors are [device.MixerWeights] in the host's memory.
type mixerVectors struct{ conv, convBias, aLog, stepBias, skip, norm kernel.Matrix }

// mixer is the task of Mix and MixGrad.
type mixer struct {
	smallOps
	device.MixerShape
	cols  device.MixerColumns
	stage func(m *mixer, piece int, scratch carver)

	docs                    []int32
	rows, seq               int
	w, grads                mixerVectors
	in, raw, out, dIn, dOut kernel.Matrix
	state                   unsafe.Pointer
	mixerSpace
}

// mixerSpace is the workspace of a mixer.
type mixerSpace struct {
	x kernel.Matrix // [rows, Channels] the convolution's result
	// dx is the gradient at x. Its values hold the gradient at Raw first. After its channels come further gradients of all
	// queries and keys, one for each bundle of a key head but the first.
	dx     kernel.Matrix
	terms  kernel.Matrix // [rows, 3·Heads + NormCols] what each token adds to the gradients of ALog, StepBias, Skip and Norm
	states kernel.Matrix // [rows/MixerChunk·bundles, KeyDim·ValueDim] S between the chunks, of the head that a piece is at

	scratch     unsafe.Pointer // of the first worker
	scratchSize int
}

// bundlesOf is the number of bundles that the heads of one key head make.
func bundlesOf(m device.MixerShape) int { return pieces(m.Heads/m.KeyHeads, bundleHeads) }

func newMixerSpace(c *carver, m device.MixerShape, rows, workers int, backward bool) (s mixerSpace) {
	var conv, scan, norm carver
	newConvTiles(&conv, m)
	if m.Kind != device.ShortConv {
		newChunk(&scan, m)
		newNormRows(&norm, m)
		s.x = c.matrix(rows, m.Columns().Channels)
	}
	if m.Kind != device.ShortConv && backward {
		newChunkGrads(&scan, m)
		s.dx = c.matrix(rows, m.Width()+bundlesOf(m)*2*m.KeyHeads*m.KeyDim)
		s.terms = c.matrix(rows, 3*m.Heads+m.NormCols())
		s.states = c.matrix(rows/device.MixerChunk*m.KeyHeads*bundlesOf(m), m.KeyDim*m.ValueDim)
	}
	s.scratchSize = max(conv.used, scan.used, norm.used)
	s.scratch = c.take(workers * s.scratchSize / 4)
	return s
}

func (d *Device) mixerNeed(op device.Op, sh device.Shape) int64 {
	var c carver
	newMixerSpace(&c, sh.Mixer, sh.Rows, d.pool.Workers(), op == device.OpMixGrad)
	return int64(c.used) + 64
}

func (d *Device) mixerVectors(w device.MixerWeights) mixerVectors {
	return mixerVectors{d.matrix(w.Conv), d.matrix(w.ConvBias), d.matrix(w.ALog), d.matrix(w.StepBias), d.matrix(w.Skip), d.matrix(w.Norm)}
}

// newMixer returns the task with the operands of the forward.
func (d *Device) newMixer(name string, op device.Op, a device.MixArgs, ws device.Buf) mixer {
	mem := kernel.Aligned(d.workspace(name, ws, d.mixerNeed(op, device.Shape{Rows: a.In.Rows, Mixer: a.Shape})))
	c := carver{base: unsafe.Pointer(unsafe.SliceData(mem))}
	return mixer{smallOps: smallOps{&d.kernels}, MixerShape: a.Shape, cols: a.Shape.Columns(), docs: a.Docs.Host, rows: a.In.Rows,
		w: d.mixerVectors(a.Weights), in: d.matrix(a.In), raw: d.matrix(a.Raw), out: d.matrix(a.Out), state: d.ptr(a.State),
		mixerSpace: newMixerSpace(&c, a.Shape, a.In.Rows, d.pool.Workers(), op == device.OpMixGrad)}
}

func (m *mixer) Piece(i, worker int) {
	m.stage(m, i, carver{base: unsafe.Add(m.scratch, worker*m.scratchSize)})
}

func (m *mixer) run(p kernel.Pool, n int, stage func(m *mixer, piece int, scratch carver)) {
	m.stage = stage
	p.Run(n, m)
}

// Mix computes linear attention or a short convolution.
func (d *Device) Mix(s device.Stream, a device.MixArgs, ws device.Buf) {
	device.CheckMix(a)
	d.apart("Mix", a.Out, a.In, a.Raw, a.State)
	d.apart("Mix", a.Raw, a.In, a.State)
	task := d.newMixer("Mix", device.OpMix, a, ws)
	if a.In.Rows == 0 {
		return
	}
	if st := d.begin(s); st != nil {
		defer st.end()
		m := &d.jobs.mixer
		*m = task
		m.run(d.pool, m.convPieces(), (*mixer).convolve)
		if m.Kind != device.ShortConv {
			m.run(d.pool, (len(m.docs)-1)*m.Heads, (*mixer).scan)
			m.run(d.pool, pieces(m.rows, normPieceRows), (*mixer).norm)
		}
	}
}

// MixGrad is the backward of Mix.
func (d *Device) MixGrad(s device.Stream, a device.MixGradArgs, ws device.Buf) {
	device.CheckMixGrad(a)
	d.apart("MixGrad", a.DIn, a.In, a.Raw, a.DOut)
	task := d.newMixer("MixGrad", device.OpMixGrad, a.MixArgs, ws)
	task.dIn, task.dOut, task.grads, task.seq = d.matrix(a.DIn), d.matrix(a.DOut), d.mixerVectors(a.Grads), a.Seq
	if a.In.Rows == 0 {
		return
	}
	if st := d.begin(s); st != nil {
		defer st.end()
		m := &d.jobs.mixer
		*m = task
		if m.Kind != device.ShortConv {
			m.run(d.pool, m.convPieces(), (*mixer).convolve)
			m.run(d.pool, pieces(m.rows, normPieceRows), (*mixer).normGrad)
			m.run(d.pool, (len(m.docs)-1)*m.KeyHeads*bundlesOf(m.MixerShape), (*mixer).scanGrad)
			d.sumTerms(m)
		}
		m.run(d.pool, pieces(m.cols.Channels, convCols), (*mixer).convolveGrad)
	}
}

// sumTerms adds the tokens' terms to the gradients of the heads' vectors and of the norm.
func (d *Device) sumTerms(m *mixer) {
	for i, g := range [...]kernel.Matrix{m.grads.aLog, m.grads.stepBias, m.grads.skip, m.grads.norm} {
		if g.P != nil {
			d.jobs.columnSum.a = kernel.ColumnSum{DB: g.P, DY: unsafe.Add(m.terms.P, i*m.Heads*4), Rows: m.rows, LdDY: m.terms.Ld, Seq: m.seq, Columns: g.Cols}
			d.jobs.columnSum.run(d.pool, d.kernels.ColumnSum[device.F32], g.Cols, min(m.rows, device.BlockRows))
		}
	}
}

// elementOf reads one element of a matrix of either type.
func elementOf(m kernel.Matrix, row, col int) float32 { return at(m.P, m.DT, row*m.Ld+col, 1).get(0) }

func setElement(m kernel.Matrix, row, col int, x float32) { at(m.P, m.DT, row*m.Ld+col, 1).set(0, x) }

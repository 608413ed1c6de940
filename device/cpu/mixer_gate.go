package cpu

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// normPieceRows is the number of rows in a piece of a mixer's norm.
const normPieceRows = 16

// normRows is the scratch of the gated norm of linear attention for one token. The columns that are normed together are a row
// of each matrix.
type normRows struct {
	gate, slope small // silu(z) and its derivative
	u           small // the normed input
	du, product small
	rstd, dots  small // a number for each row
}

func newNormRows(c *carver, m device.MixerShape) normRows {
	cols := m.NormSpan()
	rows := m.Width() / cols
	return normRows{gate: c.small(rows, cols), slope: c.small(rows, cols), u: c.small(rows, cols), du: c.small(rows, cols),
		product: c.small(rows, cols), rstd: c.small(rows, 1), dots: c.small(rows, 1)}
}

// of views the columns of a token from col on as the scratch has them.
func (t *normRows) of(m kernel.Matrix, row, col int) small {
	return kernel.SmallOf(m, row, col, 1, 0).Shaped(int(t.u.Rows), int(t.u.Cols))
}

func (m *mixer) normWeight(t *normRows) small {
	if m.Kind == device.GatedDeltaNet {
		return t.of(m.w.norm, 0, 0).Repeated()
	}
	return t.of(m.w.norm, 0, 0)
}

// normalize computes gate, rstd and u of a token, and the gate's slope unless that is none.
func (m *mixer) normalize(t *normRows, row int, slope small) {
	m.SmallGate(t.gate, slope, t.of(m.in, row, m.cols.Gate), true)
	u := t.of(m.raw, row, 0)
	if m.Kind == device.Mamba2 {
		m.times(t.u, u, t.gate)
		u = t.u
	}
	m.SmallDots(t.rstd, u, u)
	for i, squares := range t.rstd.Column() {
		t.rstd.Column()[i] = 1 / sqrtf(squares/float32(u.Cols)+m.Eps)
	}
	m.times(t.u, u, t.rstd)
}

// norm computes Out from Raw for some tokens.
func (m *mixer) norm(piece int, scratch carver) {
	t := newNormRows(&scratch, m.MixerShape)
	for row := piece * normPieceRows; row < min((piece+1)*normPieceRows, m.rows); row++ {
		m.normalize(&t, row, small{})
		if m.Kind == device.GatedDeltaNet {
			m.times(t.u, t.u, t.gate)
		}
		m.times(t.of(m.out, row, 0), t.u, m.normWeight(&t))
	}
}

// normGrad computes the gradients at Raw and z for some tokens, and their terms of the gradient of the norm's weight.
func (m *mixer) normGrad(piece int, scratch carver) {
	t := newNormRows(&scratch, m.MixerShape)
	w := m.normWeight(&t)
	for row := piece * normPieceRows; row < min((piece+1)*normPieceRows, m.rows); row++ {
		m.normalize(&t, row, t.slope)
		dy, dz, dRaw := t.of(m.dOut, row, 0), t.of(m.dIn, row, m.cols.Gate), t.of(m.dx, row, m.cols.V)
		terms := t.of(m.terms, row, 3*m.Heads)
		m.times(t.du, dy, w)
		if m.Kind == device.GatedDeltaNet {
			m.times(t.product, t.du, t.u)
			m.times(dz, t.product, t.slope)
			m.times(t.du, t.du, t.gate)
			m.times(t.product, dy, t.gate)
			clear(terms.Row(0))
			m.sumRows(terms, t.product, t.u)
		} else {
			m.times(terms, dy, t.u)
		}
		m.SmallDots(t.dots, t.du, t.u)
		for i, along := range t.dots.Column() {
			t.dots.Column()[i] = -along / float32(t.u.Cols)
		}
		m.plusTimes(t.du, t.u, t.dots)
		if m.Kind == device.GatedDeltaNet {
			m.times(dRaw, t.du, t.rstd)
			continue
		}
		m.times(t.du, t.du, t.rstd)
		m.times(dRaw, t.du, t.gate)
		m.times(t.du, t.du, t.of(m.raw, row, 0))
		m.times(dz, t.du, t.slope)
	}
}

// gatesMax is the number of a row's gates that are computed at a time.
const gatesMax = 1024

// outputGate is the task of Gate and, with dy, of GateGrad, in which y is dx.
type outputGate struct {
	d                     *Device
	y, x, gate, dy, dGate kernel.Matrix
	step                  int
}

// Gate: y = x·σ(gate).
func (d *Device) Gate(s device.Stream, y, x, gate device.Tensor) {
	device.CheckGate(y, x, gate)
	d.apart("Gate", y, x, gate)
	d.runGate(s, outputGate{y: d.matrix(y), x: d.matrix(x), gate: d.matrix(gate)})
}

// GateGrad is the backward of Gate.
func (d *Device) GateGrad(s device.Stream, dx, dGate, dy, x, gate device.Tensor) {
	device.CheckGateGrad(dx, dGate, dy, x, gate)
	d.sameOrApart("GateGrad", dx, dy)
	d.apart("GateGrad", dx, x, gate)
	d.apart("GateGrad", dGate, dx, dy, x, gate)
	d.runGate(s, outputGate{y: d.matrix(dx), x: d.matrix(x), gate: d.matrix(gate), dy: d.matrix(dy), dGate: d.matrix(dGate)})
}

func (d *Device) runGate(s device.Stream, t outputGate) {
	if st := d.begin(s); st != nil {
		defer st.end()
		t.d, t.step = d, max(1, pieceElements/max(1, t.x.Cols))
		d.jobs.gate = t
		d.pool.Run(pieces(t.x.Rows, t.step), &d.jobs.gate)
	}
}

func (t *outputGate) Piece(i, worker int) {
	o, c := smallOps{&t.d.kernels}, carver{base: t.d.scratchOf(worker)}
	share, slope, sums := c.small(1, gatesMax), c.small(1, gatesMax), c.small(1, gatesMax)
	width := t.x.Cols / t.gate.Cols
	for row := i * t.step; row < min((i+1)*t.step, t.x.Rows); row++ {
		for col := 0; col < t.gate.Cols; col += gatesMax {
			n := min(gatesMax, t.gate.Cols-col)
			rows, cols, factors := 1, n, n // a gate for each column, or one for each row of this shape
			if width > 1 {
				rows, cols, factors = n, width, 1
			}
			of := func(m kernel.Matrix) small { return kernel.SmallOf(m, row, col*width, 1, 0).Shaped(rows, cols) }
			o.SmallGate(share.Shaped(1, n), slope, kernel.SmallOf(t.gate, row, col, 1, n), false)
			if t.dy.P == nil {
				o.times(of(t.y), of(t.x), share.Shaped(rows, factors))
				continue
			}
			if width > 1 {
				o.SmallDots(sums.Shaped(n, 1), of(t.dy), of(t.x))
			} else {
				o.times(sums.Shaped(1, n), of(t.dy), of(t.x))
			}
			o.times(kernel.SmallOf(t.dGate, row, col, 1, n), sums, slope)
			o.times(of(t.y), of(t.dy), share.Shaped(rows, factors))
		}
	}
}

package cpu

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// rowwise has the operands of the operations that are plain Go on every path, because they take little of a step: sinks,
// activations with parameters, and the biases of experts.
type rowwise struct {
	y, x, dy  kernel.Matrix
	p         kernel.Matrix // parameters
	dp        kernel.Matrix // their gradients, or each row's part of them
	lse       kernel.Matrix
	clamp     device.Clamp
	of, cut   []int32   // Rows and Starts of a routing
	shares    []float32 // nil: none
	dShares   []float32
	seq, wide int // rows of a sequence; pieces across the columns
}

// runRowwise runs f over [0, n); cost is about how many elements an index stands for.
func (d *Device) runRowwise(s device.Stream, a rowwise, f func(a *rowwise, lo, hi int), n, cost int) {
	st := d.begin(s)
	if st == nil {
		return
	}
	defer st.end()
	if a.cut != nil {
		checkStarts("BiasEach", a.cut, a.y.Rows)
	}
	d.jobs.rowwise.a = a
	d.jobs.rowwise.run(d.pool, f, n, cost)
}

// rowAt views row r of m.
func rowAt(m kernel.Matrix, r int) vec { return at(m.P, m.DT, r*m.Ld, m.Cols) }

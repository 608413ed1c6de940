package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device/cpu/kernel"
)

// pieceElements is the approximate number of elements in a piece of an elementwise operation: ten microseconds of
// work or more, so that the time to wake up a thread does not matter.
const pieceElements = 1 << 15

// jobs are the tasks of all operations. They are kept in the device so that operations allocate nothing.
type jobs struct {
	rmsNorm       normHeads
	rmsNormGrad   normGrad[kernel.RMSNormGrad]
	layerNorm     ranges[kernel.LayerNorm]
	layerNormGrad normGrad[kernel.LayerNormGrad]
	rope          ranges[kernel.Rope]
	glu           ranges[kernel.GLU]
	gluGrad       ranges[kernel.GLUGrad]
	elements      elements
	fill          fill
	thin          []kernel.Thin
	low           []kernel.Low
	lowParts      []kernel.LowPart
	grads         []kernel.Grad
	packs         []kernel.WeightRows
	encode        ranges[encode]
	coded         coded
	columns       columns
	scaled        ranges[kernel.ScaleColumns]
	scaledGrad    ranges[kernel.ScaleColumnsGrad]
	dropout       dropout
	rowwise       ranges[rowwise]

	attention attend
	grad      attendGrad
	delta     ranges[kernel.AttentionGrad]
	paged     attendPaged
	mixer     mixer
	gate      outputGate

	route     route
	routeGrad routeGrad
	shares    shares
	sumSlots  sumSlots

	embed        embed
	embedGrad    embedGrad
	crossEntropy ranges[kernel.CrossEntropy]
	weightedRows weightedRows
	headBlocks   []int
	columnSum    ranges[kernel.ColumnSum]

	sqNorm     sqNorm
	adamW      ranges[kernel.AdamW]
	update     update
	addRows    addRows
	dequantize dequantize
	roundFP8   roundFP8
}

// ranges is a task that cuts [0, n) into ranges of step and calls f for each.
type ranges[A any] struct {
	a       A
	f       func(a *A, lo, hi int)
	n, step int
}

func (t *ranges[A]) Piece(i, _ int) {
	lo := i * t.step
	t.f(&t.a, lo, min(lo+t.step, t.n))
}

// run runs f over [0, n); cost is about how many elements an index stands for.
func (t *ranges[A]) run(p kernel.Pool, f func(a *A, lo, hi int), n, cost int) {
	t.f, t.n = f, n
	t.step = max(1, pieceElements/max(1, cost))
	p.Run(pieces(n, t.step), t)
}

func pieces(n, step int) int { return (n + step - 1) / step }

// evenly returns the size of pieces, at most step, of which all workers get the same number.
func (d *Device) evenly(n, step int) int {
	workers := d.pool.Workers()
	return max(1, pieces(n, workers*pieces(pieces(n, step), workers)))
}

// scratchOf is the scratch memory of a worker.
func (d *Device) scratchOf(worker int) unsafe.Pointer {
	return unsafe.Add(unsafe.Pointer(unsafe.SliceData(d.scratch.used)), int64(worker)*d.kernels.Scratch)
}

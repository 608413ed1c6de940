package gemm

import (
	"unsafe"

	"github.com/skein-ml/skein/device/cpu/native"
)

// A product x·Wᵀ of at most fewRows rows, as generation has them, waits for its weight to come from memory. It has kernels and a
// cut of its own, which keep the weight streaming and change no bit.

// fewKernel names a kernel that takes few rows through all slices of a panel in one call.
type fewKernel int

const (
	bySlices    fewKernel = iota // none
	byWeightRow                  // GemmFew, which transposes a bf16 weight's rows as it goes
	byDotRow                     // GemmDotRow, for one row that is not packed
)

// laneBlocks is the most pieces in a lane.
const laneBlocks = 8

// setFew chooses the kernel and the cut of x·Wᵀ if x has few rows. Kernels prefetch the panel after theirs, which only helps if
// the same core goes on with it. So the panels are cut into one contiguous lane for each worker, and a worker helps in other
// lanes when its own is done.
func (t *task) setFew(workers int) {
	c := &t.cut
	if c.m > fewRows || c.groups > 1 {
		return
	}
	switch e := t.engine.(type) {
	case vector:
		if e.bf16 && t.k%16 == 0 && (e.set == native.AVX2 || c.m <= 4) {
			t.few = byWeightRow
		}
	case dots:
		if !e.high && t.k%32 == 0 && t.rightLd == 0 && c.m == 1 {
			t.few = byDotRow
		}
	default:
		return
	}
	_, terms, _ := c.g.chunk(t.k)
	if workers > 1 && workers <= panels(c.n) && (terms >= t.k || t.few == byDotRow) {
		c.lanes = workers
		c.blocks = workers * min(laneBlocks, panels(c.n)/workers)
	}
}

// takeInLane gives the piece its panels. again tells whether the worker has packed the left operand already.
func (p *piece) takeInLane(worker int) (again bool) {
	c := &p.cut
	each := c.blocks / c.lanes
	lane, block, again := p.turns.take(worker, each)
	block += lane * each
	p.rows, p.j0, p.j1 = c.m, block*panels(c.n)/c.blocks, (block+1)*panels(c.n)/c.blocks
	return again
}

// dotRow computes the piece by GemmDotRow.
func (p *piece) dotRow() {
	length, _, _ := p.g.chunk(p.k)
	for j := p.j0; j < p.j1; j++ {
		native.GemmDotRow(&native.GemmDotRowArgs{A: p.left.P, B: unsafe.Add(p.task.right, j*p.k*32*2), S: p.s,
			Steps: int64(p.k / 32), Slice: int64(length / 32)})
		store := p.output(j)
		store.S = p.s
		native.GemmStore(&store, p.engine.isa())
	}
}

// weightRows adds terms [first, end) to the sums s of panel j, which has all 32 columns, by GemmFew.
func (p *piece) weightRows(j, first, end int, s unsafe.Pointer) {
	w := unsafe.Add(p.right, (j*32*p.rightLd+first)*2)
	native.GemmFew(&native.GemmFewArgs{A: p.a, W: w, S: s, Half: p.half, Next: uint64(uintptr(w)) + uint64(32*p.rightLd*2),
		LD: int64(p.rightLd), Rows: int64(p.rows), K: int64(end - first), Slice: int64(p.length), Acc: flag(first > 0)}, p.engine.isa())
}

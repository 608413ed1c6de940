package gemm

import (
	"unsafe"

	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// task is one product, out [m, n] = left [m, k] · right [k, n], cut into pieces.
type task struct {
	engine engine
	cut    cut
	few    fewKernel

	left       kernel.Matrix
	transposed bool           // left is stored [k, m]
	right      unsafe.Pointer // a packed weight, or the result of rightTask
	wide       bool           // right is the result of rightTask
	rightLd    int            // not 0: right is a weight's rows, not packed, with this stride
	rightRows  bool           // these rows are the columns of the right operand
	out        kernel.Matrix
	bias, add  kernel.Matrix

	thin []thinSum  // products that are added to this one
	sums []sumPiece // memory for the thin products, by worker

	tails      []tail // thin products that continue the sums
	tailPieces []tailPiece
	tailRow    int // the row of the tails' output with which out begins
	lows       []low

	turns *turns
	past  bool // the output goes to memory past the caches, where the engine can do that

	k       int
	seq     int  // if blocked: rows of a sequence
	blocked bool // k is cut into blocks, and the sum of each is added to out

	scratch     unsafe.Pointer
	workerBytes int // scratch of one worker
}

// piece is the state of a piece while a worker computes it.
type piece struct {
	*task
	g            geometry
	r0, rows     int // rows of out
	j0, j1       int // panels of out
	k0, k1       int // the current block of k
	right        unsafe.Pointer
	terms        int            // of the block
	rightK       int            // k of a panel of right, with its padding
	a, b, s      unsafe.Pointer // scratch memory
	half         unsafe.Pointer // for half of a slice of the right operand
	length       int            // length of a slice
	chunk        int
	leftRow      int  // not 0: the left operand is not packed, and its rows lie so many bytes apart
	again        bool // the left operand is packed already, if that is done once
	sumPerPanel  bool
	rightElement int // bytes of an element of the right operand
	sum          *sumPiece
	tail         *tailPiece
	packedTails  unsafe.Pointer
	low          lowPiece
	stores       bool // the engine writes the output
}

// readPanels is the largest number of panels for which it does not pay to pack the left operand, if the engine can do
// without.
const readPanels = 32

// Piece computes a piece.
func (t *task) Piece(_, worker int) {
	c := &t.cut
	p := piece{task: t, g: c.g}
	again := p.take(worker)
	p.a = unsafe.Add(t.scratch, worker*t.workerBytes)
	p.b = unsafe.Add(p.a, c.leftBytes)
	p.half = unsafe.Add(p.b, c.rightBytes/3*2)
	p.s = unsafe.Add(p.b, c.rightBytes)
	p.rightElement, p.stores = t.engine.rightSize(), t.engine.stores() && len(t.thin) == 0 && t.few == bySlices
	if t.wide {
		p.rightElement = t.engine.wideSize()
	}
	if len(t.thin) > 0 {
		p.sum = &t.sums[worker]
		p.sum.begin(&p)
	}
	if len(t.tails) > 0 {
		p.tail, p.packedTails = &t.tailPieces[worker], unsafe.Add(p.s, c.sumBytes)
		if !again {
			p.tail.until = 0
		}
	}
	if len(t.lows) > 0 {
		p.beginLow(unsafe.Add(p.packedTails, 2*tailBytes(t.tails, c.groupRows)))
	}
	p.again = again
	if t.few == byDotRow {
		p.dotRow()
		return
	}
	if !t.blocked {
		p.block(0, t.k, t.right)
		return
	}
	for first, off := 0, 0; first < t.k; {
		end := blockEnd(first, t.seq)
		p.block(first, end, unsafe.Add(t.right, off))
		off += panels(c.n) * 32 * roundUp(end-first, p.g.kUnit) * p.rightElement
		first = end
	}
}

// take gives the piece its rows and panels. again tells whether the worker's piece before had the same rows.
func (p *piece) take(worker int) (again bool) {
	c := &p.cut
	if c.lanes > 0 {
		return p.takeInLane(worker)
	}
	group, block, again := p.turns.take(worker, c.blocks)
	p.r0 = group * c.groupRows
	p.rows = min(c.groupRows, c.m-p.r0)
	p.j0 = block * c.blockPanels
	p.j1 = min(p.j0+c.blockPanels, panels(c.n))
	return again
}

// block computes the sum over k in [k0, k1) and stores it. right is the start of its right operand.
func (p *piece) block(k0, k1 int, right unsafe.Pointer) {
	k := k1 - k0
	p.k0, p.k1, p.terms, p.right = k0, k1, k, right
	p.rightK = roundUp(k, p.g.kUnit)
	p.length, p.chunk, _ = p.g.chunk(k)
	p.sumPerPanel = p.chunk < k
	if !p.transposed && !p.sumPerPanel && panels(p.cut.n) <= readPanels && p.engine.readsLeft(p.left) {
		p.leftRow = p.left.Ld * int(p.left.DT.Size())
	}
	for first := 0; first < k; first += p.chunk {
		end := min(first+p.chunk, k)
		if p.leftRow == 0 && (!p.again || k < p.k || p.sumPerPanel) {
			p.packLeft(first, end)
		}
		if p.acrossPanels() {
			p.across(k)
			continue
		}
		if len(p.lows) > 0 && (!p.again || p.sumPerPanel) {
			p.project(first, end)
		}
		for j := p.j0; j < p.j1; j++ {
			s := p.panel(j, first, end)
			if end == k && !p.stores {
				store := p.output(j)
				store.S = s
				native.GemmStore(&store, p.engine.isa())
			}
		}
	}
}

// packLeft packs the rows of the piece, terms [first, end) of the block, slice by slice.
func (p *piece) packLeft(first, end int) {
	size := int(p.left.DT.Size())
	for k := first; k < end; k += p.length {
		row, col := p.r0, p.k0+k
		if p.transposed {
			row, col = col, row
		}
		src := unsafe.Add(p.left.P, (row*p.left.Ld+col)*size)
		p.engine.packLeft(p.packed(k-first), src, p.left.Ld, p.rows, min(p.length, end-k), p.transposed)
	}
}

// packed returns the address of the packed slice that begins k terms into the chunk.
func (p *piece) packed(k int) unsafe.Pointer {
	return unsafe.Add(p.a, roundUp(p.rows, p.g.mr)*k*p.engine.leftSize())
}

// panel adds terms [first, end) of the block to the sums of panel j, and returns them.
func (p *piece) panel(j, first, end int) unsafe.Pointer {
	s := p.s
	if p.sumPerPanel {
		s = unsafe.Add(s, (j-p.j0)*p.cut.sumBytes/p.cut.blockPanels)
	}
	if p.few == byWeightRow && (j+1)*32 <= p.cut.n {
		p.weightRows(j, first, end, s)
		return s
	}
	for k := first; k < end; k += p.length {
		n := roundUp(min(p.length, end-k), p.g.kUnit)
		m := product{a: p.packed(k - first), s: s, k: n, rows: p.rows, acc: k > 0, past: p.past, leftRow: p.leftRow}
		if p.leftRow > 0 {
			m.a = rowsOf(p.left, p.r0, p.r0, k).P
		}
		if p.k0+end == p.k1 && k+p.length >= end {
			size := int(p.out.DT.Size())
			m.out, m.outStride = uintptr(p.out.P)+uintptr((p.r0*p.out.Ld+j*32)*size), p.out.Ld*size
			if p.stores {
				m.store = p.output(j)
			}
		}
		p.slice(&m, j, k)
		if p.g.streams {
			m.following, m.half, m.narrow = p.following(j, k, first, end), p.half, p.stores && p.cut.n-j*32 <= 16
		}
		if p.tail != nil && p.k0+end == p.k1 && k+p.length >= end {
			p.multiplyWithTails(m, j)
			continue
		}
		p.engine.multiply(m)
	}
	return s
}

// slice sets the right operand of m to terms [k, k+m.k) of panel j.
func (p *piece) slice(m *product, j, k int) {
	m.nextBytes, m.nextStep = m.k*32*p.rightElement, 64
	if p.rightLd == 0 {
		m.b = unsafe.Add(p.right, (j*p.rightK+k)*32*p.rightElement)
		m.next = uintptr(m.b) + uintptr(m.nextBytes)
		return
	}
	if p.rightRows {
		m.next = uintptr(p.right) + uintptr(((j+1)*p.rightLd+k)*32*p.rightElement) // the part of the next panel's rows that this call fetches in advance
	} else {
		m.next, m.nextStep = uintptr(p.right)+uintptr((k*p.rightLd+(j+1)*32)*p.rightElement), p.rightLd*p.rightElement
	}
	rows := small{p: p.right, ld: p.rightLd, rows: p.rightRows, columns: p.cut.n}
	m.b = rows.panel(p.engine, j, k, min(m.k, p.terms-k), p.b) // which fills up to whole units
}

// following is the part of the right operand that is read after the slice of panel j that begins with term k, in the chunk
// [first, end). After the last slice of a piece, a worker mostly goes on with the next panel.
func (p *piece) following(j, k, first, end int) region {
	switch k += p.length; {
	case k < end:
	case j+1 < p.j1:
		j, k = j+1, first
	case end < p.terms:
		j, k = p.j0, end
	default:
		j, k = (j+1)%panels(p.cut.n), 0
	}
	n, size := min(p.length, p.terms-k), p.rightElement
	switch at := uintptr(p.right); {
	case p.rightLd == 0:
		return region{at + uintptr((j*p.rightK+k)*32*size), 1, n * 32 * size, 0}
	case p.rightRows:
		return region{at + uintptr((j*32*p.rightLd+k)*size), 32, n * size, p.rightLd * size}
	default:
		return region{at + uintptr((k*p.rightLd+j*32)*size), n, 32 * size, p.rightLd * size}
	}
}

// output describes what becomes of the sums of panel j.
func (p *piece) output(j int) native.GemmStoreArgs {
	col := j * 32
	a := native.GemmStoreArgs{Rows: int64(p.rows), Cols: int64(min(32, p.cut.n-col)), Bf16: isBF16(p.out.DT),
		Out: rowsOf(p.out, p.r0, p.out.Rows, col).P, LDOut: int64(p.out.Ld)}
	if p.add.P != nil {
		a.Add, a.LDAdd = rowsOf(p.add, p.r0, p.add.Rows, col).P, int64(p.add.Ld)
	}
	if p.sum != nil {
		a.Add, a.LDAdd = p.sum.panel(j), 32
	}
	if p.bias.P != nil {
		a.Bias, a.BiasBf16 = rowsOf(p.bias, 0, 1, col).P, isBF16(p.bias.DT)
	}
	return a
}

// rightTask packs x [rows, n], block by block, as the right operand of LinearDW.
type rightTask struct {
	engine engine
	x      kernel.Matrix
	seq    int
	dst    unsafe.Pointer
}

// rightBytes is the length of rightTask's result.
func rightBytes(e engine, rows, seq, n int) int64 {
	unit := e.geometry().kUnit
	perSeq := 0
	for first := 0; first < seq; {
		end := blockEnd(first, seq)
		perSeq += roundUp(end-first, unit)
		first = end
	}
	return int64((rows+seq-1)/seq) * int64(perSeq) * int64(panels(n)) * 32 * int64(e.wideSize())
}

// pieces is the number of pieces: one for each block and eight panels.
func (t *rightTask) pieces() int {
	return t.blocks() * ((panels(t.x.Cols) + 7) / 8)
}

func (t *rightTask) blocks() (n int) {
	for first := 0; first < t.x.Rows; first = blockEnd(first, t.seq) {
		n++
	}
	return n
}

// Piece packs eight panels of one block.
func (t *rightTask) Piece(i, _ int) {
	np, size := panels(t.x.Cols), t.engine.wideSize()
	across := (np + 7) / 8
	first, dst := 0, t.dst
	unit := t.engine.geometry().kUnit
	for range i / across {
		end := blockEnd(first, t.seq)
		dst = unsafe.Add(dst, np*32*roundUp(end-first, unit)*size)
		first = end
	}
	k := blockEnd(first, t.seq) - first
	for j := i % across * 8; j < min(np, i%across*8+8); j++ {
		src := rowsOf(t.x, first, first+k, j*32)
		t.engine.packRight(unsafe.Add(dst, j*32*roundUp(k, unit)*size), src.P, src.Ld, min(32, src.Cols), k)
	}
}

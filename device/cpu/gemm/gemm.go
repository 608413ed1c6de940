// Package gemm computes matrix products with the kernels of package native: f32 on
// AVX2 or AVX-512, to the same bits, and bf16 on AMX tiles or by VDPBF16PS where path and operands allow.
//
// Bits: an element of a result depends on its row of the left operand, its column of
// the right one and the length of the sum. It never depends on the other sizes (but see thinTask), its
// position, the cut into pieces or the number of threads, for two reasons. A sum over k
// is cut by its length alone (see slices). And edges are padded with zeros in both
// operands, so that the same instructions compute every element.
//
// The loop nest, for one piece of the output (at most rowsMax rows and
// panelsMax panels of 32 columns), runs on one worker without any barrier:
//
//	for each block of k                    // one, or the 512-row blocks of LinearDW
//	  for each chunk of it                 // the part of the left operand that fits in L2
//	    pack the left operand              // 1-7% of the time; converts bf16 to f32 where needed
//	    for each panel                     // 32 columns
//	      for each slice of the chunk      // the part of the panel that fits in L1
//	        multiply into scratch          // f32, in L2
//	      store after the last chunk       // bias, add, conversion; the kernel does it, except with pairs
//
// On tiles, whole rows of the left operand are read where they are if there are few panels, gradients are computed 32 rows at
// a time for all panels (see across), and large outputs go to memory past the caches.
//
// Each worker packs the left operand for itself. Packing it once for all workers would need
// a barrier and workspace that grows with the shape, and would cost more time than it saves.
package gemm

import (
	"fmt"
	"strings"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// Products are the products of one path, see [kernel.Products].
type Products struct {
	f32, bf16 engine // by the type of the left operand

	task  task // the task of the running call, kept here so that calls allocate nothing
	turns turns
	right rightTask
	thin  thinTasks

	rounds     bool        // thin products are rounded before they are added to a larger one's sums
	sums       []thinSum   // thin products that are rounded
	sumPieces  []sumPiece  // by worker
	tails      []tail      // thin products that are not
	tailPieces []tailPiece // by worker
	lows       []low       // whose results are left operands of tails
	downs      []lowDown   // of all lows
	ups        []kernel.Thin
	packs      packTasks
	whole      wholeTask
}

// RoundingTiles is path amx-bf16 with thin products that are rounded before they are added.
const RoundingTiles = "amx-bf16-rounding"

// HighSuffix ends the names of the paths that compute each f32 product as three bf16 products.
const HighSuffix = "-high"

// engines lists the engines of each path, by the type of the left operand.
var engines = []struct {
	path      string
	has       func(native.Set) bool
	f32, bf16 engine
}{
	{"avx2", func(s native.Set) bool { return s.AVX2 }, vector{set: native.AVX2}, vector{bf16: true, set: native.AVX2}},
	{"avx512", func(s native.Set) bool { return s.AVX512 }, vector{}, vector{bf16: true}},
	{"avx512-bf16", func(s native.Set) bool { return s.AVX512BF16 }, vector{}, dots{}},
	{"avx512-bf16-high", func(s native.Set) bool { return s.AVX512BF16 }, dots{tiles{halves{high: true}}}, dots{}},
	{"amx-bf16", func(s native.Set) bool { return s.AMXBF16 }, vector{}, tiles{}},
	{RoundingTiles, func(s native.Set) bool { return s.AMXBF16 }, vector{}, tiles{}},
	{"amx-bf16-high", func(s native.Set) bool { return s.AMXBF16 }, tiles{halves{high: true}}, tiles{}},
}

// New makes the products of a path. It fails if there is no such path or the machine cannot run it.
func New(path string) (*Products, error) {
	have := native.Features()
	for _, e := range engines {
		switch {
		case e.path != path:
		case e.has(have):
			return &Products{f32: withCache(e.f32, native.L2Bytes()), bf16: withCache(e.bf16, native.L2Bytes()), rounds: path != "amx-bf16"}, nil
		case have.AMXRefused != "" && strings.HasPrefix(path, "amx"):
			return nil, fmt.Errorf("gemm: path %s cannot run: %s", path, have.AMXRefused)
		default:
			return nil, fmt.Errorf("gemm: path %s cannot run: this machine has %s", path, have)
		}
	}
	return nil, fmt.Errorf("gemm: no products for path %q", path)
}

// withCache is an engine whose blocks follow from a second cache of l2 bytes, if they can.
func withCache(e engine, l2 int) engine {
	if v, ok := e.(vector); ok {
		v.l2 = l2
		return v
	}
	return e
}

func (g *Products) engine(dt device.DType) engine {
	if dt == device.BF16 {
		return g.bf16
	}
	return g.f32
}

// formBytes is the length of a packed operand of n columns and k terms.
func formBytes(e engine, n, k int) int64 {
	return int64(panels(n)) * 32 * int64(roundUp(k, e.geometry().kUnit)) * int64(e.rightSize())
}

// PackedBytes is the length of a packed weight.
func (g *Products) PackedBytes(out, in int, dt device.DType, forms device.Forms) (n int64) {
	e := g.engine(dt)
	kept := copies(e, forms)
	if kept&device.FormForward != 0 {
		n += formBytes(e, out, in)
	}
	if kept&device.FormDX != 0 {
		n += formBytes(e, in, out)
	}
	return n
}

// copies are the forms in which a weight is kept. Panels of the others are packed from its rows: whenever they are loaded
// into L1, or all once for a product, see packWhole.
func copies(e engine, forms device.Forms) device.Forms {
	kept := forms & (device.FormForward | device.FormDX)
	if e.readsRows() || forms&device.FormRows != 0 {
		kept &^= device.FormForward
	}
	if e.readsRows() || forms&device.FormFrugal != 0 {
		kept &^= device.FormDX
	}
	return kept
}

// operand returns the memory of a weight that a product reads: the weight's rows with their stride, or a packed
// form.
func (g *Products) operand(w *kernel.Weight, f device.Forms) (p unsafe.Pointer, ld int) {
	if w.Forms&f == 0 {
		panic(fmt.Sprintf("gemm: weight [%d, %d] was not made for this product", w.Out, w.In))
	}
	if copies(g.engine(w.DT), w.Forms)&f == 0 {
		return w.Src.P, w.Src.Ld
	}
	return g.form(w, f), 0
}

// packRows packs cols ≤ 32 rows of a weight as a panel of its forward form.
func packRows(e engine, dst, src unsafe.Pointer, ld, cols, k int) {
	if cols < 32 { // packForward leaves other columns as they are
		clear(unsafe.Slice((*byte)(dst), roundUp(k, e.geometry().kUnit)*32*e.rightSize()))
	}
	e.packForward(dst, kernel.Matrix{P: src, Ld: ld, Rows: cols}, 0, k)
}

// form returns one form of a packed weight. The forward form, if there is one, comes first in memory.
func (g *Products) form(w *kernel.Weight, f device.Forms) unsafe.Pointer {
	off := int64(0)
	if e := g.engine(w.DT); f == device.FormDX && copies(e, w.Forms)&device.FormForward != 0 {
		off = formBytes(e, w.Out, w.In)
	}
	return unsafe.Pointer(&w.Mem[off])
}

// Need is the workspace of op in bytes.
func (g *Products) Need(op device.Op, sh device.Shape, workers int) int64 {
	e := g.engine(sh.DT)
	switch op {
	case device.OpLinear:
		return 64 + scratchBound(e, sh.Rows, sh.Out, sh.In, workers) + int64(workers*thinBound(e, sh.Rows, sh.Thin))
	case device.OpLinearDX:
		return 64 + scratchBound(e, sh.Rows, sh.In, sh.Out, workers) + int64(workers*thinBound(e, sh.Rows, sh.Thin)) +
			wholeBytes(e, sh.Forms, sh.Out, sh.In)
	case device.OpLinearDW:
		thin := newThinLayout(e, thinMax, sh.Seq)
		return 64 + max(int64(thin.bytes*workers), scratchBound(e, sh.Out, sh.In, min(sh.Seq, device.BlockRows), workers)+rightBytes(e, sh.Rows, sh.Seq, sh.In))
	}
	return 0
}

// Linear computes y = x·Wᵀ + bias + add.
func (g *Products) Linear(p kernel.Pool, y, x kernel.Matrix, w *kernel.Weight, bias, add kernel.Matrix, ws []byte) {
	if y.Rows == 0 {
		return
	}
	g.setLinear(p, y, x, w, bias, add)
	g.run(p, ws)
}

func (g *Products) setLinear(p kernel.Pool, y, x kernel.Matrix, w *kernel.Weight, bias, add kernel.Matrix) {
	g.task = task{engine: g.engine(w.DT), left: x, rightRows: true, out: y, bias: bias, add: add, seq: w.In, k: w.In}
	g.setWeight(p, w, device.FormForward, w.Out)
	g.task.setFew(p.Workers())
}

// setWeight makes a form of a weight the right operand of the task, which has n columns.
func (g *Products) setWeight(p kernel.Pool, w *kernel.Weight, f device.Forms, n int) {
	t := &g.task
	t.right, t.rightLd = g.operand(w, f)
	if t.rightLd > 0 {
		t.cut = newCutOfRows(t.engine, t.left.Rows, n, t.k, p.Workers())
	} else {
		t.cut = newCut(t.engine, t.left.Rows, n, t.k, p.Workers())
	}
}

// LinearDX computes dx = dy·W + add.
func (g *Products) LinearDX(p kernel.Pool, dx, dy kernel.Matrix, w *kernel.Weight, add kernel.Matrix, ws []byte) {
	if dx.Rows == 0 {
		return
	}
	g.setLinearDX(p, dx, dy, w, add)
	g.run(p, ws)
}

func (g *Products) setLinearDX(p kernel.Pool, dx, dy kernel.Matrix, w *kernel.Weight, add kernel.Matrix) {
	g.task = task{engine: g.engine(w.DT), left: dy, out: dx, add: add, seq: w.Out, k: w.Out}
	g.setWeight(p, w, device.FormDX, w.In)
}

// LinearDW adds dyᵀ·x to dw, block by block.
func (g *Products) LinearDW(p kernel.Pool, dw, dy, x kernel.Matrix, seq int, ws []byte) {
	if x.Rows == 0 {
		return
	}
	e := g.engine(x.DT)
	ws = kernel.Aligned(ws) // Need includes the bytes that this skips
	if isThin(dw) {
		g.thin.reset(&g.turns)
		g.thin.add(e, kernel.Grad{DW: dw, DY: dy, X: x}, seq)
		g.thin.run(p, ws)
		return
	}
	n := rightBytes(e, x.Rows, seq, x.Cols)
	g.right = rightTask{engine: e, x: x, seq: seq, dst: unsafe.Pointer(&ws[0])}
	p.Run(g.right.pieces(), &g.right)
	shape := newCut
	if e.geometry().across {
		shape = newCutAcross
	}
	g.task = task{
		engine: e, cut: shape(e, dw.Rows, dw.Cols, min(seq, device.BlockRows), p.Workers()),
		left: dy, transposed: true, right: unsafe.Pointer(&ws[0]), wide: true,
		out: dw, add: dw, seq: seq, k: x.Rows, blocked: true,
	}
	g.run(p, ws[n:])
}

// pastBytes is the size from which on an output goes to memory past the caches, in which most of it would not stay.
const pastBytes = 2 << 20

func (g *Products) run(p kernel.Pool, ws []byte) {
	t := &g.task
	ws = g.packWhole(p, kernel.Aligned(ws))
	t.workerBytes = t.scratchBytes()
	checkWorkspace(ws, int64(t.workerBytes)*int64(p.Workers()))
	t.scratch = unsafe.Pointer(&ws[0])
	g.turns.begin(max(t.cut.groups, t.cut.lanes), p.Workers())
	t.turns, t.past = &g.turns, t.add.P == nil && t.out.Rows*t.out.Cols*int(t.out.DT.Size()) >= pastBytes
	p.Run(t.cut.pieces(), t)
}

// scratchBytes is the scratch memory of one worker.
func (t *task) scratchBytes() int {
	n := t.cut.workerBytes()
	if len(t.thin) > 0 {
		n += sumBytes(t.engine, t.cut.groupRows, termsOf(t.thin))
	}
	if len(t.tails) > 0 {
		n += 2*tailBytes(t.tails, t.cut.groupRows) + lowBytes(t.cut.groupRows, lowColumns(t.lows))
	}
	return n
}

func checkWorkspace(ws []byte, need int64) {
	if int64(len(ws)) < need {
		panic(fmt.Sprintf("gemm: workspace of %d bytes, %d are needed", len(ws), need))
	}
}

package gemm

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// engine is one family of kernels. The right operand consists of panels of 32 columns, [k][32] in some order within
// steps of kUnit: column panel j and term k of a form begin at element (j·K + k)·32, where K is k padded to kUnit.
type engine interface {
	geometry() geometry
	isa() native.ISA
	leftSize() int  // bytes of a packed element of the left operand
	rightSize() int // bytes of a packed element of a weight
	// packLeft packs rows × k elements of the left operand, which is stored [k][rows] if transposed.
	packLeft(dst, src unsafe.Pointer, ld, rows, k int, transposed bool)
	// packRight packs k × cols ≤ 32 elements of a right operand that is not a weight, in the type that wideSize
	// describes.
	packRight(dst, src unsafe.Pointer, ld, cols, k int)
	wideSize() int
	// readsRows tells whether weights need no packed form: k × cols ≤ 32 elements of a weight's own rows, or of its
	// columns, are packed whenever a panel is loaded into L1. That saves copies of the weights, see docs/adr/0017.
	readsRows() bool
	// packRightRows is packRight for memory [cols][k], in engines that read rows.
	packRightRows(dst, src unsafe.Pointer, ld, cols, k int)
	// readsLeft tells whether multiply can read a left operand that is not packed.
	readsLeft(left kernel.Matrix) bool
	multiply(a product)
	// stores tells whether multiply writes the output from complete sums.
	stores() bool
	packForward(dst unsafe.Pointer, src kernel.Matrix, col, k int)
	packBackward(dst unsafe.Pointer, src kernel.Matrix, row, out int)
}

// product is one call of a kernel: it multiplies packed rows by a slice of one panel.
type product struct {
	a, b, s   unsafe.Pointer
	k         int // padded to kUnit
	rows      int
	acc       bool
	next      uintptr // memory that the next call will read, to be fetched in advance; it may lie beyond the end of its buffer
	nextBytes int
	nextStep  int     // bytes from one cache line to the next: 64 if they follow each other
	out       uintptr // where the sums will be stored if this call completes them, else 0
	outStride int     // bytes from one row to the next

	following region         // where the engine streams: the right operand of the next call, in place of next
	half      unsafe.Pointer // room for half of b, or nil
	narrow    bool           // no more than 16 columns matter

	across     int  // on tiles: a is one panel of rows, and b is so many panels of columns
	panelBytes int  // from one of them to the next; next is then 32 rows that lie nextStep bytes apart
	leftRow    int  // not 0: a is not packed, and its rows lie so many bytes apart
	past       bool // the output goes to memory past the caches

	moreA, moreB unsafe.Pointer // packed operands of a second product that is added to the sums, on tiles alone
	moreEach     []uintptr      // by panel of rows: moreB; nil: all have one
	moreSteps    int

	store native.GemmStoreArgs // what becomes of the sums if this call completes them, in engines that do it on the way
}

// region is rows of memory. It may lie beyond the end of its buffer.
type region struct {
	at              uintptr
	rows, bytes, ld int // bytes of a row, and from one to the next
}

func flag(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// vector is the engine of f32 multiply-adds, of AVX-512 or AVX2. It reads bf16 operands too: they are
// converted, exactly, when the left one is packed and when a panel enters L1. (On Intel
// vdpbf16ps has half the rate of f32 multiply-adds, so it would not help.)
//
// A slice is summed from zero, k ascending, and slices are added in order.
type vector struct {
	bf16 bool
	set  native.ISA
	l2   int // bytes of a core's second cache; 0: unknown
}

// The sizes of L2 for which blocks are made. An unknown one counts as the smallest.
const (
	l2Min = 256 << 10
	l2Max = 2 << 20
)

func (v vector) geometry() geometry { return streaming(min(max(v.l2, l2Min), l2Max)) }

// streaming is the geometry for a second cache of l2 bytes. The left operand takes five eighths of it.
func streaming(l2 int) geometry {
	return geometry{mr: 12, kUnit: 1, kStep: 16, kSlice: 256, kWhole: 3072, kChunk: 2048, rowsMax: 264, leftMax: l2 / 8 * 5 / 4, streams: true}
}

func (vector) stores() bool { return true }

func (vector) readsLeft(kernel.Matrix) bool { return false }

func (v vector) isa() native.ISA { return v.set }

func (v vector) leftSize() int { return 4 }
func (v vector) wideSize() int { return 4 }

// readsRows is true for BF16, which has to be converted anyway when a panel is loaded into L1.
func (v vector) readsRows() bool { return v.bf16 }

func (v vector) rightSize() int {
	if v.bf16 {
		return 2 // its rows
	}
	return 4
}

func (v vector) packLeft(dst, src unsafe.Pointer, ld, rows, k int, transposed bool) {
	native.F32PackLeft(&native.F32PackLeftArgs{Src: src, Dst: dst, LD: int64(ld), Rows: int64(rows), K: int64(k),
		Transposed: flag(transposed), Bf16: flag(v.bf16)}, v.set)
}

func (v vector) packRight(dst, src unsafe.Pointer, ld, cols, k int) {
	native.F32PackRight(&native.F32PackRightArgs{Src: src, Dst: dst, LD: int64(ld), Cols: int64(cols), K: int64(k), Bf16: flag(v.bf16)}, v.set)
}

func (v vector) packRightRows(dst, src unsafe.Pointer, ld, cols, k int) {
	native.F32PackRight(&native.F32PackRightArgs{Src: src, Dst: dst, LD: int64(ld), Cols: int64(cols), K: int64(k),
		Transposed: 1, Bf16: flag(v.bf16)}, v.set)
}

func (v vector) multiply(m product) {
	w, next := &m.store, m.following
	native.GemmF32(&native.GemmF32Args{A: m.a, B: m.b, S: m.s, Half: m.half, Narrow: flag(m.narrow),
		Next: uint64(next.at), NextRows: int64(next.rows), NextLines: int64((int(next.at%64) + next.bytes + 63) / 64), NextLD: int64(next.ld),
		Out: uint64(m.out), OutStride: int64(m.outStride), K: int64(m.k), Panels: int64((m.rows + 11) / 12), Rows: int64(m.rows), Acc: flag(m.acc),
		To: w.Out, LDTo: w.LDOut, Bias: w.Bias, BiasBf16: w.BiasBf16, Add: w.Add, LDAdd: w.LDAdd, Cols: w.Cols, Bf16: w.Bf16}, v.set)
}

func (v vector) packForward(dst unsafe.Pointer, src kernel.Matrix, col, k int) {
	native.F32PackForward(&native.F32PackForwardArgs{Src: src.P, Dst: dst, LD: int64(src.Ld), Rows: int64(src.Rows),
		K: int64(k), Col: int64(col)}, v.set)
}

func (v vector) packBackward(dst unsafe.Pointer, src kernel.Matrix, row, out int) {
	native.F32PackBackward(&native.F32PackBackwardArgs{Src: src.P, Dst: dst, LD: int64(src.Ld), Rows: int64(src.Rows),
		Cols: int64(src.Cols), Row: int64(row), Out: int64(out)}, v.set)
}

// isBF16 is the number that tells kernels the type.
func isBF16(dt device.DType) int64 { return flag(dt == device.BF16) }

// rowsOfAny is rowsOf for all columns of a matrix that may be none.
func rowsOfAny(m kernel.Matrix, lo, hi int) kernel.Matrix {
	if m.P == nil {
		return m
	}
	return rowsOf(m, lo, hi, 0)
}

// rowsOf views rows [lo, hi) of m from column col on.
func rowsOf(m kernel.Matrix, lo, hi, col int) kernel.Matrix {
	return kernel.Matrix{P: unsafe.Add(m.P, (lo*m.Ld+col)*int(m.DT.Size())), DT: m.DT, Rows: hi - lo, Cols: m.Cols - col, Ld: m.Ld}
}

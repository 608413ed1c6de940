package gemm

import (
	"unsafe"

	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// dots is the engine of bf16 products by VDPBF16PS. It packs right operands like the engine of AMX tiles. It is used
// where there are no tiles, or where a path with tiles would be slower.
//
// A slice is summed from zero, in pairs of ascending k, and slices are added in order. At precision high, the
// products of halves follow each other within each slice. Slices are as long as those of f32. Slices of 512 terms
// would halve the additions to scratch memory, but together with the left operand's panel they do not fit into the
// 32 KB of L1 that AMD's processors have.
type dots struct{ tiles }

func (dots) stores() bool { return false }

func (dots) readsLeft(kernel.Matrix) bool { return false }

func (dots) geometry() geometry {
	return geometry{mr: 12, kUnit: 32, kStep: 32, kSlice: 256, kWhole: 1024, kChunk: 1024, rowsMax: 264, leftMax: 264 * 1024}
}

func (d dots) packLeft(dst, src unsafe.Pointer, ld, rows, k int, transposed bool) {
	d.each(dotStep, func(part, stride int64, offset int) {
		native.DotPackLeft(&native.DotPackLeftArgs{Src: src, Dst: unsafe.Add(dst, offset), LD: int64(ld), Rows: int64(rows),
			K: int64(k), Transposed: flag(transposed), Part: part, Step: stride})
	})
}

// fewRows is the most rows that are multiplied four at a time, and not in whole panels.
const fewRows = 32

func (d dots) multiply(m product) {
	scale := d.size() / 2
	for i, part := range d.products() {
		a := native.GemmDotArgs{A: unsafe.Add(m.a, part[0]*dotStep), B: unsafe.Add(m.b, part[1]*tileStep), S: m.s,
			Steps: int64(m.k / 32), Panels: int64((m.rows + 11) / 12), Acc: flag(m.acc || i > 0),
			AStep: int64(scale * dotStep), BStep: int64(scale * tileStep)}
		if i == 0 {
			a.Next, a.NextBytes = uint64(m.next), int64(m.nextBytes)
		}
		if i == len(d.products())-1 {
			a.Out, a.OutStride = uint64(m.out), int64(m.outStride)
		}
		if m.rows <= fewRows && m.k > 0 {
			native.GemmDotFew(&native.GemmDotFewArgs{Args: unsafe.Pointer(&a), Rows: int64(m.rows)})
		} else {
			native.GemmDot(&a)
		}
	}
}

// products lists which part of the left operand is multiplied by which part of the right one, in the order in which
// the products are added. The fourth product, lo·lo, is smaller than the rounding errors of the others.
func (d dots) products() [][2]int {
	if d.high {
		return highProducts
	}
	return oneProduct
}

var (
	oneProduct   = [][2]int{{0, 0}}
	highProducts = [][2]int{{0, 0}, {0, 1}, {1, 0}} // hi·hi, hi·lo, lo·hi
)

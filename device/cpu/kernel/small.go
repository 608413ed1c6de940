package kernel

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
)

// Small is a matrix that fits a core's cache. P is nil for "none". With Ld 0 all rows are one. The entries of a [Table] that
// work on such matrices take their sizes from the first operand, which is F32 like all others unless it says otherwise:
//
//	SmallProduct    c = a·b, or aᵀ·b if transposed; with add, + c. Terms are added in ascending order, c first.
//	SmallMulAdd     y = a·b + c, element by element, row after row. y, a and b may be BF16. If b has one column, it has a factor
//	                for each row. b and c may be none, and y may be any of the others.
//	SmallDots       d [rows, 1] = the sum of a·b over each row of a; a and b may be BF16.
//	SmallGate       y = σ(x) or silu(x), and slope its derivative; x may be BF16 or y itself, and slope may be none.
//	SmallTranspose  y = xᵀ.
type Small struct {
	P          unsafe.Pointer
	Rows, Cols int32
	Ld         int32
	BF16       int32 // 1 for BF16
}

// SmallOf views rows of a matrix from element (row, col) on.
func SmallOf(m Matrix, row, col, rows, cols int) Small {
	s := Small{P: unsafe.Add(m.P, (row*m.Ld+col)*int(m.DT.Size())), Rows: int32(rows), Cols: int32(cols), Ld: int32(m.Ld)}
	if m.DT == device.BF16 {
		s.BF16 = 1
	}
	return s
}

// Part views rows of s from element (row, col) on.
func (s Small) Part(row, col, rows, cols int) Small {
	s.P = unsafe.Add(s.P, (row*int(s.Ld)+col)*(4>>s.BF16))
	s.Rows, s.Cols = int32(rows), int32(cols)
	return s
}

// RowRange views rows [lo, hi).
func (s Small) RowRange(lo, hi int) Small { return s.Part(lo, 0, hi-lo, int(s.Cols)) }

// Shaped views the elements from the first one on as a matrix without gaps.
func (s Small) Shaped(rows, cols int) Small {
	s.Rows, s.Cols, s.Ld = int32(rows), int32(cols), int32(cols)
	return s
}

// Repeated views the first row as if it were every row.
func (s Small) Repeated() Small {
	s.Ld = 0
	return s
}

// Row is row r of a matrix of F32.
func (s Small) Row(r int) []float32 {
	return unsafe.Slice((*float32)(unsafe.Add(s.P, r*int(s.Ld)*4)), s.Cols)
}

// Column is a matrix of F32 with one column and no gaps.
func (s Small) Column() []float32 { return unsafe.Slice((*float32)(s.P), s.Rows) }

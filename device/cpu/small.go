package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// small is a matrix of the operations from which mixers are computed. This file has them in plain Go.
type small = kernel.Small

// rowOf is row r of a matrix of either type.
func rowOf(s small, r int) vec {
	return at(s.P, [2]device.DType{device.F32, device.BF16}[s.BF16], r*int(s.Ld), int(s.Cols))
}

func smallProduct(c, a, b small, transposed, add bool) {
	terms, byRow, byTerm := int(a.Cols), int(a.Ld), 1
	if transposed {
		terms, byRow, byTerm = int(a.Rows), 1, int(a.Ld)
	}
	for i := range int(c.Rows) {
		sums := c.Row(i)
		if !add {
			clear(sums)
		}
		for k := range terms {
			factor := f32s(a.P, i*byRow+k*byTerm, 1)[0]
			for j, x := range b.Row(k)[:len(sums)] {
				sums[j] += float32(factor * x)
			}
		}
	}
}

func smallMulAdd(y, a, b, c small) {
	step := min(1, int(b.Cols)-1) // 0 where a row has one factor
	for r := range int(y.Rows) {
		to, from := rowOf(y, r), rowOf(a, r)
		var by vec
		var plus []float32
		if b.P != nil {
			by = rowOf(b, r)
		}
		if c.P != nil {
			plus = c.Row(r)
		}
		for j := range int(y.Cols) {
			x := from.get(j)
			if b.P != nil {
				x = float32(x * by.get(j*step))
			}
			if plus != nil {
				x += plus[j]
			}
			to.set(j, x)
		}
	}
}

func smallDots(d, a, b small) {
	for r := range int(a.Rows) {
		x, y, sum := rowOf(a, r), rowOf(b, r), float32(0)
		for j := range int(a.Cols) {
			sum += float32(x.get(j) * y.get(j))
		}
		d.Row(r)[0] = sum
	}
}

func logistic(x float32) float32 { return 1 / (1 + expf(-x)) }

func smallGate(y, slope, x small, silu bool) {
	for r := range int(y.Rows) {
		from, to := rowOf(x, r), y.Row(r)
		for j := range to {
			v := from.get(j)
			s := logistic(v)
			value, derivative := s, s*(1-s)
			if silu {
				value, derivative = v*s, s*(1+float32(v*(1-s)))
			}
			if to[j] = value; slope.P != nil {
				slope.Row(r)[j] = derivative
			}
		}
	}
}

func smallTranspose(y, x small) {
	for r := range int(x.Rows) {
		for j, v := range x.Row(r) {
			y.Row(j)[r] = v
		}
	}
}

// smallOps names the uses of a path's operations on small matrices.
type smallOps struct{ *kernel.Table }

// assign: y = a.
func (o smallOps) assign(y, a small) { o.SmallMulAdd(y, a, small{}, small{}) }

// times: y = a·b, element by element.
func (o smallOps) times(y, a, b small) { o.SmallMulAdd(y, a, b, small{}) }

// plus: y += a.
func (o smallOps) plus(y, a small) { o.SmallMulAdd(y, a, small{}, y) }

// plusTimes: y += a·b, element by element.
func (o smallOps) plusTimes(y, a, b small) { o.SmallMulAdd(y, a, b, y) }

// sumRows: the only row of y += a·b, for each row of a in order.
func (o smallOps) sumRows(y, a, b small) {
	y = y.Repeated().RowRange(0, int(a.Rows))
	o.SmallMulAdd(y, a, b, y)
}

// product: c = a·b.
func (o smallOps) product(c, a, b small) { o.SmallProduct(c, a, b, false, false) }

// plusProduct: c += a·b.
func (o smallOps) plusProduct(c, a, b small) { o.SmallProduct(c, a, b, false, true) }

// plusTransposed: c += aᵀ·b.
func (o smallOps) plusTransposed(c, a, b small) { o.SmallProduct(c, a, b, true, true) }

// triangleRows is the height of the strips in which products with a triangular matrix leave out its zeros.
const triangleRows = 16

// plusLower: c += a·b, where a is square and zero above its diagonal.
func (o smallOps) plusLower(c, a, b small) {
	for lo, n := 0, int(a.Rows); lo < n; lo += triangleRows {
		hi := min(lo+triangleRows, n)
		o.plusProduct(c.RowRange(lo, hi), a.Part(lo, 0, hi-lo, hi), b)
	}
}

// plusUpper: c += aᵀ·b, for the same a.
func (o smallOps) plusUpper(c, a, b small) {
	for lo, n := 0, int(a.Rows); lo < n; lo += triangleRows {
		hi := min(lo+triangleRows, n)
		o.plusTransposed(c.RowRange(lo, hi), a.Part(lo, lo, n-lo, hi-lo), b.RowRange(lo, n))
	}
}

// solveRows is the number of rows that a substitution finishes one by one, after one product with all rows before them.
const solveRows = 8

// solveLower turns r into the x with x = r + a·x, where a is zero on and above its diagonal.
func (o smallOps) solveLower(r, a small) {
	for lo, n := 0, int(a.Rows); lo < n; lo += solveRows {
		hi := min(lo+solveRows, n)
		o.plusProduct(r.RowRange(lo, hi), a.Part(lo, 0, hi-lo, lo), r)
		for i := lo + 1; i < hi; i++ {
			o.plusProduct(r.RowRange(i, i+1), a.Part(i, lo, 1, i-lo), r.RowRange(lo, i))
		}
	}
}

// solveUpper turns r into the x with x = r + aᵀ·x, for the same a.
func (o smallOps) solveUpper(r, a small) {
	for hi, n := int(a.Rows), int(a.Rows); hi > 0; hi -= solveRows {
		lo := max(hi-solveRows, 0)
		if hi < n {
			o.plusTransposed(r.RowRange(lo, hi), a.Part(hi, lo, n-hi, hi-lo), r.RowRange(hi, n))
		}
		for i := hi - 2; i >= lo; i-- {
			o.plusTransposed(r.RowRange(i, i+1), a.Part(i+1, i, hi-i-1, 1), r.RowRange(i+1, hi))
		}
	}
}

func clearSmall(s small) {
	for r := range int(s.Rows) {
		clear(s.Row(r))
	}
}

// carver cuts matrices of F32 from memory, each at a cache line. Without memory it only counts.
type carver struct {
	base unsafe.Pointer
	used int
}

func (c *carver) take(elems int) (p unsafe.Pointer) {
	if c.base != nil {
		p = unsafe.Add(c.base, c.used)
	}
	c.used += (elems*4 + 63) &^ 63
	return p
}

// small takes a matrix without gaps.
func (c *carver) small(rows, cols int) small {
	return small{P: c.take(rows * cols)}.Shaped(rows, cols)
}

// padded takes a matrix whose rows begin at cache lines, an odd number of them apart, so that a column fills all sets of a cache.
func (c *carver) padded(rows, cols int) small {
	ld := (cols+15)&^15 | 16
	return small{P: c.take(rows * ld), Rows: int32(rows), Cols: int32(cols), Ld: int32(ld)}
}

func (c *carver) matrix(rows, cols int) kernel.Matrix {
	s := c.padded(rows, cols)
	return kernel.Matrix{P: s.P, Rows: rows, Cols: cols, Ld: int(s.Ld)}
}

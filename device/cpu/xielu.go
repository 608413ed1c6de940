package cpu

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/exact"
)

// XIELU computes y from x with the parameters p.
func (d *Device) XIELU(s device.Stream, y, x, p device.Tensor) {
	device.CheckXIELU(y, x, p)
	d.apart("XIELU", y, x, p)
	d.runRowwise(s, rowwise{y: d.matrix(y), x: d.matrix(x), p: d.matrix(p)}, xielu, x.Rows, 4*x.Cols)
}

// XIELUGrad computes dx, and each row's part of the gradients of the two trained parameters.
func (d *Device) XIELUGrad(s device.Stream, dx, dRows, dy, x, p device.Tensor) {
	device.CheckXIELUGrad(dx, dRows, dy, x, p)
	d.sameOrApart("XIELUGrad", dx, x)
	d.sameOrApart("XIELUGrad", dx, dy)
	d.apart("XIELUGrad", dRows, dx, dy, x, p)
	a := rowwise{y: d.matrix(dx), dp: d.matrix(dRows), dy: d.matrix(dy), x: d.matrix(x), p: d.matrix(p)}
	d.runRowwise(s, a, xieluGrad, x.Rows, 4*x.Cols)
}

// xieluFactors returns a₊, a₋, β and ε.
func xieluFactors(p []float32) (above, below, beta, eps float32) {
	return xieluSoftplus(p[0]), p[2] + xieluSoftplus(p[1]), p[2], p[3]
}

// xieluSoftplus is log(1 + e^x).
func xieluSoftplus(x float32) float32 {
	if !(x <= 20) {
		return x
	}
	return float32(exact.Log(1 + expd(float64(max(x, expMin)))))
}

// expm1f is e^x − 1.
func expm1f(x float32) float32 {
	if x != x {
		return x
	}
	return float32(float64(expd(float64(min(max(x, expMin), expMax)))) - 1)
}

func xielu(a *rowwise, lo, hi int) {
	above, below, beta, eps := xieluFactors(rowAt(a.p, 0).f)
	for r := lo; r < hi; r++ {
		from, to := rowAt(a.x, r), rowAt(a.y, r)
		for i := range a.x.Cols {
			if x := from.get(i); x > 0 {
				to.set(i, float32(float32(above*x)*x)+float32(beta*x))
			} else {
				to.set(i, float32((expm1f(min(x, eps))-x)*below)+float32(beta*x))
			}
		}
	}
}

func xieluGrad(a *rowwise, lo, hi int) {
	p := rowAt(a.p, 0).f
	above, below, beta, eps := xieluFactors(p)
	for r := lo; r < hi; r++ {
		from, grad, to := rowAt(a.x, r), rowAt(a.dy, r), rowAt(a.y, r)
		var dAbove, dBelow float64
		for i := range a.x.Cols {
			x, dy := from.get(i), grad.get(i)
			if x > 0 {
				dAbove += float64(float32(float32(dy*x) * x))
				to.set(i, dy*(float32(2*above*x)+beta))
				continue
			}
			e := expm1f(min(x, eps))
			dBelow += float64(float32(dy * (e - x)))
			if x > eps {
				e = -1 // only −x has a slope
			}
			to.set(i, dy*(float32(e*below)+beta))
		}
		sums := rowAt(a.dp, r).f
		sums[0], sums[1] = float32(dAbove)*sigmoid(p[0]), float32(dBelow)*sigmoid(p[1])
	}
}

package cpu

import "github.com/skein-ml/skein/device"

// ClampedGLU: y = g·σ(Alpha·g)·(u + 1) of the clamped gate and up.
func (d *Device) ClampedGLU(s device.Stream, y, gateUp device.Tensor, c device.Clamp) {
	device.CheckClampedGLU(y, gateUp)
	d.apart("ClampedGLU", y, gateUp)
	d.runRowwise(s, rowwise{y: d.matrix(y), x: d.matrix(gateUp), clamp: c}, clampedGLU, y.Rows, 4*y.Cols)
}

// ClampedGLUGrad computes the gradients of gate and up, which are 0 beyond the limit.
func (d *Device) ClampedGLUGrad(s device.Stream, dGateUp, dy, gateUp device.Tensor, c device.Clamp) {
	device.CheckClampedGLUGrad(dGateUp, dy, gateUp)
	d.apart("ClampedGLUGrad", dGateUp, dy)
	d.sameOrApart("ClampedGLUGrad", dGateUp, gateUp)
	d.runRowwise(s, rowwise{y: d.matrix(dGateUp), dy: d.matrix(dy), x: d.matrix(gateUp), clamp: c}, clampedGLUGrad, dy.Rows, 4*dy.Cols)
}

func clampedGLU(a *rowwise, lo, hi int) {
	alpha, limit := a.clamp.Alpha, a.clamp.Limit
	for r := lo; r < hi; r++ {
		x, y := rowAt(a.x, r), rowAt(a.y, r)
		for i := range a.y.Cols {
			g, u := min(x.get(2*i), limit), min(max(x.get(2*i+1), -limit), limit)
			y.set(i, float32(g*sigmoid(alpha*g))*(u+1))
		}
	}
}

func clampedGLUGrad(a *rowwise, lo, hi int) {
	alpha, limit := a.clamp.Alpha, a.clamp.Limit
	for r := lo; r < hi; r++ {
		x, grad, dx := rowAt(a.x, r), rowAt(a.dy, r), rowAt(a.y, r)
		for i := range a.dy.Cols {
			gate, up, dy := x.get(2*i), x.get(2*i+1), grad.get(i)
			g, u := min(gate, limit), min(max(up, -limit), limit)
			sig := sigmoid(alpha * g)
			dGate := float32(dy*(u+1)) * float32(sig*(1+float32(float32(alpha*g)*(1-sig))))
			dUp := dy * float32(g*sig)
			if gate > limit {
				dGate = 0
			}
			if up > limit || up < -limit {
				dUp = 0
			}
			dx.set(2*i, dGate)
			dx.set(2*i+1, dUp)
		}
	}
}

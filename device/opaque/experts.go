package opaque

import "github.com/skein-ml/skein/device"

func (c *call) routing(r device.Routing) device.Routing {
	return device.Routing{Rows: c.tensor(r.Rows), Starts: c.tensor(r.Starts), Slots: c.tensor(r.Slots), Shares: c.tensor(r.Shares)}
}

func (c *call) weights(w []device.Weight) []device.Weight {
	inner := make([]device.Weight, len(w))
	for i, x := range w {
		inner[i] = c.weight(x)
	}
	return inner
}

// Route is the operation of package device.
func (d *Device) Route(s device.Stream, r device.Routing, p device.Tensor, how device.Router) {
	device.CheckRoute(r, p, how)
	c := d.begin(s)
	r, p, how.Bias = c.routing(r), c.tensor(p), c.tensor(how.Bias)
	c.run(func() { d.inner.Route(c.s.inner, r, p, how) })
}

// RouteGrad is the operation of package device.
func (d *Device) RouteGrad(s device.Stream, dLogits, dShares, p device.Tensor, r device.Routing, how device.Router) {
	device.CheckRouteGrad(dLogits, dShares, p, r)
	c := d.begin(s)
	dLogits, dShares, p, r, how.Bias = c.tensor(dLogits), c.tensor(dShares), c.tensor(p), c.routing(r), c.tensor(how.Bias)
	c.run(func() { d.inner.RouteGrad(c.s.inner, dLogits, dShares, p, r, how) })
}

// LinearEach is the operation of package device.
func (d *Device) LinearEach(s device.Stream, y, x device.Tensor, w []device.Weight, starts device.Tensor, ws device.Buf) {
	device.CheckLinearEach(y, x, w, starts)
	need := d.Need(device.OpLinear, device.Shape{Rows: x.Rows, Seq: x.Rows, In: x.Cols, Out: y.Cols, DT: x.DT})
	c := d.begin(s)
	y, x, starts, ws = c.tensor(y), c.tensor(x), c.tensor(starts), c.workspace(ws, need)
	inner := c.weights(w)
	c.run(func() { d.inner.LinearEach(c.s.inner, y, x, inner, starts, ws) })
}

// LinearDXEach is the operation of package device.
func (d *Device) LinearDXEach(s device.Stream, dx, dy device.Tensor, w []device.Weight, starts device.Tensor, ws device.Buf) {
	device.CheckLinearDXEach(dx, dy, w, starts)
	need := d.Need(device.OpLinearDX, device.Shape{Rows: dy.Rows, Seq: dy.Rows, In: dx.Cols, Out: dy.Cols, DT: dy.DT})
	c := d.begin(s)
	dx, dy, starts, ws = c.tensor(dx), c.tensor(dy), c.tensor(starts), c.workspace(ws, need)
	inner := c.weights(w)
	c.run(func() { d.inner.LinearDXEach(c.s.inner, dx, dy, inner, starts, ws) })
}

// LinearDWEach is the operation of package device.
func (d *Device) LinearDWEach(s device.Stream, dw, dy, x device.Tensor, r device.Routing, seq int, ws device.Buf) {
	device.CheckLinearDWEach(dw, dy, x, r, seq)
	need := d.Need(device.OpLinearDW, device.Shape{Rows: device.BlockRows, Seq: device.BlockRows, In: x.Cols, Out: dy.Cols, DT: x.DT})
	c := d.begin(s)
	dw, dy, x, r, ws = c.tensor(dw), c.tensor(dy), c.tensor(x), c.routing(r), c.workspace(ws, need)
	c.run(func() { d.inner.LinearDWEach(c.s.inner, dw, dy, x, r, seq, ws) })
}

// ScaleRows is the operation of package device.
func (d *Device) ScaleRows(s device.Stream, y, x, shares device.Tensor) {
	device.CheckScaleRows(y, x, shares)
	c := d.begin(s)
	y, x, shares = c.tensor(y), c.tensor(x), c.tensor(shares)
	c.run(func() { d.inner.ScaleRows(c.s.inner, y, x, shares) })
}

// ScaleRowsGrad is the operation of package device.
func (d *Device) ScaleRowsGrad(s device.Stream, dx, dShares, dy, x, shares device.Tensor) {
	device.CheckScaleRowsGrad(dx, dShares, dy, x, shares)
	c := d.begin(s)
	dx, dShares, dy, x, shares = c.tensor(dx), c.tensor(dShares), c.tensor(dy), c.tensor(x), c.tensor(shares)
	c.run(func() { d.inner.ScaleRowsGrad(c.s.inner, dx, dShares, dy, x, shares) })
}

// SumSlots is the operation of package device.
func (d *Device) SumSlots(s device.Stream, y, x, slots, add device.Tensor) {
	device.CheckSumSlots(y, x, slots, add)
	c := d.begin(s)
	y, x, slots, add = c.tensor(y), c.tensor(x), c.tensor(slots), c.tensor(add)
	c.run(func() { d.inner.SumSlots(c.s.inner, y, x, slots, add) })
}

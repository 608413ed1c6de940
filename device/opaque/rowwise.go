package opaque

import "github.com/skein-ml/skein/device"

// AddSinks is the operation of [device.Sinks].
func (d *Device) AddSinks(s device.Stream, o, lse, sinks device.Tensor) {
	device.CheckAddSinks(o, lse, sinks)
	c := d.begin(s)
	o, lse, sinks = c.tensor(o), c.tensor(lse), c.tensor(sinks)
	c.run(func() { d.inner.AddSinks(c.s.inner, o, lse, sinks) })
}

// SinksGrad is the operation of [device.Sinks].
func (d *Device) SinksGrad(s device.Stream, dRows, do, o, lse, sinks device.Tensor) {
	device.CheckSinksGrad(dRows, do, o, lse, sinks)
	c := d.begin(s)
	dRows, do, o, lse, sinks = c.tensor(dRows), c.tensor(do), c.tensor(o), c.tensor(lse), c.tensor(sinks)
	c.run(func() { d.inner.SinksGrad(c.s.inner, dRows, do, o, lse, sinks) })
}

// AddColumnSums is the operation of [device.Sinks].
func (d *Device) AddColumnSums(s device.Stream, sums, x device.Tensor, seq int) {
	device.CheckAddColumnSums(sums, x, seq)
	c := d.begin(s)
	sums, x = c.tensor(sums), c.tensor(x)
	c.run(func() { d.inner.AddColumnSums(c.s.inner, sums, x, seq) })
}

// XIELU is the operation of [device.Activations].
func (d *Device) XIELU(s device.Stream, y, x, p device.Tensor) {
	device.CheckXIELU(y, x, p)
	c := d.begin(s)
	y, x, p = c.tensor(y), c.tensor(x), c.tensor(p)
	c.run(func() { d.inner.XIELU(c.s.inner, y, x, p) })
}

// XIELUGrad is the operation of [device.Activations].
func (d *Device) XIELUGrad(s device.Stream, dx, dRows, dy, x, p device.Tensor) {
	device.CheckXIELUGrad(dx, dRows, dy, x, p)
	c := d.begin(s)
	dx, dRows, dy, x, p = c.tensor(dx), c.tensor(dRows), c.tensor(dy), c.tensor(x), c.tensor(p)
	c.run(func() { d.inner.XIELUGrad(c.s.inner, dx, dRows, dy, x, p) })
}

// ClampedGLU is the operation of [device.Activations].
func (d *Device) ClampedGLU(s device.Stream, y, gateUp device.Tensor, clamp device.Clamp) {
	device.CheckClampedGLU(y, gateUp)
	c := d.begin(s)
	y, gateUp = c.tensor(y), c.tensor(gateUp)
	c.run(func() { d.inner.ClampedGLU(c.s.inner, y, gateUp, clamp) })
}

// ClampedGLUGrad is the operation of [device.Activations].
func (d *Device) ClampedGLUGrad(s device.Stream, dGateUp, dy, gateUp device.Tensor, clamp device.Clamp) {
	device.CheckClampedGLUGrad(dGateUp, dy, gateUp)
	c := d.begin(s)
	dGateUp, dy, gateUp = c.tensor(dGateUp), c.tensor(dy), c.tensor(gateUp)
	c.run(func() { d.inner.ClampedGLUGrad(c.s.inner, dGateUp, dy, gateUp, clamp) })
}

// BiasEach is the operation of [device.ExpertBiases].
func (d *Device) BiasEach(s device.Stream, y, bias device.Tensor, r device.Routing, weighted bool) {
	device.CheckBiasEach(y, bias, r)
	c := d.begin(s)
	y, bias, r = c.tensor(y), c.tensor(bias), c.routing(r)
	c.run(func() { d.inner.BiasEach(c.s.inner, y, bias, r, weighted) })
}

// BiasEachGrad is the operation of [device.ExpertBiases].
func (d *Device) BiasEachGrad(s device.Stream, dBias, dShares, dy, bias device.Tensor, r device.Routing, seq int) {
	device.CheckBiasEachGrad(dBias, dShares, dy, bias, r, seq)
	c := d.begin(s)
	dBias, dShares, dy, bias, r = c.tensor(dBias), c.tensor(dShares), c.tensor(dy), c.tensor(bias), c.routing(r)
	c.run(func() { d.inner.BiasEachGrad(c.s.inner, dBias, dShares, dy, bias, r, seq) })
}

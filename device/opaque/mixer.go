package opaque

import "github.com/skein-ml/skein/device"

func (c *call) mixerWeights(w device.MixerWeights) device.MixerWeights {
	return device.MixerWeights{Conv: c.tensor(w.Conv), ConvBias: c.tensor(w.ConvBias), ALog: c.tensor(w.ALog),
		StepBias: c.tensor(w.StepBias), Skip: c.tensor(w.Skip), Norm: c.tensor(w.Norm)}
}

func (c *call) mixArgs(a device.MixArgs) device.MixArgs {
	return device.MixArgs{Shape: a.Shape, Weights: c.mixerWeights(a.Weights), Docs: c.documents(a.Docs),
		In: c.tensor(a.In), Raw: c.tensor(a.Raw), Out: c.tensor(a.Out), State: c.tensor(a.State)}
}

// Mix is the operation of package device.
func (d *Device) Mix(s device.Stream, a device.MixArgs, ws device.Buf) {
	device.CheckMix(a)
	c := d.begin(s)
	ws = c.workspace(ws, d.Need(device.OpMix, device.Shape{Rows: a.In.Rows, Mixer: a.Shape}))
	a = c.mixArgs(a)
	c.run(func() { d.inner.Mix(c.s.inner, a, ws) })
}

// MixGrad is the operation of package device.
func (d *Device) MixGrad(s device.Stream, a device.MixGradArgs, ws device.Buf) {
	device.CheckMixGrad(a)
	c := d.begin(s)
	ws = c.workspace(ws, d.Need(device.OpMixGrad, device.Shape{Rows: a.In.Rows, Mixer: a.Shape}))
	a.MixArgs, a.DOut, a.DIn, a.Grads = c.mixArgs(a.MixArgs), c.tensor(a.DOut), c.tensor(a.DIn), c.mixerWeights(a.Grads)
	c.run(func() { d.inner.MixGrad(c.s.inner, a, ws) })
}

// Gate is the operation of package device.
func (d *Device) Gate(s device.Stream, y, x, gate device.Tensor) {
	device.CheckGate(y, x, gate)
	c := d.begin(s)
	y, x, gate = c.tensor(y), c.tensor(x), c.tensor(gate)
	c.run(func() { d.inner.Gate(c.s.inner, y, x, gate) })
}

// GateGrad is the operation of package device.
func (d *Device) GateGrad(s device.Stream, dx, dGate, dy, x, gate device.Tensor) {
	device.CheckGateGrad(dx, dGate, dy, x, gate)
	c := d.begin(s)
	dx, dGate, dy, x, gate = c.tensor(dx), c.tensor(dGate), c.tensor(dy), c.tensor(x), c.tensor(gate)
	c.run(func() { d.inner.GateGrad(c.s.inner, dx, dGate, dy, x, gate) })
}

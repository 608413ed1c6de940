package bench

import (
	"fmt"

	"github.com/skein-ml/skein/device"
)

// mixerFlop is the number of operations of a recurrent mixer for one token in the forward, counted as its recurrence has them. The
// backward has twice as many.
func mixerFlop(delta bool, matrixElems, convWeights int) float64 {
	passes := 2 // over the state: the update and the output
	if delta {
		passes++
	}
	return 2 * float64(passes*matrixElems+convWeights)
}

func mixerCost(a device.MixArgs) (shape string, flop float64) {
	m := a.Shape
	return fmt.Sprintf("%d, %d/%d×%d×%d", a.In.Rows, m.Heads, m.KeyHeads, m.KeyDim, m.ValueDim),
		float64(a.In.Rows) * mixerFlop(m.Kind == device.GatedDeltaNet, m.MatrixElems(), m.Columns().Channels*m.Taps)
}

// Mix implements [device.Mixers].
func (p *Profiler) Mix(s device.Stream, a device.MixArgs, ws device.Buf) {
	shape, flop := mixerCost(a)
	defer p.watch(s, "Mix", shape, flop, 0)()
	p.Device.Mix(s, a, ws)
}

// MixGrad implements [device.Mixers].
func (p *Profiler) MixGrad(s device.Stream, a device.MixGradArgs, ws device.Buf) {
	shape, flop := mixerCost(a.MixArgs)
	defer p.watch(s, "MixGrad", shape, 2*flop, 0)()
	p.Device.MixGrad(s, a, ws)
}

// Gate implements [device.Mixers].
func (p *Profiler) Gate(s device.Stream, y, x, gate device.Tensor) {
	defer p.watch(s, "Gate", "", 0, size(y, x, gate))()
	p.Device.Gate(s, y, x, gate)
}

// GateGrad implements [device.Mixers].
func (p *Profiler) GateGrad(s device.Stream, dx, dGate, dy, x, gate device.Tensor) {
	defer p.watch(s, "GateGrad", "", 0, size(dx, dGate, dy, x, gate))()
	p.Device.GateGrad(s, dx, dGate, dy, x, gate)
}

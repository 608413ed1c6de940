package bench

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
)

// ThinRounds implements [device.ThinSums], if the measured device does.
func (p *Profiler) ThinRounds(dt device.DType) bool {
	d, ok := p.Device.(device.ThinSums)
	return !ok || d.ThinRounds(dt)
}

// LinearThin implements [device.ThinSums], if the measured device does.
func (p *Profiler) LinearThin(s device.Stream, y, x device.Tensor, w device.Weight, e device.Epilogue, thin []device.Thin, ws device.Buf) bool {
	d, ok := p.Device.(device.ThinSums)
	if !ok {
		return false
	}
	end := p.beside(s, "Linear and thin", y, x, thinFlop(thin))
	return end(d.LinearThin(s, y, x, w, e, thin, ws))
}

// LinearDXThin implements [device.ThinSums], if the measured device does.
func (p *Profiler) LinearDXThin(s device.Stream, dx, dy device.Tensor, w device.Weight, thin []device.Thin, ws device.Buf) bool {
	d, ok := p.Device.(device.ThinSums)
	if !ok {
		return false
	}
	end := p.beside(s, "LinearDX and thin", dx, dy, thinFlop(thin))
	return end(d.LinearDXThin(s, dx, dy, w, thin, ws))
}

// LinearLow implements [device.LowRanks], if the measured device does.
func (p *Profiler) LinearLow(s device.Stream, y, x device.Tensor, w device.Weight, e device.Epilogue, low []device.Low, ws device.Buf) bool {
	d, ok := p.Device.(device.LowRanks)
	if !ok {
		return false
	}
	end := p.beside(s, "Linear and adapters", y, x, lowFlop(low))
	return end(d.LinearLow(s, y, x, w, e, low, ws))
}

// LinearDXLow implements [device.LowRanks], if the measured device does.
func (p *Profiler) LinearDXLow(s device.Stream, dx, dy device.Tensor, w device.Weight, low []device.Low, ws device.Buf) bool {
	d, ok := p.Device.(device.LowRanks)
	if !ok {
		return false
	}
	end := p.beside(s, "LinearDX and adapters", dx, dy, lowFlop(low))
	return end(d.LinearDXLow(s, dx, dy, w, low, ws))
}

// LinearDWs implements [device.LowRanks]. It is called only where the measured device does.
func (p *Profiler) LinearDWs(s device.Stream, list []device.WeightGrad, seq int, ws device.Buf) {
	var flop float64
	for _, g := range list {
		flop += 2 * float64(g.X.Rows) * float64(g.X.Cols) * float64(g.DY.Cols)
	}
	defer p.watch(s, "LinearDWs", fmt.Sprintf("%d × %d×…", len(list), list[0].X.Rows), flop, 0)()
	p.Device.(device.LowRanks).LinearDWs(s, list, seq, ws)
}

// beside is watch for a product to which smaller ones are added. One that the device declines does not count.
func (p *Profiler) beside(s device.Stream, op string, out, left device.Tensor, smaller float64) func(done bool) bool {
	shape, flop := product(left.Rows, left.Cols, out.Cols)
	end := p.watch(s, op, shape, flop+smaller, 0)
	return func(done bool) bool {
		if done {
			end()
		}
		return done
	}
}

func lowFlop(low []device.Low) (flop float64) {
	for _, l := range low {
		for _, p := range append(slices.Clone(l.Down), l.Up...) {
			out, in := p.W.Shape()
			flop += 2 * float64(l.H.Rows) * float64(out) * float64(in)
		}
	}
	return flop
}

func thinFlop(thin []device.Thin) (flop float64) {
	for _, t := range thin {
		out, in := t.W.Shape()
		flop += 2 * float64(t.X.Rows) * float64(out) * float64(in)
	}
	return flop
}

package model

import (
	"github.com/skein-ml/skein/device"
)

// A shared expert is the MLP of a layer with experts, so it has adapters and frozen parts as any MLP. Its gate, if it has one, is
// a router with a single expert, whose share multiplies the MLP's activation.

// gateRouter turns the logit of a shared expert's gate into its share.
var gateRouter = device.Router{Sigmoid: true}

// sharedInner computes the first product of a layer's shared expert and its gate.
func (m *Model) sharedInner(s device.Stream, w *layerWeights, a layerActs, in device.Tensor) {
	m.linear(s, a.inner, in, w.inner, w.innerBias, &w.lora[productInner])
	if gate := a.experts.gate; w.experts.gate != nil {
		m.dev.Linear(s, gate.p, in, w.experts.gate, device.Epilogue{}, m.ws)
		m.dev.Route(s, gate.routing, gate.p, gateRouter)
	}
}

// sharedOut writes the shared expert's result to y.
func (m *Model) sharedOut(s device.Stream, x scratch, w *layerWeights, a layerActs, y device.Tensor) {
	m.activate(s, x.f, a.inner)
	if w.experts.gate != nil {
		m.dev.ScaleRows(s, x.f, x.f, a.experts.gate.routing.Shares)
	}
	m.scaleInput(s, x.f, &w.lora[productDown])
	m.linear(s, y, x.f, w.down, w.downBias, &w.lora[productDown])
}

// sharedDownBackward turns a.inner into the gradient at the shared expert's first product, given that at its result. That at the
// logit of its gate is left in scratch.
func (m *Model) sharedDownBackward(s device.Stream, x scratch, w *layerWeights, a layerActs, g *layerGrads, dy device.Tensor) {
	e, gate, low, own := x.experts.of(a.experts), a.experts.gate, &w.lora[productDown], &g.lora[productDown]
	if w.experts.gate == nil {
		m.activate(s, x.f, a.inner)
	} else {
		m.activate(s, e.ungated, a.inner)
		m.dev.ScaleRows(s, x.f, e.ungated, gate.routing.Shares)
	}
	m.weightGrad(s, g.products[productDown], dy, x.f)
	dy = m.adaptBackward(s, dy, x.f, w.down, low, own)
	if low.ia3 != nil {
		m.inputFactorsBackward(s, x.f, dy, w.down, low, own)
	} else {
		m.linearDX(s, x.f, dy, w.down, low)
	}
	if w.experts.gate != nil {
		dShares := e.dShares.ColRange(0, x.f.Rows)
		m.dev.ScaleRowsGrad(s, x.f, dShares, x.f, e.ungated, gate.routing.Shares)
		m.dev.RouteGrad(s, e.dGate, dShares, gate.p, gate.routing, gateRouter)
	}
	m.activateGrad(s, a.inner, x.f, a.inner)
}

// sharedInnerBackward writes the gradient at the shared expert's input to dx, after sharedDownBackward.
func (m *Model) sharedInnerBackward(s device.Stream, x scratch, w *layerWeights, a layerActs, g *layerGrads, dx, in device.Tensor) {
	m.weightGrad(s, g.products[productInner], a.inner, in)
	m.productBackward(s, dx, adapted{a.inner, in, w.inner, &w.lora[productInner], &g.lora[productInner]})
	if w.experts.gate == nil {
		return
	}
	dGate := x.experts.of(a.experts).dGate
	if !g.experts.gate.IsZero() {
		m.dev.LinearDW(s, g.experts.gate, device.Tensor{}, dGate, in, m.opt.SeqLen, m.ws)
	}
	m.dev.LinearDX(s, dx, dGate, w.experts.gate, device.Epilogue{Add: dx}, m.ws)
}

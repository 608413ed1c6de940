package model

import (
	"math"

	"github.com/skein-ml/skein/device"
)

// Gemma 4 has experts beside a whole MLP. Each of the two, and the router, reads the middle of the layer through a norm of its own:
//
//	shares = scale[expert] · route(Router·norm(mid)/√C)
//	out    = mid + norm(norm(MLP(norm(mid))) + norm(experts(norm(mid), shares)))
//
// The three norms of mid have the same statistics.

// besideActs are the results of the MLP and of the experts, before their norms.
type besideActs struct{ dense, sparse branch }

func (m *Model) routerFactor() float64 { return 1 / math.Sqrt(float64(m.cfg.Hidden)) }

// scaled returns the activations with the shares that count: those times their experts' scales.
func (a expertActs) scaled() expertActs {
	a.routing.Shares = a.scaledShares
	return a
}

// besideInner computes the first products of the MLP, which reads in, and of the experts.
func (m *Model) besideInner(s device.Stream, x scratch, w *layerWeights, kept layerActs, in device.Tensor) {
	a, e := kept.experts, x.experts.of(kept.experts)
	m.sharedInner(s, w, kept, in)
	m.dev.Linear(s, a.p, m.norm(s, x.c1, kept.stats2, kept.mid, w.router), w.experts.router, device.Epilogue{}, m.ws)
	m.scale(s, a.p, m.routerFactor())
	m.dev.Route(s, a.routing, a.p, m.router(w.experts))
	m.dev.Fill(s, a.scaledShares, 0)
	m.dev.BiasEach(s, asColumn(a.scaledShares), w.experts.scale, a.routing, true)
	m.expertsInput(s, e.c, m.norm(s, x.c1, kept.stats2, kept.mid, w.sparse), a.routing)
	m.dev.LinearEach(s, a.inner, e.c, w.experts.inner, a.routing.Starts, m.ws)
}

// joinBeside adds the results of MLP and experts to the residual stream. Without out it computes only what the backward needs.
func (m *Model) joinBeside(s device.Stream, x scratch, w *layerWeights, a layerActs, out device.Tensor) {
	dense, sparse := a.beside.dense, a.beside.sparse
	m.sharedOut(s, x, w, a, dense.out)
	m.expertsOut(s, x, w.experts, a.experts.scaled(), sparse.out, device.Tensor{})
	m.norm(s, a.mlp.out, dense.stats, dense.out, w.denseAfter)
	m.dev.Add(s, a.mlp.out, a.mlp.out, m.norm(s, x.c1, sparse.stats, sparse.out, w.sparseAfter))
	m.addResult(s, out, m.norm(s, x.c1, a.mlp.stats, a.mlp.out, w.mlpAfter), a.mid, a.mlp.place)
}

// besideBackward turns x.dh from the gradient after joinBeside into that at the layer's middle.
func (m *Model) besideBackward(s device.Stream, x scratch, w *layerWeights, kept layerActs, g *layerGrads) {
	d, a, none := m.dev, kept.experts, device.Tensor{}
	e, dense, sparse := x.experts.of(a), kept.beside.dense, kept.beside.sparse
	dSum := m.joinBackward(s, x, w.mlpAfter, g.mlpAfter, kept.mlp)
	m.normGrad(s, x.c1, g.denseAfter, dSum, dense.out, dense.stats, w.denseAfter, none)
	m.sharedDownBackward(s, x, w, kept, g, x.c1)
	m.normGrad(s, x.c1, g.sparseAfter, dSum, sparse.out, sparse.stats, w.sparseAfter, none)
	m.expertsDownBackward(s, e, w.experts, a.scaled(), g.experts, x.c1)

	// Each reader of mid leaves the gradient at its input in x.c2.
	m.sharedInnerBackward(s, x, w, kept, g, x.c2, m.norm(s, x.c1, kept.stats2, kept.mid, w.mlp))
	m.normGrad(s, x.dh, g.mlp, x.c2, kept.mid, kept.stats2, w.mlp, x.dh)

	dSlots := m.expertsInnerBackward(s, e, w.experts, a, g.experts, m.norm(s, x.c1, kept.stats2, kept.mid, w.sparse))
	d.SumSlots(s, x.c2, dSlots, a.routing.Slots, none)
	m.normGrad(s, x.dh, g.sparse, x.c2, kept.mid, kept.stats2, w.sparse, x.dh)

	dShares := a.scaledShares // which are not needed any more
	d.Fill(s, dShares, 0)
	d.BiasEachGrad(s, g.experts.scale, dShares, asColumn(e.dShares), w.experts.scale, a.routing, m.opt.SeqLen)
	m.scale(s, dShares, m.routerFactor()) // the gradient at the logits is linear in them
	d.RouteGrad(s, e.dLogits, dShares, a.p, a.routing, m.router(w.experts))
	m.routerGrad(s, g.experts, e.dLogits, m.norm(s, x.c1, kept.stats2, kept.mid, w.router))
	d.LinearDX(s, x.c2, e.dLogits, w.experts.router, device.Epilogue{}, m.ws)
	m.normGrad(s, x.dh, g.router, x.c2, kept.mid, kept.stats2, w.router, x.dh)
}

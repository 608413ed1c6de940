package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// In a layer with experts: E experts, K of a token, S = N·K slots (see [device.Routing]), F the width of an expert.

// expertWeights are a layer's router and experts, instead of its MLP.
type expertWeights struct {
	router      device.Weight   // [E, C]
	inner, down []device.Weight // [2F, C] and [C, F] each
}

// expertGrads are the views of the gradients of expertWeights.
type expertGrads struct {
	router, inner, down device.Tensor // [E, C], [E·2F, C], [E·C, F]
}

// expertActs are the activations that a layer with experts keeps for its backward.
type expertActs struct {
	p       device.Tensor // [N, E] F32 probabilities
	routing device.Routing
	inner   device.Tensor // [S, 2F] before the activation
}

// expertScratch is memory that a layer with experts uses while it is computed.
type expertScratch struct {
	c       device.Tensor // [S, C]
	f, df   device.Tensor // [S, F]
	dLogits device.Tensor // [N, E]
	dShares device.Tensor // [1, S] F32
}

func (m *Model) expertMatrices(l layout, flat []device.Tensor, bucket int) expertGrads {
	c := m.cfg
	view := func(r config.Role, rows int) device.Tensor { return l.view(flat, part{bucket, r, false}, rows) }
	return expertGrads{view(config.Router, c.Experts), view(config.ExpertInner, 2*c.Experts*c.ExpertMLP), view(config.ExpertDown, c.Experts*c.Hidden)}
}

// newExperts makes the weights of a layer with experts; nil for a layer without.
func (m *Model) newExperts(bucket int) (*expertWeights, error) {
	all := m.expertMatrices(m.layout, m.weights.flat, bucket)
	if all.router.IsZero() {
		return nil, nil
	}
	w := &expertWeights{}
	var err error
	if w.router, err = m.newLayerWeight(bucket, all.router, 0); err != nil {
		return nil, err
	}
	for _, x := range [...]struct {
		to   *[]device.Weight
		from device.Tensor
	}{{&w.inner, all.inner}, {&w.down, all.down}} {
		each := x.from.Rows / m.cfg.Experts
		for e := range m.cfg.Experts {
			one, err := m.newLayerWeight(bucket, x.from.RowRange(e*each, (e+1)*each), 0)
			if err != nil {
				return nil, err
			}
			*x.to = append(*x.to, one)
		}
	}
	return w, nil
}

func (m *Model) repackExperts(s device.Stream, w *expertWeights) {
	if w == nil {
		return
	}
	m.packAll(s, w.router)
	m.packAll(s, w.inner...)
	m.packAll(s, w.down...)
}

// expertSpecs lists the activations that a layer with experts keeps of them.
func (m *Model) expertSpecs(x *expertActs) []tensorSpec {
	c, n, dt := m.cfg, m.rows(), m.opt.DType
	slots, r := n*c.TokenExperts, &x.routing
	return []tensorSpec{{&x.p, device.F32, n, c.Experts}, {&x.inner, dt, slots, 2 * c.ExpertMLP},
		{&r.Rows, device.I32, 1, slots}, {&r.Starts, device.I32, 1, c.Experts + 1},
		{&r.Slots, device.I32, 1, slots}, {&r.Shares, device.F32, 1, slots}}
}

// expertScratchSpecs lists the scratch tensors of experts.
func (m *Model) expertScratchSpecs(e *expertScratch) []tensorSpec {
	c, n, dt := m.cfg, m.rows(), m.opt.DType
	slots := n * c.TokenExperts
	list := []tensorSpec{{&e.c, dt, slots, c.Hidden}, {&e.f, dt, slots, c.ExpertMLP}}
	if !m.opt.ForwardOnly {
		list = append(list, tensorSpec{&e.df, dt, slots, c.ExpertMLP}, tensorSpec{&e.dLogits, dt, n, c.Experts}, tensorSpec{&e.dShares, device.F32, 1, slots})
	}
	return list
}

// expertsNeed is the size of the workspace that the experts' products need.
func (m *Model) expertsNeed() (need int64) {
	c := m.cfg
	if c.Experts == 0 {
		return 0
	}
	slots := m.rows() * c.TokenExperts
	for _, p := range [...]product{{config.Router, c.Experts, c.Hidden}, {config.ExpertInner, 2 * c.ExpertMLP, c.Hidden}, {config.ExpertDown, c.Hidden, c.ExpertMLP}} {
		sh := device.Shape{Rows: slots, Seq: slots, In: p.in, Out: p.out, DT: m.opt.DType}
		need = max(need, m.dev.Need(device.OpLinear, sh))
		if !m.opt.ForwardOnly {
			need = max(need, m.dev.Need(device.OpLinearDX, sh))
			sh.Rows, sh.Seq = device.BlockRows, device.BlockRows
			need = max(need, m.dev.Need(device.OpLinearDW, sh))
			sh.Rows, sh.Seq = m.rows(), m.opt.SeqLen
			need = max(need, m.dev.Need(device.OpLinearDW, sh))
		}
	}
	return need
}

// rows views the activations of the first n tokens.
func (a expertActs) rows(n int) expertActs {
	if a.p.IsZero() {
		return a
	}
	slots := a.inner.Rows / a.p.Rows * n
	a.p, a.inner = a.p.RowRange(0, n), a.inner.RowRange(0, slots)
	for _, t := range []*device.Tensor{&a.routing.Rows, &a.routing.Slots, &a.routing.Shares} {
		*t = t.ColRange(0, slots)
	}
	return a
}

// of views the part of the scratch that matches the activations a.
func (x expertScratch) of(a expertActs) expertScratch {
	n := a.inner.Rows
	x.c, x.f = x.c.RowRange(0, n), x.f.RowRange(0, n)
	if !x.df.IsZero() {
		x.df, x.dLogits, x.dShares = x.df.RowRange(0, n), x.dLogits.RowRange(0, a.p.Rows), x.dShares.ColRange(0, n)
	}
	return x
}

// expertsInner sends each token to its experts and computes their first products.
func (m *Model) expertsInner(s device.Stream, x scratch, w *expertWeights, a expertActs, in device.Tensor) {
	e := x.experts.of(a)
	m.dev.Linear(s, a.p, in, w.router, device.Epilogue{}, m.ws)
	m.dev.Route(s, a.routing, a.p, device.Router{Normed: m.cfg.ExpertsNormed})
	m.dev.Embed(s, e.c, in, a.routing.Rows)
	m.dev.LinearEach(s, a.inner, e.c, w.inner, a.routing.Starts, m.ws)
}

// expertsOut computes out = mid, if there is one, + the sum of the results of each token's experts, weighted by their shares.
func (m *Model) expertsOut(s device.Stream, x scratch, w *expertWeights, a expertActs, out, mid device.Tensor) {
	e := x.experts.of(a)
	m.activate(s, e.f, a.inner)
	m.dev.ScaleRows(s, e.f, e.f, a.routing.Shares)
	m.dev.LinearEach(s, e.c, e.f, w.down, a.routing.Starts, m.ws)
	m.dev.SumSlots(s, out, e.c, a.routing.Slots, mid)
}

// joinExperts adds the result of the experts to the residual stream.
func (m *Model) joinExperts(s device.Stream, x scratch, w *expertWeights, a layerActs, out device.Tensor) {
	if !m.dropsResults() {
		m.expertsOut(s, x, w, a.experts, out, a.mid)
		return
	}
	m.expertsOut(s, x, w, a.experts, x.c1, device.Tensor{})
	m.dropResult(s, out, x.c1, a.mid, a.mlp.place, 1)
}

// expertsBackward turns x.dh from the gradient at the layer's output into the gradient at the layer's middle.
func (m *Model) expertsBackward(s device.Stream, x scratch, w *layerWeights, kept layerActs, g *layerGrads) {
	d, a, r, seq := m.dev, kept.experts, kept.experts.routing, m.opt.SeqLen
	e := x.experts.of(a)

	m.activate(s, e.f, a.inner)
	dy := x.dh
	if m.dropsResults() {
		dy = x.c2
		m.dropResult(s, dy, x.dh, device.Tensor{}, kept.mlp.place, 1)
	}
	d.Embed(s, e.c, dy, r.Rows)
	d.LinearDXEach(s, e.df, e.c, w.experts.down, r.Starts, m.ws)
	d.ScaleRowsGrad(s, e.df, e.dShares, e.df, e.f, r.Shares)
	d.ScaleRows(s, e.f, e.f, r.Shares)
	if !g.experts.down.IsZero() { // without gradients, the experts are not trained
		d.LinearDWEach(s, g.experts.down, e.c, e.f, r, seq, m.ws)
	}

	m.activateGrad(s, a.inner, e.df, a.inner)
	in := m.norm(s, x.c1, kept.stats2, kept.mid, w.mlp)
	d.Embed(s, e.c, in, r.Rows)
	if !g.experts.inner.IsZero() {
		d.LinearDWEach(s, g.experts.inner, a.inner, e.c, r, seq, m.ws)
	}
	d.LinearDXEach(s, e.c, a.inner, w.experts.inner, r.Starts, m.ws)

	d.RouteGrad(s, e.dLogits, e.dShares, a.p, r, device.Router{Normed: m.cfg.ExpertsNormed})
	if !g.experts.router.IsZero() {
		d.LinearDW(s, g.experts.router, device.Tensor{}, e.dLogits, in, seq, m.ws)
	}
	d.SumSlots(s, x.c1, e.c, r.Slots, device.Tensor{})
	d.LinearDX(s, x.c1, e.dLogits, w.experts.router, device.Epilogue{Add: x.c1}, m.ws)
	m.normGrad(s, x.dh, g.mlp, x.c1, kept.mid, kept.stats2, w.mlp, x.dh)
}

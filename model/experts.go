package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// In a layer with experts: E experts, K of a token, S = N·K slots (see [device.Routing]), F the width of an expert.

// expertWeights are a layer's router and experts. Its MLP, if it has one, is their shared expert.
type expertWeights struct {
	router      device.Weight   // [E, C]
	inner, down []device.Weight // [2F, C] and [C, F] each
	gate        device.Weight   // [1, C] of the shared expert; nil: none
	// terms are those of the correction bias in the flat weights, [terms, E]; none without one. The first row of correction,
	// which is F32, is their sum.
	terms, correction device.Tensor

	expertVectors
	routerBias, wideRouterBias device.Tensor // [1, E] in the flat weights and in F32, or none
}

// expertVectors have a row for each expert. Most families have none of them.
type expertVectors struct {
	innerBias, downBias device.Tensor // [E, 2F], [E, C]
	scale               device.Tensor // [E, 1] factors on the shares
}

// expertGrads are the views of the gradients of expertWeights.
type expertGrads struct {
	router, inner, down device.Tensor // [E, C], [E·2F, C], [E·C, F]
	gate                device.Tensor // [1, C] or none
	expertVectors
	routing []gradPart // of the router and its bias
}

// expertActs are the activations that a layer with experts keeps for its backward.
type expertActs struct {
	choice
	inner device.Tensor // [S, 2F] before the activation
	gate  choice        // of the shared expert's gate, if it has one

	scaledShares device.Tensor // [1, S] F32 if experts have scales
}

// choice is what a router has made of its logits.
type choice struct {
	p       device.Tensor // [N, E] F32 scores
	routing device.Routing
}

// expertScratch is memory that a layer with experts uses while it is computed.
type expertScratch struct {
	c       device.Tensor // [S, C]
	f, df   device.Tensor // [S, F]
	dLogits device.Tensor // [N, E]
	dShares device.Tensor // [1, S] F32
	dc      device.Tensor // [S, C] where shares multiply the experts' inputs; else none

	ungated, dGate device.Tensor // of a shared expert with a gate: its activation [N, width] and the gradient at the logit [N, 1]
}

func (m *Model) expertMatrices(l layout, flat []device.Tensor, bucket int) expertGrads {
	c := m.cfg
	view := func(r config.Role, rows int) device.Tensor { return l.view(flat, part{bucket, r, false}, rows) }
	each := func(r config.Role, bias bool) device.Tensor {
		return asRows(l.vector(flat, part{bucket, r, bias}, 0), c.Experts)
	}
	return expertGrads{view(config.Router, c.Experts), view(config.ExpertInner, c.Experts*c.ExpertCols()), view(config.ExpertDown, c.Experts*c.Hidden),
		view(config.SharedGate, 1), expertVectors{each(config.ExpertInnerBias, true), each(config.ExpertDownBias, true), each(config.ExpertScale, false)}, nil}
}

// newExperts makes the weights of a layer with experts; nil for a layer without.
func (m *Model) newExperts(bucket int) (*expertWeights, error) {
	all := m.expertMatrices(m.layout, m.weights.flat, bucket)
	if all.router.IsZero() {
		return nil, nil
	}
	w := &expertWeights{expertVectors: all.expertVectors, routerBias: m.layout.vector(m.weights.flat, part{bucket, config.Router, true}, 0)}
	var err error
	if !w.routerBias.IsZero() {
		if w.wideRouterBias, err = m.mem.tensor(device.KindWeights, device.F32, 1, m.cfg.Experts); err != nil {
			return nil, err
		}
	}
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
	if !all.gate.IsZero() {
		if w.gate, err = m.newLayerWeight(bucket, all.gate, 0); err != nil {
			return nil, err
		}
	}
	if terms := m.layout.vector(m.weights.flat, part{bucket, config.CorrectionBias, false}, 0); !terms.IsZero() {
		w.terms = device.Make(terms.Buf, terms.DT, config.CorrectionTerms, m.cfg.Experts)
		w.correction, err = m.mem.tensor(device.KindWeights, device.F32, config.CorrectionTerms, m.cfg.Experts)
	}
	return w, err
}

// router says how a layer chooses its experts.
func (m *Model) router(w *expertWeights) device.Router {
	c := &m.cfg
	how := device.Router{Sigmoid: c.Sigmoid, Normed: c.ExpertsNormed, Factor: float32(c.RoutedScale), Groups: c.ExpertGroups, RowGroups: c.TokenGroups, Pairs: c.Sigmoid}
	if !w.correction.IsZero() {
		how.Bias = w.correction.RowRange(0, 1)
	}
	return how
}

func (m *Model) repackExperts(s device.Stream, w *expertWeights) {
	if w == nil {
		return
	}
	m.packAll(s, w.router, w.gate)
	m.packAll(s, w.inner...)
	m.packAll(s, w.down...)
	if !w.routerBias.IsZero() {
		m.dev.Cast(s, w.wideRouterBias, w.routerBias)
	}
	if w.terms.IsZero() {
		return
	}
	m.dev.Cast(s, w.correction, w.terms)
	for i, sum := 1, w.correction.RowRange(0, 1); i < w.terms.Rows; i++ {
		m.dev.Add(s, sum, sum, w.correction.RowRange(i, i+1))
	}
}

// expertSpecs lists the activations that a layer with experts keeps of them.
func (m *Model) expertSpecs(x *expertActs) []tensorSpec {
	c, n := m.cfg, m.rows()
	list := append(x.specs(n, c.Experts, c.TokenExperts), tensorSpec{&x.inner, m.opt.DType, n * c.TokenExperts, c.ExpertCols()})
	if c.HasSharedGate() {
		list = append(list, x.gate.specs(n, 1, 1)...)
	}
	if c.ExpertsBesideMLP {
		list = append(list, tensorSpec{&x.scaledShares, device.F32, 1, n * c.TokenExperts})
	}
	return list
}

// specs lists the tensors for n rows that go to k of so many experts.
func (x *choice) specs(n, experts, k int) []tensorSpec {
	r := &x.routing
	return []tensorSpec{{&x.p, device.F32, n, experts}, {&r.Rows, device.I32, 1, n * k}, {&r.Starts, device.I32, 1, experts + 1},
		{&r.Slots, device.I32, 1, n * k}, {&r.Shares, device.F32, 1, n * k}}
}

// expertScratchSpecs lists the scratch tensors of experts.
func (m *Model) expertScratchSpecs(e *expertScratch) []tensorSpec {
	c, n, dt := m.cfg, m.rows(), m.opt.DType
	slots := n * c.TokenExperts
	list := []tensorSpec{{&e.c, dt, slots, c.Hidden}, {&e.f, dt, slots, c.ExpertMLP}}
	if !m.opt.ForwardOnly {
		list = append(list, tensorSpec{&e.df, dt, slots, c.ExpertMLP}, tensorSpec{&e.dLogits, dt, n, c.Experts}, tensorSpec{&e.dShares, device.F32, 1, slots})
		if c.SharesOnInput {
			list = append(list, tensorSpec{&e.dc, dt, slots, c.Hidden})
		}
		if c.HasSharedGate() {
			list = append(list, tensorSpec{&e.ungated, dt, n, c.SharedMLP}, tensorSpec{&e.dGate, dt, n, 1})
		}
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
	products := []product{{config.Router, c.Experts, c.Hidden}, {config.ExpertInner, c.ExpertCols(), c.Hidden}, {config.ExpertDown, c.Hidden, c.ExpertMLP}}
	if c.HasSharedGate() {
		products = append(products, product{config.SharedGate, 1, c.Hidden})
	}
	for _, p := range products {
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
	if !a.p.IsZero() {
		a.choice, a.gate = a.choice.rows(n), a.gate.rows(n)
		a.inner = a.inner.RowRange(0, a.routing.Slots.Cols)
	}
	if !a.scaledShares.IsZero() {
		a.scaledShares = a.scaledShares.ColRange(0, a.inner.Rows)
	}
	return a
}

func (x choice) rows(n int) choice {
	if x.p.IsZero() {
		return x
	}
	slots := x.routing.Slots.Cols / x.p.Rows * n
	x.p = x.p.RowRange(0, n)
	for _, t := range []*device.Tensor{&x.routing.Rows, &x.routing.Slots, &x.routing.Shares} {
		*t = t.ColRange(0, slots)
	}
	return x
}

// of views the part of the scratch that matches the activations a.
func (x expertScratch) of(a expertActs) expertScratch {
	firstRows(a.inner.Rows, &x.c, &x.f, &x.df, &x.dc)
	firstRows(a.p.Rows, &x.dLogits, &x.ungated, &x.dGate)
	if !x.dShares.IsZero() {
		x.dShares = x.dShares.ColRange(0, a.inner.Rows)
	}
	return x
}

// firstRows cuts those tensors that there are to their first n rows.
func firstRows(n int, list ...*device.Tensor) {
	for _, t := range list {
		if !t.IsZero() {
			*t = t.RowRange(0, n)
		}
	}
}

// expertsInner sends each token to its experts and computes their first products.
func (m *Model) expertsInner(s device.Stream, x scratch, layer *layerWeights, kept layerActs, in device.Tensor) {
	w, a := layer.experts, kept.experts
	e := x.experts.of(a)
	m.dev.Linear(s, a.p, in, w.router, device.Epilogue{Bias: w.wideRouterBias}, m.ws)
	m.dev.Route(s, a.routing, a.p, m.router(w))
	m.expertsInput(s, e.c, in, a.routing)
	m.dev.LinearEach(s, a.inner, e.c, w.inner, a.routing.Starts, m.ws)
	if !w.innerBias.IsZero() {
		m.dev.BiasEach(s, a.inner, w.innerBias, a.routing, false)
	}
	if layer.inner != nil {
		m.sharedInner(s, layer, kept, in)
	}
}

// expertsInput writes the input of each slot to y.
func (m *Model) expertsInput(s device.Stream, y, in device.Tensor, r device.Routing) {
	m.dev.Embed(s, y, in, r.Rows)
	if m.cfg.SharesOnInput {
		m.dev.ScaleRows(s, y, y, r.Shares)
	}
}

// expertsOut computes out = add, if there is one, + the sum of the results of each token's experts, weighted by their shares.
func (m *Model) expertsOut(s device.Stream, x scratch, w *expertWeights, a expertActs, out, add device.Tensor) {
	e := x.experts.of(a)
	m.activate(s, e.f, a.inner)
	if !m.cfg.SharesOnInput {
		m.dev.ScaleRows(s, e.f, e.f, a.routing.Shares)
	}
	m.dev.LinearEach(s, e.c, e.f, w.down, a.routing.Starts, m.ws)
	if !w.downBias.IsZero() {
		m.dev.BiasEach(s, e.c, w.downBias, a.routing, true)
	}
	m.dev.SumSlots(s, out, e.c, a.routing.Slots, add)
}

// joinExperts adds the result of the experts to the residual stream.
func (m *Model) joinExperts(s device.Stream, x scratch, w *layerWeights, a layerActs, out device.Tensor) {
	scale := m.cfg.ResidualScale()
	if !m.dropsResults() && scale == 1 && w.inner == nil {
		m.expertsOut(s, x, w.experts, a.experts, out, a.mid)
		return
	}
	var shared device.Tensor
	if w.inner != nil {
		shared = x.c1
		m.sharedOut(s, x, w, a, shared)
	}
	m.expertsOut(s, x, w.experts, a.experts, x.c1, shared)
	if m.dropsResults() {
		m.dropResult(s, out, x.c1, a.mid, a.mlp.place, scale)
	} else {
		m.dev.Scale(s, out, x.c1, float32(scale), a.mid)
	}
}

// expertsBackward turns x.dh from the gradient at the layer's output into the gradient at the layer's middle.
func (m *Model) expertsBackward(s device.Stream, x scratch, w *layerWeights, kept layerActs, g *layerGrads) {
	d, a := m.dev, kept.experts
	e := x.experts.of(a)
	dy := m.joinBackward(s, x, normParts{}, normParts{}, kept.mlp)
	if w.inner != nil {
		m.sharedDownBackward(s, x, w, kept, g, dy)
	}
	m.expertsDownBackward(s, e, w.experts, a, g.experts, dy)

	in := m.norm(s, x.c1, kept.stats2, kept.mid, w.mlp)
	var shared device.Tensor
	if w.inner != nil {
		shared = x.c2
		m.sharedInnerBackward(s, x, w, kept, g, shared, in)
	}
	dSlots := m.expertsInnerBackward(s, e, w.experts, a, g.experts, in)
	d.RouteGrad(s, e.dLogits, e.dShares, a.p, a.routing, m.router(w.experts))
	m.routerGrad(s, g.experts, e.dLogits, in)
	d.SumSlots(s, x.c1, dSlots, a.routing.Slots, shared)
	d.LinearDX(s, x.c1, e.dLogits, w.experts.router, device.Epilogue{Add: x.c1}, m.ws)
	m.normGrad(s, x.dh, g.mlp, x.c1, kept.mid, kept.stats2, w.mlp, x.dh)
}

// routerGrad adds the gradients of the router and of its bias, as far as they are trained.
func (m *Model) routerGrad(s device.Stream, g expertGrads, dLogits, in device.Tensor) {
	m.weightGradOver(s, g.routing, dLogits, in, m.opt.SeqLen)
}

// expertsDownBackward turns a.inner into the gradient at the experts' first products, given that at the sum of their results.
func (m *Model) expertsDownBackward(s device.Stream, e expertScratch, w *expertWeights, a expertActs, g expertGrads, dy device.Tensor) {
	d, r := m.dev, a.routing
	m.activate(s, e.f, a.inner)
	d.Embed(s, e.c, dy, r.Rows)
	d.LinearDXEach(s, e.df, e.c, w.down, r.Starts, m.ws)
	if !m.cfg.SharesOnInput {
		d.ScaleRowsGrad(s, e.df, e.dShares, e.df, e.f, r.Shares)
		d.ScaleRows(s, e.f, e.f, r.Shares)
	}
	if !w.downBias.IsZero() {
		d.BiasEachGrad(s, g.downBias, e.dShares, e.c, w.downBias, r, m.opt.SeqLen)
	}
	if !g.down.IsZero() { // without gradients, the experts are not trained
		d.LinearDWEach(s, g.down, e.c, e.f, r, m.opt.SeqLen, m.ws)
	}
	m.activateGrad(s, a.inner, e.df, a.inner)
}

// expertsInnerBackward returns the gradient at the token's input for each slot, [S, C]. After it, e.dShares is complete.
func (m *Model) expertsInnerBackward(s device.Stream, e expertScratch, w *expertWeights, a expertActs, g expertGrads, in device.Tensor) device.Tensor {
	d, r := m.dev, a.routing
	if !g.inner.IsZero() {
		m.expertsInput(s, e.c, in, r)
		d.LinearDWEach(s, g.inner, a.inner, e.c, r, m.opt.SeqLen, m.ws)
	}
	if !g.innerBias.IsZero() {
		d.BiasEachGrad(s, g.innerBias, device.Tensor{}, a.inner, w.innerBias, r, m.opt.SeqLen)
	}
	d.LinearDXEach(s, e.c, a.inner, w.inner, r.Starts, m.ws)
	if m.cfg.SharesOnInput {
		d.Embed(s, e.dc, in, r.Rows)
		d.ScaleRowsGrad(s, e.c, e.dShares, e.c, e.dc, r.Shares)
	}
	return e.c
}

package model

import (
	"math"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// With per-layer embeddings (Gemma 4), each of the L layers gets P numbers of its own for a token. All are made before the first
// layer, from the embedding h₀ and a table; each layer then ends by adding its part x to the residual stream:
//
//	x   = (norm(Projection·h₀/√C) + √P·table[token])/√2
//	out = h + norm(Output·(act(Gate·h) ⊙ x))
//
// The table's gradient is dense, like that of a table of positions, and complete at the same time.

// perLayerWeights make the per-layer embeddings.
type perLayerWeights struct {
	table      device.Tensor // [V, L·P]
	projection device.Weight // [L·P, C]
	norm       normParts
}

// perLayerGrads are the gradients of perLayerWeights.
type perLayerGrads struct {
	table, projection device.Tensor // none: not trained
	norm              normParts
}

// perLayerInputs are the per-layer embeddings of a micro-batch.
type perLayerInputs struct {
	x         device.Tensor // [N, L·P]; a layer's backward replaces its part by the gradient there
	projected device.Tensor // [N, L·P] the norm's input
	stats     device.Tensor // [L·N, 1]
	tokens    tokenOrder
}

// tokenOrder lists the rows of a micro-batch by token, with a slot for each token of the vocabulary.
type tokenOrder struct {
	order, starts         device.Tensor // [1, N], [1, V+1] I32
	hostOrder, hostStarts []int32
}

// perLayerActs are what a layer keeps of the addition of its embedding.
type perLayerActs struct {
	in    device.Tensor // [N, C] h, the residual stream after the MLP
	gated device.Tensor // [N, 2P] Gate·h | x
	branch
}

func (m *Model) perLayerCols() int { return m.cfg.Layers * m.cfg.PerLayerWidth }

func (m *Model) perLayerPart(r config.Role) part { return part{m.layout.perLayer, r, false} }

func (m *Model) newPerLayerWeights() (err error) {
	if m.cfg.PerLayerWidth == 0 {
		return nil
	}
	w, flat := &m.weights.perLayer, m.weights.flat
	w.table = m.layout.view(flat, m.perLayerPart(config.PerLayerEmbedding), m.cfg.Vocab)
	if w.norm, err = m.newNorm(m.layout.perLayer, config.PerLayerNorm); err != nil {
		return err
	}
	w.projection, err = m.pack(m.layout.view(flat, m.perLayerPart(config.PerLayerProjection), m.perLayerCols()), !m.opt.ForwardOnly, m.productForms())
	return err
}

func (m *Model) repackPerLayer(s device.Stream) {
	m.repackNorm(s, m.weights.perLayer.norm, m.perLayerPart(config.PerLayerNorm))
	m.packAll(s, m.weights.perLayer.projection)
}

func (m *Model) perLayerGradViews(g *Grads) perLayerGrads {
	l := m.gradLayout()
	return perLayerGrads{l.view(g.Flat, m.perLayerPart(config.PerLayerEmbedding), m.cfg.Vocab),
		l.view(g.Flat, m.perLayerPart(config.PerLayerProjection), m.perLayerCols()), m.normGrads(g.Flat, m.layout.perLayer, config.PerLayerNorm)}
}

// perLayerInputSpecs lists what a lane has of the per-layer embeddings.
func (m *Model) perLayerInputSpecs(x *perLayerInputs) []tensorSpec {
	n, cols := m.rows(), m.perLayerCols()
	if cols == 0 {
		return nil
	}
	list := []tensorSpec{{&x.x, m.opt.DType, n, cols}, {&x.projected, m.opt.DType, n, cols}, {&x.stats, device.F32, m.cfg.Layers * n, 1}}
	if t := &x.tokens; !m.opt.ForwardOnly && m.trains(m.perLayerPart(config.PerLayerEmbedding)) {
		t.hostOrder, t.hostStarts = make([]int32, n), make([]int32, m.cfg.Vocab+1)
		list = append(list, tensorSpec{&t.order, device.I32, 1, n}, tensorSpec{&t.starts, device.I32, 1, m.cfg.Vocab + 1})
	}
	return list
}

// perLayerSpecs lists what a layer keeps of the addition of its embedding.
func (m *Model) perLayerSpecs(l config.Layer, x *perLayerActs) []tensorSpec {
	if l.PerLayer == 0 {
		return nil
	}
	return append(m.branchSpecs(&x.branch), tensorSpec{&x.in, m.opt.DType, m.rows(), m.cfg.Hidden}, tensorSpec{&x.gated, m.opt.DType, m.rows(), 2 * l.PerLayer})
}

// perLayerScales are the factors on the projection and on the table's rows. The latter is rounded to the weights' type.
func (m *Model) perLayerScales() (projection, table float64) {
	table = math.Sqrt(float64(m.cfg.PerLayerWidth))
	if m.opt.DType == device.BF16 {
		table = float64(roundBF16(float32(table)))
	}
	return 1 / math.Sqrt(float64(m.cfg.Hidden)), table
}

// rows views the first n rows.
func (x *perLayerInputs) rows(n, layers int) (all, projected, stats device.Tensor) {
	return x.x.RowRange(0, n), x.projected.RowRange(0, n), x.stats.RowRange(0, layers*n)
}

// embedPerLayer makes the per-layer embeddings of the current lane from its embedding h₀.
func (m *Model) embedPerLayer(s device.Stream, v batchView, h0 device.Tensor) {
	w, normed := &m.weights.perLayer, m.scratch.perLayer.RowRange(0, v.n)
	x, projected, stats := m.now.acts.perLayer.rows(v.n, m.cfg.Layers)
	onProjection, onTable := m.perLayerScales()
	m.dev.Linear(s, projected, h0, w.projection, device.Epilogue{}, m.ws)
	m.scale(s, projected, onProjection)
	m.norm(s, normed, stats, projected, w.norm)
	m.dev.Embed(s, x, w.table, v.ids)
	m.dev.Scale(s, x, x, float32(onTable), normed)
	m.scale(s, x, 1/math.Sqrt2)
}

// perLayerInputBackward adds the gradients at the per-layer embeddings to those of the weights that make them, and to that at
// the embedding. All layers have run backward, unless none of these is trained.
func (m *Model) perLayerInputBackward(s device.Stream, work []Work, hooks Hooks) error {
	bucket := m.layout.perLayer
	if bucket == 0 || !m.trains(part{0, config.Embedding, false}) && !m.trains(m.perLayerPart(config.PerLayerEmbedding)) &&
		!m.trains(m.perLayerPart(config.PerLayerProjection)) && !m.trains(m.perLayerPart(config.PerLayerNorm)) {
		return nil
	}
	if err := m.needBoth(bucket, -1, hooks); err != nil {
		return err
	}
	for at, w := range work {
		m.enter(at)
		m.embedPerLayerBackward(s, w.Batch.IDs, &m.gradViews(w.Grads).perLayer)
		if err := hooks.GradReady(bucket, at); err != nil {
			return err
		}
	}
	return nil
}

func (m *Model) embedPerLayerBackward(s device.Stream, ids []int32, g *perLayerGrads) {
	n, w := len(ids), &m.weights.perLayer
	dx, projected, stats := m.now.acts.perLayer.rows(n, m.cfg.Layers)
	dProjected, dh := m.scratch.perLayer.RowRange(0, n), m.scratch.dh.RowRange(0, n)
	onProjection, onTable := m.perLayerScales()
	m.scale(s, dx, 1/math.Sqrt2)
	m.normGrad(s, dProjected, g.norm, dx, projected, stats, w.norm, device.Tensor{})
	m.scale(s, dProjected, onProjection)
	if !g.projection.IsZero() {
		m.dev.LinearDW(s, g.projection, device.Tensor{}, dProjected, m.input(0, n), m.groupRows(), m.ws)
	}
	m.dev.LinearDX(s, dh, dProjected, w.projection, device.Epilogue{Add: dh}, m.ws)
	if g.table.IsZero() {
		return
	}
	m.scale(s, dx, onTable)
	t := &m.now.acts.perLayer.tokens
	sortRows(t.hostOrder, t.hostStarts, ids)
	order := t.order.ColRange(0, n)
	m.dev.Upload(s, order.Buf, device.HostBytes(t.hostOrder[:n]))
	m.dev.Upload(s, t.starts.Buf, device.HostBytes(t.hostStarts))
	m.dev.EmbedGrad(s, g.table, dx, order, t.starts, m.opt.SeqLen, m.ws)
}

// perLayerOf is layer i's part of the current lane's per-layer embeddings.
func (m *Model) perLayerOf(i, n int) device.Tensor {
	p := m.cfg.PerLayerWidth
	return m.now.acts.perLayer.x.RowRange(0, n).ColRange(i*p, (i+1)*p)
}

// addPerLayer ends layer i by adding its embedding to a.in. Without out it computes only what the backward needs.
func (m *Model) addPerLayer(s device.Stream, i int, x scratch, a perLayerActs, out device.Tensor) {
	w, p := &m.weights.layers[i], m.cfg.PerLayerWidth
	m.linear(s, a.gated.ColRange(0, p), a.in, w.perLayerGate, device.Tensor{}, &w.lora[productPerLayerGate])
	m.dev.Cast(s, a.gated.ColRange(p, 2*p), m.perLayerOf(i, a.in.Rows))
	m.dev.GLU(s, x.p, a.gated, m.act())
	m.join(s, x, out, a.in, x.p, w.perLayerOut, device.Tensor{}, &w.lora[productPerLayerOut], w.perLayerAfter, a.branch)
}

// addPerLayerBackward turns x.dh from the gradient after addPerLayer into that before it.
func (m *Model) addPerLayerBackward(s device.Stream, i int, x scratch, a perLayerActs, g *layerGrads) {
	w, p := &m.weights.layers[i], m.cfg.PerLayerWidth
	m.dev.GLU(s, x.p, a.gated, m.act())
	dy := m.joinBackward(s, x, w.perLayerAfter, g.perLayerAfter, a.branch)
	m.weightGrad(s, g.products[productPerLayerOut], dy, x.p)
	m.productBackward(s, x.dp, adapted{dy, x.p, w.perLayerOut, &w.lora[productPerLayerOut], &g.lora[productPerLayerOut]})
	m.dev.GLUGrad(s, a.gated, x.dp, a.gated, m.act())
	m.dev.Cast(s, m.perLayerOf(i, a.in.Rows), a.gated.ColRange(p, 2*p))
	gate := adapted{a.gated.ColRange(0, p), a.in, w.perLayerGate, &w.lora[productPerLayerGate], &g.lora[productPerLayerGate]}
	m.weightGrad(s, g.products[productPerLayerGate], gate.dy, a.in)
	m.readBackward(s, x, x.dh, gate, normParts{}, a.in, device.Tensor{}, normParts{}, x.dh)
}

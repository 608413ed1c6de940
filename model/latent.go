package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// Latent attention, see [config.Latent]. The layer's first product is cq | ckv | kr, and
//
//	q     = QueryUp·norm(cq), or cq itself
//	k | v = KeyValueUp·norm(ckv) for each head, with kr appended to every key
//
// The rest is plain attention with H heads of D elements. Values are padded to D with zeros. A dense [N, H·D] is viewed as
// [N·H, D] to move a part of every head at once.

// latentActs are the activations that latent attention keeps for its backward.
type latentActs struct {
	q               device.Tensor // [N, H·D]; none if the first product has the queries
	k, v            device.Tensor // [N, H·D]
	o               device.Tensor // [N, H·D] attention's output with the padding; none if there is no padding
	statsQ, statsKV device.Tensor // [N, 1]
}

// latentScratch is memory that latent attention uses while it is computed.
type latentScratch struct {
	normed, dNormed device.Tensor // room for [N, rank]
	kv              device.Tensor // [N, H·(unrotated + value)] the product with KeyValueUp, or the gradient there
	dq, dk, dv, do  device.Tensor // like q, k, v and o
}

// latentRows are constants that relate the rows of [N·H, D] to tokens.
type latentRows struct {
	token, index device.Tensor // [1, N·H] I32: i/H, and i
}

func (m *Model) newLatentRows() error {
	if !m.cfg.Latent.Enabled() {
		return nil
	}
	n, h := m.rows()*m.cfg.Heads, &m.latentRows
	if err := m.mem.tensors(device.KindWeights, []tensorSpec{{&h.token, device.I32, 1, n}, {&h.index, device.I32, 1, n}}); err != nil {
		return err
	}
	if _, counts := m.dev.(*device.Counter); counts {
		return nil
	}
	token, index := make([]int32, n), make([]int32, n)
	for i := range n {
		token[i], index[i] = int32(i/m.cfg.Heads), int32(i)
	}
	s := m.dev.Stream(device.StreamCompute)
	m.dev.Upload(s, h.token.Buf, device.HostBytes(token))
	m.dev.Upload(s, h.index.Buf, device.HostBytes(index))
	return s.Record().Wait()
}

// latentSpecs lists what a layer keeps of its latent attention.
func (m *Model) latentSpecs(l config.Layer, x *latentActs) []tensorSpec {
	n, dt, cols := m.rows(), m.opt.DType, l.QueryCols()
	list := []tensorSpec{{&x.k, dt, n, cols}, {&x.v, dt, n, cols}, {&x.statsKV, device.F32, n, 1}}
	if l.Latent.QueryRank > 0 {
		list = append(list, tensorSpec{&x.q, dt, n, cols}, tensorSpec{&x.statsQ, device.F32, n, 1})
	}
	if l.Latent.ValueDim < l.HeadDim {
		list = append(list, tensorSpec{&x.o, dt, n, cols})
	}
	return list
}

// latentScratchSpecs lists the scratch tensors of latent attention.
func (m *Model) latentScratchSpecs(l config.Layer, x *latentScratch) []tensorSpec {
	n, dt, cols, rank := m.rows(), m.opt.DType, l.QueryCols(), max(l.Latent.QueryRank, l.Latent.KVRank)
	list := []tensorSpec{{&x.normed, dt, n, rank}, {&x.kv, dt, n, l.KeyValueUpCols()}}
	if m.opt.ForwardOnly {
		return list
	}
	list = append(list, tensorSpec{&x.dNormed, dt, n, rank}, tensorSpec{&x.dk, dt, n, cols}, tensorSpec{&x.dv, dt, n, cols})
	if l.Latent.QueryRank > 0 {
		list = append(list, tensorSpec{&x.dq, dt, n, cols})
	}
	if l.Latent.ValueDim < l.HeadDim {
		list = append(list, tensorSpec{&x.do, dt, n, cols})
	}
	return list
}

// latentNeed is the size of the workspace that the norms of latent attention need.
func (m *Model) latentNeed(l config.Layer, sh device.Shape) (need int64) {
	for _, rank := range [...]int{l.Latent.QueryRank, l.Latent.KVRank} {
		if sh.In, sh.Out = rank, rank; rank > 0 {
			need = max(need, m.dev.Need(device.OpNormGrad, sh))
		}
	}
	return need
}

// latentViews returns the first n rows of a layer's activations and scratch.
func latentViews(a latentActs, x latentScratch, n int) (latentActs, latentScratch) {
	firstRows(n, &a.q, &a.k, &a.v, &a.o, &a.statsQ, &a.statsKV, &x.kv, &x.dq, &x.dk, &x.dv, &x.do)
	return a, x
}

// splitLatent views the columns cq | ckv | kr of the layer's first product.
func splitLatent(l config.Layer, t device.Tensor) (cq, ckv, kr device.Tensor) {
	q, kv := l.QueryInCols(), l.QueryInCols()+l.Latent.KVRank
	return t.ColRange(0, q), t.ColRange(q, kv), t.ColRange(kv, t.Cols)
}

// ofHeads views elements [lo, hi) of every head of a dense [N, H·size], as [N·H, hi − lo].
func ofHeads(l config.Layer, t device.Tensor, lo, hi int) device.Tensor {
	return device.Make(t.Buf, t.DT, t.Rows*l.Heads, t.Cols/l.Heads).ColRange(lo, hi)
}

// like views the beginning of room as a dense tensor in the shape of t.
func like(room, t device.Tensor) device.Tensor { return device.Make(room.Buf, t.DT, t.Rows, t.Cols) }

// latentForward computes attention's result a.o from the layer's first product.
func (m *Model) latentForward(s device.Stream, b batchView, i int, kept layerActs, scratch scratch, attend func(o, q, k, v device.Tensor)) {
	d, l, w := m.dev, m.layers[i], &m.weights.layers[i]
	a, x := latentViews(kept.latent, scratch.latent, b.n)
	q, ckv, kr := splitLatent(l, kept.qkv)
	if w.queryUp != nil {
		d.RMSNorm(s, like(x.normed, q), a.statsQ, q, w.query.w, config.LatentEps)
		m.linear(s, a.q, like(x.normed, q), w.queryUp, device.Tensor{}, &w.lora[productQueryUp])
		q = a.q
	}
	d.RMSNorm(s, like(x.normed, ckv), a.statsKV, ckv, w.key.w, config.LatentEps)
	m.linear(s, x.kv, like(x.normed, ckv), w.keyValueUp, device.Tensor{}, &w.lora[productKeyValueUp])
	m.rotateLatent(s, b, i, q, kr, false)

	plain, value := l.HeadDim-l.Latent.RopeDim, l.Latent.ValueDim
	d.Cast(s, ofHeads(l, a.k, 0, plain), ofHeads(l, x.kv, 0, plain))
	d.Embed(s, ofHeads(l, a.k, plain, l.HeadDim), kr, m.latentRows.token.ColRange(0, b.n*l.Heads))
	m.padHeads(s, l, a.v, ofHeads(l, x.kv, plain, plain+value))
	m.putPrefix(s, b, i, a.k, a.v)
	if a.o.IsZero() {
		attend(kept.o, q, a.k, a.v)
		return
	}
	attend(a.o, q, a.k, a.v)
	d.Cast(s, ofHeads(l, kept.o, 0, value), ofHeads(l, a.o, 0, value))
}

// latentBackward turns the gradient at attention's result, in scratch.q, into that at the layer's first product, in scratch.dqkv.
func (m *Model) latentBackward(s device.Stream, b batchView, i int, kept layerActs, scratch scratch, g *layerGrads) {
	d, l, w := m.dev, m.layers[i], &m.weights.layers[i]
	a, x := latentViews(kept.latent, scratch.latent, b.n)
	plain, value := l.HeadDim-l.Latent.RopeDim, l.Latent.ValueDim
	cq, ckv, _ := splitLatent(l, kept.qkv)
	dcq, dckv, dkr := splitLatent(l, scratch.dqkv)
	if w.queryUp == nil {
		a.q, x.dq = cq, dcq
	}
	if a.o.IsZero() {
		a.o, x.do = kept.o, scratch.q
	} else {
		m.padHeads(s, l, x.do, ofHeads(l, scratch.q, 0, value))
	}
	d.AttentionGrad(s, x.dq, x.dk, x.dv, x.do, a.q, a.k, a.v, a.o, kept.lse, b.docs, m.attnShape(i), m.ws)
	m.prefixBackward(s, b, x.dk, x.dv, g)
	d.Cast(s, ofHeads(l, x.kv, 0, plain), ofHeads(l, x.dk, 0, plain))
	d.Cast(s, ofHeads(l, x.kv, plain, plain+value), ofHeads(l, x.dv, 0, value))
	d.SumSlots(s, dkr, ofHeads(l, x.dk, plain, l.HeadDim), m.latentRows.index.ColRange(0, b.n*l.Heads), device.Tensor{})
	m.rotateLatent(s, b, i, x.dq, dkr, true)

	// up computes dc from the gradient dy at a product of norm(c).
	up := func(product int, weight device.Weight, dc, dy, c, stats device.Tensor, norm, dNorm normParts) {
		normed, dNormed := like(x.normed, c), like(x.dNormed, c)
		d.RMSNorm(s, normed, device.Tensor{}, c, norm.w, config.LatentEps)
		m.weightGrad(s, g.products[product], dy, normed)
		m.productBackward(s, dNormed, adapted{dy, normed, weight, &w.lora[product], &g.lora[product]})
		d.RMSNormGrad(s, dc, dNorm.w, dNormed, c, stats, norm.w, device.Tensor{}, m.opt.SeqLen, m.ws)
	}
	up(productKeyValueUp, w.keyValueUp, dckv, x.kv, ckv, a.statsKV, w.key, g.key)
	if w.queryUp != nil {
		up(productQueryUp, w.queryUp, dcq, x.dq, cq, a.statsQ, w.query, g.query)
	}
}

// padHeads writes heads [N·H, size] to y [N, H·D], each followed by zeros.
func (m *Model) padHeads(s device.Stream, l config.Layer, y, heads device.Tensor) {
	m.dev.Cast(s, ofHeads(l, y, 0, heads.Cols), heads)
	if heads.Cols < l.HeadDim {
		m.dev.Fill(s, ofHeads(l, y, heads.Cols, l.HeadDim), 0)
	}
}

// rotateLatent rotates kr and the end of each query's head. Rope rotates beginnings, so it is shown heads that begin at those ends,
// and the last end by itself.
func (m *Model) rotateLatent(s device.Stream, b batchView, i int, q, kr device.Tensor, inverse bool) {
	l := m.layers[i]
	table, _ := m.ropesOf(i)
	last := q.Cols - kr.Cols
	shape := device.RopeShape{HeadDim: l.HeadDim, Interleaved: m.cfg.Interleaved, Inverse: inverse}
	if l.Heads > 1 {
		m.dev.Rope(s, q.ColRange(l.HeadDim-kr.Cols, last), device.Tensor{}, table, b.pos, shape)
	}
	shape.HeadDim = kr.Cols
	m.dev.Rope(s, q.ColRange(last, q.Cols), kr, table, b.pos, shape)
}

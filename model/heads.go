package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// attentionSpecs lists what a layer keeps of its attention, besides the product q | k | v and the result.
func (m *Model) attentionSpecs(l config.Layer, x *layerActs) []tensorSpec {
	n := m.rows()
	list := []tensorSpec{{&x.lse, device.F32, l.Heads, n}}
	if l.Latent.Enabled() {
		return append(list, m.latentSpecs(l, &x.latent)...)
	}
	if m.cfg.UnitHeads {
		return append(list, m.unitSpecs(l, x)...)
	}
	sq, sk := m.qkStats(l)
	if sq > 0 {
		list = append(list, tensorSpec{&x.qk, m.opt.DType, n, m.normedCols(l)}, tensorSpec{&x.statsQ, device.F32, n * sq, 1})
	}
	if sq > 0 && l.KV != config.SharedKV {
		list = append(list, tensorSpec{&x.statsK, device.F32, n * sk, 1})
		if m.cfg.ValueNorm {
			list = append(list, tensorSpec{&x.statsV, device.F32, n * sk, 1})
		}
	}
	return list
}

// normedCols is the width of what a layer has of its own after the norms on heads: q | k, q | k | v, or q alone.
func (m *Model) normedCols(l config.Layer) int {
	switch {
	case l.KV == config.SharedKV:
		return l.QueryCols()
	case m.cfg.ValueNorm:
		return l.QueryCols() + 2*l.KeyCols()
	}
	return l.QueryCols() + l.KeyCols()
}

// attentionScratchSpecs lists the scratch tensors of attention.
func (m *Model) attentionScratchSpecs(l config.Layer, x *scratch) (list []tensorSpec) {
	if l.Latent.Enabled() {
		return m.latentScratchSpecs(l, &x.latent)
	}
	if m.cfg.UnitHeads && !m.opt.ForwardOnly {
		return []tensorSpec{{&x.dqk, m.opt.DType, m.rows(), l.QueryCols() + l.KeyCols()}}
	}
	if m.opt.ForwardOnly || l.Mixer != config.Attention {
		return nil
	}
	if m.cfg.QKNorm != config.NoNorm {
		list = append(list, tensorSpec{&x.dqk, m.opt.DType, m.rows(), m.normedCols(l)})
	}
	if l.KV == config.SharedKV {
		list = append(list, tensorSpec{&x.dkv, m.opt.DType, m.rows(), 2 * l.KeyCols()})
	}
	if m.cfg.Sinks {
		list = append(list, tensorSpec{&x.dSinks, device.F32, m.rows(), l.Heads})
	}
	return list
}

// attentionNeed is the size of the workspace that a layer's attention needs.
func (m *Model) attentionNeed(l config.Layer, sh device.Shape) int64 {
	sh.Heads, sh.KVHeads, sh.HeadDim, sh.In, sh.Out = l.Heads, l.KVHeads, l.HeadDim, l.QueryCols(), l.QueryCols()
	need := m.dev.Need(device.OpAttention, sh)
	if m.opt.ForwardOnly {
		return need
	}
	if m.cfg.QKNorm != config.NoNorm || m.cfg.UnitHeads {
		need = max(need, m.dev.Need(device.OpNormGrad, sh))
	}
	return max(need, m.dev.Need(device.OpAttentionGrad, sh), m.latentNeed(l, sh))
}

// attentionBackward turns the gradient at attention's result, in x.q, into that at the product q | k | v, in x.dqkv.
func (m *Model) attentionBackward(s device.Stream, b batchView, i int, a layerActs, x scratch, g *layerGrads) {
	if m.layers[i].Latent.Enabled() {
		m.latentBackward(s, b, i, a, x, g)
		return
	}
	if m.hasChunks() {
		m.chunkedBackward(s, b, i, a, x, g)
		return
	}
	q, k, v := m.attended(i, a)
	dq, dk, dv := m.pick(i, x.dqkv, x.dqk, a.shared.readerGrad(x))
	if !g.sinks.IsZero() {
		m.dev.SinksGrad(s, x.dSinks, x.q, a.o, a.lse, m.weights.layers[i].sinks)
		m.dev.AddColumnSums(s, g.sinks, x.dSinks, m.opt.SeqLen)
	}
	m.dev.AttentionGrad(s, dq, dk, dv, x.q, q, k, v, a.o, a.lse, b.docs, m.attnShape(i), m.ws)
	m.shareKVBackward(s, i, a.shared, x, dk, dv)
	m.prefixBackward(s, b, dk, dv, g)
	m.headsBackward(s, b, i, a, x, g)
}

// split views the columns q | k | v of one of a layer's matrices as three tensors. It may end after q or k.
func (m *Model) split(layer int, t device.Tensor) (q, k, v device.Tensor) {
	nq, nk := m.layers[layer].QueryCols(), m.layers[layer].KeyCols()
	if t.Cols > nq {
		k = t.ColRange(nq, nq+nk)
	}
	if t.Cols > nq+nk {
		v = t.ColRange(nq+nk, nq+2*nk)
	}
	return t.ColRange(0, nq), k, v
}

// pick finds queries, keys and values, or their gradients, in the product, in what the norms have made of it, and in what
// another layer shares.
func (m *Model) pick(i int, product, normed, shared device.Tensor) (q, k, v device.Tensor) {
	q, k, v = m.split(i, product)
	switch {
	case m.cfg.ValueNorm:
		q, k, v = m.split(i, normed)
	case m.cfg.QKNorm != config.NoNorm:
		q, k, _ = m.split(i, normed)
	}
	if m.layers[i].KV == config.SharedKV {
		k, v = halves(shared)
	}
	return q, k, v
}

// attended are the queries, keys and values that attention reads.
func (m *Model) attended(i int, a layerActs) (q, k, v device.Tensor) {
	return m.pick(i, a.qkv, a.qk, a.shared.kv)
}

// heads makes the queries and keys for attention from the product q | k | v. They are normed if the family has norms
// on them, and rotated by their positions, in the family's order.
func (m *Model) heads(s device.Stream, b batchView, i int, a layerActs) (q, k, v device.Tensor) {
	if m.hasChunks() {
		return m.chunkedHeads(s, b, i, a)
	}
	q, k, _ = m.split(i, a.qkv)
	if m.cfg.QKNormLast {
		m.rotate(s, i, q, k, b, false)
	}
	if m.cfg.QKNorm != config.NoNorm {
		q, k = m.normHeads(s, i, a)
	}
	if !m.cfg.QKNormLast {
		m.rotate(s, i, q, k, b, false)
	}
	q, k, v = m.attended(i, a)
	m.putPrefix(s, b, i, k, v)
	m.shareKV(s, i, a.shared, k, v)
	return q, k, v
}

// normHeads norms the queries and what the layer has of keys and values, and returns queries and keys.
func (m *Model) normHeads(s device.Stream, i int, a layerActs) (q, k device.Tensor) {
	w, eps := &m.weights.layers[i], m.cfg.NormEps
	fromQ, fromK, fromV := m.split(i, a.qkv)
	q, k, v := m.split(i, a.qk)
	m.dev.RMSNorm(s, q, a.statsQ, fromQ, w.query.w, eps)
	if !k.IsZero() {
		m.dev.RMSNorm(s, k, a.statsK, fromK, w.key.w, eps)
	}
	if m.layers[i].KV == config.KeysOnly {
		fromV = fromK
	}
	if !v.IsZero() {
		m.dev.RMSNorm(s, v, a.statsV, fromV, m.ones.ColRange(0, m.layers[i].HeadDim), eps)
	}
	return q, k
}

// headsBackward turns the gradients at the layer's own queries, keys and values, as attention has read them, into the gradient at
// the product q | k | v, in x.dqkv.
func (m *Model) headsBackward(s device.Stream, b batchView, i int, a layerActs, x scratch, g *layerGrads) {
	toQ, toK, toV := m.split(i, x.dqkv)
	if m.cfg.QKNorm == config.NoNorm {
		m.rotate(s, i, toQ, toK, b, true)
		return
	}
	dq, dk, dv := m.split(i, x.dqk)
	if !m.cfg.QKNormLast {
		m.rotate(s, i, dq, dk, b, true)
	}
	w, seq, none := &m.weights.layers[i], m.opt.SeqLen, device.Tensor{}
	fromQ, fromK, fromV := m.split(i, a.qkv)
	m.dev.RMSNormGrad(s, toQ, g.query.w, dq, fromQ, a.statsQ, w.query.w, none, seq, m.ws)
	if !dk.IsZero() {
		m.dev.RMSNormGrad(s, toK, g.key.w, dk, fromK, a.statsK, w.key.w, none, seq, m.ws)
	}
	if dim, add := m.layers[i].HeadDim, none; !dv.IsZero() {
		if m.layers[i].KV == config.KeysOnly {
			toV, fromV, add = toK, fromK, toK
		}
		m.dev.RMSNormGrad(s, toV, m.unusedNorm(0, dim), dv, fromV, a.statsV, m.ones.ColRange(0, dim), add, seq, m.ws)
	}
	if m.cfg.QKNormLast {
		m.rotate(s, i, toQ, toK, b, true)
	}
}

// rotate rotates queries and keys by their positions, or back with inverse set.
func (m *Model) rotate(s device.Stream, layer int, q, k device.Tensor, b batchView, inverse bool) {
	if !m.cfg.RotatedAt(layer) {
		return
	}
	shape := device.RopeShape{HeadDim: m.layers[layer].HeadDim, Interleaved: m.cfg.Interleaved, Inverse: inverse}
	table, keys := m.ropesOf(layer)
	if !keys.IsZero() {
		m.dev.Rope(s, k, device.Tensor{}, keys, b.pos, shape)
		k = device.Tensor{}
	}
	m.dev.Rope(s, q, k, table, b.pos, shape)
}

func (m *Model) attnShape(layer int) device.AttnShape {
	c, l := &m.cfg, m.layers[layer]
	return device.AttnShape{Heads: l.Heads, KVHeads: l.KVHeads, HeadDim: l.HeadDim,
		Scale: float32(c.AttentionScale()), Window: c.WindowAt(layer), Cap: float32(c.AttentionCap), Sinks: c.Sinks}
}

// qkStats is how many numbers the norms on queries and on keys keep of a row.
func (m *Model) qkStats(l config.Layer) (query, key int) {
	switch m.cfg.QKNorm {
	case config.EachHead:
		return l.Heads, l.KVHeads
	case config.AllOfThem:
		return 1, 1
	}
	return 0, 0
}

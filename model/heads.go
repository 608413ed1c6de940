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
	if sq, sk := m.qkStats(l); sq > 0 {
		list = append(list, tensorSpec{&x.qk, m.opt.DType, n, l.QueryCols() + l.KeyCols()},
			tensorSpec{&x.statsQ, device.F32, n * sq, 1}, tensorSpec{&x.statsK, device.F32, n * sk, 1})
	}
	return list
}

// attentionScratchSpecs lists the scratch tensors of attention.
func (m *Model) attentionScratchSpecs(l config.Layer, x *scratch) []tensorSpec {
	if l.Latent.Enabled() {
		return m.latentScratchSpecs(l, &x.latent)
	}
	if m.cfg.UnitHeads && !m.opt.ForwardOnly {
		return []tensorSpec{{&x.dqk, m.opt.DType, m.rows(), l.QueryCols() + l.KeyCols()}}
	}
	if m.opt.ForwardOnly || m.cfg.QKNorm == config.NoNorm || l.Mixer != config.Attention {
		return nil
	}
	return []tensorSpec{{&x.dqk, m.opt.DType, m.rows(), l.QueryCols() + l.KeyCols()}}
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
	dq, dk, dv := m.split(i, x.dqkv)
	if !x.dqk.IsZero() {
		dq, dk, _ = m.split(i, x.dqk)
	}
	m.dev.AttentionGrad(s, dq, dk, dv, x.q, q, k, v, a.o, a.lse, b.docs, m.attnShape(i), m.ws)
	m.prefixBackward(s, b, dk, dv, g)
	m.headsBackward(s, b, i, a, x.dqkv, dq, dk, g)
}

// split views the columns q | k | v, or q | k, of one of a layer's matrices as three tensors.
func (m *Model) split(layer int, t device.Tensor) (q, k, v device.Tensor) {
	nq, nk := m.layers[layer].QueryCols(), m.layers[layer].KeyCols()
	q, k = t.ColRange(0, nq), t.ColRange(nq, nq+nk)
	if t.Cols > nq+nk {
		v = t.ColRange(nq+nk, nq+2*nk)
	}
	return q, k, v
}

// attended are the queries, keys and values that attention reads.
func (m *Model) attended(i int, a layerActs) (q, k, v device.Tensor) {
	q, k, v = m.split(i, a.qkv)
	if m.cfg.QKNorm != config.NoNorm {
		q, k, _ = m.split(i, a.qk)
	}
	return q, k, v
}

// heads makes the queries and keys for attention from the product q | k | v. They are normed if the family has norms
// on them, and rotated by their positions, in the family's order.
func (m *Model) heads(s device.Stream, b batchView, i int, a layerActs) (q, k, v device.Tensor) {
	if m.hasChunks() {
		return m.chunkedHeads(s, b, i, a)
	}
	q, k, v = m.attended(i, a)
	if m.cfg.QKNorm != config.NoNorm {
		w, eps := &m.weights.layers[i], m.cfg.NormEps
		fromQ, fromK, _ := m.split(i, a.qkv)
		if m.cfg.QKNormLast {
			m.rotate(s, i, fromQ, fromK, b, false)
		}
		m.dev.RMSNorm(s, q, a.statsQ, fromQ, w.query.w, eps)
		m.dev.RMSNorm(s, k, a.statsK, fromK, w.key.w, eps)
	}
	if !m.cfg.QKNormLast {
		m.rotate(s, i, q, k, b, false)
	}
	m.putPrefix(s, b, i, k, v)
	return q, k, v
}

// headsBackward turns the gradients at attention's queries and keys, in dq and dk, into the gradients at the product
// q | k | v, in dqkv.
func (m *Model) headsBackward(s device.Stream, b batchView, i int, a layerActs, dqkv, dq, dk device.Tensor, g *layerGrads) {
	if !m.cfg.QKNormLast {
		m.rotate(s, i, dq, dk, b, true)
	}
	if m.cfg.QKNorm == config.NoNorm {
		return // dq and dk are parts of dqkv
	}
	w, seq := &m.weights.layers[i], m.opt.SeqLen
	toQ, toK, _ := m.split(i, dqkv)
	fromQ, fromK, _ := m.split(i, a.qkv)
	m.dev.RMSNormGrad(s, toQ, g.query.w, dq, fromQ, a.statsQ, w.query.w, device.Tensor{}, seq, m.ws)
	m.dev.RMSNormGrad(s, toK, g.key.w, dk, fromK, a.statsK, w.key.w, device.Tensor{}, seq, m.ws)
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
		Scale: float32(c.AttentionScale()), Window: c.WindowAt(layer), Cap: float32(c.AttentionCap)}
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

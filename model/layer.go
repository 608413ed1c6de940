package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// residual is the residual stream [N, C] before and after a layer. Without out, a forward ends as soon as the
// backward has all activations that it needs.
type residual struct{ in, out device.Tensor }

// layerForward runs layer i. A family may lack any of the norms, and heads norms and rotates queries and keys:
//
//	mid = in + norm(O·attention(heads(QKV·norm(in))))
//	out = mid + norm(Down·activate(Inner·norm(mid)))
//
// Where attention and MLP are parallel, the MLP reads norm(in). A layer may have another mixer than attention, or lack either half.
// It may end with its own embedding, see perlayer.go, and with a factor.
func (m *Model) layerForward(s device.Stream, b batchView, i int, a layerActs, r residual) {
	m.layerForwardWith(s, b, i, a, r, func(o, q, k, v device.Tensor) {
		m.dev.Attention(s, o, a.lse, q, k, v, m.docsOf(b, i), m.attnShape(i), m.ws)
		if m.afterAttention != nil {
			m.afterAttention(i, k, v)
		}
	})
}

// layerForwardWith is layerForward with a function of the caller's that computes attention.
func (m *Model) layerForwardWith(s device.Stream, b batchView, i int, a layerActs, r residual, attend func(o, q, k, v device.Tensor)) {
	w, x := &m.weights.layers[i], m.scratchOf(i, b.n)
	m.mixerForward(s, b, i, a, x, r.in, attend)
	if !m.layers[i].HasMLP() {
		if !r.out.IsZero() {
			m.dev.Cast(s, r.out, a.mid)
		}
		return
	}
	m.mlpInner(s, b, i, a, r.in)
	if w.perLayerGate == nil {
		m.mlpOut(s, x, w, a, r.out)
	} else {
		m.mlpOut(s, x, w, a, a.perLayer.in)
		m.addPerLayer(s, i, x, a.perLayer, r.out)
	}
	m.scaleLayer(s, &w.scalars, r.out)
}

// mlpOut adds the result of the MLP or of the experts to the layer's middle. Without out it computes only what the backward needs.
func (m *Model) mlpOut(s device.Stream, x scratch, w *layerWeights, a layerActs, out device.Tensor) {
	if m.cfg.ExpertsBesideMLP {
		m.joinBeside(s, x, w, a, out)
		return
	}
	if w.experts != nil {
		if !out.IsZero() {
			m.joinExperts(s, x, w, a, out)
		}
		return
	}
	if out.IsZero() && w.mlpAfter.none() {
		return
	}
	m.activateMLP(s, w, x.f, a.inner)
	m.scaleInput(s, x.f, &w.lora[productDown])
	m.join(s, x, out, a.mid, x.f, w.down, w.downBias, &w.lora[productDown], w.mlpAfter, a.mlp)
}

// mixerForward computes the middle of a layer from its input.
func (m *Model) mixerForward(s device.Stream, b batchView, i int, a layerActs, x scratch, in device.Tensor, attend func(o, q, k, v device.Tensor)) {
	w, l := &m.weights.layers[i], &m.layers[i]
	if l.Mixer == config.NoMixer {
		m.dev.Cast(s, a.mid, in)
		return
	}
	read := m.norm(s, x.c1, a.stats1, in, w.attn)
	m.linear(s, a.qkv, read, w.qkv, w.qkvBias, &w.lora[productQKV])
	switch {
	case l.Mixer.Recurrent():
		m.mix(s, b, i, a)
	case l.Gate != config.NoGate:
		m.gatedAttention(s, b, i, a, attend)
	case l.Latent.Enabled():
		m.latentForward(s, b, i, a, x, attend)
	default:
		q, k, v := m.heads(s, b, i, a)
		attend(a.o, q, k, v)
		if !w.sinks.IsZero() {
			m.dev.AddSinks(s, a.o, a.lse, w.sinks)
		}
	}
	m.join(s, x, a.mid, in, a.o, w.out, w.outBias, &w.lora[productOut], w.attnAfter, a.attn)
}

// mlpInner computes the first product of the MLP or of the experts.
func (m *Model) mlpInner(s device.Stream, b batchView, i int, a layerActs, in device.Tensor) {
	w, x := &m.weights.layers[i], m.scratchOf(i, b.n)
	read := m.mlpInput(s, x, w, a, in)
	if m.cfg.ExpertsBesideMLP {
		m.besideInner(s, x, w, a, read)
		return
	}
	if w.experts != nil {
		m.expertsInner(s, x, w, a, read)
		return
	}
	m.linear(s, a.inner, read, w.inner, w.innerBias, &w.lora[productInner])
}

// mlpInput returns the MLP's input: the normed middle of the layer or, where attention and MLP are parallel, the
// layer's normed input. If the MLP has no norm of its own there, it shares attention's. The result is in x.c1, or
// unchanged where there is no norm.
func (m *Model) mlpInput(s device.Stream, x scratch, w *layerWeights, a layerActs, in device.Tensor) device.Tensor {
	switch {
	case !m.cfg.Parallel:
		return m.norm(s, x.c1, a.stats2, a.mid, w.mlp)
	case w.mlp.none():
		return m.norm(s, x.c1, a.stats1, in, w.attn)
	}
	return m.norm(s, x.c1, a.stats2, in, w.mlp)
}

// layerBackward turns x.dh from the gradient at the layer's output into that at its
// input and adds the weights' gradients to g. Norm outputs and activations are
// computed again: they are cheap, and keeping them would cost 2·(2C+F) bytes a token.
func (m *Model) layerBackward(s device.Stream, b batchView, i int, a layerActs, in device.Tensor, g *layerGrads) {
	d, w, x := m.dev, &m.weights.layers[i], m.scratchOf(i, b.n)

	m.scaleLayer(s, &w.scalars, x.dh)
	if w.perLayerGate != nil {
		m.addPerLayerBackward(s, i, x, a.perLayer, g)
	}
	switch {
	case m.cfg.ExpertsBesideMLP:
		m.besideBackward(s, x, w, a, g)
	case w.experts != nil:
		m.expertsBackward(s, x, w, a, g)
	case m.layers[i].HasMLP():
		m.mlpBackward(s, x, w, a, in, g)
	}
	if m.layers[i].Mixer == config.NoMixer {
		return
	}

	dy := m.joinBackward(s, x, w.attnAfter, g.attnAfter, a.attn)
	m.weightGrad(s, g.products[productOut], dy, a.o)
	m.productBackward(s, x.q, adapted{dy, a.o, w.out, &w.lora[productOut], &g.lora[productOut]})
	m.mixerBackward(s, b, i, a, x, g)
	read := m.norm(s, x.c1, a.stats1, in, w.attn)
	m.weightGrad(s, g.products[productQKV], x.dqkv, read)
	low := &w.lora[productQKV]
	p := adapted{x.dqkv, read, w.qkv, low, &g.lora[productQKV]}
	if m.lora != nil && m.trainedPart == nil && i == m.lowest() {
		m.adaptBackward(s, p.dy, p.x, p.w, p.lora, p.g)
		return // nothing below is trained
	}
	switch {
	case !m.cfg.Parallel:
		m.readBackward(s, x, x.dh, p, g.attn, in, a.stats1, w.attn, x.dh)
	case w.mlp.none():
		dy = m.adaptBackward(s, p.dy, p.x, p.w, p.lora, p.g)
		if !low.none() {
			m.adaptDX(s, x.c1, low)
			d.Add(s, x.side, x.side, x.c1)
		}
		d.LinearDX(s, x.c1, dy, w.qkv, device.Epilogue{Add: x.side}, m.ws)
		m.normGrad(s, x.dh, g.attn, x.c1, in, a.stats1, w.attn, x.dh)
	default:
		m.readBackward(s, x, x.dh, p, g.attn, in, a.stats1, w.attn, x.side)
	}
}

// mlpBackward turns x.dh into the gradient at the layer's middle. Where attention and MLP are parallel, it leaves
// x.dh and writes the MLP's gradient to x.side.
func (m *Model) mlpBackward(s device.Stream, x scratch, w *layerWeights, a layerActs, in device.Tensor, g *layerGrads) {
	m.downBackward(s, x, w, a, g)
	read := m.mlpInput(s, x, w, a, in)
	m.weightGrad(s, g.products[productInner], a.inner, read)
	p := adapted{a.inner, read, w.inner, &w.lora[productInner], &g.lora[productInner]}
	switch {
	case !m.cfg.Parallel:
		m.readBackward(s, x, x.dh, p, g.mlp, a.mid, a.stats2, w.mlp, x.dh)
	case w.mlp.none(): // x.side is the gradient at the normed input, which attention reads too
		m.productBackward(s, x.side, p)
	default: // x.side is the gradient at the layer's input, without attention's part
		m.readBackward(s, x, x.side, p, g.mlp, in, a.stats2, w.mlp, x.dh)
	}
}

// downBackward turns a.inner into the gradient at the MLP's first product, given that at the MLP's result in x.dh.
func (m *Model) downBackward(s device.Stream, x scratch, w *layerWeights, a layerActs, g *layerGrads) {
	low, own := &w.lora[productDown], &g.lora[productDown]
	if d, ok := m.dev.(device.GatesAgain); ok && d.GatesAgain() && m.cfg.Gated && low.ia3 == nil && low.dora == nil {
		dy := m.joinBackward(s, x, w.mlpAfter, g.mlpAfter, a.mlp)
		p := adapted{dy, x.f, w.down, low, own}
		within := m.linearDXWithin(s, x.f, p)
		if !within {
			m.eachLow(low, own, dy, func(m *Model, l *lowRank, g *lowRankGrads, dy device.Tensor) { m.resultBackward(s, dy, l, g) })
			m.linearDX(s, x.f, dy, w.down, low)
		}
		d.GLUAndGrad(s, x.f, a.inner, x.f, a.inner, m.act()) // x.f is the MLP's activation from here on
		m.weightGrad(s, g.products[productDown], dy, x.f)
		if within {
			m.gradsWithin(s, p)
			return
		}
		m.eachLow(low, own, x.f, func(m *Model, l *lowRank, g *lowRankGrads, x device.Tensor) { m.inputBackwardLow(s, x, l, g) })
		return
	}
	m.activateMLP(s, w, x.f, a.inner)
	dy := m.joinBackward(s, x, w.mlpAfter, g.mlpAfter, a.mlp)
	m.weightGrad(s, g.products[productDown], dy, x.f)
	dy = m.adaptBackward(s, dy, x.f, w.down, low, own)
	if low.ia3 != nil {
		m.inputFactorsBackward(s, x.f, dy, w.down, low, own)
	} else {
		m.linearDX(s, x.f, dy, w.down, low)
	}
	m.activateMLPGrad(s, x, w, a.inner, g)
}

// eachLow calls f for the adapters beside a product, if there are any, with the rows of t that are theirs.
func (m *Model) eachLow(l *lowRank, g *lowRankGrads, t device.Tensor, f func(m *Model, l *lowRank, g *lowRankGrads, t device.Tensor)) {
	switch {
	case l.none():
	case m.multiAdapter != nil:
		m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) { f(j.Model, own, j.gradsOf(l), j.of(t)) })
	default:
		f(m, l, g, t)
	}
}

// readBackward: dx = add + the gradient of the residual stream r where the product of norm(r) reads it; the norm's
// own is added to g.
func (m *Model) readBackward(s device.Stream, x scratch, dx device.Tensor, of adapted, g normParts, r, stats device.Tensor, p normParts, add device.Tensor) {
	if p.none() && of.lora.none() {
		dy := m.adaptBackward(s, of.dy, of.x, of.w, of.lora, of.g)
		m.dev.LinearDX(s, dx, dy, of.w, device.Epilogue{Add: add}, m.ws)
		return
	}
	m.productBackward(s, x.c2, of) // x.c1 is the product's input
	if p.none() {
		m.dev.Add(s, dx, x.c2, add)
		return
	}
	m.normGrad(s, dx, g, x.c2, r, stats, p, add)
}

// branch is the result of attention or MLP: where it is in the model, and what a norm after it keeps for its backward.
type branch struct {
	place uint64        // of its masks
	out   device.Tensor // [N, C] the norm's input; none if there is no such norm
	stats device.Tensor // [N, S]
}

// join adds the result of attention or MLP to the residual stream: y = h + scale·drop(norm(W·in + bias)). Without
// y it computes only what the backward needs.
func (m *Model) join(s device.Stream, x scratch, y, h, in device.Tensor, w device.Weight, bias device.Tensor, low *lowRank, after normParts, kept branch) {
	scale := float32(m.cfg.ResidualScale())
	if after.none() && scale == 1 && !m.dropsResults() && m.linearOnto(s, y, h, in, w, bias, low) {
		return
	}
	out := kept.out
	if after.none() {
		out = x.c1
	}
	m.linear(s, out, in, w, bias, low)
	m.addResult(s, y, m.norm(s, x.c1, kept.stats, out, after), h, kept.place)
}

// addResult: y = h + scale·drop(out), if there is a y.
func (m *Model) addResult(s device.Stream, y, out, h device.Tensor, place uint64) {
	switch scale := float32(m.cfg.ResidualScale()); {
	case y.IsZero():
	case m.dropsResults():
		m.dropResult(s, y, out, h, place, m.cfg.ResidualScale())
	case scale == 1:
		m.dev.Add(s, y, out, h)
	default:
		m.dev.Scale(s, y, out, scale, h)
	}
}

// joinBackward returns the gradient at the product W·in of join, given that at the sum in x.dh. The result is x.dh
// itself or x.c2.
func (m *Model) joinBackward(s device.Stream, x scratch, after, g normParts, kept branch) device.Tensor {
	dy := x.dh
	if scale := float32(m.cfg.ResidualScale()); scale != 1 || m.dropsResults() {
		dy = x.c1
		if after.none() {
			dy = x.c2
		}
		if m.dropsResults() {
			m.dropResult(s, dy, x.dh, device.Tensor{}, kept.place, m.cfg.ResidualScale())
		} else {
			m.dev.Scale(s, dy, x.dh, scale, device.Tensor{})
		}
	}
	if after.none() {
		return dy
	}
	m.normGrad(s, x.c2, g, dy, kept.out, kept.stats, after, device.Tensor{})
	return x.c2
}

// activate computes y [N, F] from the MLP's first product [N, U].
func (m *Model) activate(s device.Stream, y, inner device.Tensor) {
	if m.cfg.ClampedGLU {
		m.dev.ClampedGLU(s, y, inner, m.clamp())
	} else if m.cfg.Gated {
		m.dev.GLU(s, y, inner, m.act())
	} else {
		m.dev.Activate(s, y, inner, m.act())
	}
}

// activateGrad computes dInner, which may be inner, from dy.
func (m *Model) activateGrad(s device.Stream, dInner, dy, inner device.Tensor) {
	if m.cfg.ClampedGLU {
		m.dev.ClampedGLUGrad(s, dInner, dy, inner, m.clamp())
	} else if m.cfg.Gated {
		m.dev.GLUGrad(s, dInner, dy, inner, m.act())
	} else {
		m.dev.ActivateGrad(s, dInner, dy, inner, m.act())
	}
}

func (m *Model) clamp() device.Clamp {
	return device.Clamp{Alpha: float32(m.cfg.GLUAlpha), Limit: float32(m.cfg.GLULimit)}
}

func (m *Model) act() device.Act {
	return map[config.Activation]device.Act{config.SiLU: device.SiLU, config.GELU: device.GELU, config.GELUTanh: device.GELUTanh, config.ReLU2: device.ReLU2}[m.cfg.Act]
}

// rows views the first n rows of kept activations.
func (a layerActs) rows(n int) layerActs {
	for _, t := range []*device.Tensor{&a.mid, &a.stats1, &a.stats2} {
		*t = t.RowRange(0, n)
	}
	a.experts = a.experts.rows(n)
	firstRows(n, &a.beside.dense.out, &a.beside.dense.stats, &a.beside.sparse.out, &a.beside.sparse.stats, &a.shared.kv, &a.shared.grad,
		&a.perLayer.in, &a.perLayer.gated, &a.perLayer.out, &a.perLayer.stats)
	for _, t := range []*device.Tensor{&a.qkv, &a.o, &a.raw, &a.inner, &a.attn.out, &a.attn.stats, &a.mlp.out, &a.mlp.stats} {
		if !t.IsZero() {
			*t = t.RowRange(0, n)
		}
	}
	if !a.lse.IsZero() {
		a.lse = device.Make(a.lse.Buf, device.F32, a.lse.Rows, n)
	}
	if !a.qk.IsZero() {
		full := a.qk.Rows
		a.qk = a.qk.RowRange(0, n)
		firstRows(a.statsQ.Rows/full*n, &a.statsQ)
		firstRows(a.statsK.Rows/full*n, &a.statsK, &a.statsV)
	}
	return a
}

// rows views the first n rows of the scratch, without that of adapters.
func (x scratch) rows(n int) scratch {
	for _, t := range []*device.Tensor{&x.c1, &x.c2, &x.f, &x.q, &x.dqkv, &x.dqk, &x.side, &x.dh, &x.dkv, &x.p, &x.dp, &x.dSinks, &x.dAlphas} {
		if !t.IsZero() {
			*t = t.RowRange(0, n)
		}
	}
	return x
}

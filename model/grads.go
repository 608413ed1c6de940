package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// Grads are one rank's gradients of one step in F32, to which micro-batches add: flat buckets in the layout of
// record, and the embedding's sparse rows. A Grads belongs to one model, and Flat must not be changed after the
// first use.
type Grads struct {
	Flat   []device.Tensor // per bucket, [1, at least the bucket's elements]
	Slots  *Slots          // the ids to which the sparse rows belong
	Sparse device.Tensor   // [at least len(Slots.IDs), C]

	views *gradViews // made for the first micro-batch
}

// gradViews are the views of all tensors' gradients, like [Weights]. Matrices that are not trained have zero
// Tensors.
type gradViews struct {
	layers    []layerGrads
	norm      normParts
	head      device.Tensor // [V, C]
	positions device.Tensor // [positions, C] or none
	perLayer  perLayerGrads
	prompt    device.Tensor // [virtual tokens, C] or none
}

// layerGrads are the views of one layer's gradients, like [layerWeights].
type layerGrads struct {
	layerNorms
	products [productCount][]gradPart // empty for those that are not trained
	experts  expertGrads
	mixer    device.MixerWeights
	prefix   device.Tensor    // [virtual tokens, 2K] or none
	sinks    device.Tensor    // [1, H] or none
	alphas   [2]device.Tensor // [1, 1] each, of xIELU, or none

	lora [productCount]lowRankGrads
}

func (m *Model) gradViews(g *Grads) *gradViews {
	if g.views != nil {
		return g.views
	}
	if m.lora != nil && m.trainedPart == nil {
		g.views = m.unusedGrads()
	} else {
		g.views = m.ownGrads(g)
	}
	if m.lora != nil {
		m.addAdapters(g.views, g)
	}
	return g.views
}

// ownGrads are the views of the gradients of the model's own tensors.
func (m *Model) ownGrads(g *Grads) *gradViews {
	l := m.gradLayout()
	v := &gradViews{norm: m.normGrads(g.Flat, m.layout.norm, config.FinalNorm), head: l.view(g.Flat, m.headPart(), m.headRows()),
		positions: l.view(g.Flat, part{m.layout.positions, config.Positions, false}, m.cfg.MaxPositions)}
	v.prompt = l.view(g.Flat, part{0, config.Prompt, false}, m.cfg.VirtualTokens)
	if m.layout.perLayer > 0 {
		v.perLayer = m.perLayerGradViews(g)
	}
	for i := range m.cfg.Layers {
		v.layers = append(v.layers, m.layerGrads(g, i+1))
	}
	return v
}

func (m *Model) layerGrads(g *Grads, bucket int) (v layerGrads) {
	_ = v.each(func(p *normParts, r config.Role) error { // f returns no error
		*p = m.normGrads(g.Flat, bucket, r)
		return nil
	})
	for i, p := range m.products(bucket - 1) {
		v.products[i] = m.gradParts(g.Flat, bucket, p)
	}
	v.experts = m.expertMatrices(m.gradLayout(), g.Flat, bucket)
	v.mixer = m.gradLayout().mixerVectors(g.Flat, bucket)
	v.experts.routing = m.gradParts(g.Flat, bucket, product{role: config.Router})
	v.sinks = m.gradLayout().vector(g.Flat, part{bucket, config.Sinks, false}, 0)
	for j := range v.alphas {
		v.alphas[j] = m.gradLayout().vector(g.Flat, part{bucket, config.ActAbove + config.Role(j), false}, 0)
	}
	v.prefix = m.gradLayout().view(g.Flat, part{bucket, config.Prefix, false}, m.cfg.VirtualTokens)
	return v
}

// headTokens are the tokens whose rows of the head are trained, if it is the embedding and not all of them are; else nil.
func (m *Model) headTokens() []int32 {
	if !m.cfg.Tied {
		return nil
	}
	return m.opt.Adapter.Tokens
}

// headRows is how many rows the head's gradient has.
func (m *Model) headRows() int {
	if tokens := m.headTokens(); len(tokens) > 0 {
		return len(tokens)
	}
	return m.cfg.Vocab
}

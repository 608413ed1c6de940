package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// normParts are a norm's weight and, of a LayerNorm, its bias, or the gradients of the two. Both are [1, C], or as
// wide as the span that the norm takes together. The zero value stands for no norm.
type normParts struct{ w, b device.Tensor }

func (p normParts) none() bool { return p.w.IsZero() }

// layerNorms are the norms of one layer. Most families have only some of them.
type layerNorms struct {
	attn, attnAfter, mlp, mlpAfter          normParts
	query, key                              normParts
	perLayerAfter                           normParts
	denseAfter, sparse, sparseAfter, router normParts // with experts beside the MLP
}

// each calls f with every norm and its role.
func (n *layerNorms) each(f func(p *normParts, r config.Role) error) error {
	for _, x := range [...]struct {
		p *normParts
		r config.Role
	}{
		{&n.attn, config.AttentionNorm}, {&n.attnAfter, config.AttentionNormAfter}, {&n.mlp, config.MLPNorm}, {&n.mlpAfter, config.MLPNormAfter},
		{&n.query, config.QueryNorm}, {&n.key, config.KeyNorm}, {&n.perLayerAfter, config.PerLayerNormAfter},
		{&n.denseAfter, config.DenseNormAfter}, {&n.sparse, config.ExpertsNorm}, {&n.sparseAfter, config.ExpertsNormAfter}, {&n.router, config.RouterNorm},
	} {
		if err := f(x.p, x.r); err != nil {
			return err
		}
	}
	return nil
}

// exactNorm tells whether norms need a copy of their weight in F32: because 1 is added to the weight, or because
// BF16 would round x̂ before the product.
func (m *Model) exactNorm() bool {
	return m.cfg.NormPlusOne || m.cfg.NormExact && m.opt.DType != device.F32
}

// newNorm finds a norm's weight and bias in the flat weights, and allocates those that are not there.
func (m *Model) newNorm(bucket int, r config.Role) (normParts, error) {
	p := normParts{m.layout.vector(m.weights.flat, part{bucket, r, false}, 0), m.layout.vector(m.weights.flat, part{bucket, r, true}, 0)}
	if p.none() {
		return p, nil
	}
	if m.cfg.LayerNorm && p.b.IsZero() {
		p.b = m.noBias
	}
	var err error
	if m.exactNorm() {
		p.w, err = m.mem.tensor(device.KindWeights, device.F32, 1, p.w.Cols)
	}
	return p, err
}

func (m *Model) newLayerNorms(bucket int) (n layerNorms, err error) {
	err = n.each(func(p *normParts, r config.Role) (err error) {
		*p, err = m.newNorm(bucket, r)
		return err
	})
	return n, err
}

// repackNorm updates a norm's own copy of its weight from the flat weights.
func (m *Model) repackNorm(s device.Stream, p normParts, from part) {
	if p.none() || !m.exactNorm() {
		return
	}
	m.dev.Cast(s, p.w, m.layout.vector(m.weights.flat, from, 0))
	if m.cfg.NormPlusOne {
		m.dev.Add(s, p.w, p.w, m.ones.ColRange(0, p.w.Cols))
	}
}

func (m *Model) repackNorms(s device.Stream, n *layerNorms, bucket int) {
	_ = n.each(func(p *normParts, r config.Role) error { // f returns no error
		m.repackNorm(s, *p, part{bucket, r, false})
		return nil
	})
}

// normGrads are the views of a norm's gradients. Those that are not trained are written to memory that is never read.
func (m *Model) normGrads(flat []device.Tensor, bucket int, r config.Role) normParts {
	l := m.gradLayout()
	g := normParts{l.vector(flat, part{bucket, r, false}, 0), l.vector(flat, part{bucket, r, true}, 0)}
	if m.trainedPart != nil {
		g.w = m.orUnused(g.w, part{bucket, r, false}, 0)
		g.b = m.orUnused(g.b, part{bucket, r, true}, 1)
	}
	if m.cfg.LayerNorm && g.b.IsZero() {
		g.b = m.noBiasGrad
	}
	return g
}

// orUnused returns the gradient of a tensor or, if the tensor is frozen, a row of the unused memory.
func (m *Model) orUnused(g device.Tensor, p part, row int) device.Tensor {
	at, there := m.layout.places[p]
	if !there || !g.IsZero() {
		return g
	}
	return m.unusedNorm(row, at.cols)
}

// newUnusedNorms allocates the memory to which frozen norms write their gradients.
func (m *Model) newUnusedNorms() (err error) {
	m.unusedNorms, err = m.mem.tensor(device.KindWorkspace, device.F32, 2, m.widestNorm())
	return err
}

// widestNorm is at least the width of every norm's weight.
func (m *Model) widestNorm() int {
	return max(m.cfg.Hidden, m.cfg.PerLayerWidth, m.cfg.Latent.QueryRank, m.cfg.Latent.KVRank, m.widest(config.Layer.QueryCols))
}

// unusedNorm is the place for the gradient of a frozen norm's weight (row 0) or bias (row 1).
func (m *Model) unusedNorm(row, cols int) device.Tensor {
	return m.unusedNorms.RowRange(row, row+1).ColRange(0, cols)
}

// statsCols is S, the number of values that a norm keeps of a row for its backward: one for 1/σ, or two for mean and
// 1/σ.
func (m *Model) statsCols() int {
	if m.cfg.LayerNorm {
		return 2
	}
	return 1
}

// norm computes norm(x) into y and returns y. Without a norm it returns x.
func (m *Model) norm(s device.Stream, y, stats, x device.Tensor, p normParts) device.Tensor {
	switch {
	case p.none():
		return x
	case m.cfg.LayerNorm:
		m.dev.LayerNorm(s, y, stats, x, p.w, p.b, m.cfg.NormEps)
	default:
		m.dev.RMSNorm(s, y, stats, x, p.w, m.cfg.NormEps)
	}
	return y
}

// normGrad computes dx from dy, plus add if there is one, and adds the gradients of the norm's weight and bias to g.
func (m *Model) normGrad(s device.Stream, dx device.Tensor, g normParts, dy, x, stats device.Tensor, p normParts, add device.Tensor) {
	if m.cfg.LayerNorm {
		m.dev.LayerNormGrad(s, dx, g.w, g.b, dy, x, stats, p.w, add, m.opt.SeqLen, m.ws)
	} else {
		m.dev.RMSNormGrad(s, dx, g.w, dy, x, stats, p.w, add, m.opt.SeqLen, m.ws)
	}
}

func (m *Model) normGradOp() device.Op {
	if m.cfg.LayerNorm {
		return device.OpLayerNormGrad
	}
	return device.OpNormGrad
}

// newConstants allocates the constants of norms: ones for norms that add 1 to their weight or have none and, for LayerNorms
// without a bias, a bias of zeros with memory for its unused gradient.
func (m *Model) newConstants() error {
	var list []tensorSpec
	if m.cfg.NormPlusOne || m.cfg.ValueNorm {
		list = append(list, tensorSpec{&m.ones, device.F32, 1, m.widestNorm()})
	}
	if m.cfg.LayerNorm && !m.cfg.NormBias {
		list = append(list, tensorSpec{&m.noBias, m.opt.DType, 1, m.cfg.Hidden}, tensorSpec{&m.noBiasGrad, device.F32, 1, m.cfg.Hidden})
	}
	if err := m.mem.tensors(device.KindWeights, list); err != nil { // new memory is zero
		return err
	}
	if !m.ones.IsZero() {
		m.dev.Fill(m.dev.Stream(device.StreamCompute), m.ones, 1)
	}
	if m.cfg.ValueNorm && m.unusedNorms.IsZero() {
		return m.newUnusedNorms()
	}
	return nil
}

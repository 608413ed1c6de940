package model

import (
	"math"

	"github.com/skein-ml/skein/device"
)

// embed fills the first layer's input with the rows of the tokens. With a learned table of positions, it adds the
// rows of the positions and rounds the sum once. Per-layer embeddings are made here too.
func (m *Model) embed(s device.Stream, v batchView, hooks Hooks) error {
	first := max(1, m.layout.positions, m.layout.perLayer)
	if err := hooks.NeedWeights(0, first); err != nil {
		return err
	}
	x := m.input(0, v.n)
	m.dev.Embed(s, x, m.weights.embed, v.ids)
	m.scale(s, x, m.embeddingScale())
	if first == 1 {
		return nil
	}
	if err := hooks.NeedWeights(first, 1); err != nil {
		return err
	}
	if first == m.layout.perLayer {
		m.embedPerLayer(s, v, x)
		return nil
	}
	at := m.scratch.c1.RowRange(0, v.n)
	m.dev.Embed(s, at, m.weights.positions, v.pos)
	m.dev.Add(s, x, x, at)
	return nil
}

// embeddingScale is the factor on the embedding. For families that round the factor to the weights' type, it is
// rounded.
func (m *Model) embeddingScale() float64 {
	scale := m.cfg.EmbeddingScale()
	if m.cfg.ScaledEmbedding && m.opt.DType == device.BF16 {
		return float64(roundBF16(float32(scale)))
	}
	return scale
}

// roundBF16 rounds a positive number to the nearest BF16, ties to even.
func roundBF16(x float32) float32 {
	u := math.Float32bits(x)
	return math.Float32frombits((u + 0x7FFF + u>>16&1) &^ 0xFFFF)
}

// positionsBackward adds the gradient at the embedding's output to that of a learned table of positions. That
// gradient is dense: every sequence has all positions up to the length of a document.
func (m *Model) positionsBackward(s device.Stream, v batchView, g *gradViews) {
	order, starts := m.byPosition(s, v.n)
	m.dev.EmbedGrad(s, g.positions.RowRange(0, m.opt.SeqLen), m.scratch.dh.RowRange(0, v.n), order, starts, m.opt.SeqLen, m.ws)
}

package model

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// The attention of Llama 4, see [config.Chunks]. To a layer with chunks, each chunk of a document is a document. Layers that rotate
// may then norm each head of queries and keys, without a weight; the others multiply their queries by a factor of the position.

// chunkConstants are what such layers need beside their weights.
type chunkConstants struct {
	ones, unused device.Tensor // [1, D] F32: the weight of the norms on heads, and its gradient
	growth       device.Tensor // [positions, D] a table that rotates by no angle, times the factor on queries; none if that is 1
}

// hasChunks tells whether the model has that attention.
func (m *Model) hasChunks() bool { return m.cfg.Chunks != config.Chunks{} || m.cfg.UnitHeads }

func (m *Model) newChunks() error {
	if !m.hasChunks() {
		return nil
	}
	c, x := &m.cfg, &m.chunks
	if c.Chunks.Size%device.PageRows != 0 {
		return fmt.Errorf("attention_chunk_size is %d; it must be a multiple of %d, the tokens in a page of the KV cache", c.Chunks.Size, device.PageRows)
	}
	if err := m.mem.tensors(device.KindWeights, []tensorSpec{{&x.ones, device.F32, 1, c.HeadDim}, {&x.unused, device.F32, 1, c.HeadDim}}); err != nil {
		return err
	}
	m.dev.Fill(m.dev.Stream(device.StreamCompute), x.ones, 1)
	if c.Chunks.QueryFactor(m.opt.SeqLen-1) == 1 {
		return nil
	}
	return m.newRope(&x.growth, make([]float32, c.HeadDim/2), c.Chunks.QueryFactor)
}

// uploadChunks returns the documents of a batch, cut into chunks.
func (m *Model) uploadChunks(s device.Stream, docs device.Docs) device.Docs {
	size := int32(m.cfg.Chunks.Size)
	cut := func(yield func(end int32) bool) {
		for i, end := range docs.Host[1:] {
			for at := docs.Host[i]; size > 0 && end-at > size; at += size {
				if !yield(at + size) {
					return
				}
			}
		}
	}
	ends := slices.Collect(cut) // new memory, because operations of an earlier batch may still read theirs
	if len(ends) == 0 {
		return docs
	}
	ends = append(ends, docs.Host...)
	slices.Sort(ends)
	ends = slices.Compact(ends)
	cu := m.now.inputs.cuChunks.ColRange(0, len(ends))
	m.dev.Upload(s, cu.Buf, device.HostBytes(ends))
	return device.Docs{Cu: cu, Host: ends}
}

// docsOf returns the ranges of rows that see each other in a layer.
func (m *Model) docsOf(b batchView, layer int) device.Docs {
	if m.cfg.ChunkAt(layer) > 0 {
		return b.chunks
	}
	return b.docs
}

// pagedOf returns what a layer sees of sequences in a KV cache. With chunks, each that has new rows is a sequence.
func (m *Model) pagedOf(p device.Paged, layer int) device.Paged {
	size, all := m.cfg.ChunkAt(layer), p.Sequences
	if size == 0 {
		return p
	}
	p.Sequences = nil
	for _, x := range all {
		for at, end := x.Before, x.Before+x.Rows; at < end; {
			before := at % size
			rows := min(size-before, end-at)
			p.Sequences = append(p.Sequences, device.PagedSequence{Before: before, Rows: rows, Pages: x.Pages[(at-before)/device.PageRows : device.PagesOf(at+rows)]})
			at += rows
		}
	}
	return p
}

// unitSpecs lists what a layer keeps of the norms on its heads.
func (m *Model) unitSpecs(l config.Layer, x *layerActs) []tensorSpec {
	n := m.rows()
	return []tensorSpec{{&x.qk, m.opt.DType, n, l.QueryCols() + l.KeyCols()}, {&x.statsQ, device.F32, n * l.Heads, 1}, {&x.statsK, device.F32, n * l.KVHeads, 1}}
}

// unitAt tells whether a layer norms its heads.
func (m *Model) unitAt(layer int) bool { return m.cfg.UnitHeads && m.cfg.RotatedAt(layer) }

// chunkedHeads is [Model.heads] for this attention.
func (m *Model) chunkedHeads(s device.Stream, b batchView, i int, a layerActs) (q, k, v device.Tensor) {
	q, k, v = m.split(i, a.qkv)
	m.rotate(s, i, q, k, b, false)
	m.grow(s, b, i, q)
	if m.unitAt(i) {
		toQ, toK, _ := m.split(i, a.qk)
		m.dev.RMSNorm(s, toQ, a.statsQ, q, m.chunks.ones, m.cfg.NormEps)
		m.dev.RMSNorm(s, toK, a.statsK, k, m.chunks.ones, m.cfg.NormEps)
		q, k = toQ, toK
	}
	m.putPrefix(s, b, i, k, v)
	return q, k, v
}

// chunkedBackward is [Model.attentionBackward] for this attention.
func (m *Model) chunkedBackward(s device.Stream, b batchView, i int, a layerActs, x scratch, g *layerGrads) {
	fromQ, fromK, v := m.split(i, a.qkv)
	toQ, toK, dv := m.split(i, x.dqkv)
	q, k, dq, dk := fromQ, fromK, toQ, toK
	if m.unitAt(i) {
		q, k, _ = m.split(i, a.qk)
		dq, dk, _ = m.split(i, x.dqk)
	}
	m.dev.AttentionGrad(s, dq, dk, dv, x.q, q, k, v, a.o, a.lse, m.docsOf(b, i), m.attnShape(i), m.ws)
	m.prefixBackward(s, b, dk, dv, g)
	if c := &m.chunks; m.unitAt(i) {
		m.dev.RMSNormGrad(s, toQ, c.unused, dq, fromQ, a.statsQ, c.ones, device.Tensor{}, m.opt.SeqLen, m.ws)
		m.dev.RMSNormGrad(s, toK, c.unused, dk, fromK, a.statsK, c.ones, device.Tensor{}, m.opt.SeqLen, m.ws)
	}
	m.grow(s, b, i, toQ)
	m.rotate(s, i, toQ, toK, b, true)
}

// grow multiplies the queries of a layer that does not rotate, or their gradients, by the factors of their positions.
func (m *Model) grow(s device.Stream, b batchView, layer int, q device.Tensor) {
	if table := m.chunks.growth; !table.IsZero() && !m.cfg.RotatedAt(layer) {
		m.dev.Rope(s, q, device.Tensor{}, table, b.pos, device.RopeShape{HeadDim: table.Cols})
	}
}

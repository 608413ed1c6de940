package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
)

// directions are what DoRA needs beside one product. A module's rows W + s·B·A are scaled to the lengths of W's own
// rows plus a trained change. Their lengths are constants for the backward, and are computed once after each step.
type directions struct {
	columnFactors               // unit is 1 / the length of a column's row
	whole, now    device.Tensor // [1, out] F32: the lengths of the rows of W, and of W + s·B·A
	known         bool          // whether whole was computed
	parts         []directed
}

// columnFactors are trained factors of the columns of an activation. Columns that belong to no module have the factor 1.
type columnFactors struct {
	scale, unit device.Tensor // [1, cols] F32: the factors, and by how much each grows with its trained number
	first       []int         // by module: its first column
}

// directed is a module with DoRA.
type directed struct {
	b, change device.Tensor // B [out, rank] and the change [1, out]
	by        float32
	out, at   int // the module's first column in the product, and in x·Aᵀ
}

func (m *Model) newDirections(w *lowRank, modules []adapter.Module) error {
	p, d := m.products(w.layer)[w.product], &directions{}
	err := m.mem.tensors(device.KindWeights, []tensorSpec{{&d.scale, device.F32, 1, p.out}, {&d.unit, device.F32, 1, p.out},
		{&d.whole, device.F32, 1, p.out}, {&d.now, device.F32, 1, p.out}})
	if err != nil {
		return err
	}
	m.dev.Fill(m.dev.Stream(device.StreamCompute), d.scale, 1) // columns without an adapter keep it
	for i, x := range modules {
		part := &w.parts[i]
		d.first = append(d.first, part.out)
		d.parts = append(d.parts, directed{b: m.lora.view(m.lora.flat, x.B(), x.Out), change: m.lora.view(m.lora.flat, x.Change(), 1), by: part.scale, out: part.out, at: part.at})
	}
	w.dora = d
	return nil
}

// deltaRows is the number of rows of B·A that are in memory at once.
func (m *Model) deltaRows() int { return min(m.rows(), 128) }

// newDirectionScratch allocates the scratch of DoRA or IA3.
func (m *Model) newDirectionScratch() error {
	out, in := 0, 0
	for _, p := range m.allProducts() {
		out, in = max(out, p.out), max(in, p.in)
	}
	x := &m.scratch
	var list []tensorSpec
	if m.opt.Adapter.DoRA {
		list = append(list, tensorSpec{&x.delta, device.F32, m.deltaRows(), in}, tensorSpec{&x.wideB, m.opt.DType, m.deltaRows(), m.lora.widest})
	}
	if m.shared == nil && !m.opt.ForwardOnly { // what models share has room for all
		list = append(list, tensorSpec{&x.directed, m.opt.DType, m.rows(), out})
	}
	return m.mem.tensors(device.KindWorkspace, list)
}

// direct computes the directions of a layer's products, or the factors of IA3, if its adapters have changed.
func (m *Model) direct(s device.Stream, layer int) {
	if m.lora == nil || m.lora.stale == nil {
		return
	}
	b := m.lora.bucket[layer+1]
	if b < 0 || !m.lora.stale[b] {
		return
	}
	m.lora.stale[b] = false
	for i := range productCount {
		l := &m.weights.layers[layer].lora[i]
		if l.ia3 != nil {
			l.ia3.update(s, m.lora.columns)
		}
		if l.none() {
			continue
		}
		p := m.products(layer)[i]
		w := m.layout.view(m.weights.flat, part{layer + 1, p.role, false}, p.out)
		for _, x := range l.dora.parts {
			m.directPart(s, l, x, w)
		}
		l.dora.known = true
	}
}

// directPart computes the directions of one module of a product with W.
func (m *Model) directPart(s device.Stream, l *lowRank, x directed, w device.Tensor) {
	d, c := l.dora, m.lora.columns
	ranks, _ := l.a.Shape()
	for lo := 0; lo < x.b.Rows; lo += m.deltaRows() {
		hi := min(lo+m.deltaRows(), x.b.Rows)
		b := m.scratch.wideB.RowRange(0, hi-lo).ColRange(0, ranks)
		m.dev.Fill(s, b, 0)
		m.dev.Cast(s, b.ColRange(x.at, x.at+x.b.Cols), x.b.RowRange(lo, hi))
		delta := m.scratch.delta.RowRange(0, hi-lo).ColRange(0, w.Cols)
		m.dev.LinearDX(s, delta, b, l.a, device.Epilogue{}, m.ws)
		rows := w.RowRange(x.out+lo, x.out+hi)
		if !d.known {
			c.RowLengths(s, d.whole.ColRange(x.out+lo, x.out+hi), rows, device.Tensor{}, 0)
		}
		c.RowLengths(s, d.now.ColRange(x.out+lo, x.out+hi), rows, delta, x.by)
	}
	of := func(t device.Tensor) device.Tensor { return t.ColRange(x.out, x.out+x.b.Rows) }
	c.Directions(s, of(d.scale), of(d.unit), of(d.whole), x.change, of(d.now))
}

// directionsBackward adds the gradients of the changes, and returns that at x·Wᵀ. The product is computed again: to
// keep it would take as much memory as all other activations.
func (m *Model) directionsBackward(s device.Stream, dy, x device.Tensor, w device.Weight, l *lowRank, g *lowRankGrads) device.Tensor {
	y := m.scratch.directed.RowRange(0, x.Rows).ColRange(0, dy.Cols)
	m.beside(s, y, x, w, device.Tensor{}, l)
	m.factorsBackward(s, y, dy, &l.dora.columnFactors, g.change)
	return y
}

// factorsBackward adds the gradients of factors on the columns of y, given that at their result, and turns y into the
// gradient at y.
func (m *Model) factorsBackward(s device.Stream, y, dy device.Tensor, f *columnFactors, grads []device.Tensor) {
	done := 0
	plain := func(to int) { // columns without an adapter
		if done < to {
			m.dev.Cast(s, y.ColRange(done, to), dy.ColRange(done, to))
		}
	}
	for i, first := range f.first {
		plain(first)
		done = first + grads[i].Cols
		of := func(t device.Tensor) device.Tensor { return t.ColRange(first, done) }
		m.lora.columns.ScaleColumnsGrad(s, of(y), grads[i], of(dy), of(y), of(f.scale), of(f.unit), m.opt.SeqLen)
	}
	plain(y.Cols)
}

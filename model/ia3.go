package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
)

// factors are those of IA3 beside one product: of its columns or, for the last product of an MLP, of its input's.
type factors struct {
	columnFactors               // unit is 1: a factor is 1 and the trained change
	one           device.Tensor // [1, cols] F32
	ofInput       bool
	changes       []device.Tensor // by module [1, columns]
}

// scaled tells whether IA3 multiplies the results of the product.
func (l *lowRank) scaled() bool { return l != nil && l.ia3 != nil && !l.ia3.ofInput }

// newFactors makes the factors beside one product of a layer.
func (m *Model) newFactors(w *lowRank, modules []adapter.Module) error {
	f, p := &factors{ofInput: modules[0].FactorsOfInput()}, m.products(w.layer)[w.product]
	cols := p.out
	if f.ofInput {
		cols = p.in
	}
	if err := m.mem.tensors(device.KindWeights, []tensorSpec{{&f.scale, device.F32, 1, cols}, {&f.unit, device.F32, 1, cols}, {&f.one, device.F32, 1, cols}}); err != nil {
		return err
	}
	s := m.dev.Stream(device.StreamCompute)
	m.dev.Fill(s, f.scale, 1)
	m.dev.Fill(s, f.one, 1)
	for _, x := range modules {
		_, column := m.productOf(x.Layer, x.Role)
		f.first = append(f.first, column)
		f.changes = append(f.changes, m.lora.view(m.lora.flat, x.Factors(), 1))
	}
	m.lora.bucket[w.layer+1] = m.lora.places[modules[0].Factors()].bucket // bucket 0 is the embedding
	w.ia3 = f
	return nil
}

// update computes the factors from what is trained of them.
func (f *factors) update(s device.Stream, c device.Columns) {
	for i, change := range f.changes {
		of := func(t device.Tensor) device.Tensor { return t.ColRange(f.first[i], f.first[i]+change.Cols) }
		c.Directions(s, of(f.scale), of(f.unit), of(f.one), change, of(f.one))
	}
}

// scaleInput multiplies the input of a product by its factors, if there are any.
func (m *Model) scaleInput(s device.Stream, x device.Tensor, l *lowRank) {
	if l.ia3 == nil || !l.ia3.ofInput {
		return
	}
	if m.multiAdapter != nil {
		m.scaleEach(s, x, device.Tensor{}, l, func(own *lowRank) *columnFactors { return &own.ia3.columnFactors })
	} else {
		m.lora.columns.ScaleColumns(s, x, x, l.ia3.scale, device.Tensor{})
	}
}

// inputFactorsBackward adds the gradients of the factors on the input x of a product, and turns x into the gradient at x.
// dy is that at the product.
func (m *Model) inputFactorsBackward(s device.Stream, x, dy device.Tensor, w device.Weight, l *lowRank, g *lowRankGrads) {
	if m.multiAdapter != nil {
		m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
			j.Model.inputFactorsBackward(s, x.RowRange(j.lo, j.hi), dy.RowRange(j.lo, j.hi), w, own, j.gradsOf(l))
		})
		return
	}
	scaled := m.scratch.directed.RowRange(0, x.Rows).ColRange(0, x.Cols)
	m.dev.LinearDX(s, scaled, dy, w, device.Epilogue{}, m.ws)
	m.factorsBackward(s, x, scaled, &l.ia3.columnFactors, g.change)
}

// outputFactorsBackward adds the gradients of the factors on a product of x with W, and returns that at the product, which
// it computes again.
func (m *Model) outputFactorsBackward(s device.Stream, dy, x device.Tensor, w device.Weight, l *lowRank, g *lowRankGrads) device.Tensor {
	bias, _ := m.weights.layers[l.layer].of(m.products(l.layer)[l.product].role)
	y := m.scratch.directed.RowRange(0, x.Rows).ColRange(0, dy.Cols)
	m.dev.Linear(s, y, x, w, device.Epilogue{Bias: *bias}, m.ws)
	m.factorsBackward(s, y, dy, &l.ia3.columnFactors, g.change)
	return y
}

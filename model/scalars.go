package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// scalars are a layer's weights that are single numbers, in the form that operations take. Those of the flat weights that
// transformers does not train have the gradient 0 and no weight decay, so no optimizer moves them.
type scalars struct {
	xielu device.Tensor // [1, 4] F32 the parameters of the activation, or none
	// factor [1, 1+N] F32 multiplies the layer's output: once as it is cast, and then for each row. Most families have none.
	factor device.Tensor
}

func (m *Model) newScalars(bucket int, w *scalars) error {
	var list []tensorSpec
	if m.cfg.Act == config.XIELU {
		list = append(list, tensorSpec{&w.xielu, device.F32, 1, device.XIELUParams})
	}
	if _, ok := m.layout.places[part{bucket, config.LayerScalar, false}]; ok {
		list = append(list, tensorSpec{&w.factor, device.F32, 1, 1 + m.rows()})
		if m.zeroIDs.IsZero() {
			list = append(list, tensorSpec{&m.zeroIDs, device.I32, 1, m.rows()})
		}
	}
	return m.mem.tensors(device.KindWeights, list)
}

func (m *Model) repackScalars(s device.Stream, w *scalars, bucket int) {
	for j := range w.xielu.Cols {
		m.dev.Cast(s, w.xielu.ColRange(j, j+1), m.layout.vector(m.weights.flat, part{bucket, config.ActAbove + config.Role(j), false}, 0))
	}
	if !w.factor.IsZero() {
		one := w.factor.ColRange(0, 1)
		m.dev.Cast(s, one, m.layout.vector(m.weights.flat, part{bucket, config.LayerScalar, false}, 0))
		m.dev.Embed(s, asColumn(w.factor.ColRange(1, w.factor.Cols)), one, m.zeroIDs)
	}
}

// asColumn views a vector [1, n] as [n, 1]. The zero Tensor stays.
func asColumn(t device.Tensor) device.Tensor { return asRows(t, t.Cols) }

// asRows views a vector as a matrix of so many rows. The zero Tensor stays.
func asRows(t device.Tensor, rows int) device.Tensor {
	if t.IsZero() {
		return t
	}
	return device.Make(t.Buf, t.DT, rows, t.Cols/rows)
}

// scaleLayer multiplies a layer's output, or the gradient there, by the layer's factor if it has one.
func (m *Model) scaleLayer(s device.Stream, w *scalars, h device.Tensor) {
	if !w.factor.IsZero() && !h.IsZero() {
		m.dev.ScaleRows(s, h, h, w.factor.ColRange(1, 1+h.Rows))
	}
}

// activateMLP is [Model.activate] for a layer's MLP, whose activation may have parameters.
func (m *Model) activateMLP(s device.Stream, w *layerWeights, y, inner device.Tensor) {
	if w.xielu.IsZero() {
		m.activate(s, y, inner)
	} else {
		m.dev.XIELU(s, y, inner, w.xielu)
	}
}

// activateMLPGrad turns inner into the gradient there, given that at the activation in x.f.
func (m *Model) activateMLPGrad(s device.Stream, x scratch, w *layerWeights, inner device.Tensor, g *layerGrads) {
	if w.xielu.IsZero() {
		m.activateGrad(s, inner, x.f, inner)
		return
	}
	m.dev.XIELUGrad(s, inner, x.dAlphas, x.f, inner, w.xielu)
	for j, sum := range g.alphas {
		if !sum.IsZero() {
			m.dev.AddColumnSums(s, sum, x.dAlphas.ColRange(j, j+1), m.opt.SeqLen)
		}
	}
}

package cpu

import "github.com/skein-ml/skein/device"

// biasColumns is how many columns of one expert a piece of BiasEachGrad sums.
const biasColumns = 128

func (d *Device) biasOperands(y, bias device.Tensor, r device.Routing, weighted bool) rowwise {
	a := rowwise{y: d.matrix(y), p: d.matrix(bias), cut: i32s(d.ptr(r.Starts), r.Starts.Cols)}
	if weighted {
		a.shares = f32s(d.ptr(r.Shares), 0, y.Rows)
	}
	return a
}

// BiasEach: y += the bias of each slot's expert.
func (d *Device) BiasEach(s device.Stream, y, bias device.Tensor, r device.Routing, weighted bool) {
	device.CheckBiasEach(y, bias, r)
	d.apart("BiasEach", y, bias, r.Starts, r.Shares)
	d.runRowwise(s, d.biasOperands(y, bias, r, weighted), biasEach, y.Rows, y.Cols)
}

// BiasEachGrad adds to the gradients of the biases and of the shares.
func (d *Device) BiasEachGrad(s device.Stream, dBias, dShares, dy, bias device.Tensor, r device.Routing, seq int) {
	device.CheckBiasEachGrad(dBias, dShares, dy, bias, r, seq)
	d.apart("BiasEachGrad", dBias, dShares, dy, bias, r.Shares)
	d.apart("BiasEachGrad", dShares, dy, bias, r.Shares)
	a := d.biasOperands(dy, bias, r, !dShares.IsZero())
	if !dShares.IsZero() {
		a.dShares = f32s(d.ptr(dShares), 0, dy.Rows)
		d.runRowwise(s, a, biasSharesGrad, dy.Rows, dy.Cols)
	}
	if !dBias.IsZero() {
		a.dp, a.of, a.seq, a.wide = d.matrix(dBias), i32s(d.ptr(r.Rows), dy.Rows), seq, pieces(dy.Cols, biasColumns)
		d.runRowwise(s, a, biasGrad, bias.Rows*a.wide, biasColumns*dy.Rows/max(1, bias.Rows))
	}
}

// share is the factor on the bias of a slot.
func (a *rowwise) share(slot int) float32 {
	if a.shares == nil {
		return 1
	}
	return a.shares[slot]
}

func biasEach(a *rowwise, lo, hi int) {
	for e := range a.p.Rows {
		bias := rowAt(a.p, e)
		for slot := max(lo, int(a.cut[e])); slot < min(hi, int(a.cut[e+1])); slot++ {
			y, share := rowAt(a.y, slot), a.share(slot)
			for i := range a.y.Cols {
				y.set(i, y.get(i)+float32(share*bias.get(i)))
			}
		}
	}
}

func biasSharesGrad(a *rowwise, lo, hi int) {
	for e := range a.p.Rows {
		bias := rowAt(a.p, e)
		for slot := max(lo, int(a.cut[e])); slot < min(hi, int(a.cut[e+1])); slot++ {
			dy, sum := rowAt(a.y, slot), float32(0)
			for i := range a.y.Cols {
				sum += float32(dy.get(i) * bias.get(i))
			}
			a.dShares[slot] += sum
		}
	}
}

// biasGrad sums some columns of one expert for each index.
func biasGrad(a *rowwise, lo, hi int) {
	for piece := lo; piece < hi; piece++ {
		e, first := piece/a.wide, piece%a.wide*biasColumns
		to := rowAt(a.dp, e).f[first:min(first+biasColumns, a.y.Cols)]
		for slot, last := int(a.cut[e]), int(a.cut[e+1]); slot < last; {
			var sum [biasColumns]float32
			for end := slot + sameBlock(a.of[slot:last], a.seq); slot < end; slot++ {
				dy, share := rowAt(a.y, slot), a.share(slot)
				for i := range to {
					sum[i] += float32(share * dy.get(first+i))
				}
			}
			for i := range to {
				to[i] += sum[i]
			}
		}
	}
}

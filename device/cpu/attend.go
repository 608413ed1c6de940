package cpu

import (
	"math"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// This file has the entries of the generic path for attention.

// keysOf returns the first of the keys [first, i] that query i of a document sees.
func keysOf(i, doc, window int) (first int) {
	if window > 0 {
		return max(doc, i-window+1)
	}
	return doc
}

// tileScratch is the F32 memory of a generic attention entry for one pair of tiles.
type tileScratch struct {
	x, y [kernel.TileRows * kernel.HeadDimMax]float32 // keys and values of the other tile, or its queries and do
	own  [2][kernel.HeadDimMax]float32                // a row of the tile that the entry computes
	sum  [2 * kernel.KeySlotsMax][kernel.TileRows * kernel.HeadDimMax]float32
	dq   [kernel.TileRows * kernel.HeadDimMax]float32 // the pair's part of dq
	part [2][kernel.HeadDimMax]float32
	p    [kernel.TileRows]float32
	m, l [kernel.TileRows]float32
}

// rowsOf loads rows [lo, hi) of one head of a matrix, without gaps between rows.
func rowsOf(dst []float32, p unsafe.Pointer, dt device.DType, ld, lo, hi, head, dim int) {
	for r := lo; r < hi; r++ {
		at(p, dt, r*ld+head*dim, dim).load(dst[(r-lo)*dim:][:dim])
	}
}

func attention(dt device.DType) func(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer) {
	return func(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer) {
		for head := t.Head; head < t.Head+t.Heads; head++ {
			for lo := t.Lo; lo < t.Hi; lo += kernel.TileRows {
				one := kernel.Tile{Doc: t.Doc, End: t.End, Lo: lo, Hi: min(lo+kernel.TileRows, t.Hi), Head: head}
				attendTile(a, one, dt, (*tileScratch)(scratch))
			}
		}
	}
}

// attendTile computes attention key tile by key tile. With m the largest score so far and l the sum of exp(score −
// m), a tile with a larger maximum first scales l and the output down.
func attendTile(a *kernel.Attention, t kernel.Tile, dt device.DType, s *tileScratch) {
	dim, kvHead := a.HeadDim, t.Head*a.KVHeads/a.Heads
	for i := range t.Hi - t.Lo {
		s.m[i], s.l[i] = float32(math.Inf(-1)), 0
		clear(s.sum[0][i*dim:][:dim])
	}
	for lo := tileOf(keysOf(t.Lo, t.Doc, a.Window), t.Doc); lo < t.Hi; lo += kernel.TileRows {
		hi := min(lo+kernel.TileRows, t.End)
		from := a.KeysAt(lo, kvHead, int(dt.Size()))
		rowsOf(s.x[:], from.K, dt, from.LdK, lo, hi, kvHead, dim)
		rowsOf(s.y[:], from.V, dt, from.LdV, lo, hi, kvHead, dim)
		for i := t.Lo; i < t.Hi; i++ {
			q := s.own[0][:dim]
			at(a.Q, dt, i*a.LdQ+t.Head*dim, dim).load(q)
			s.attend(q, i-t.Lo, max(lo, keysOf(i, t.Doc, a.Window))-lo, min(hi, i+1)-lo, a.Scale, a.Cap)
		}
	}
	for i := t.Lo; i < t.Hi; i++ {
		out, sum, l := at(a.O, dt, i*a.LdO+t.Head*dim, dim), s.sum[0][(i-t.Lo)*dim:][:dim], s.l[i-t.Lo]
		for j, v := range sum {
			out.set(j, v/l)
		}
		if a.LSE != nil {
			f32s(a.LSE, t.Head*a.LdLSE+i, 1)[0] = s.m[i-t.Lo] + logf(l)
		}
	}
}

// tileOf is the first row of the tile to which row i belongs.
func tileOf(i, doc int) int { return doc + (i-doc)/kernel.TileRows*kernel.TileRows }

// attend adds keys [lo, hi) of the loaded tile to the softmax of a row.
func (s *tileScratch) attend(q []float32, row, lo, hi int, scale, limit float32) {
	if lo >= hi {
		return
	}
	dim, m := len(q), s.m[row]
	for j := lo; j < hi; j++ {
		s.p[j] = dot(q, s.x[j*dim:][:dim]) * scale
		if limit != 0 {
			s.p[j] = capped(s.p[j], limit)
		}
		if s.p[j] > m {
			m = s.p[j]
		}
	}
	sum, down := s.sum[0][row*dim:][:dim], expf(s.m[row]-m)
	if down != 1 {
		for i := range sum {
			sum[i] *= down
		}
	}
	part := s.part[0][:dim]
	clear(part)
	var l float32
	for j := lo; j < hi; j++ {
		p := expf(s.p[j] - m)
		l += p
		axpy(part, p, s.y[j*dim:][:dim])
	}
	for i, v := range part {
		sum[i] += v
	}
	s.m[row], s.l[row] = m, float32(s.l[row]*down)+l
}

// axpy: y += a·x.
func axpy(y []float32, a float32, x []float32) {
	for i, v := range x[:len(y)] {
		y[i] += float32(a * v)
	}
}

// attentionDelta computes do·o for every head. The gradient of softmax subtracts it from the gradient of each
// probability.
func attentionDelta(dt device.DType) func(a *kernel.AttentionGrad, lo, hi int) {
	return func(a *kernel.AttentionGrad, lo, hi int) {
		for r := lo; r < hi; r++ {
			for h := range a.Heads {
				do, o := at(a.DO, dt, r*a.LdDO+h*a.HeadDim, a.HeadDim), at(a.O, dt, r*a.LdO+h*a.HeadDim, a.HeadDim)
				var sum float32
				for i := range a.HeadDim {
					sum += float32(do.get(i) * o.get(i))
				}
				f32s(a.Delta, h*a.LdDelta+r, 1)[0] = sum
			}
		}
	}
}

// attentionGrad computes dv = Σ p·do, dk = scale·Σ ds·q and dq = scale·Σ ds·k, with ds = p·(do·v − delta) and p =
// exp(score − lse). The sums of each tile begin at zero and are then added to those of earlier tiles.
func attentionGrad(dt device.DType) func(a *kernel.AttentionGrad, p kernel.Pair, scratch unsafe.Pointer) {
	return func(a *kernel.AttentionGrad, p kernel.Pair, scratch unsafe.Pointer) {
		s, dim := (*tileScratch)(scratch), a.HeadDim
		dk, dv := &s.sum[2*p.Slot], &s.sum[2*p.Slot+1]
		if p.FirstOfKeys {
			clear(dk[:(p.KeyHi-p.KeyLo)*dim])
			clear(dv[:(p.KeyHi-p.KeyLo)*dim])
		}
		if p.NewQueries {
			rowsOf(s.x[:], a.Q, dt, a.LdQ, p.QueryLo, p.QueryHi, p.Head, dim)
			rowsOf(s.y[:], a.DO, dt, a.LdDO, p.QueryLo, p.QueryHi, p.Head, dim)
		}
		clear(s.dq[:(p.QueryHi-p.QueryLo)*dim])
		for j := p.KeyLo; j < p.KeyHi; j++ {
			s.gradKey(a, p, dt, j)
		}
		width := (dim + 15) &^ 15
		sums := f32s(a.Sums, (p.Head*a.LdDelta+p.QueryLo)*width, (p.QueryHi-p.QueryLo)*width)
		for i := range p.QueryHi - p.QueryLo {
			sum := sums[i*width:][:dim]
			if p.FirstOfQueries {
				clear(sum)
			}
			if keysOf(p.QueryLo+i, p.KeyLo, a.Window) < p.KeyHi { // else the query sees none of the keys
				axpy(sum, a.Scale, s.dq[i*dim:][:dim])
			}
			if p.LastOfQueries {
				storeRow(at(a.DQ, dt, (p.QueryLo+i)*a.LdDQ+p.Head*dim, dim), sum)
			}
		}
		if !p.LastOfKeys {
			return
		}
		for j := range p.KeyHi - p.KeyLo {
			storeRow(at(a.DK, dt, (p.KeyLo+j)*a.LdDK+p.KVHead*dim, dim), dk[j*dim:][:dim])
			storeRow(at(a.DV, dt, (p.KeyLo+j)*a.LdDV+p.KVHead*dim, dim), dv[j*dim:][:dim])
		}
	}
}

func storeRow(dst vec, src []float32) {
	for i, v := range src {
		dst.set(i, v)
	}
}

// gradKey adds the gradients that key j and the loaded queries have from each other.
func (s *tileScratch) gradKey(a *kernel.AttentionGrad, p kernel.Pair, dt device.DType, j int) {
	first, last := max(p.QueryLo, j), p.QueryHi
	if a.Window > 0 {
		last = min(last, j+a.Window)
	}
	if first >= last {
		return
	}
	dim := a.HeadDim
	k, v, dk, dv := s.own[0][:dim], s.own[1][:dim], s.part[0][:dim], s.part[1][:dim]
	at(a.K, dt, j*a.LdK+p.KVHead*dim, dim).load(k)
	at(a.V, dt, j*a.LdV+p.KVHead*dim, dim).load(v)
	clear(dk)
	clear(dv)
	lse, delta := f32s(a.LSE, p.Head*a.LdLSE, p.QueryHi), f32s(a.Delta, p.Head*a.LdDelta, p.QueryHi)
	for i := first; i < last; i++ {
		row := (i - p.QueryLo) * dim
		q, do := s.x[row:][:dim], s.y[row:][:dim]
		score, slope := float32(dot(q, k)*a.Scale), float32(1)
		if a.Cap != 0 {
			score = capped(score, a.Cap)
			slope = capSlope(score, a.Cap)
		}
		prob := expf(score - lse[i])
		ds := float32(prob*(dot(do, v)-delta[i])) * slope
		axpy(dv, prob, do)
		axpy(dk, ds, q)
		axpy(s.dq[row:][:dim], ds, k)
	}
	row := (j - p.KeyLo) * dim
	axpy(s.sum[2*p.Slot][row:][:dim], a.Scale, dk)
	axpy(s.sum[2*p.Slot+1][row:][:dim], 1, dv)
}

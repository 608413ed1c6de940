package devicetest

import (
	"bytes"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
)

// pageOffset is where the part of the attention under test lies in a page.
const pageOffset = 256

// pages returns pages of garbage for so many tokens.
func (r *rig) pages(dt device.DType, g geometry, tokens int) (list []device.Buf) {
	for range device.PagesOf(tokens) {
		list = append(list, r.bytes(bytes.Repeat([]byte{r.fill}, int(pageOffset+g.shape().PageBytes(dt)))))
	}
	return list
}

// pagedCall prepares a call of AttentionPaged.
func (r *rig) pagedCall(g geometry, o, lse, q, k, v device.Tensor, decode bool, sequences ...device.PagedSequence) func() {
	p := device.Paged{Sequences: sequences, Offset: pageOffset, Decode: decode}
	ws := r.workspace(device.OpAttentionPaged, device.Shape{Rows: q.Rows, Pages: p.Pages()})
	return func() { r.d.AttentionPaged(r.s, o, lse, q, k, v, p, g.shape(), ws) }
}

// cache returns pages with the first n rows of k and v and room for one more, in the layout that package device states.
func (r *rig) cache(g geometry, k, v device.Tensor, n int) []device.Buf {
	list, row := r.pages(k.DT, g, n+1), g.dim*int(k.DT.Size())
	both := [2][]byte{r.raw(k), r.raw(v)}
	for i, page := range list {
		image := bytes.Repeat([]byte{r.fill}, int(page.Bytes()))
		for token := i * device.PageRows; token < min(n, (i+1)*device.PageRows); token++ {
			for part := range 2 * g.kvHeads {
				copy(image[pageOffset+(part*device.PageRows+token%device.PageRows)*row:][:row], both[part%2][(token*g.kvHeads+part/2)*row:])
			}
		}
		r.d.Upload(r.s, page, image)
	}
	return list
}

// decodeRow prepares the attention of the query q as row n−1 of a sequence with the keys k and the values v.
func (r *rig) decodeRow(g geometry, o, q, k, v device.Tensor, n int) func() {
	return r.pagedCall(g, o, r.out(device.F32, g.heads, 1), q, k.RowRange(n-1, n), v.RowRange(n-1, n), true,
		device.PagedSequence{Before: n - 1, Rows: 1, Pages: r.cache(g, k, v, n-1)})
}

// decodeCall computes attention for the last row of a sequence.
func decodeCall(r *rig, s source, dt device.DType, g geometry) (func(), []result) {
	g.docs = []int32{0, int32(g.rows())}
	q, k, v := g.operands(s, dt)
	want := memo(s.name, func() mat { o, _ := attention(q, k, v, g); return o })
	n, o := g.rows(), r.out(dt, 1, q.cols)
	return r.decodeRow(g, o, r.in(dt, q.slice(n-1, n)), r.in(dt, k), r.in(dt, v), n), []result{{"o", o, want.slice(n-1, n), dt, false}}
}

// pagedGeometries have one document each. Their groups of heads take every shape of a product, and their windows begin at even
// and odd keys, within a page and pages back.
var pagedGeometries = []geometry{
	{heads: 6, kvHeads: 2, dim: 64, docs: []int32{0, 150}},
	{heads: 2, kvHeads: 2, dim: 80, window: 70, cap: 3, docs: []int32{0, 200}},
	{heads: 2, kvHeads: 1, dim: 20, window: 7, docs: []int32{0, 140}},
	{heads: 5, kvHeads: 1, dim: 128, docs: []int32{0, 70}},
	{heads: 35, kvHeads: 1, dim: 8, docs: []int32{0, 66}},
	{heads: 1, kvHeads: 1, dim: 256, docs: []int32{0, 70}},
}

// runPaged compares AttentionPaged with Attention, bit for bit: a prefill in two chunks, and single rows of several sequences
// that share their pages.
func runPaged(t *testing.T, d device.Device, dt device.DType) {
	for _, g := range pagedGeometries {
		g.scale = 0.25
		r, n := newRig(t, d, layouts[0]), g.rows()
		q, k, v := g.operands(newSource("paged"), dt)
		qt, kt, vt, o, lse := r.in(dt, q), r.in(dt, k), r.in(dt, v), r.out(dt, n, q.cols), r.out(device.F32, g.heads, n)
		r.d.Attention(r.s, o, lse, qt, kt, vt, g.documents(r), g.shape(), g.need(r, device.OpAttention, dt))
		wantO, wantLSE := r.read(o), r.read(lse)
		expect := func(what string, o, lse device.Tensor, rows []int) {
			gotO, gotLSE := r.read(o), r.read(lse)
			for i, row := range rows {
				same := slices.Equal(gotO[i*q.cols:][:q.cols], wantO[row*q.cols:][:q.cols])
				for h := range g.heads {
					same = same && gotLSE[h*len(rows)+i] == wantLSE[h*n+row]
				}
				if !same {
					t.Fatalf("%v: %s gives row %d other bits than Attention", g, what, row)
				}
			}
		}
		pages, all := r.pages(dt, g, n), make([]int, n)
		for i := range all {
			all[i] = i
		}
		for _, rows := range [][]int{all[:device.PageRows], all[device.PageRows:]} {
			lo, hi := rows[0], rows[0]+len(rows)
			o, lse := r.out(dt, hi-lo, q.cols), r.out(device.F32, g.heads, hi-lo)
			r.pagedCall(g, o, lse, qt.RowRange(lo, hi), kt.RowRange(lo, hi), vt.RowRange(lo, hi), false, device.PagedSequence{Before: lo, Rows: hi - lo, Pages: pages})()
			expect("a prefill", o, lse, rows)
		}
		rows := []int{0, 1, 16, 31, 32, 63, 64, 65, n - 2, n - 1}
		var sequences []device.PagedSequence
		queries := newMat(len(rows), q.cols)
		for i, row := range rows {
			sequences = append(sequences, device.PagedSequence{Before: row, Rows: 1, Pages: pages})
			copy(queries.v[i*q.cols:], q.slice(row, row+1).v)
		}
		o, lse = r.out(dt, len(rows), q.cols), r.out(device.F32, g.heads, len(rows))
		r.pagedCall(g, o, lse, r.in(dt, queries), device.Tensor{}, device.Tensor{}, true, sequences...)()
		expect("decoding", o, lse, rows)
		r.close()
	}
}

package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// attendPaged is the task of AttentionPaged. A piece is a few tiles of queries, or a single row, of heads that read the same
// keys.
type attendPaged struct {
	f         func(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer)
	d         *Device
	sequences []kernel.Attention
	pages     []unsafe.Pointer // of all sequences
	pieces    []pagedPiece
}

type pagedPiece struct {
	sequence int
	tile     kernel.Tile
}

func (t *attendPaged) Piece(i, worker int) {
	p := t.pieces[i]
	t.f(&t.sequences[p.sequence], p.tile, t.d.scratchOf(worker))
}

// AttentionPaged writes new keys and values to their pages and computes the attention of the new rows.
func (d *Device) AttentionPaged(s device.Stream, o, lse, q, k, v device.Tensor, p device.Paged, a device.AttnShape, _ device.Buf) {
	device.CheckAttentionPaged(o, lse, q, k, v, p, a)
	d.apart("AttentionPaged", o, lse, q, k, v)
	checkAttention(a)
	all := kernel.Attention{O: d.ptr(o), LSE: d.ptr(lse), Q: d.ptr(q), K: d.ptr(k), V: d.ptr(v),
		LdO: o.Ld, LdLSE: lse.Ld, LdQ: q.Ld, LdK: k.Ld, LdV: v.Ld,
		Heads: a.Heads, KVHeads: a.KVHeads, HeadDim: a.HeadDim, Window: a.Window, Scale: a.Scale, Cap: a.Cap}
	for _, x := range p.Sequences {
		for _, page := range x.Pages {
			d.own(page)
		}
	}
	st := d.begin(s)
	if st == nil {
		return
	}
	defer st.end()
	t := &d.jobs.paged
	t.d, t.f = d, d.kernels.Attention[q.DT]
	t.place(all, p, int(q.DT.Size()))
	if p.Decode {
		t.f = d.kernels.AttentionRow[q.DT]
		t.cut(p, a, kernel.RowHeadsMax)
	} else {
		t.cut(p, a, kernel.TilesMax)
	}
	d.pool.Run(len(t.pieces), t)
}

// place makes the arguments of each sequence, and copies its new keys and values to their pages.
func (t *attendPaged) place(all kernel.Attention, p device.Paged, size int) {
	t.sequences, t.pages = t.sequences[:0], t.pages[:0]
	row := 0
	for _, x := range p.Sequences {
		first := len(t.pages)
		for _, page := range x.Pages {
			t.pages = append(t.pages, unsafe.Pointer(&t.d.Host(page)[p.Offset]))
		}
		// The kernels count rows from the beginning of the sequence. They touch no row of o, lse and q before its new ones.
		a, shift := all, row-x.Before
		a.O, a.Q, a.LSE = unsafe.Add(a.O, shift*a.LdO*size), unsafe.Add(a.Q, shift*a.LdQ*size), unsafe.Add(a.LSE, shift*4)
		a.K, a.V, a.Pages = nil, nil, t.pages[first:]
		for r := 0; r < x.Rows && all.K != nil; r++ {
			for head := range a.KVHeads {
				k, v := a.Cached(x.Before+r, head, size)
				n := a.HeadDim * size
				copy(unsafe.Slice((*byte)(k), n), unsafe.Slice((*byte)(unsafe.Add(all.K, (row+r)*all.LdK*size+head*n)), n))
				copy(unsafe.Slice((*byte)(v), n), unsafe.Slice((*byte)(unsafe.Add(all.V, (row+r)*all.LdV*size+head*n)), n))
			}
		}
		t.sequences = append(t.sequences, a)
		row += x.Rows
	}
}

// cut lists the pieces, of at most so many tiles each. They are smaller if a worker would have none otherwise.
func (t *attendPaged) cut(p device.Paged, a device.AttnShape, tiles int) {
	group := a.Heads / a.KVHeads
	for ; ; tiles = (tiles + 1) / 2 {
		t.pieces = t.pieces[:0]
		heads := min(group, tiles)
		rows := tiles / heads * kernel.TileRows
		for i, x := range p.Sequences {
			end := x.Before + x.Rows
			for lo := x.Before + (x.Rows-1)/rows*rows; lo >= x.Before; lo -= rows { // later rows see more keys
				for kv := range a.KVHeads {
					for h := 0; h < group; h += heads {
						tile := kernel.Tile{End: end, Lo: lo, Hi: min(lo+rows, end), Head: kv*group + h, Heads: min(heads, group-h)}
						t.pieces = append(t.pieces, pagedPiece{i, tile})
					}
				}
			}
		}
		if tiles == 1 || len(t.pieces) >= t.d.pool.Workers() {
			return
		}
	}
}

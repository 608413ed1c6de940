//go:build cuda

package cuda

import (
	"encoding/binary"

	"github.com/skein-ml/skein/device"
)

type paged struct {
	size            uint64
	o, lse, q, k, v mat
	pieces, pages   uintptr
	decode          int64
	shape           heads
}

// The workspace of AttentionPaged has the address of each page, and then the pieces, of which there are no more than rows.
const (
	pageBytes  = 8
	pieceBytes = 16
)

// pagedTable lists the pages, and the pieces of up to so many rows.
func (d *Device) pagedTable(p device.Paged, rows int) (table []byte) {
	for _, x := range p.Sequences {
		for _, page := range x.Pages[:device.PagesOf(x.Before+x.Rows)] {
			table = binary.LittleEndian.AppendUint64(table, uint64(d.at(page))+uint64(p.Offset))
		}
	}
	row, pages := 0, 0
	for _, x := range p.Sequences {
		for r := 0; r < x.Rows; r += rows {
			for _, field := range [...]int{row + r, min(rows, x.Rows-r), x.Before + r, pages} {
				table = binary.LittleEndian.AppendUint32(table, uint32(field))
			}
		}
		row, pages = row+x.Rows, pages+device.PagesOf(x.Before+x.Rows)
	}
	return table
}

// AttentionPaged is the operation of package device.
func (d *Device) AttentionPaged(s device.Stream, o, lse, q, k, v device.Tensor, p device.Paged, a device.AttnShape, ws device.Buf) {
	device.CheckAttentionPaged(o, lse, q, k, v, p, a)
	if q.Rows == 0 {
		return
	}
	own, how, pages := d.stream(s), attendOf(q.DT, a.HeadDim), p.Pages()
	args := paged{o: d.mat(o), lse: d.mat(lse), q: d.mat(q), k: d.mat(k), v: d.mat(v), decode: int64(flag(p.Decode)), shape: headsOf(a, q.Rows),
		pages: d.workspace("AttentionPaged", ws, d.Need(device.OpAttentionPaged, device.Shape{Rows: q.Rows, Pages: pages}))}
	args.pieces = args.pages + uintptr(pages*pageBytes)
	table := d.pagedTable(p, how.rows)
	d.Upload(s, ws.Slice(0, int64(len(table))), table)
	grid := extent{(len(table) - pages*pageBytes) / pieceBytes, a.KVHeads, 1}
	if !k.IsZero() {
		launch(own, of("paged_store", q.DT), grid, extent{blockThreads, 1, 1}, 0, args)
	}
	if p.Decode {
		grid.z = pieces(a.Heads/a.KVHeads, how.rows)
	} else {
		grid.y = a.Heads
	}
	grid.z *= pieces(how.width, spanMax)
	launch(own, "paged_"+how.name, grid, extent{2 * how.rows, 1, 1}, how.shared(1), args)
}

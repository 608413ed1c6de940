package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// codedWeight is where a weight in few bits has its codes and scales: one panel after the other, first all codes.
type codedWeight struct {
	panels, blocks        int
	panelCodes, panelRest int // bytes of a panel's codes and of its scales
	four                  int
}

func codedLayout(out, in int, forms device.Forms) codedWeight {
	l := codedWeight{panels: pieces(out, kernel.PanelCols), blocks: pieces(in, kernel.CodedBlock)}
	l.panelCodes = l.blocks * kernel.CodedBlock * kernel.PanelCols
	l.panelRest = l.blocks * kernel.PanelCols * 2
	if forms&device.FormQ4 != 0 {
		l.four, l.panelCodes, l.panelRest = 1, l.panelCodes/2, 2*l.panelRest
	}
	return l
}

// codedBytes is the memory of a weight in few bits, 0 for others.
func codedBytes(out, in int, forms device.Forms) int64 {
	if forms&device.FormsCoded == 0 {
		return 0
	}
	l := codedLayout(out, in, forms)
	return int64(l.panels) * int64(l.panelCodes+l.panelRest)
}

// panel returns the codes and scales of a panel.
func (l codedWeight) panel(mem []byte, i int) (codes, scales []byte) {
	codes = mem[i*l.panelCodes:][:l.panelCodes]
	return codes, mem[l.panels*l.panelCodes+i*l.panelRest:][:l.panelRest]
}

// codedRows is how many rows are multiplied before the next ones are coded.
const codedRows = 256

// coded is the task of a product with a coded weight. A piece is some panels, with all rows.
type coded struct {
	codedWeight
	d            *Device
	mem          []byte
	rows         ranges[kernel.CodeRows]
	x            []kernel.CodedX
	y, bias, add kernel.Matrix
	step         int // panels of a piece
	calls        []codedCall
}

// codedCall has the arguments of a worker.
type codedCall struct {
	product kernel.CodedProduct
	store   kernel.StoreSums
}

// linear: y = x·Wᵀ + bias + add.
func (d *Device) linear(y, x kernel.Matrix, w *kernel.Weight, bias, add kernel.Matrix, ws []byte) {
	if w.Forms&device.FormsCoded == 0 {
		d.products.Linear(d.pool, y, x, w, bias, add, ws)
		return
	}
	t := &d.jobs.coded
	t.codedWeight, t.d, t.mem, t.bias = codedLayout(w.Out, w.In, w.Forms), d, w.Mem, bias
	if len(t.calls) == 0 {
		t.calls = make([]codedCall, d.pool.Workers())
	}
	for first := 0; first < x.Rows; first += codedRows {
		n := min(codedRows, x.Rows-first)
		t.y = stretch(y, first, n)
		if t.add = add; add.P != nil {
			t.add = stretch(add, first, n)
		}
		t.multiply(stretch(x, first, n))
	}
}

// pieceBytes is the most of a weight that is in a piece, unless one panel is more. A kernel prefetches what follows its panel,
// which helps only within a piece.
const pieceBytes = 1 << 18

func (t *coded) multiply(x kernel.Matrix) {
	if n := pieces(x.Rows, 4) * t.blocks; len(t.x) < n {
		t.x = make([]kernel.CodedX, n)
	}
	t.rows.a = kernel.CodeRows{X: x.P, Dst: unsafe.Pointer(&t.x[0]), Cols: x.Cols, Ld: x.Ld}
	t.rows.run(t.d.pool, t.d.kernels.CodeRows[x.DT], x.Rows, x.Cols)
	t.step = t.d.evenly(t.panels, max(1, pieceBytes/t.panelCodes/pieces(x.Rows, kernel.CodedRowsMax)))
	t.d.pool.Run(pieces(t.panels, t.step), t)
}

// Piece multiplies all rows by some panels.
func (t *coded) Piece(i, worker int) {
	call := &t.calls[worker]
	s := t.d.scratchOf(worker)
	for panel := i * t.step; panel < min((i+1)*t.step, t.panels); panel++ {
		codes, scales := t.panel(t.mem, panel)
		col := panel * kernel.PanelCols
		for r := 0; r < t.y.Rows; r += kernel.CodedRowsMax {
			n := min(kernel.CodedRowsMax, t.y.Rows-r)
			call.product = kernel.CodedProduct{Codes: unsafe.Pointer(&codes[0]), Scales: unsafe.Pointer(&scales[0]),
				X: unsafe.Pointer(&t.x[r/4*t.blocks]), S: s, Rows: n, Blocks: t.blocks, Four: t.four}
			t.d.kernels.CodedProduct(&call.product)
			call.store = kernel.StoreSums{S: s, Out: element(t.y, r, col), LdOut: t.y.Ld, LdAdd: t.add.Ld,
				Rows: n, Cols: min(kernel.PanelCols, t.y.Cols-col), BF16: int(t.y.DT), BiasBF16: int(t.bias.DT)}
			if t.bias.P != nil {
				call.store.Bias = element(t.bias, 0, col)
			}
			if t.add.P != nil {
				call.store.Add = element(t.add, r, col)
			}
			t.d.kernels.StoreSums(&call.store)
		}
	}
}

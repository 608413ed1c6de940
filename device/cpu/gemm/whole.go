package gemm

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// wholeTask packs a weight as the right operand of one product dy·W.
type wholeTask struct {
	engine engine
	w      kernel.Matrix
	dst    unsafe.Pointer
}

// wholeRows is the number of rows in a piece: so few that their cache lines stay near until all columns are packed.
const wholeRows = 32

func (t *wholeTask) pieces() int { return (t.w.Rows + wholeRows - 1) / wholeRows }

// Piece packs some rows of all panels.
func (t *wholeTask) Piece(i, _ int) {
	first, size := i*wholeRows, t.engine.rightSize()
	end, k := min(first+wholeRows, t.w.Rows), roundUp(t.w.Rows, t.engine.geometry().kUnit)
	for j := range panels(t.w.Cols) {
		src := rowsOf(t.w, first, end, j*32)
		t.engine.packRight(unsafe.Add(t.dst, (j*k+first)*32*size), src.P, src.Ld, min(32, src.Cols), src.Rows)
	}
}

// wholeBytes is the workspace in which dy·W packs a weight of so many rows and columns that has no copy.
func wholeBytes(e engine, forms device.Forms, rows, cols int) int64 {
	if e.geometry().streams || forms&device.FormFrugal == 0 {
		return 0
	}
	return formBytes(e, cols, rows)
}

// packWhole packs the weight of a product dy·W into the workspace, if there is room, so that not each group of rows packs
// every panel again. For x·Wᵀ, whose rows have to be transposed, that takes as long or longer. It returns the rest of the workspace.
func (g *Products) packWhole(p kernel.Pool, ws []byte) []byte {
	t := &g.task
	if t.rightLd == 0 || t.rightRows || t.cut.groups == 1 || t.cut.g.streams {
		return ws
	}
	n, before := formBytes(t.engine, t.cut.n, t.k), t.cut
	t.cut = newCut(t.engine, t.cut.m, t.cut.n, t.k, p.Workers())
	if int64(len(ws)) < n+int64(t.scratchBytes())*int64(p.Workers()) {
		t.cut = before
		return ws
	}
	w := kernel.Matrix{P: t.right, DT: t.left.DT, Rows: t.k, Cols: t.cut.n, Ld: t.rightLd}
	g.whole = wholeTask{engine: t.engine, w: w, dst: unsafe.Pointer(&ws[0])}
	p.Run(g.whole.pieces(), &g.whole)
	t.right, t.rightLd = g.whole.dst, 0
	return ws[n:]
}

//go:build cuda

package cuda

import (
	"github.com/skein-ml/skein/device"
)

const (
	productSide    = 64 // rows and columns of the tile of a product that a block of threads has
	productThreads = 128
	expertsMax     = 128 // weights in one launch
)

type linear struct {
	size                   uint64
	y, add                 mat
	bias                   uintptr
	x, w                   mat
	gather, scatter, count uintptr
	rows, cols, deep       int64
	wide, wideBias         int32
}

// tiling is one of the ways in which blocks of threads share a product. All give the same bits.
type tiling struct {
	name          string // after that of the kernel
	side, threads int
	shared        int
}

// tilingOf chooses the tiles of a product. The wide ones are for BF16 matrices that are large and lie on multiples of 16
// bytes.
func tilingOf(kernel string, dt device.DType, rows, cols int64, operands ...mat) tiling {
	const (
		stages = 4
		along  = 32 * (128 + 8) * 2 // bytes of an operand in a step, if its rows follow the sum's index
		across = 128 * (32 + 8) * 2
	)
	small := tiling{dt.String(), productSide, productThreads, 0}
	if dt != device.BF16 || rows <= productSide || cols <= productSide {
		return small
	}
	for _, m := range operands {
		if m.p%16 != 0 || m.ld%8 != 0 {
			return small
		}
	}
	wide := tiling{"wide", 128, 256, stages * 2 * across}
	switch kernel {
	case "linear_dx", "linear_dx_each":
		wide.shared = stages * (along + across)
	case "linear_dw":
		wide.shared = stages * 2 * along
	}
	return wide
}

// product runs y = x·Wᵀ or, with kernel linear_dx, y = x·W.
func (d *Device) product(s device.Stream, kernel string, dt device.DType, a linear) {
	how := tilingOf(kernel, dt, a.rows, a.cols, a.x, a.w, mat{ld: a.cols}, mat{ld: a.deep})
	launch(d.stream(s), kernel+"_"+how.name, extent{pieces(int(a.cols), how.side), pieces(int(a.rows), how.side), 1}, extent{how.threads, 1, 1}, how.shared, a)
}

// Linear is the operation of package device.
func (d *Device) Linear(s device.Stream, y, x device.Tensor, w device.Weight, e device.Epilogue, ws device.Buf) {
	device.CheckLinear(y, x, w, e)
	space := d.workspace("Linear", ws, d.Need(device.OpLinear, device.Shape{}))
	if (e.Bias.IsZero() || e.Bias.DT == y.DT) && d.multiply(d.stream(s), productWith(formLinear, w, y.DT), int64(x.Rows),
		operands{w: d.operand(w), x: d.mat(x), y: d.mat(y), add: d.mat(e.Add), bias: d.at(e.Bias.Buf), workspace: space}) {
		return
	}
	d.product(s, "linear", x.DT, linear{y: d.mat(y), add: d.mat(e.Add), bias: d.at(e.Bias.Buf), x: d.mat(x), w: d.operand(w),
		rows: int64(x.Rows), cols: int64(y.Cols), deep: int64(x.Cols), wide: flag(y.DT == device.F32), wideBias: flag(e.Bias.DT == device.F32)})
}

// LinearDX is the operation of package device.
func (d *Device) LinearDX(s device.Stream, dx, dy device.Tensor, w device.Weight, e device.Epilogue, ws device.Buf) {
	device.CheckLinearDX(dx, dy, w, e)
	space := d.workspace("LinearDX", ws, d.Need(device.OpLinearDX, device.Shape{}))
	if d.multiply(d.stream(s), productWith(formDX, w, dx.DT), int64(dy.Rows),
		operands{w: d.operand(w), x: d.mat(dy), y: d.mat(dx), add: d.mat(e.Add), workspace: space}) {
		return
	}
	d.product(s, "linear_dx", dy.DT, linear{y: d.mat(dx), add: d.mat(e.Add), x: d.mat(dy), w: d.operand(w),
		rows: int64(dy.Rows), cols: int64(dx.Cols), deep: int64(dy.Cols), wide: flag(dx.DT == device.F32)})
}

type linearDW struct {
	size                             uint64
	dw, dy, x                        mat
	gather, of, count, starts, fault uintptr
	rows, out, in, seq               int64
}

func (d *Device) weightGradient(s device.Stream, dt device.DType, experts int, a linearDW) {
	a.fault = d.faulty
	if a.rows > 0 {
		how := tilingOf("linear_dw", dt, a.out, a.in, a.dy, a.x, mat{ld: a.out}, mat{ld: a.in})
		launch(d.stream(s), "linear_dw_"+how.name, extent{pieces(int(a.in), how.side), pieces(int(a.out), how.side), experts}, extent{how.threads, 1, 1}, how.shared, a)
	}
}

type columnSums struct {
	size                    uint64
	partial                 uintptr
	x                       mat
	cols, seq, blocksPerSeq int64
}

// LinearDW is the operation of package device.
func (d *Device) LinearDW(s device.Stream, dw, db, dy, x device.Tensor, seq int, ws device.Buf) {
	device.CheckLinearDW(dw, db, dy, x, seq)
	partial := d.workspace("LinearDW", ws, d.Need(device.OpLinearDW, device.Shape{Rows: x.Rows, Seq: seq, Out: dy.Cols}))
	shape := product{form: formDW, from: x.DT, to: device.F32, out: int64(dy.Cols), in: int64(x.Cols)}
	if !d.gradients(d.stream(s), shape, int64(x.Rows), int64(seq), operands{w: d.mat(x), x: d.mat(dy), y: d.mat(dw), workspace: partial}) {
		d.weightGradient(s, x.DT, 1, linearDW{dw: d.mat(dw), dy: d.mat(dy), x: d.mat(x), rows: int64(x.Rows), out: int64(dy.Cols), in: int64(x.Cols), seq: int64(seq)})
	}
	if db.IsZero() {
		return
	}
	own, blocks := d.stream(s), blocksOf(x.Rows, seq)
	launch(own, of("column_sums", dy.DT), extent{pieces(dy.Cols, blockThreads), blocks, 1}, extent{blockThreads, 1, 1}, 0,
		columnSums{partial: partial, x: d.mat(dy), cols: int64(dy.Cols), seq: int64(seq), blocksPerSeq: int64(pieces(seq, device.BlockRows))})
	sum := fold{sum: d.at(db.Buf), partial: partial, cols: int32(dy.Cols), width: int64(dy.Cols), each: 1}
	sum.run(own, x.Rows, seq, device.BlockRows)
}

// blocksOf is the number of blocks of sums in the given rows.
func blocksOf(rows, seq int) int { return rows / max(seq, 1) * pieces(seq, device.BlockRows) }

// Need is the workspace of op in bytes.
func (d *Device) Need(op device.Op, sh device.Shape) int64 {
	var library int64
	if d.products != nil {
		library = cublasWorkspace
	}
	switch op {
	case device.OpLinear, device.OpLinearDX:
		return library
	case device.OpLinearDW: // afterwards sums for the bias
		return max(library, int64(blocksOf(sh.Rows, sh.Seq))*int64(sh.Out)*4)
	case device.OpNormGrad:
		return int64(chunks(sh.Rows, sh.Seq)) * int64(sh.In) * 4
	case device.OpLayerNormGrad:
		return 2 * int64(chunks(sh.Rows, sh.Seq)) * int64(sh.In) * 4
	case device.OpAttentionGrad:
		return int64(sh.Rows) * int64(sh.Heads) * 4
	case device.OpAttentionPaged:
		return int64(sh.Pages)*pageBytes + int64(sh.Rows)*pieceBytes
	case device.OpMix, device.OpMixGrad:
		return mixerNeed(sh.Mixer, sh.Rows, op == device.OpMixGrad)
	case device.OpHeadLoss:
		return headLayoutOf(sh).end + library
	}
	return 0
}

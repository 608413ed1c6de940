//go:build cuda

package cuda

import "github.com/skein-ml/skein/device"

type embed struct {
	size          uint64
	y, table      mat
	ids, fault    uintptr
	rows, cols    int64
	vocab, unused int32
}

// Embed is the operation of package device.
func (d *Device) Embed(s device.Stream, y, table, ids device.Tensor) {
	device.CheckEmbed(y, table, ids)
	grid, block := d.overVectors(y.Rows, y.Cols)
	launch(d.stream(s), of("embed", y.DT), grid, block, 0,
		embed{y: d.mat(y), table: d.mat(table), ids: d.at(ids.Buf), fault: d.faulty, rows: int64(y.Rows), cols: int64(y.Cols), vocab: int32(table.Rows)})
}

type embedGrad struct {
	size                     uint64
	rows, dx                 mat
	order, starts, fault     uintptr
	slots, cols, tokens, seq int64
}

// EmbedGrad is the operation of package device.
func (d *Device) EmbedGrad(s device.Stream, rows, dx, order, starts device.Tensor, seq int, _ device.Buf) {
	device.CheckEmbedGrad(rows, dx, order, starts, seq)
	grid, block := d.over(rows.Rows, rows.Cols)
	launch(d.stream(s), of("embed_grad", dx.DT), grid, block, 0, embedGrad{rows: d.mat(rows), dx: d.mat(dx), order: d.at(order.Buf), starts: d.at(starts.Buf),
		fault: d.faulty, slots: int64(rows.Rows), cols: int64(rows.Cols), tokens: int64(dx.Rows), seq: int64(seq)})
}

// chunkRows is how many rows of logits there are at once. Each chunk reads the head's weight twice, and reads and writes
// its gradient.
const chunkRows = 4 * device.BlockRows

// headLayout is the layout of HeadLoss's workspace. A chunk is whole sequences, or whole blocks of one sequence.
type headLayout struct {
	rows                         int   // rows of a chunk, at most
	ld                           int64 // distance of two rows of logits
	indexAt, countAt, nllAt, end int64
}

func headLayoutOf(sh device.Shape) headLayout {
	const line = 64 // elements
	align := func(n int64) int64 { return (n + line - 1) / line * line }
	l := headLayout{rows: chunkRows, ld: align(int64(sh.Out))}
	if sh.Seq <= chunkRows {
		l.rows = min(chunkRows/max(sh.Seq, 1)*sh.Seq, sh.Rows)
	}
	l.indexAt = int64(l.rows) * l.ld * 4
	l.countAt = l.indexAt + align(int64(l.rows))*4
	l.nllAt = l.countAt + line*4
	l.end = l.nllAt + int64(sh.Rows)*4
	return l
}

type head struct {
	size                               uint64
	logits, targets, index, count, nll uintptr
	dx                                 mat
	loss, fault                        uintptr
	ld, first, end, rows, seq, cols    int64
	vocab, grad                        int32
	scale, cap, smooth                 float32
	all                                int32
	weights                            uintptr
}

// headLoss is what the chunks of a HeadLoss share.
type headLoss struct {
	head
	device.HeadLossArgs
	dt        device.DType
	w, x, dw  mat
	width     int64
	workspace uintptr // of the library
}

// HeadLoss is the operation of package device.
func (d *Device) HeadLoss(s device.Stream, h device.HeadLossArgs, ws device.Buf) {
	device.CheckHeadLoss(h)
	vocab, width := h.W.Shape()
	rows, dt, own := h.X.Rows, h.X.DT, d.stream(s)
	shape := device.Shape{Rows: rows, Seq: h.Seq, In: width, Out: vocab, DT: dt}
	l := headLayoutOf(shape)
	mem := d.workspace("HeadLoss", ws, d.Need(device.OpHeadLoss, shape))
	a := head{logits: mem, targets: d.at(h.Targets.Buf), index: mem + uintptr(l.indexAt), count: mem + uintptr(l.countAt), nll: mem + uintptr(l.nllAt),
		dx: d.mat(h.DX), loss: d.at(h.Loss.Buf), fault: d.faulty, ld: l.ld, rows: int64(rows), seq: int64(h.Seq), cols: int64(width),
		vocab: int32(vocab), grad: flag(!h.DX.IsZero()), scale: h.Scale, cap: h.Cap, smooth: h.Smooth}
	if !h.Weights.IsZero() {
		a.weights = d.at(h.Weights.Buf)
	}
	c := headLoss{head: a, HeadLossArgs: h, dt: dt, w: d.operand(h.W), x: d.mat(h.X), dw: d.mat(h.DW), width: int64(width), workspace: mem + uintptr(l.end)}
	// The host does not know how many rows have a target, so the library gets all of them.
	c.all = flag(d.products != nil && isAligned(dt, c.w) && isAligned(dt, c.x) && isAligned(dt, c.dx))
	if rows == 0 {
		return
	}
	if c.grad != 0 && c.all == 0 {
		grid, block := d.over(rows, width)
		launch(own, of("head_clear", dt), grid, block, 0, a)
	}
	for c.first < c.rows {
		c.end = min(c.first+int64(l.rows), (c.first/c.seq+1)*c.seq)
		if c.seq <= chunkRows {
			c.end = min(c.first+int64(l.rows), c.rows)
		}
		d.headChunk(s, &c)
		c.first = c.end
	}
	launch(own, "head_loss", extent{1, 1, 1}, extent{blockThreads, 1, 1}, 0, a)
	if !h.NLL.IsZero() {
		to := d.at(h.NLL.Buf)
		own.queue(func() error { return d.lib.call(d.lib.CopyWithin, to, a.nll, uintptr(4*rows), own.handle) })
	}
}

// headChunk computes the rows of a chunk.
func (d *Device) headChunk(s device.Stream, c *headLoss) {
	own, n := d.stream(s), c.end-c.first
	launch(own, "head_rows", extent{1, 1, 1}, extent{32, 1, 1}, 0, c.head)
	x, dx := c.x, c.dx
	x.p += uintptr(c.first * x.ld * c.dt.Size())
	dx.p += uintptr(c.first * dx.ld * c.dt.Size())
	logits := mat{c.logits, c.ld}
	gradient := mat{c.logits, c.ld * 4 / c.dt.Size()} // lies where the logits were
	shape := product{form: formLinear, from: c.dt, to: device.F32, out: int64(c.vocab), in: c.width}
	if c.all == 0 || !d.multiply(own, shape, n, operands{w: c.w, x: x, y: logits, workspace: c.workspace}) {
		d.product(s, "linear", c.dt, linear{y: logits, x: c.x, w: c.w, gather: c.index, count: c.count, rows: n, cols: int64(c.vocab), deep: c.width, wide: 1})
	}
	launch(own, of("cross_entropy", c.dt), extent{int(n), 1, 1}, extent{blockThreads, 1, 1}, 0, c.head)
	if c.grad == 0 {
		return
	}
	shape.form, shape.to = formDX, c.dt
	if c.all == 0 || !d.multiply(own, shape, n, operands{w: c.w, x: gradient, y: dx, workspace: c.workspace}) {
		d.product(s, "linear_dx", c.dt, linear{y: c.dx, x: gradient, w: c.w, scatter: c.index, count: c.count, rows: n, cols: c.width, deep: int64(c.vocab),
			wide: flag(c.dt == device.F32)})
	}
	if c.DW.IsZero() {
		return
	}
	if c.Of != nil {
		d.headRows(s, c, gradient)
		return
	}
	shape.form, shape.to = formDW, device.F32
	if c.all == 0 || !d.gradients(own, shape, n, min(n, c.seq), operands{w: x, x: gradient, y: c.dw, workspace: c.workspace}) {
		d.weightGradient(s, c.dt, 1, linearDW{dw: c.dw, dy: gradient, x: c.x, gather: c.index, of: c.index, count: c.count,
			rows: n, out: int64(c.vocab), in: c.width, seq: c.seq})
	}
}

// headRows adds the gradients of the rows of some tokens, for a chunk's gradient at the logits. Tokens that follow each
// other are computed together.
func (d *Device) headRows(s device.Stream, c *headLoss, gradient mat) {
	for at := 0; at < len(c.Of); {
		n := 1
		for at+n < len(c.Of) && c.Of[at+n] == c.Of[at]+int32(n) {
			n++
		}
		dw, dy := c.dw, gradient
		dw.p += uintptr(int64(at) * dw.ld * 4)
		dy.p += uintptr(int64(c.Of[at]) * c.dt.Size())
		d.weightGradient(s, c.dt, 1, linearDW{dw: dw, dy: dy, x: c.x, gather: c.index, of: c.index, count: c.count,
			rows: c.end - c.first, out: int64(n), in: c.width, seq: c.seq})
		at += n
	}
}

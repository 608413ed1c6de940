package cpu

import (
	"fmt"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// headLayout is the layout of HeadLoss's workspace: the logits of a group of blocks in F32, which are overwritten by their
// gradients, and copies of those rows of the group that have a target.
type headLayout struct {
	rows     int // most rows of a group that have a target
	ldLogits int // distance of two rows of logits, in F32 elements: an odd number of cache lines, so that a column's rows use all cache sets

	// Offsets in bytes; the logits begin at 0.
	xAt, dxAt, nllAt, targetsAt, indexAt, productsAt, end int64
}

func (d *Device) headLayout(sh device.Shape) headLayout {
	align := func(n int64) int64 { return (n + 63) &^ 63 }
	l := headLayout{rows: min(device.BlockRows, max(1, sh.Seq, sh.Rows)), ldLogits: (sh.Out+15)&^15 | 16}
	n := int64(l.rows)
	l.xAt = n * int64(l.ldLogits) * 4
	l.dxAt = l.xAt + align(n*int64(sh.In)*sh.DT.Size())
	l.nllAt = l.dxAt + align(n*int64(sh.In)*sh.DT.Size())
	l.targetsAt = l.nllAt + align(n*4)
	l.indexAt = l.targetsAt + align(n*4)
	l.productsAt = l.indexAt + align(n*4)
	block := device.Shape{Rows: l.rows, Seq: l.rows, In: sh.In, Out: sh.Out, DT: sh.DT}
	var need int64
	for _, op := range [...]device.Op{device.OpLinear, device.OpLinearDX, device.OpLinearDW} {
		need = max(need, d.products.Need(op, block, d.pool.Workers()))
	}
	l.end = l.productsAt + need
	return l
}

func (d *Device) headNeed(sh device.Shape) int64 { return d.headLayout(sh).end }

// head is one call of HeadLoss.
type head struct {
	headLayout
	d          *Device
	w          *kernel.Weight
	x, dx, dw  kernel.Matrix
	targets    []int32
	nll        []float32 // losses of all rows; nil: not wanted
	weights    []float32 // of all rows; nil: 1
	loss       *float64
	scale, cap float32
	smooth     float32
	mem        []byte
	seq, vocab int
	blocks     []int   // by block of the group: the number of rows that have a target
	of         []int32 // the tokens whose rows dw has; nil: all
}

// HeadLoss computes logits, loss and gradients of the rows that have a target, block by block.
func (d *Device) HeadLoss(s device.Stream, h device.HeadLossArgs, ws device.Buf) {
	device.CheckHeadLoss(h)
	d.apart("HeadLoss", h.DX, h.X, h.Targets, h.Weights, h.Loss, h.NLL, h.DW)
	w := d.operand(h.W)
	call := head{d: d, w: w, x: d.matrix(h.X), dx: d.matrix(h.DX), dw: d.matrix(h.DW),
		targets: i32s(d.ptr(h.Targets), h.X.Rows), loss: (*float64)(d.ptr(h.Loss)),
		scale: h.Scale, cap: h.Cap, smooth: h.Smooth, seq: h.Seq, vocab: w.Out,
		blocks: d.jobs.headBlocks[:0], of: h.Of,
		headLayout: d.headLayout(device.Shape{Rows: h.X.Rows, Seq: h.Seq, In: w.In, Out: w.Out, DT: w.DT})}
	if !h.NLL.IsZero() {
		call.nll = f32s(d.ptr(h.NLL), 0, h.X.Rows)
	}
	if !h.Weights.IsZero() && !h.DX.IsZero() {
		call.weights = f32s(d.ptr(h.Weights), 0, h.X.Rows)
	}
	call.mem = d.workspace("HeadLoss", ws, call.end)
	st := d.begin(s)
	if st == nil {
		return
	}
	defer st.end()
	for i, t := range call.targets {
		if int(t) >= call.vocab {
			panic(fmt.Errorf("cpu: HeadLoss: target %d of row %d is outside a vocabulary of %d", t, i, call.vocab))
		}
	}
	for first := 0; first < h.X.Rows; {
		first = call.group(first)
	}
	d.jobs.headBlocks = call.blocks
}

// group computes one block or several, of sequences that follow each other, and returns the row after them. Products of
// more rows are faster, and no row's result depends on the others; what is summed over rows is summed block by block.
func (h *head) group(first int) (end int) {
	index := unsafe.Slice((*int32)(h.at(h.indexAt)), h.rows)[:0]
	h.blocks = h.blocks[:0]
	for end = first; end < len(h.targets); {
		next, before := blockEnd(end, h.seq), len(index)
		n := 0
		for _, t := range h.targets[end:next] {
			if t >= 0 {
				n++
			}
		}
		if before+n > h.rows {
			break
		}
		for r := end; r < next; r++ {
			if h.targets[r] >= 0 {
				index = append(index, int32(r))
			}
		}
		h.blocks, end = append(h.blocks, n), next
	}
	if len(index) > 0 {
		x := h.gather(index, first)
		h.logits(x, index)
		if h.dx.P != nil {
			h.gradients(x, first, end)
		}
	}
	h.spread(index, first, end)
	return end
}

func (h *head) at(off int64) unsafe.Pointer { return unsafe.Pointer(&h.mem[off : off+1][0]) }

// gather returns the rows of x whose numbers are in index, without gaps between them.
func (h *head) gather(index []int32, first int) kernel.Matrix {
	n := len(index)
	if int(index[n-1])-first == n-1 { // the rows follow each other already
		return kernel.Matrix{P: element(h.x, first, 0), DT: h.x.DT, Rows: n, Cols: h.x.Cols, Ld: h.x.Ld}
	}
	x := kernel.Matrix{P: h.at(h.xAt), DT: h.x.DT, Rows: n, Cols: h.x.Cols, Ld: h.x.Cols}
	for i, r := range index {
		copyRow(x, i, h.x, int(r))
	}
	return x
}

// logits computes the logits and losses. If gradients are wanted, they overwrite the logits.
func (h *head) logits(x kernel.Matrix, index []int32) {
	n := len(index)
	y := kernel.Matrix{P: h.at(0), DT: device.F32, Rows: n, Cols: h.vocab, Ld: h.ldLogits}
	h.d.linear(y, x, h.w, kernel.Matrix{}, kernel.Matrix{}, h.mem[h.productsAt:])
	targets, nll := i32s(h.at(h.targetsAt), n), f32s(h.at(h.nllAt), 0, n)
	for i, r := range index {
		targets[i] = h.targets[r]
	}
	job := &h.d.jobs.crossEntropy
	job.a = kernel.CrossEntropy{Logits: y.P, Targets: h.at(h.targetsAt), NLL: h.at(h.nllAt),
		Vocab: h.vocab, Ld: h.ldLogits, Scale: h.scale, Cap: h.cap, Smooth: h.smooth}
	if h.dx.P != nil {
		job.a.Grad = 1
	}
	compute := h.d.kernels.CrossEntropy[h.x.DT]
	if h.smooth != 0 { // the products around it take most of the time
		compute = plainEntropy[h.x.DT]
	}
	if h.weights != nil {
		h.weighted(compute, job.a, index)
	} else {
		// A kernel fetches the next row while it computes one, so it gets several.
		job.f, job.n = compute, n
		job.step = max(1, pieceElements/(4*h.vocab), min(8, n/(4*h.d.pool.Workers())))
		h.d.pool.Run(pieces(n, job.step), job)
	}
	for _, rows := range h.blocks {
		var sum float64
		for _, v := range nll[:rows] {
			sum += float64(v)
		}
		*h.loss += sum
		nll = nll[rows:]
	}
}

// weightedRows is the task of a cross-entropy whose rows have scales of their own: a piece is a row.
type weightedRows struct {
	args []kernel.CrossEntropy
	f    func(*kernel.CrossEntropy, int, int)
}

func (t *weightedRows) Piece(i, _ int) { t.f(&t.args[i], i, i+1) }

// weighted computes the cross-entropy of the rows in index, each with its weight.
func (h *head) weighted(compute func(*kernel.CrossEntropy, int, int), a kernel.CrossEntropy, index []int32) {
	job := &h.d.jobs.weightedRows
	job.f, job.args = compute, job.args[:0]
	for _, r := range index {
		a.Scale = h.scale * h.weights[r]
		job.args = append(job.args, a)
	}
	h.d.pool.Run(len(index), job)
}

// gradients computes dx of the group's rows that have a target and adds to dw, block by block.
func (h *head) gradients(x kernel.Matrix, first, end int) {
	n := x.Rows
	dLogits := kernel.Matrix{P: h.at(0), DT: x.DT, Rows: n, Cols: h.vocab, Ld: h.ldLogits * 4 / int(x.DT.Size())}
	dx := kernel.Matrix{P: h.at(h.dxAt), DT: x.DT, Rows: n, Cols: x.Cols, Ld: x.Cols}
	if n == end-first {
		dx.P, dx.Ld = element(h.dx, first, 0), h.dx.Ld
	}
	h.d.products.LinearDX(h.d.pool, dx, dLogits, h.w, kernel.Matrix{}, h.mem[h.productsAt:])
	if h.dw.P == nil {
		return
	}
	if h.of != nil {
		dLogits = firstColumns(dLogits, h.of)
	}
	at := 0
	for _, rows := range h.blocks {
		if rows > 0 {
			h.d.products.LinearDW(h.d.pool, h.dw, stretch(dLogits, at, rows), stretch(x, at, rows), rows, h.mem[h.productsAt:])
		}
		at += rows
	}
}

// firstColumns moves some columns of a matrix, ascending, to its beginning, and returns them.
func firstColumns(m kernel.Matrix, columns []int32) kernel.Matrix {
	for r := range m.Rows {
		row := element(m, r, 0)
		if m.DT == device.F32 {
			compact(unsafe.Slice((*float32)(row), m.Cols), columns)
		} else {
			compact(unsafe.Slice((*uint16)(row), m.Cols), columns)
		}
	}
	m.Cols = len(columns)
	return m
}

func compact[T any](row []T, columns []int32) {
	for i, c := range columns { // i is never ahead of c
		row[i] = row[c]
	}
}

// stretch is n rows of a matrix.
func stretch(m kernel.Matrix, first, n int) kernel.Matrix {
	m.P, m.Rows = element(m, first, 0), n
	return m
}

// spread copies losses and gradients to the rows to which they belong; all other rows become 0.
func (h *head) spread(index []int32, first, end int) {
	n := len(index)
	nll := f32s(h.at(h.nllAt), 0, n)
	dx := kernel.Matrix{P: h.at(h.dxAt), DT: h.x.DT, Cols: h.x.Cols, Ld: h.x.Cols}
	for i, r := 0, first; r < end; r++ {
		has := i < n && int(index[i]) == r
		if h.nll != nil && has {
			h.nll[r] = nll[i]
		} else if h.nll != nil {
			h.nll[r] = 0
		}
		if h.dx.P != nil && !has {
			clear(unsafe.Slice((*byte)(element(h.dx, r, 0)), h.dx.Cols*int(h.dx.DT.Size())))
		} else if h.dx.P != nil && n < end-first {
			copyRow(h.dx, r, dx, i)
		}
		if has {
			i++
		}
	}
}

// plainEntropy is the plain Go path, by type. It alone smooths labels.
var plainEntropy = [2]func(*kernel.CrossEntropy, int, int){device.F32: crossEntropy(device.F32), device.BF16: crossEntropy(device.BF16)}

// crossEntropy: loss = log Σ exp(l − m) + (m − l[target]), with m the largest logit.
// The sum is taken in slices of 256.
func crossEntropy(dt device.DType) func(a *kernel.CrossEntropy, lo, hi int) {
	return func(a *kernel.CrossEntropy, lo, hi int) {
		targets, nll := i32s(a.Targets, hi), f32s(a.NLL, 0, hi)
		for r := lo; r < hi; r++ {
			l, target := f32s(a.Logits, r*a.Ld, a.Vocab), int(targets[r])
			if a.Cap != 0 {
				for i, v := range l {
					l[i] = capped(v, a.Cap)
				}
			}
			m := l[0]
			for _, v := range l {
				if v > m {
					m = v
				}
			}
			own := m - l[target]
			sum := expSum(l, m, a.Grad != 0 && a.Cap == 0)
			nll[r] = logf(sum) + own
			if a.Grad == 0 {
				continue
			}
			grad := at(unsafe.Pointer(&l[0]), dt, 0, a.Vocab) // written over l, but never ahead of what is still read
			all := a.Smooth / float32(a.Vocab)                // 0 without smoothing, which changes no bit
			for i := range a.Vocab {
				p, slope := l[i], float32(1)
				if a.Cap != 0 {
					p, slope = expf(p-m), capSlope(p, a.Cap)
				}
				p /= sum
				if i == target {
					p -= 1 - a.Smooth
				}
				p -= all
				p = float32(p * slope)
				grad.set(i, p*a.Scale)
			}
		}
	}
}

// expSum is Σ exp(l − m); with keep, each term overwrites its logit.
func expSum(l []float32, m float32, keep bool) float32 {
	var sum float32
	for k := 0; k < len(l); k += kSlice {
		var part float32
		slice := l[k:min(k+kSlice, len(l))]
		for i, v := range slice {
			e := expf(v - m)
			part += e
			if keep {
				slice[i] = e
			}
		}
		sum += part
	}
	return sum
}

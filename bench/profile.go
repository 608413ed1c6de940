package bench

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/device"
)

// Profiler is a device that measures the time of each operation on another device, by kind and shape. It waits for
// the end of every operation, which slows down devices that run operations later. Operations must be called from one
// goroutine.
type Profiler struct {
	device.Device
	costs map[key]*Cost
	host  time.Duration // total time of the operations, from which the time between them follows
	begun time.Time
}

// key identifies operations whose times are added up.
type key struct{ op, shape string }

// Cost is the total time of one operation at one shape.
type Cost struct {
	Op      string  `json:"op"`
	Shape   string  `json:"shape,omitempty"`
	Calls   int     `json:"calls"`
	Seconds float64 `json:"seconds"`
	Flop    float64 `json:"flop,omitempty"`  // for products and attention, including the scores that attention's backward computes again
	Bytes   float64 `json:"bytes,omitempty"` // for all other operations: each operand counts once, as read or written
}

// NewProfiler measures operations on dev. Close also closes dev.
func NewProfiler(dev device.Device) *Profiler {
	p := &Profiler{Device: dev}
	p.Reset()
	return p
}

// Reset drops all measurements.
func (p *Profiler) Reset() { p.costs, p.host, p.begun = map[key]*Cost{}, 0, time.Now() }

// Report returns the costs since Reset, the largest first, and the wall time since then. The last entry is the time
// between operations.
func (p *Profiler) Report() (costs []Cost, wall float64) {
	wall = time.Since(p.begun).Seconds()
	for _, c := range p.costs {
		costs = append(costs, *c)
	}
	slices.SortFunc(costs, func(a, b Cost) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.Op+a.Shape, b.Op+b.Shape))
	})
	return append(costs, Cost{Op: "between operations", Seconds: max(0, wall-p.host.Seconds())}), wall
}

// watch begins to measure an operation on s; the returned function ends the measurement.
func (p *Profiler) watch(s device.Stream, op, shape string, flop, bytes float64) func() {
	began := time.Now()
	return func() {
		_ = s.Record().Wait() // the stream keeps the error for later calls
		took := time.Since(began)
		k := key{op, shape}
		c := p.costs[k]
		if c == nil {
			c = &Cost{Op: op, Shape: shape}
			p.costs[k] = c
		}
		p.host += took
		c.Calls++
		c.Seconds += took.Seconds()
		c.Flop += flop
		c.Bytes += bytes
	}
}

// size is the number of bytes in the tensors' elements.
func size(list ...device.Tensor) float64 {
	var n float64
	for _, t := range list {
		if !t.IsZero() {
			n += float64(t.Rows) * float64(t.Cols) * float64(t.DT.Size())
		}
	}
	return n
}

// product returns the shape rows × in × out as text, and the number of operations.
func product(rows, in, out int) (shape string, flop float64) {
	return fmt.Sprintf("%d×%d×%d", rows, in, out), 2 * float64(rows) * float64(in) * float64(out)
}

// Linear implements [device.Linears].
func (p *Profiler) Linear(s device.Stream, y, x device.Tensor, w device.Weight, e device.Epilogue, ws device.Buf) {
	shape, flop := product(x.Rows, x.Cols, y.Cols)
	defer p.watch(s, "Linear", shape, flop, 0)()
	p.Device.Linear(s, y, x, w, e, ws)
}

// LinearDX implements [device.Linears].
func (p *Profiler) LinearDX(s device.Stream, dx, dy device.Tensor, w device.Weight, e device.Epilogue, ws device.Buf) {
	shape, flop := product(dy.Rows, dy.Cols, dx.Cols)
	defer p.watch(s, "LinearDX", shape, flop, 0)()
	p.Device.LinearDX(s, dx, dy, w, e, ws)
}

// LinearDW implements [device.Linears].
func (p *Profiler) LinearDW(s device.Stream, dw, db, dy, x device.Tensor, seq int, ws device.Buf) {
	shape, flop := product(dw.Rows, x.Rows, dw.Cols)
	defer p.watch(s, "LinearDW", shape, flop, 0)()
	p.Device.LinearDW(s, dw, db, dy, x, seq, ws)
}

// Pack implements [device.Linears].
func (p *Profiler) Pack(s device.Stream, list ...device.WeightRows) {
	var bytes int64
	for _, r := range list {
		copies := int64(1)
		for _, f := range []device.Forms{device.FormForward, device.FormDX} {
			if r.W.Forms()&f != 0 {
				copies++
			}
		}
		_, in := r.W.Shape()
		bytes += copies * int64(r.Hi-r.Lo) * int64(in) * r.W.DType().Size()
	}
	defer p.watch(s, "Pack", "", 0, float64(bytes))()
	p.Device.Pack(s, list...)
}

// Attention implements [device.Attentions].
func (p *Profiler) Attention(s device.Stream, o, lse, q, k, v device.Tensor, docs device.Docs, a device.AttnShape, ws device.Buf) {
	defer p.watch(s, "Attention", heads(a), 2*pairFlop(docs, a), 0)()
	p.Device.Attention(s, o, lse, q, k, v, docs, a, ws)
}

// AttentionGrad implements [device.Attentions].
func (p *Profiler) AttentionGrad(s device.Stream, dq, dk, dv, do, q, k, v, o, lse device.Tensor, docs device.Docs, a device.AttnShape, ws device.Buf) {
	defer p.watch(s, "AttentionGrad", heads(a), 5*pairFlop(docs, a), 0)()
	p.Device.AttentionGrad(s, dq, dk, dv, do, q, k, v, o, lse, docs, a, ws)
}

func heads(a device.AttnShape) string { return fmt.Sprintf("%d/%d×%d", a.Heads, a.KVHeads, a.HeadDim) }

// pairFlop is the number of operations of one product over all pairs of a query and a key that it sees. A forward
// has two such products, a backward five.
func pairFlop(docs device.Docs, a device.AttnShape) float64 {
	var pairs float64
	for i := 1; i < len(docs.Host); i++ {
		n := float64(docs.Host[i] - docs.Host[i-1])
		pairs += n * (n + 1) / 2
		if w := float64(a.Window); w > 0 && n > w {
			pairs -= (n - w) * (n - w + 1) / 2
		}
	}
	return 2 * pairs * float64(a.Heads) * float64(a.HeadDim)
}

// HeadLoss implements [device.Tokens].
func (p *Profiler) HeadLoss(s device.Stream, h device.HeadLossArgs, ws device.Buf) {
	vocab, _ := h.W.Shape()
	shape, flop := product(h.X.Rows, h.X.Cols, vocab)
	products := 1.0
	if !h.DX.IsZero() {
		products++
	}
	if !h.DW.IsZero() && h.Of == nil {
		products++
	}
	flop *= products
	defer p.watch(s, "HeadLoss", shape, flop, 0)()
	p.Device.HeadLoss(s, h, ws)
}

package cpu

import (
	"math"
	"sort"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// All paths compute the operations in this file in plain Go, because they take little time beside the experts'
// products.

// routing is the host's view of a [device.Routing].
type routing struct {
	rows, starts, slots []int32
	shares              []float32
	k                   int
}

func (d *Device) routing(r device.Routing, k int) routing {
	n := r.Slots.Cols
	return routing{i32s(d.ptr(r.Rows), n), i32s(d.ptr(r.Starts), r.Starts.Cols), i32s(d.ptr(r.Slots), n), f32s(d.ptr(r.Shares), 0, n), k}
}

// expert returns the expert to which a slot belongs.
func (r *routing) expert(slot int32) int {
	return sort.Search(len(r.starts)-1, func(e int) bool { return r.starts[e+1] > slot })
}

// route is the task of Route: scores and the choice of experts. The chosen experts are kept in slots until all rows
// have chosen.
type route struct {
	p    kernel.Matrix
	r    routing
	how  device.Router
	bias []float32 // nil: none
	step int
}

// Route sends each row to its best experts.
func (d *Device) Route(s device.Stream, r device.Routing, p device.Tensor, how device.Router) {
	k := device.CheckRoute(r, p, how)
	t := route{d.matrix(p), d.routing(r, k), how, nil, max(1, pieceElements/(16*p.Cols))}
	if !how.Bias.IsZero() {
		t.bias = f32s(d.ptr(how.Bias), 0, p.Cols)
	}
	st := d.begin(s)
	if st == nil {
		return
	}
	defer st.end()
	d.jobs.route = t
	d.pool.Run(pieces(p.Rows, t.step), &d.jobs.route)
	t.arrange()
}

func (t *route) Piece(i, _ int) {
	for r := i * t.step; r < min((i+1)*t.step, t.p.Rows); r++ {
		p := f32s(t.p.P, r*t.p.Ld, t.p.Cols)
		if t.how.Sigmoid {
			for e, v := range p {
				p[e] = 1 / (1 + expf(-v))
			}
		} else {
			softmax(p)
		}
		t.choose(t.r.slots[r*t.r.k:(r+1)*t.r.k], p)
	}
}

func softmax(x []float32) {
	top := x[0]
	for _, v := range x {
		top = max(top, v)
	}
	var sum float32
	for i, v := range x {
		x[i] = expf(v - top)
		sum += x[i]
	}
	for i := range x {
		x[i] /= sum
	}
}

// merit is the number by which expert e is chosen.
func (t *route) merit(p []float32, e int) float32 {
	if t.bias == nil {
		return p[e]
	}
	return p[e] + t.bias[e]
}

// groups returns a bit for each group among whose experts a row chooses, and the size of a group.
func (t *route) groups(p []float32) (open uint64, size int) {
	if t.how.Groups <= 1 {
		return 1, len(p)
	}
	size = len(p) / t.how.Groups
	var merits [device.GroupsMax]float32
	for g := range t.how.Groups {
		first, second := float32(math.Inf(-1)), float32(math.Inf(-1))
		for e := g * size; e < (g+1)*size; e++ {
			v := t.merit(p, e)
			first, second = max(first, v), max(second, min(first, v))
		}
		if merits[g] = first; t.how.Pairs {
			merits[g] += second
		}
	}
	for range t.how.RowGroups {
		best := -1
		for g := range t.how.Groups {
			if open>>g&1 == 0 && (best < 0 || merits[g] > merits[best]) {
				best = g
			}
		}
		open |= 1 << best
	}
	return open, size
}

// choose finds the best experts of a row, in descending order, and of equal ones the first.
func (t *route) choose(best []int32, p []float32) {
	open, size := t.groups(p)
	n := 0
	for lo := 0; open != 0; lo, open = lo+size, open>>1 {
		for e := lo; e < lo+size && open&1 != 0; e++ {
			at, v := n, t.merit(p, e)
			for at > 0 && v > t.merit(p, int(best[at-1])) {
				at--
			}
			if at < len(best) {
				n = min(n+1, len(best))
				copy(best[at+1:n], best[at:])
				best[at] = int32(e)
			}
		}
	}
}

// arrange assigns a slot to each choice, sorted by expert and then by row.
func (t *route) arrange() {
	r := &t.r
	clear(r.starts)
	for _, e := range r.slots {
		r.starts[e+1]++
	}
	for e := range t.p.Cols {
		r.starts[e+1] += r.starts[e]
	}
	sum, factor := float32(1), t.how.Scale()
	for i, e := range r.slots { // starts[e] moves to the end of e's slots, which is where those of e+1 start
		row := i / r.k
		p := f32s(t.p.P, row*t.p.Ld, t.p.Cols)
		if t.how.Normed && i%r.k == 0 {
			sum = 0
			for _, chosen := range r.slots[i : i+r.k] {
				sum += p[chosen]
			}
			sum = max(sum, 1e-20)
		}
		slot := r.starts[e]
		r.starts[e]++
		r.rows[slot], r.shares[slot], r.slots[i] = int32(row), p[e]/sum*factor, slot
	}
	copy(r.starts[1:], r.starts[:t.p.Cols])
	r.starts[0] = 0
}

// routeGrad is the task of RouteGrad.
type routeGrad struct {
	out, p  kernel.Matrix
	dShares []float32
	r       routing
	how     device.Router
	step    int
}

// RouteGrad computes the gradient at the logits that Route was given.
func (d *Device) RouteGrad(s device.Stream, dLogits, dShares, p device.Tensor, r device.Routing, how device.Router) {
	k := device.CheckRouteGrad(dLogits, dShares, p, r)
	d.apart("RouteGrad", dLogits, dShares, p, r.Slots, r.Shares)
	t := routeGrad{d.matrix(dLogits), d.matrix(p), f32s(d.ptr(dShares), 0, dShares.Cols), d.routing(r, k), how, max(1, pieceElements/(4*p.Cols))}
	if st := d.begin(s); st != nil {
		defer st.end()
		checkIndex("RouteGrad: slot", d.ptr(r.Slots), len(t.r.slots), len(t.r.slots))
		d.jobs.routeGrad = t
		d.pool.Run(pieces(p.Rows, t.step), &d.jobs.routeGrad)
	}
}

// Piece computes the gradients of a few rows. Let mean be the sum of share·dShare over the chosen experts.
//
// With softmax, a share comes from all experts' logits or, if normed, from those of the chosen. So the gradient of a chosen
// expert's logit is share·(dShare − mean/factor), and that of another one −p·mean or, if normed, 0.
//
// With sigmoids it is (1 − p)·share·(dShare − mean/factor), without mean unless normed, and 0 for the others.
func (t *routeGrad) Piece(i, _ int) {
	for row := i * t.step; row < min((i+1)*t.step, t.p.Rows); row++ {
		out, slots := at(t.out.P, t.out.DT, row*t.out.Ld, t.out.Cols), t.r.slots[row*t.r.k:(row+1)*t.r.k]
		scores := f32s(t.p.P, row*t.p.Ld, t.p.Cols)
		var mean float32
		for _, slot := range slots {
			mean += float32(t.r.shares[slot] * t.dShares[slot])
		}
		if t.how.Sigmoid && !t.how.Normed {
			mean = 0
		}
		for e, p := range scores {
			if t.how.Normed {
				p = 0
			}
			out.set(e, -float32(p*mean))
		}
		for _, slot := range slots {
			e, grad := t.r.expert(slot), t.r.shares[slot]*(t.dShares[slot]-mean/t.how.Scale())
			if t.how.Sigmoid {
				grad *= 1 - scores[e]
			}
			out.set(e, grad)
		}
	}
}

// shares is the task of ScaleRows and, if dy is set, of ScaleRowsGrad.
type shares struct {
	y, x, dy        kernel.Matrix
	shares, dShares []float32
	step            int
	scale           func(dst, a, b unsafe.Pointer, n int, factor float32)
}

// ScaleRows multiplies each row of x by its share.
func (d *Device) ScaleRows(s device.Stream, y, x, factors device.Tensor) {
	device.CheckScaleRows(y, x, factors)
	d.sameOrApart("ScaleRows", y, x)
	t := shares{y: d.matrix(y), x: d.matrix(x), shares: f32s(d.ptr(factors), 0, x.Rows), step: max(1, pieceElements/max(1, x.Cols)), scale: d.kernels.Scale[x.DT]}
	if st := d.begin(s); st != nil {
		defer st.end()
		d.jobs.shares = t
		d.pool.Run(pieces(x.Rows, t.step), &d.jobs.shares)
	}
}

// ScaleRowsGrad computes dx, which is dy with each row multiplied by its share, and the gradients of the shares.
func (d *Device) ScaleRowsGrad(s device.Stream, dx, dShares, dy, x, factors device.Tensor) {
	device.CheckScaleRowsGrad(dx, dShares, dy, x, factors)
	d.sameOrApart("ScaleRowsGrad", dx, dy)
	d.apart("ScaleRowsGrad", dx, x, dShares, factors)
	t := shares{y: d.matrix(dx), x: d.matrix(x), dy: d.matrix(dy), shares: f32s(d.ptr(factors), 0, x.Rows), dShares: f32s(d.ptr(dShares), 0, x.Rows),
		step: max(1, pieceElements/max(1, 2*x.Cols)), scale: d.kernels.Scale[x.DT]}
	if st := d.begin(s); st != nil {
		defer st.end()
		d.jobs.shares = t
		d.pool.Run(pieces(x.Rows, t.step), &d.jobs.shares)
	}
}

func (t *shares) Piece(i, _ int) {
	for r := i * t.step; r < min((i+1)*t.step, t.x.Rows); r++ {
		from := element(t.x, r, 0)
		if t.dy.P != nil {
			t.dShares[r] = dots[t.x.DT](element(t.dy, r, 0), from, t.x.Cols)
			from = element(t.dy, r, 0)
		}
		t.scale(element(t.y, r, 0), from, nil, t.x.Cols, t.shares[r])
	}
}

// dots returns the sum of n products: four sums, each of every fourth product, added in order.
var dots = [2]func(a, b unsafe.Pointer, n int) float32{
	device.F32: func(a, b unsafe.Pointer, n int) float32 {
		var sum [4]float32
		x, y := unsafe.Slice((*float32)(a), n), unsafe.Slice((*float32)(b), n)
		for ; len(x) >= 4 && len(y) >= 4; x, y = x[4:], y[4:] {
			sum[0] += float32(x[0] * y[0])
			sum[1] += float32(x[1] * y[1])
			sum[2] += float32(x[2] * y[2])
			sum[3] += float32(x[3] * y[3])
		}
		for i := range x {
			sum[i] += float32(x[i] * y[i])
		}
		return sum[0] + sum[1] + sum[2] + sum[3]
	},
	device.BF16: func(a, b unsafe.Pointer, n int) float32 {
		var sum [4]float32
		x, y := unsafe.Slice((*uint16)(a), n), unsafe.Slice((*uint16)(b), n)
		for ; len(x) >= 4 && len(y) >= 4; x, y = x[4:], y[4:] {
			sum[0] += float32(unbf16(x[0]) * unbf16(y[0]))
			sum[1] += float32(unbf16(x[1]) * unbf16(y[1]))
			sum[2] += float32(unbf16(x[2]) * unbf16(y[2]))
			sum[3] += float32(unbf16(x[3]) * unbf16(y[3]))
		}
		for i := range x {
			sum[i] += float32(unbf16(x[i]) * unbf16(y[i]))
		}
		return sum[0] + sum[1] + sum[2] + sum[3]
	},
}

// sumSlots is the task of SumSlots.
type sumSlots struct {
	y, x, add kernel.Matrix
	slots     []int32
	k, step   int
}

// SumSlots writes the sum of each row's slots + add to y.
func (d *Device) SumSlots(s device.Stream, y, x, slots, add device.Tensor) {
	device.CheckSumSlots(y, x, slots, add)
	d.apart("SumSlots", y, x, slots)
	d.sameOrApart("SumSlots", y, add)
	if y.Rows == 0 {
		return
	}
	k := x.Rows / y.Rows
	t := sumSlots{d.matrix(y), d.matrix(x), d.matrix(add), i32s(d.ptr(slots), x.Rows), k, max(1, pieceElements/max(1, k*y.Cols))}
	if st := d.begin(s); st != nil {
		defer st.end()
		checkIndex("SumSlots: slot", d.ptr(slots), x.Rows, x.Rows)
		d.jobs.sumSlots = t
		d.pool.Run(pieces(y.Rows, t.step), &d.jobs.sumSlots)
	}
}

func (t *sumSlots) Piece(i, _ int) {
	var memory [256]float32
	for r := i * t.step; r < min((i+1)*t.step, t.y.Rows); r++ {
		for c := 0; c < t.y.Cols; c += len(memory) {
			sum := memory[:min(len(memory), t.y.Cols-c)]
			clear(sum)
			for _, slot := range t.slots[r*t.k : (r+1)*t.k] {
				addTo(sum, element(t.x, int(slot), c), t.x.DT)
			}
			if t.add.P != nil {
				addTo(sum, element(t.add, r, c), t.add.DT)
			}
			y := at(t.y.P, t.y.DT, r*t.y.Ld+c, len(sum))
			for i, v := range sum {
				y.set(i, v)
			}
		}
	}
}

// addTo adds the elements that begin at p to sum.
func addTo(sum []float32, p unsafe.Pointer, dt device.DType) {
	if dt == device.F32 {
		for i, v := range unsafe.Slice((*float32)(p), len(sum)) {
			sum[i] += v
		}
		return
	}
	for i, v := range unsafe.Slice((*uint16)(p), len(sum)) {
		sum[i] += unbf16(v)
	}
}

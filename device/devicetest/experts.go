package devicetest

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/skein-ml/skein/device"
)

// routed is a [device.Routing] on the host.
type routed struct {
	rows, starts, slots []int32
	shares              mat // [1, S]
	k                   int
}

// router is a [device.Router] with its bias on the host.
type router struct {
	device.Router
	bias []float64 // nil: none
}

// on uploads the bias to the rig's device.
func (how router) on(r *rig) device.Router {
	if how.bias != nil {
		how.Bias = r.make(device.F32, 1, len(how.bias), len(how.bias), encode(device.F32, how.bias))
	}
	return how.Router
}

// descending returns the places of x, from the largest number on.
func descending(x []float64) []int {
	order := make([]int, len(x))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(x[b], x[a]) })
	return order
}

// experts returns the k best experts of each row, in descending order.
func experts(p mat, k int, how router) [][]int {
	all := make([][]int, p.rows)
	for r := range all {
		merit := slices.Clone(p.row(r))
		for e, b := range how.bias {
			merit[e] += b
		}
		if how.Groups > 1 {
			groups, merits := slices.Collect(slices.Chunk(merit, p.cols/how.Groups)), make([]float64, how.Groups)
			for g, group := range groups {
				order := descending(group)
				if merits[g] = group[order[0]]; how.Pairs {
					merits[g] += group[order[1]]
				}
			}
			for _, g := range descending(merits)[how.RowGroups:] {
				for e := range groups[g] {
					groups[g][e] = math.Inf(-1)
				}
			}
		}
		all[r] = descending(merit)[:k]
	}
	return all
}

// softmaxRows is the softmax of each row.
func softmaxRows(x mat) mat {
	p := newMat(x.rows, x.cols)
	for r := range x.rows {
		var sum float64
		for _, v := range x.row(r) {
			sum += math.Exp(v)
		}
		for e, v := range x.row(r) {
			p.add(r, e, math.Exp(v)/sum)
		}
	}
	return p
}

// routing sends each row to the k experts that are best for it.
func routing(logits mat, k int, how router) (p mat, to routed) {
	p = softmaxRows(logits)
	if how.Sigmoid {
		for i, v := range logits.v {
			p.v[i] = 1 / (1 + math.Exp(-v))
		}
	}
	n := logits.rows * k
	to = routed{make([]int32, n), []int32{0}, make([]int32, n), newMat(1, n), k}
	chosen, slot := experts(p, k, how), 0
	for e := range logits.cols {
		for r, list := range chosen {
			j := slices.Index(list, e)
			if j < 0 {
				continue
			}
			sum := 1.0
			if how.Normed {
				sum = 0
				for _, other := range list {
					sum += p.at(r, other)
				}
			}
			to.rows[slot], to.slots[r*k+j], to.shares.v[slot] = int32(r), int32(slot), p.at(r, e)/sum*float64(how.Scale())
			slot++
		}
		to.starts = append(to.starts, int32(slot))
	}
	return p, to
}

// routingGrad is the gradient at the logits, by the chain rule through the probability of every expert.
func routingGrad(dShares, logits mat, k int, how router) mat {
	p, to := routing(logits, k, how)
	dLogits := newMat(p.rows, p.cols)
	for r, list := range experts(p, k, how) {
		dp, sum, dot := make([]float64, p.cols), 1.0, 0.0
		if how.Normed {
			sum = 0
			for j, e := range list {
				sum += p.at(r, e)
				dot += p.at(r, e) * dShares.v[to.slots[r*k+j]]
			}
		}
		for j, e := range list {
			dp[e] = dShares.v[to.slots[r*k+j]] / sum
			if how.Normed {
				dp[e] -= dot / (sum * sum)
			}
		}
		for e, d := range dp {
			for other := range dp {
				slope := -p.at(r, e) * p.at(r, other)
				if e == other {
					slope += p.at(r, e)
				} else if how.Sigmoid {
					continue
				}
				dLogits.add(r, other, d*slope*float64(how.Scale()))
			}
		}
	}
	return dLogits
}

// on uploads the routing to the rig's device.
func (to routed) on(r *rig) device.Routing {
	return device.Routing{Rows: r.ints(to.rows), Starts: r.ints(to.starts), Slots: r.ints(to.slots),
		Shares: r.make(device.F32, 1, len(to.slots), len(to.slots), encode(device.F32, to.shares.v))}
}

func integers(v []int32) mat {
	m := newMat(1, len(v))
	for i, x := range v {
		m.v[i] = float64(x)
	}
	return m
}

// expertShape has the number of rows, rows of a sequence, experts, experts for each row, and the sizes of the
// experts' weights.
type expertShape struct{ rows, seq, experts, k, out, in int }

var expertShapes = []expertShape{
	{1, 1, 1, 1, 1, 1}, {5, 5, 3, 2, 36, 33}, {40, 20, 8, 8, 17, 64}, {700, 700, 5, 2, 40, 36}, {1100, 550, 7, 1, 33, 20}, {1, 1, 60, 8, 36, 40},
}

func expertTrials() []trial {
	var all []trial
	for _, dt := range bothTypes {
		for i, sh := range expertShapes {
			normed := i%2 == 0
			how := router{Router: device.Router{Normed: normed}}
			add := func(op string, call func(r *rig, s source) (func(), []result)) {
				name := title(op, dt, "%v", sh)
				all = append(all, trial{name, func(r *rig) (func(), []result) { return call(r, newSource(name)) }})
			}
			if dt == device.F32 {
				add("Route", func(r *rig, s source) (func(), []result) { return routeCall(r, s, sh, how) })
			}
			add("RouteGrad", func(r *rig, s source) (func(), []result) { return routeGradCall(r, s, dt, sh, how) })
			add("LinearEach", func(r *rig, s source) (func(), []result) { return eachCall(r, s, dt, sh) })
			add("ScaleRows", func(r *rig, s source) (func(), []result) { return scaleRowsCall(r, s, dt, sh, normed) })
			add("SumSlots", func(r *rig, s source) (func(), []result) { return sumSlotsCall(r, s, dt, sh, normed) })
		}
	}
	return append(all, routerTrials()...)
}

// routerTrials have the routers of DeepSeek V3 and V2, of ERNIE and of Llama 4, and the gate of a shared expert.
func routerTrials() (all []trial) {
	for i, x := range []struct {
		sh     expertShape
		how    device.Router
		biased bool
	}{
		{expertShape{rows: 70, experts: 24, k: 5}, device.Router{Sigmoid: true, Normed: true, Factor: 2.5, Groups: 6, RowGroups: 2, Pairs: true}, true},
		{expertShape{rows: 70, experts: 128, k: 3}, device.Router{Factor: 16, Groups: device.GroupsMax, RowGroups: 2}, false},
		{expertShape{rows: 33, experts: 7, k: 2}, device.Router{Normed: true}, true},
		{expertShape{rows: 33, experts: 5, k: 2}, device.Router{Sigmoid: true}, false},
		{expertShape{rows: 300, experts: 1, k: 1}, device.Router{Sigmoid: true}, false},
	} {
		dt := bothTypes[i%2]
		name := title("Route", dt, "%v, router %d", x.sh, i)
		how := router{Router: x.how}
		if x.biased {
			how.bias = roundMat(scaled(newSource(name+" bias").normal(1, x.sh.experts), 0.2), device.F32).v
		}
		all = append(all, trial{name, func(r *rig) (func(), []result) { return routeCall(r, newSource(name), x.sh, how) }},
			trial{title("RouteGrad", dt, "%v, router %d", x.sh, i), func(r *rig) (func(), []result) { return routeGradCall(r, newSource(name), dt, x.sh, how) }})
	}
	return all
}

func routeCall(r *rig, s source, sh expertShape, how router) (func(), []result) {
	logits := roundMat(scaled(s.normal(sh.rows, sh.experts), 2), device.F32)
	p, to := routing(logits, sh.k, how)
	pt, n := r.in(device.F32, logits), sh.rows*sh.k
	flat := func(dt device.DType, cols int) device.Tensor { return r.make(dt, 1, cols, cols, nil) }
	rt := device.Routing{Rows: flat(device.I32, n), Starts: flat(device.I32, sh.experts+1), Slots: flat(device.I32, n), Shares: flat(device.F32, n)}
	on := how.on(r)
	return func() { r.d.Route(r.s, rt, pt, on) }, []result{
		{"p", pt, p, device.F32, false}, {"shares", rt.Shares, to.shares, device.F32, false}, {"rows", rt.Rows, integers(to.rows), device.I32, true},
		{"starts", rt.Starts, integers(to.starts), device.I32, true}, {"slots", rt.Slots, integers(to.slots), device.I32, true},
	}
}

func routeGradCall(r *rig, s source, dt device.DType, sh expertShape, how router) (func(), []result) {
	logits, dShares := scaled(s.normal(sh.rows, sh.experts), 2), roundMat(s.normal(1, sh.rows*sh.k), device.F32)
	p, to := routing(logits, sh.k, how)
	want := routingGrad(dShares, logits, sh.k, how)
	if how.Normed && sh.k == 1 { // a share that is always 1, so its gradient is 0
		want = newMat(sh.rows, sh.experts)
	}
	out, pt, dst, rt := r.out(dt, sh.rows, sh.experts), r.in(device.F32, p), r.in(device.F32, dShares), to.on(r)
	return func() { r.d.RouteGrad(r.s, out, dst, pt, rt, how.Router) }, []result{{"dLogits", out, want, dt, false}}
}

// eachCall runs the three products of experts: forward, dx and dw.
func eachCall(r *rig, s source, dt device.DType, sh expertShape) (func(), []result) {
	_, to := routing(s.normal(sh.rows, sh.experts), sh.k, router{})
	n := len(to.rows)
	x, dy := roundMat(s.normal(n, sh.in), dt), roundMat(s.normal(n, sh.out), dt)
	before := roundMat(s.normal(sh.experts*sh.out, sh.in), device.F32)
	y, dx, dw := newMat(n, sh.out), newMat(n, sh.in), before.clone()
	var w []device.Weight
	for e := range sh.experts {
		lo, hi := int(to.starts[e]), int(to.starts[e+1])
		each := roundMat(s.normal(sh.out, sh.in), dt)
		copy(y.v[lo*sh.out:], linear(x.slice(lo, hi), each).v)
		dxe, dwe := linearGrad(dy.slice(lo, hi), x.slice(lo, hi), each)
		copy(dx.v[lo*sh.in:], dxe.v)
		for i, v := range dwe.v {
			dw.v[e*sh.out*sh.in+i] += v
		}
		w = append(w, r.weight(dt, each, bothForms))
	}
	xt, dyt, yt, dxt, dwt, rt := r.in(dt, x), r.in(dt, dy), r.out(dt, n, sh.out), r.out(dt, n, sh.in), r.in(device.F32, before), to.on(r)
	shape := device.Shape{Rows: n, Seq: n, In: sh.in, Out: sh.out, DT: dt}
	forward, backward := r.workspace(device.OpLinear, shape), r.workspace(device.OpLinearDX, shape)
	shape.Rows, shape.Seq = device.BlockRows, device.BlockRows
	sums := r.workspace(device.OpLinearDW, shape)
	return func() {
		r.d.LinearEach(r.s, yt, xt, w, rt.Starts, forward)
		r.d.LinearDXEach(r.s, dxt, dyt, w, rt.Starts, backward)
		r.d.LinearDWEach(r.s, dwt, dyt, xt, rt, sh.seq, sums)
	}, []result{{"y", yt, y, dt, false}, {"dx", dxt, dx, dt, false}, {"dw", dwt, dw, device.F32, false}}
}

func scaleRowsCall(r *rig, s source, dt device.DType, sh expertShape, inPlace bool) (func(), []result) {
	x, dy, shares := roundMat(s.normal(sh.rows, sh.in), dt), roundMat(s.normal(sh.rows, sh.in), dt), roundMat(s.normal(1, sh.rows), device.F32)
	y, dx, dShares := x.clone(), dy.clone(), newMat(1, sh.rows)
	for i, v := range x.v {
		dShares.v[i/sh.in] += v * dy.v[i]
		y.v[i] *= shares.v[i/sh.in]
		dx.v[i] *= shares.v[i/sh.in]
	}
	xt, dyt, st, dst := r.in(dt, x), r.in(dt, dy), r.in(device.F32, shares), r.out(device.F32, 1, sh.rows)
	yt, dxt := r.out(dt, sh.rows, sh.in), r.out(dt, sh.rows, sh.in)
	if inPlace {
		yt, dxt = r.in(dt, x), dyt
	}
	return func() {
		if inPlace {
			r.d.ScaleRows(r.s, yt, yt, st)
		} else {
			r.d.ScaleRows(r.s, yt, xt, st)
		}
		r.d.ScaleRowsGrad(r.s, dxt, dst, dyt, xt, st)
	}, []result{{"y", yt, y, dt, false}, {"dx", dxt, dx, dt, false}, {"dShares", dst, dShares, dt, false}}
}

func sumSlotsCall(r *rig, s source, dt device.DType, sh expertShape, withAdd bool) (func(), []result) {
	_, to := routing(s.normal(sh.rows, sh.experts), sh.k, router{})
	x, y := roundMat(s.normal(len(to.slots), sh.out), dt), newMat(sh.rows, sh.out)
	var add device.Tensor
	yt := r.out(dt, sh.rows, sh.out)
	if withAdd {
		y = roundMat(s.normal(sh.rows, sh.out), dt)
		add = r.in(dt, y)
		yt = add
		y = y.clone()
	}
	for i, slot := range to.slots {
		for c, v := range x.row(int(slot)) {
			y.add(i/sh.k, c, v)
		}
	}
	xt, st := r.in(dt, x), r.ints(to.slots)
	return func() { r.d.SumSlots(r.s, yt, xt, st, add) }, []result{{"y", yt, y, dt, false}}
}

// routedBatches runs a whole mixture of experts, forward and backward, on some of the sequences in each call.
func routedBatches(draw func(rows, cols int) mat, dt device.DType, sequences, seq, width int) func(r *rig) parts {
	const numExperts, k = 5, 2
	n := sequences * seq
	x, dy, logits := roundMat(draw(n, width), dt), roundMat(draw(n, width), dt), roundMat(draw(n, numExperts), device.F32)
	var weights []mat
	for range numExperts {
		weights = append(weights, roundMat(draw(width, width), dt))
	}
	return func(r *rig) parts {
		xt, dyt, lt := r.in(dt, x), r.in(dt, dy), r.in(device.F32, logits)
		y, dx, dLogits, dw := r.out(dt, n, width), r.out(dt, n, width), r.out(dt, n, numExperts), r.in(device.F32, newMat(numExperts*width, width))
		var w []device.Weight
		for _, each := range weights {
			w = append(w, r.weight(dt, each, bothForms))
		}
		return parts{"a mixture of experts", []device.Tensor{y, dx, dLogits, dw}, func(lo, hi int) {
			lo, hi = lo*seq, hi*seq
			slots := (hi - lo) * k
			rt := device.Routing{Rows: r.ints(make([]int32, slots)), Starts: r.ints(make([]int32, numExperts+1)), Slots: r.ints(make([]int32, slots)),
				Shares: r.out(device.F32, 1, slots)}
			shape := device.Shape{Rows: slots, Seq: slots, In: width, Out: width, DT: dt}
			block := device.Shape{Rows: device.BlockRows, Seq: device.BlockRows, In: width, Out: width, DT: dt}
			in, out, dShares := r.out(dt, slots, width), r.out(dt, slots, width), r.out(device.F32, 1, slots)
			r.d.Route(r.s, rt, lt.RowRange(lo, hi), device.Router{Normed: true})
			r.d.Embed(r.s, in, xt.RowRange(lo, hi), rt.Rows)
			r.d.ScaleRows(r.s, in, in, rt.Shares)
			r.d.LinearEach(r.s, out, in, w, rt.Starts, r.workspace(device.OpLinear, shape))
			r.d.SumSlots(r.s, y.RowRange(lo, hi), out, rt.Slots, device.Tensor{})

			r.d.Embed(r.s, out, dyt.RowRange(lo, hi), rt.Rows)
			r.d.LinearDWEach(r.s, dw, out, in, rt, seq, r.workspace(device.OpLinearDW, block))
			back := r.out(dt, slots, width)
			r.d.LinearDXEach(r.s, back, out, w, rt.Starts, r.workspace(device.OpLinearDX, shape))
			r.d.Embed(r.s, in, xt.RowRange(lo, hi), rt.Rows)
			r.d.ScaleRowsGrad(r.s, back, dShares, back, in, rt.Shares)
			r.d.RouteGrad(r.s, dLogits.RowRange(lo, hi), dShares, lt.RowRange(lo, hi), rt, device.Router{Normed: true})
			r.d.SumSlots(r.s, dx.RowRange(lo, hi), back, rt.Slots, device.Tensor{})
		}}
	}
}

func expertMisuse(r *rig) []misuse {
	const f = device.F32
	_, to := routing(newMat(4, 3), 2, router{})
	p, rt, x := r.in(f, newMat(4, 3)), to.on(r), r.in(f, newMat(8, 8))
	w := []device.Weight{r.weight(f, newMat(8, 8), bothForms), r.weight(f, newMat(8, 8), bothForms), r.weight(f, newMat(8, 7), bothForms)}
	few := rt
	few.Slots = r.ints(make([]int32, 7))
	return []misuse{
		{"Route to 1.75 experts", func() { r.d.Route(r.s, few, p, device.Router{}) }},
		{"Route to 2 experts of a group of 1", func() { r.d.Route(r.s, rt, p, device.Router{Groups: 3, RowGroups: 1}) }},
		{"Route with a bias too many", func() { r.d.Route(r.s, rt, p, device.Router{Bias: r.in(f, newMat(1, 4))}) }},
		{"Route of BF16", func() { r.d.Route(r.s, rt, r.in(device.BF16, newMat(4, 3)), device.Router{}) }},
		{"LinearEach with weights of two shapes", func() { r.d.LinearEach(r.s, r.out(f, 8, 8), x, w, rt.Starts, device.Buf{}) }},
		{"LinearDXEach without weights", func() { r.d.LinearDXEach(r.s, r.out(f, 8, 8), x, nil, rt.Starts, device.Buf{}) }},
		{"LinearDWEach into one expert", func() { r.d.LinearDWEach(r.s, r.in(f, newMat(8, 8)), x, x, rt, 4, device.Buf{}) }},
		{"SumSlots of too few", func() { r.d.SumSlots(r.s, r.out(f, 3, 8), x, rt.Slots, device.Tensor{}) }},
		{"ScaleRows with a share too many", func() { r.d.ScaleRows(r.s, x, x, r.in(f, newMat(1, 9))) }},
	}
}

// badSlots returns routings with invalid numbers in memory.
func badSlots() []struct {
	name string
	call func(r *rig)
} {
	const f = device.F32
	starts := func(v ...int32) func(r *rig) {
		return func(r *rig) {
			w := []device.Weight{r.weight(f, newMat(3, 3), bothForms), r.weight(f, newMat(3, 3), bothForms)}
			r.d.LinearEach(r.s, r.out(f, 4, 3), r.in(f, newMat(4, 3)), w, r.ints(v),
				r.workspace(device.OpLinear, device.Shape{Rows: 4, Seq: 4, In: 3, Out: 3, DT: f}))
		}
	}
	return []struct {
		name string
		call func(r *rig)
	}{
		{"SumSlots", func(r *rig) {
			r.d.SumSlots(r.s, r.out(f, 1, 8), r.in(f, newMat(2, 8)), r.ints([]int32{0, 2}), device.Tensor{})
		}},
		{"LinearEach", starts(0, 2, 5)}, {"LinearEach, falling", starts(0, 3, 2)},
	}
}

func (sh expertShape) String() string {
	return fmt.Sprintf("%d in %d to %d of %d, %dx%d", sh.rows, sh.seq, sh.k, sh.experts, sh.out, sh.in)
}

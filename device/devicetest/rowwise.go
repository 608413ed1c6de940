package devicetest

import (
	"math"

	"github.com/skein-ml/skein/device"
)

// rowwiseTrials are trials of sinks, of activations with parameters, and of the biases of experts.
func rowwiseTrials() []trial {
	var all []trial
	add := func(name string, setUp func(r *rig, s source) (func(), []result)) {
		all = append(all, trial{name, func(r *rig) (func(), []result) { return setUp(r, newSource(name)) }})
	}
	for _, dt := range bothTypes {
		for _, g := range []geometry{{heads: 4, kvHeads: 2, dim: 40, docs: []int32{0, 1, 70}}, {heads: 2, kvHeads: 1, dim: 16, window: 1, docs: []int32{0, 9}}} {
			g.scale = 0.125
			add(title("Sinks", dt, "%v", g), func(r *rig, s source) (func(), []result) { return sinksCall(r, s, dt, g) })
		}
		for _, sh := range [][2]int{{37, 300}, {1, 1}} {
			add(title("XIELU", dt, "%dx%d", sh[0], sh[1]), func(r *rig, s source) (func(), []result) { return xieluCall(r, s, dt, sh) })
			add(title("ClampedGLU", dt, "%dx%d", sh[0], sh[1]), func(r *rig, s source) (func(), []result) { return clampedCall(r, s, dt, sh) })
		}
		for _, sh := range [][3]int{{40, 150, 20}, {1100, 1, 550}} { // rows, columns, rows of a sequence
			for _, weighted := range []bool{true, false} {
				add(title("BiasEach", dt, "%dx%d in %d weighted=%v", sh[0], sh[1], sh[2], weighted), func(r *rig, s source) (func(), []result) {
					return biasEachCall(r, s, dt, sh, weighted)
				})
			}
		}
	}
	for _, sh := range [][3]int{{1300, 5, 650}, {1, 1, 1}} {
		add(title("AddColumnSums", device.F32, "%dx%d in %d", sh[0], sh[1], sh[2]), func(r *rig, s source) (func(), []result) {
			x, before := roundMat(s.normal(sh[0], sh[1]), device.F32), roundMat(s.normal(1, sh[1]), device.F32)
			want := before.clone()
			for i, v := range x.v {
				want.v[i%sh[1]] += v
			}
			xt, sums := r.in(device.F32, x), r.in(device.F32, before)
			return func() { r.d.AddColumnSums(r.s, sums, xt, sh[2]) }, []result{{"sums", sums, want, device.F32, false}}
		})
	}
	return all
}

// slopeAt is the derivative of f at x, by central differences.
func slopeAt(x float64, f func(float64) float64) float64 {
	const h = 1e-6
	return (f(x+h) - f(x-h)) / (2 * h)
}

// sinksCall runs attention with sinks forward and backward. A query that sees one key has a gradient there.
func sinksCall(r *rig, s source, dt device.DType, g geometry) (func(), []result) {
	q, k, v := g.operands(s, dt)
	do, sinks := roundMat(s.normal(q.rows, q.cols), dt), roundMat(scaled(s.normal(1, g.heads), 2), dt)
	plain, plainLSE := attention(q, k, v, g)
	o, lse, dRows := newMat(q.rows, q.cols), newMat(g.heads, q.rows), newMat(q.rows, g.heads)
	dq, dk, dv := newMat(q.rows, q.cols), newMat(k.rows, k.cols), newMat(v.rows, v.cols)
	for i := range q.rows {
		for h, sink := range sinks.v {
			whole, kv, delta := math.Log(math.Exp(plainLSE.at(h, i))+math.Exp(sink)), h*g.kvHeads/g.heads*g.dim, 0.0
			share := math.Exp(plainLSE.at(h, i) - whole)
			for c := h * g.dim; c < (h+1)*g.dim; c++ {
				o.add(i, c, share*plain.at(i, c))
				delta += do.at(i, c) * o.at(i, c)
			}
			lse.add(h, i, whole)
			dRows.add(i, h, -(1-share)*delta)
			first, p, _ := g.probabilities(q, k, i, h)
			for j := first; j <= i; j++ {
				ds := -delta
				for c := range g.dim {
					ds += do.at(i, h*g.dim+c) * v.at(j, kv+c)
				}
				for c := range g.dim {
					dq.add(i, h*g.dim+c, share*p[j-first]*ds*g.scale*k.at(j, kv+c))
					dk.add(j, kv+c, share*p[j-first]*ds*g.scale*q.at(i, h*g.dim+c))
					dv.add(j, kv+c, share*p[j-first]*do.at(i, h*g.dim+c))
				}
			}
		}
	}
	qt, kt, vt, dot, st, docs := r.in(dt, q), r.in(dt, k), r.in(dt, v), r.in(dt, do), r.in(dt, sinks), g.documents(r)
	ot, lt, rows := r.in(dt, roundMat(plain, dt)), r.in(device.F32, plainLSE), r.out(device.F32, q.rows, g.heads)
	dqt, dkt, dvt := r.out(dt, q.rows, q.cols), r.out(dt, k.rows, k.cols), r.out(dt, v.rows, v.cols)
	ws, shape := g.need(r, device.OpAttentionGrad, dt), g.shape()
	shape.Sinks = true
	return func() {
			r.d.AddSinks(r.s, ot, lt, st)
			r.d.SinksGrad(r.s, rows, dot, ot, lt, st)
			r.d.AttentionGrad(r.s, dqt, dkt, dvt, dot, qt, kt, vt, ot, lt, docs, shape, ws)
		}, []result{{"o", ot, o, dt, false}, {"lse", lt, lse, device.F32, false}, {"dRows", rows, dRows, dt, false},
			{"dq", dqt, dq, dt, false}, {"dk", dkt, dk, dt, false}, {"dv", dvt, dv, dt, false}}
}

func xieluCall(r *rig, s source, dt device.DType, sh [2]int) (func(), []result) {
	const alphaAbove, alphaBelow, beta, eps = 0.25, -1, 0.5, -0.1234
	f := func(x, above, below float64) float64 {
		if x > 0 {
			return math.Log1p(math.Exp(above))*x*x + beta*x
		}
		return (beta+math.Log1p(math.Exp(below)))*(math.Expm1(min(x, eps))-x) + beta*x
	}
	x, dy := roundMat(scaled(s.normal(sh[0], sh[1]), 2), dt), roundMat(s.normal(sh[0], sh[1]), dt)
	y, dx, dRows := newMat(sh[0], sh[1]), newMat(sh[0], sh[1]), newMat(sh[0], 2)
	for i, v := range x.v {
		y.v[i], dx.v[i] = f(v, alphaAbove, alphaBelow), dy.v[i]*slopeAt(v, func(v float64) float64 { return f(v, alphaAbove, alphaBelow) })
		dRows.add(i/sh[1], 0, dy.v[i]*slopeAt(alphaAbove, func(a float64) float64 { return f(v, a, alphaBelow) }))
		dRows.add(i/sh[1], 1, dy.v[i]*slopeAt(alphaBelow, func(a float64) float64 { return f(v, alphaAbove, a) }))
	}
	p := newMat(1, device.XIELUParams)
	copy(p.v, []float64{alphaAbove, alphaBelow, beta, eps})
	xt, dyt, pt, yt, rows := r.in(dt, x), r.in(dt, dy), r.in(device.F32, p), r.out(dt, sh[0], sh[1]), r.out(device.F32, sh[0], 2)
	return func() {
		r.d.XIELU(r.s, yt, xt, pt)
		r.d.XIELUGrad(r.s, xt, rows, dyt, xt, pt)
	}, []result{{"y", yt, y, dt, false}, {"dx", xt, dx, dt, false}, {"dRows", rows, dRows, device.F32, false}}
}

func clampedCall(r *rig, s source, dt device.DType, sh [2]int) (func(), []result) {
	c := device.Clamp{Alpha: 1.702, Limit: 2.345}
	f := func(gate, up float64) float64 {
		limit := float64(c.Limit)
		gate = min(gate, limit)
		return gate / (1 + math.Exp(-float64(c.Alpha)*gate)) * (min(max(up, -limit), limit) + 1)
	}
	x, dy := roundMat(scaled(s.normal(sh[0], 2*sh[1]), 2), dt), roundMat(s.normal(sh[0], sh[1]), dt)
	y, dx := newMat(sh[0], sh[1]), newMat(sh[0], 2*sh[1])
	for i, grad := range dy.v {
		gate, up := x.v[2*i], x.v[2*i+1]
		y.v[i] = f(gate, up)
		dx.v[2*i] = grad * slopeAt(gate, func(v float64) float64 { return f(v, up) })
		dx.v[2*i+1] = grad * slopeAt(up, func(v float64) float64 { return f(gate, v) })
	}
	xt, dyt, yt := r.in(dt, x), r.in(dt, dy), r.out(dt, sh[0], sh[1])
	return func() {
		r.d.ClampedGLU(r.s, yt, xt, c)
		r.d.ClampedGLUGrad(r.s, xt, dyt, xt, c)
	}, []result{{"y", yt, y, dt, false}, {"dGateUp", xt, dx, dt, false}}
}

func biasEachCall(r *rig, s source, dt device.DType, sh [3]int, weighted bool) (func(), []result) {
	const experts, k, f = 5, 2, device.F32
	_, to := routing(s.normal(sh[0], experts), k, router{Router: device.Router{Normed: true}})
	shares, slots, cols := roundMat(to.shares, f), sh[0]*k, sh[1]
	x, dy, bias := roundMat(s.normal(slots, cols), dt), roundMat(s.normal(slots, cols), dt), roundMat(s.normal(experts, cols), dt)
	oldBias, oldShares := roundMat(s.normal(experts, cols), f), roundMat(s.normal(1, slots), f)
	y, dBias, dShares := x.clone(), oldBias.clone(), oldShares.clone()
	for e := range experts {
		for slot := int(to.starts[e]); slot < int(to.starts[e+1]); slot++ {
			share := 1.0
			if weighted {
				share = shares.v[slot]
			}
			for c := range cols {
				y.add(slot, c, share*bias.at(e, c))
				dBias.add(e, c, share*dy.at(slot, c))
				dShares.v[slot] += dy.at(slot, c) * bias.at(e, c)
			}
		}
	}
	route := device.Routing{Rows: r.ints(to.rows), Starts: r.ints(to.starts), Slots: r.ints(to.slots), Shares: r.in(f, shares)}
	yt, dyt, bt, dbt, dst := r.in(dt, x), r.in(dt, dy), r.in(dt, bias), r.in(f, oldBias), device.Tensor{}
	results := []result{{"y", yt, y, dt, false}, {"dBias", dbt, dBias, f, false}}
	if weighted {
		dst = r.in(f, oldShares)
		results = append(results, result{"dShares", dst, dShares, f, false})
	}
	return func() {
		r.d.BiasEach(r.s, yt, bt, route, weighted)
		r.d.BiasEachGrad(r.s, dbt, dst, dyt, bt, route, sh[2])
	}, results
}

//go:build cuda

package cuda

import "github.com/skein-ml/skein/device"

type linearEach struct {
	all           linear
	starts, fault uintptr
	experts       int64
	w             [expertsMax]mat
}

// productEach runs a product of each slot with its expert's weight. All tiles that there may be get a block of threads,
// because only the GPU knows how many slots an expert has.
func (d *Device) productEach(s device.Stream, kernel string, dt device.DType, w []device.Weight, starts device.Tensor, all linear) {
	own := d.stream(s)
	for lo := 0; lo < len(w); lo += expertsMax {
		some := w[lo:min(lo+expertsMax, len(w))]
		a := linearEach{all: all, starts: d.at(starts.Buf) + uintptr(4*lo), fault: d.faulty, experts: int64(len(some))}
		for i, each := range some {
			a.w[i] = d.operand(each)
		}
		if all.rows > 0 {
			how := tilingOf(kernel, dt, all.rows/int64(len(w)), all.cols, append(a.w[:len(some):len(some)], all.x, mat{ld: all.cols}, mat{ld: all.deep})...)
			tiles := int(all.rows)/how.side + len(some)
			launch(own, kernel+"_"+how.name, extent{pieces(int(all.cols), how.side), tiles, 1}, extent{how.threads, 1, 1}, how.shared, a)
		}
	}
}

// LinearEach is the operation of package device.
func (d *Device) LinearEach(s device.Stream, y, x device.Tensor, w []device.Weight, starts device.Tensor, _ device.Buf) {
	device.CheckLinearEach(y, x, w, starts)
	d.productEach(s, "linear_each", x.DT, w, starts, linear{y: d.mat(y), x: d.mat(x),
		rows: int64(x.Rows), cols: int64(y.Cols), deep: int64(x.Cols), wide: flag(y.DT == device.F32)})
}

// LinearDXEach is the operation of package device.
func (d *Device) LinearDXEach(s device.Stream, dx, dy device.Tensor, w []device.Weight, starts device.Tensor, _ device.Buf) {
	device.CheckLinearDXEach(dx, dy, w, starts)
	d.productEach(s, "linear_dx_each", dy.DT, w, starts, linear{y: d.mat(dx), x: d.mat(dy),
		rows: int64(dy.Rows), cols: int64(dx.Cols), deep: int64(dy.Cols), wide: flag(dx.DT == device.F32)})
}

// LinearDWEach is the operation of package device.
func (d *Device) LinearDWEach(s device.Stream, dw, dy, x device.Tensor, r device.Routing, seq int, _ device.Buf) {
	device.CheckLinearDWEach(dw, dy, x, r, seq)
	d.weightGradient(s, x.DT, r.Starts.Cols-1, linearDW{dw: d.mat(dw), dy: d.mat(dy), x: d.mat(x), of: d.at(r.Rows.Buf), starts: d.at(r.Starts.Buf),
		rows: int64(x.Rows), out: int64(dy.Cols), in: int64(x.Cols), seq: int64(seq)})
}

type route struct {
	size              uint64
	p                 mat
	of, starts, slots uintptr
	shares, dShares   uintptr
	dLogits           mat
	fault             uintptr
	rows, experts, k  int64
	bias              uintptr
	factor            float32
	normed, sigmoid   int32
	groups, rowGroups int32
	pairs             int32
}

func (d *Device) route(r device.Routing, p device.Tensor, k int, how device.Router) route {
	return route{p: d.mat(p), of: d.at(r.Rows.Buf), starts: d.at(r.Starts.Buf), slots: d.at(r.Slots.Buf), shares: d.at(r.Shares.Buf),
		fault: d.faulty, rows: int64(p.Rows), experts: int64(p.Cols), k: int64(k), bias: d.mat(how.Bias).p, factor: how.Scale(),
		normed: flag(how.Normed), sigmoid: flag(how.Sigmoid), groups: int32(how.Groups), rowGroups: int32(how.RowGroups), pairs: flag(how.Pairs)}
}

// Route is the operation of package device.
func (d *Device) Route(s device.Stream, r device.Routing, p device.Tensor, how device.Router) {
	a, own := d.route(r, p, device.CheckRoute(r, p, how), how), d.stream(s)
	rows, warp := extent{pieces(p.Rows, blockThreads), 1, 1}, extent{32, 1, 1}
	launch(own, "route_choose", rows, extent{blockThreads, 1, 1}, 0, a)
	launch(own, "route_count", extent{p.Cols + 1, 1, 1}, warp, 0, a)
	launch(own, "route_place", extent{p.Cols, 1, 1}, warp, 0, a)
	launch(own, "route_share", rows, extent{blockThreads, 1, 1}, 0, a)
}

// RouteGrad is the operation of package device.
func (d *Device) RouteGrad(s device.Stream, dLogits, dShares, p device.Tensor, r device.Routing, how device.Router) {
	a := d.route(r, p, device.CheckRouteGrad(dLogits, dShares, p, r), how)
	a.dLogits, a.dShares = d.mat(dLogits), d.at(dShares.Buf)
	launch(d.stream(s), of("route_grad", dLogits.DT), extent{pieces(p.Rows, blockThreads), 1, 1}, extent{blockThreads, 1, 1}, 0, a)
}

type shares struct {
	size            uint64
	y, x, dy        mat
	shares, dShares uintptr
	rows, cols      int64
}

func (d *Device) scaleRows(s device.Stream, dt device.DType, a shares) {
	launch(d.stream(s), of("scale_rows", dt), extent{pieces(int(a.rows), rowsPerBlock), 1, 1}, extent{blockThreads, 1, 1}, 0, a)
}

// ScaleRows is the operation of package device.
func (d *Device) ScaleRows(s device.Stream, y, x, factors device.Tensor) {
	device.CheckScaleRows(y, x, factors)
	d.scaleRows(s, x.DT, shares{y: d.mat(y), x: d.mat(x), shares: d.at(factors.Buf), rows: int64(x.Rows), cols: int64(x.Cols)})
}

// ScaleRowsGrad is the operation of package device.
func (d *Device) ScaleRowsGrad(s device.Stream, dx, dShares, dy, x, factors device.Tensor) {
	device.CheckScaleRowsGrad(dx, dShares, dy, x, factors)
	d.scaleRows(s, x.DT, shares{y: d.mat(dx), x: d.mat(x), dy: d.mat(dy), shares: d.at(factors.Buf), dShares: d.at(dShares.Buf),
		rows: int64(x.Rows), cols: int64(x.Cols)})
}

type sumSlots struct {
	size          uint64
	y, x, add     mat
	slots, fault  uintptr
	rows, cols, k int64
}

// SumSlots is the operation of package device.
func (d *Device) SumSlots(s device.Stream, y, x, slots, add device.Tensor) {
	device.CheckSumSlots(y, x, slots, add)
	grid, block := d.over(y.Rows, y.Cols)
	launch(d.stream(s), of("sum_slots", y.DT), grid, block, 0, sumSlots{y: d.mat(y), x: d.mat(x), add: d.mat(add), slots: d.at(slots.Buf),
		fault: d.faulty, rows: int64(y.Rows), cols: int64(y.Cols), k: int64(x.Rows / max(y.Rows, 1))})
}

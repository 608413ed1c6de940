//go:build cuda

package cuda

import "github.com/skein-ml/skein/device"

// either is a matrix of parameters of either type.
type either struct {
	mat
	narrow int64
}

func (d *Device) either(t device.Tensor) either {
	return either{d.mat(t), int64(flag(t.DT == device.BF16))}
}

// warpsOver returns the grid and the blocks of a kernel in which a warp has a row, of each of so many heads.
func warpsOver(rows, heads int) (grid, block extent) {
	return extent{pieces(rows, blockThreads/32), heads, 1}, extent{blockThreads, 1, 1}
}

type sinkArgs struct {
	size              uint64
	o, do, lse, dRows mat
	sinks             either
	rows, dim         int64
}

func (d *Device) sinks(s device.Stream, kernel string, dRows, do, o, lse, sinks device.Tensor) {
	grid, block := warpsOver(o.Rows, sinks.Cols)
	launch(d.stream(s), of(kernel, o.DT), grid, block, 0, sinkArgs{o: d.mat(o), do: d.mat(do), lse: d.mat(lse), dRows: d.mat(dRows),
		sinks: d.either(sinks), rows: int64(o.Rows), dim: int64(o.Cols / sinks.Cols)})
}

// AddSinks is the operation of [device.Sinks].
func (d *Device) AddSinks(s device.Stream, o, lse, sinks device.Tensor) {
	device.CheckAddSinks(o, lse, sinks)
	d.sinks(s, "add_sinks", device.Tensor{}, device.Tensor{}, o, lse, sinks)
}

// SinksGrad is the operation of [device.Sinks].
func (d *Device) SinksGrad(s device.Stream, dRows, do, o, lse, sinks device.Tensor) {
	device.CheckSinksGrad(dRows, do, o, lse, sinks)
	d.sinks(s, "sinks_grad", dRows, do, o, lse, sinks)
}

type addColumnSums struct {
	size      uint64
	sums      uintptr
	x         mat
	rows, seq int64
}

// AddColumnSums is the operation of [device.Sinks].
func (d *Device) AddColumnSums(s device.Stream, sums, x device.Tensor, seq int) {
	device.CheckAddColumnSums(sums, x, seq)
	launch(d.stream(s), "add_column_sums", extent{x.Cols, 1, 1}, extent{32, 1, 1}, 0,
		addColumnSums{sums: d.at(sums.Buf), x: d.mat(x), rows: int64(x.Rows), seq: int64(seq)})
}

type activation struct {
	size            uint64
	y, x, dy, dRows mat
	p               uintptr
	rows, cols      int64
	clamp           device.Clamp
}

// XIELU is the operation of [device.Activations].
func (d *Device) XIELU(s device.Stream, y, x, p device.Tensor) {
	device.CheckXIELU(y, x, p)
	grid, block := d.over(x.Rows, x.Cols)
	launch(d.stream(s), of("xielu", x.DT), grid, block, 0, activation{y: d.mat(y), x: d.mat(x), p: d.at(p.Buf), rows: int64(x.Rows), cols: int64(x.Cols)})
}

// XIELUGrad is the operation of [device.Activations].
func (d *Device) XIELUGrad(s device.Stream, dx, dRows, dy, x, p device.Tensor) {
	device.CheckXIELUGrad(dx, dRows, dy, x, p)
	grid, block := warpsOver(x.Rows, 1)
	launch(d.stream(s), of("xielu_grad", x.DT), grid, block, 0,
		activation{y: d.mat(dx), x: d.mat(x), dy: d.mat(dy), dRows: d.mat(dRows), p: d.at(p.Buf), rows: int64(x.Rows), cols: int64(x.Cols)})
}

func (d *Device) clampedGLU(s device.Stream, y, dy, gateUp device.Tensor, c device.Clamp) {
	grid, block := d.over(y.Rows, gateUp.Cols/2)
	launch(d.stream(s), of("clamped_glu", y.DT), grid, block, 0,
		activation{y: d.mat(y), x: d.mat(gateUp), dy: d.mat(dy), rows: int64(y.Rows), cols: int64(gateUp.Cols / 2), clamp: c})
}

// ClampedGLU is the operation of [device.Activations].
func (d *Device) ClampedGLU(s device.Stream, y, gateUp device.Tensor, c device.Clamp) {
	device.CheckClampedGLU(y, gateUp)
	d.clampedGLU(s, y, device.Tensor{}, gateUp, c)
}

// ClampedGLUGrad is the operation of [device.Activations].
func (d *Device) ClampedGLUGrad(s device.Stream, dGateUp, dy, gateUp device.Tensor, c device.Clamp) {
	device.CheckClampedGLUGrad(dGateUp, dy, gateUp)
	d.clampedGLU(s, dGateUp, dy, gateUp, c)
}

type biasEach struct {
	size                        uint64
	y                           mat
	bias                        either
	dBias                       mat
	of, starts, shares, dShares uintptr
	slots, cols, experts, seq   int64
}

func (d *Device) biasOperands(y, bias device.Tensor, r device.Routing, weighted bool) biasEach {
	a := biasEach{y: d.mat(y), bias: d.either(bias), starts: d.at(r.Starts.Buf), slots: int64(y.Rows), cols: int64(y.Cols), experts: int64(bias.Rows)}
	if weighted {
		a.shares = d.at(r.Shares.Buf)
	}
	return a
}

// BiasEach is the operation of [device.ExpertBiases].
func (d *Device) BiasEach(s device.Stream, y, bias device.Tensor, r device.Routing, weighted bool) {
	device.CheckBiasEach(y, bias, r)
	grid, block := warpsOver(y.Rows, 1)
	launch(d.stream(s), of("bias_each", y.DT), grid, block, 0, d.biasOperands(y, bias, r, weighted))
}

// BiasEachGrad is the operation of [device.ExpertBiases].
func (d *Device) BiasEachGrad(s device.Stream, dBias, dShares, dy, bias device.Tensor, r device.Routing, seq int) {
	device.CheckBiasEachGrad(dBias, dShares, dy, bias, r, seq)
	a := d.biasOperands(dy, bias, r, !dShares.IsZero())
	a.dBias, a.dShares, a.of, a.seq = d.mat(dBias), d.at(dShares.Buf), d.at(r.Rows.Buf), int64(seq)
	if !dShares.IsZero() {
		grid, block := warpsOver(dy.Rows, 1)
		launch(d.stream(s), of("bias_each", dy.DT), grid, block, 0, a)
	}
	if !dBias.IsZero() {
		grid, block := d.over(bias.Rows, dy.Cols)
		launch(d.stream(s), of("bias_each_grad", dy.DT), grid, block, 0, a)
	}
}

package cpu

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// AddSinks: lse = log(e^lse + e^sink), and o shrinks accordingly.
func (d *Device) AddSinks(s device.Stream, o, lse, sinks device.Tensor) {
	device.CheckAddSinks(o, lse, sinks)
	d.apart("AddSinks", o, lse, sinks)
	d.runRowwise(s, rowwise{y: d.matrix(o), lse: d.matrix(lse), p: d.matrix(sinks)}, addSinks, o.Rows, o.Cols)
}

func addSinks(a *rowwise, lo, hi int) {
	sinks, dim := rowAt(a.p, 0), a.y.Cols/a.p.Cols
	for r := lo; r < hi; r++ {
		o := rowAt(a.y, r)
		for h := range a.p.Cols {
			lse, sink := &rowAt(a.lse, h).f[r], sinks.get(h)
			top := max(*lse, sink)
			keys := expf(*lse - top)
			all := keys + expf(sink-top)
			*lse = top + logf(all)
			share := keys / all
			for i := h * dim; i < (h+1)*dim; i++ {
				o.set(i, o.get(i)*share)
			}
		}
	}
}

// SinksGrad: dRows = −e^(sink − lse)·(do·o).
func (d *Device) SinksGrad(s device.Stream, dRows, do, o, lse, sinks device.Tensor) {
	device.CheckSinksGrad(dRows, do, o, lse, sinks)
	d.apart("SinksGrad", dRows, do, o, lse, sinks)
	a := rowwise{dp: d.matrix(dRows), dy: d.matrix(do), y: d.matrix(o), lse: d.matrix(lse), p: d.matrix(sinks)}
	d.runRowwise(s, a, sinksGrad, o.Rows, o.Cols)
}

func sinksGrad(a *rowwise, lo, hi int) {
	sinks, dim := rowAt(a.p, 0), a.y.Cols/a.p.Cols
	for r := lo; r < hi; r++ {
		o, do, to := rowAt(a.y, r), rowAt(a.dy, r), rowAt(a.dp, r).f
		for h := range to {
			var sum float32
			for i := h * dim; i < (h+1)*dim; i++ {
				sum += float32(do.get(i) * o.get(i))
			}
			to[h] = -expf(sinks.get(h)-rowAt(a.lse, h).f[r]) * sum
		}
	}
}

// AddColumnSums: sums += the column sums of x, by blocks.
func (d *Device) AddColumnSums(s device.Stream, sums, x device.Tensor, seq int) {
	device.CheckAddColumnSums(sums, x, seq)
	d.apart("AddColumnSums", sums, x)
	a := kernel.ColumnSum{DB: d.ptr(sums), DY: d.ptr(x), Rows: x.Rows, LdDY: x.Ld, Seq: seq, Columns: x.Cols}
	if x.Rows == 0 {
		return
	}
	if st := d.begin(s); st != nil {
		defer st.end()
		d.jobs.columnSum.a = a
		d.jobs.columnSum.run(d.pool, d.kernels.ColumnSum[device.F32], x.Cols, x.Rows)
	}
}

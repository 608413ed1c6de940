package bench

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/optim"
)

// These operations are limited by the speed of memory, not by arithmetic.

// RMSNorm implements [device.Norms].
func (p *Profiler) RMSNorm(s device.Stream, y, rstd, x, w device.Tensor, eps float32) {
	defer p.watch(s, "RMSNorm", "", 0, size(y, x))()
	p.Device.RMSNorm(s, y, rstd, x, w, eps)
}

// RMSNormGrad implements [device.Norms].
func (p *Profiler) RMSNormGrad(s device.Stream, dx, dw, dy, x, rstd, w, add device.Tensor, seq int, ws device.Buf) {
	defer p.watch(s, "RMSNormGrad", "", 0, size(dx, dy, x, add))()
	p.Device.RMSNormGrad(s, dx, dw, dy, x, rstd, w, add, seq, ws)
}

// LayerNorm implements [device.Norms].
func (p *Profiler) LayerNorm(s device.Stream, y, stats, x, w, b device.Tensor, eps float32) {
	defer p.watch(s, "LayerNorm", "", 0, size(y, x))()
	p.Device.LayerNorm(s, y, stats, x, w, b, eps)
}

// LayerNormGrad implements [device.Norms].
func (p *Profiler) LayerNormGrad(s device.Stream, dx, dw, db, dy, x, stats, w, add device.Tensor, seq int, ws device.Buf) {
	defer p.watch(s, "LayerNormGrad", "", 0, size(dx, dy, x, add))()
	p.Device.LayerNormGrad(s, dx, dw, db, dy, x, stats, w, add, seq, ws)
}

// Rope implements [device.Norms].
func (p *Profiler) Rope(s device.Stream, q, k, table, pos device.Tensor, r device.RopeShape) {
	defer p.watch(s, "Rope", "", 0, 2*size(q, k))()
	p.Device.Rope(s, q, k, table, pos, r)
}

// GLU implements [device.Norms].
func (p *Profiler) GLU(s device.Stream, y, gateUp device.Tensor, act device.Act) {
	defer p.watch(s, "GLU", "", 0, size(y, gateUp))()
	p.Device.GLU(s, y, gateUp, act)
}

// GLUGrad implements [device.Norms].
func (p *Profiler) GLUGrad(s device.Stream, dGateUp, dy, gateUp device.Tensor, act device.Act) {
	defer p.watch(s, "GLUGrad", "", 0, size(dGateUp, dy, gateUp))()
	p.Device.GLUGrad(s, dGateUp, dy, gateUp, act)
}

// GatesAgain implements [device.GatesAgain], if the measured device does.
func (p *Profiler) GatesAgain() bool {
	d, ok := p.Device.(device.GatesAgain)
	return ok && d.GatesAgain()
}

// GLUAndGrad implements [device.GatesAgain].
func (p *Profiler) GLUAndGrad(s device.Stream, y, dGateUp, dy, gateUp device.Tensor, act device.Act) {
	defer p.watch(s, "GLUAndGrad", "", 0, size(y, dGateUp, dy, gateUp))()
	p.Device.(device.GatesAgain).GLUAndGrad(s, y, dGateUp, dy, gateUp, act)
}

// Activate implements [device.Norms].
func (p *Profiler) Activate(s device.Stream, y, x device.Tensor, act device.Act) {
	defer p.watch(s, "Activate", "", 0, size(y, x))()
	p.Device.Activate(s, y, x, act)
}

// ActivateGrad implements [device.Norms].
func (p *Profiler) ActivateGrad(s device.Stream, dx, dy, x device.Tensor, act device.Act) {
	defer p.watch(s, "ActivateGrad", "", 0, size(dx, dy, x))()
	p.Device.ActivateGrad(s, dx, dy, x, act)
}

// Add implements [device.Norms].
func (p *Profiler) Add(s device.Stream, dst, a, b device.Tensor) {
	defer p.watch(s, "Add", "", 0, size(dst, a, b))()
	p.Device.Add(s, dst, a, b)
}

// Scale implements [device.Norms].
func (p *Profiler) Scale(s device.Stream, dst, a device.Tensor, factor float32, add device.Tensor) {
	defer p.watch(s, "Scale", "", 0, size(dst, a, add))()
	p.Device.Scale(s, dst, a, factor, add)
}

// Cap implements [device.Norms].
func (p *Profiler) Cap(s device.Stream, x device.Tensor, limit float32) {
	defer p.watch(s, "Cap", "", 0, size(x))()
	p.Device.Cap(s, x, limit)
}

// Fill implements [device.Norms].
func (p *Profiler) Fill(s device.Stream, dst device.Tensor, v float32) {
	defer p.watch(s, "Fill", "", 0, size(dst))()
	p.Device.Fill(s, dst, v)
}

// Cast implements [device.Norms].
func (p *Profiler) Cast(s device.Stream, dst, src device.Tensor) {
	defer p.watch(s, "Cast", "", 0, size(dst, src))()
	p.Device.Cast(s, dst, src)
}

// Copy implements [device.Device].
func (p *Profiler) Copy(s device.Stream, dst, src device.Buf) {
	defer p.watch(s, "Copy", "", 0, float64(dst.Bytes()+src.Bytes()))()
	p.Device.Copy(s, dst, src)
}

// Upload implements [device.Device].
func (p *Profiler) Upload(s device.Stream, dst device.Buf, host []byte) {
	defer p.watch(s, "Upload", "", 0, 2*float64(len(host)))()
	p.Device.Upload(s, dst, host)
}

// Download implements [device.Device].
func (p *Profiler) Download(s device.Stream, host []byte, src device.Buf) {
	defer p.watch(s, "Download", "", 0, 2*float64(len(host)))()
	p.Device.Download(s, host, src)
}

// AttentionPaged implements [device.Attentions].
func (p *Profiler) AttentionPaged(s device.Stream, o, lse, q, k, v device.Tensor, paged device.Paged, a device.AttnShape, ws device.Buf) {
	var keys, pairs float64
	for _, x := range paged.Sequences {
		keys += float64(x.Before + x.Rows)
		pairs += float64(x.Rows) * (float64(x.Before) + float64(x.Rows+1)/2)
	}
	if paged.Decode { // which waits for memory
		defer p.watch(s, "AttentionDecode", heads(a), 0, size(o, q)+keys*float64(a.PageBytes(q.DT))/device.PageRows)()
	} else {
		defer p.watch(s, "AttentionPrefill", heads(a), 4*pairs*float64(q.Cols), 0)()
	}
	p.Device.AttentionPaged(s, o, lse, q, k, v, paged, a, ws)
}

// Embed implements [device.Tokens].
func (p *Profiler) Embed(s device.Stream, y, table, ids device.Tensor) {
	defer p.watch(s, "Embed", "", 0, 2*size(y))()
	p.Device.Embed(s, y, table, ids)
}

// EmbedGrad implements [device.Tokens].
func (p *Profiler) EmbedGrad(s device.Stream, rows, dx, order, starts device.Tensor, seq int, ws device.Buf) {
	defer p.watch(s, "EmbedGrad", "", 0, 2*size(rows)+size(dx))()
	p.Device.EmbedGrad(s, rows, dx, order, starts, seq, ws)
}

// SqNorm implements [device.Updates].
func (p *Profiler) SqNorm(s device.Stream, out, x device.Tensor) {
	defer p.watch(s, "SqNorm", "", 0, size(x))()
	p.Device.SqNorm(s, out, x)
}

// AdamW implements [device.Updates].
func (p *Profiler) AdamW(s device.Stream, a device.AdamWArgs) {
	defer p.watch(s, "AdamW", "", 0, 2*size(a.Master, a.M, a.V)+size(a.Grad, a.Work))()
	p.Device.AdamW(s, a)
}

// Update implements [device.Updates].
func (p *Profiler) Update(s device.Stream, r *optim.Rule, a device.UpdateArgs) {
	defer p.watch(s, "Update", r.Name, 0, 2*size(a.Master, a.M, a.V)+size(a.Grad))()
	p.Device.Update(s, r, a)
}

// AddRows implements [device.Updates].
func (p *Profiler) AddRows(s device.Stream, dst device.Tensor, lo int64, ids, rows device.Tensor) {
	defer p.watch(s, "AddRows", "", 0, 3*size(rows))()
	p.Device.AddRows(s, dst, lo, ids, rows)
}

// RoundFP8 implements [device.Updates].
func (p *Profiler) RoundFP8(s device.Stream, dst, src device.Tensor) {
	defer p.watch(s, "RoundFP8", "", 0, size(dst, src))()
	p.Device.RoundFP8(s, dst, src)
}

// Dequantize implements [device.Updates].
func (p *Profiler) Dequantize(s device.Stream, dst device.Tensor, q device.Quantized) {
	defer p.watch(s, "Dequantize", "", 0, size(dst)+float64(q.Codes.Bytes()))()
	p.Device.Dequantize(s, dst, q)
}

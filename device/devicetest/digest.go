package devicetest

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/skein-ml/skein/device"
)

// Digest is a hash of the results of all operations on fixed data. Devices of one numeric class have the same
// digest. The data are made from integers and multiplied by a power of two, so that they are the same on every
// machine.
func Digest(t *testing.T, d device.Device) string { return digestOf(t, d, digestRun) }

// PlainDigest is Digest for the additional operations of layers like GPT-2's.
func PlainDigest(t *testing.T, d device.Device) string { return digestOf(t, d, plainDigestRun) }

// FamilyDigest is Digest for operations that only some families need: caps, scales, and other rotations, gates and
// norms.
func FamilyDigest(t *testing.T, d device.Device) string { return digestOf(t, d, familyDigestRun) }

// ExpertDigest is Digest for mixtures of experts.
func ExpertDigest(t *testing.T, d device.Device) string {
	return digestOf(t, d, func(r *rig, dt device.DType) []device.Tensor {
		rng := rand.New(rand.NewPCG(7, 8))
		p := routedBatches(func(rows, cols int) mat { return dyadic(rng, rows, cols) }, dt, 2, 530, 83)(r)
		p.call(0, 2)
		return p.outs
	})
}

// ThinDigest is Digest for thin products that are added to larger ones, "" if the device does not implement them.
func ThinDigest(t *testing.T, d device.Device) string {
	sums, ok := d.(device.ThinSums)
	if !ok {
		return ""
	}
	hash := digestOf(t, d, func(r *rig, dt device.DType) []device.Tensor {
		const n, in, out, rank = 90, 72, 96, 5
		rng := rand.New(rand.NewPCG(9, 10))
		x, w, bias := r.in(dt, dyadic(rng, n, in)), r.weight(dt, dyadic(rng, out, in), bothForms), r.in(dt, dyadic(rng, 1, out))
		low, b := r.in(dt, dyadic(rng, n, rank)), r.weight(dt, dyadic(rng, 32, rank), bothForms)
		y, dx := r.out(dt, n, out), r.out(dt, n, in)
		ws := r.workspace(device.OpLinear, device.Shape{Rows: n, Seq: n, In: in, Out: out, Thin: 32, DT: dt})
		back := r.workspace(device.OpLinearDX, device.Shape{Rows: n, Seq: n, In: in, Out: out, Thin: 32, DT: dt})
		a := r.weight(dt, dyadic(rng, rank, in), bothForms)
		if !sums.LinearThin(r.s, y, x, w, device.Epilogue{Bias: bias}, []device.Thin{{X: low, W: b, At: 32}}, ws) ||
			!sums.LinearDXThin(r.s, dx, y, w, []device.Thin{{X: low, W: a}}, back) {
			ok = false
		}
		return []device.Tensor{y, dx}
	})
	if !ok {
		return ""
	}
	return hash
}

func digestOf(t *testing.T, d device.Device, run func(r *rig, dt device.DType) []device.Tensor) string {
	h := sha256.New()
	for _, dt := range bothTypes {
		r := newRig(t, d, layouts[0])
		for _, out := range run(r, dt) {
			h.Write(r.raw(out))
		}
		r.close()
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:12])
}

func familyDigestRun(r *rig, dt device.DType) []device.Tensor {
	const f = device.F32
	const seq, n, dim, heads, kvHeads, vocab = 530, 1060, 20, 4, 2, 130
	const d = heads * dim
	rng := rand.New(rand.NewPCG(5, 6))
	in := func(dt device.DType, rows, cols int) device.Tensor { return r.in(dt, dyadic(rng, rows, cols)) }
	ids := make([]int32, n)
	for i := range ids {
		ids[i] = int32(rng.IntN(50))
	}
	need := func(op device.Op) device.Buf {
		return r.workspace(op, device.Shape{Rows: n, Seq: seq, In: d, Out: vocab, DT: dt, Heads: heads, KVHeads: kvHeads, HeadDim: dim, DocTokensMax: seq})
	}
	x, norm, rstd := in(dt, n, d), in(f, 1, dim), r.column(newMat(heads*n, 1))
	q, k, v, dx, dNorm := r.out(dt, n, d), in(dt, n, kvHeads*dim), in(dt, n, kvHeads*dim), r.out(dt, n, d), r.in(f, newMat(1, dim))
	r.d.RMSNorm(r.s, q, rstd, x, norm, 1e-5)
	r.d.RMSNormGrad(r.s, dx, dNorm, in(dt, n, d), x, rstd, norm, x, seq, need(device.OpNormGrad))
	r.d.Rope(r.s, q, k, in(f, 50, 12), r.ints(ids), device.RopeShape{HeadDim: dim, Interleaved: true})
	r.d.Rope(r.s, q, k, in(f, 50, 12), r.ints(ids), device.RopeShape{HeadDim: dim})
	g := geometry{heads: heads, kvHeads: kvHeads, dim: dim, window: 200, scale: 0.25, cap: 3, docs: []int32{0, 77, seq, n}}
	docs, o, lse := g.documents(r), r.out(dt, n, d), r.out(f, heads, n)
	r.d.Attention(r.s, o, lse, q, k, v, docs, g.shape(), need(device.OpAttention))
	dq, dk, dv, one := r.out(dt, n, d), r.out(dt, n, kvHeads*dim), r.out(dt, n, kvHeads*dim), r.out(dt, 1, d)
	r.d.AttentionGrad(r.s, dq, dk, dv, in(dt, n, d), q, k, v, o, lse, docs, g.shape(), need(device.OpAttentionGrad))
	r.decodeRow(g, one, q.RowRange(7, 8), k, v, 333)()
	outs := []device.Tensor{q, k, rstd, dx, dNorm, o, lse, dq, dk, dv, one}
	for _, act := range activations {
		y, dy := r.out(dt, n, d/2), r.out(dt, n, d)
		r.d.GLU(r.s, y, x, act)
		r.d.GLUGrad(r.s, dy, y, x, act)
		outs = append(outs, y, dy)
	}
	sum, logits := r.out(dt, n, d), in(f, 3, vocab)
	r.d.Scale(r.s, sum, x, 0.22, o)
	r.d.Cap(r.s, logits, 1.5)
	head := device.HeadLossArgs{X: x, W: r.weight(dt, scaled(dyadic(rng, vocab, d), 0.0625), bothForms), Targets: r.ints(ids), Seq: seq, Scale: 0.5, Cap: 2,
		Loss: r.in(device.F64, newMat(1, 1)), NLL: r.out(f, 1, n), DX: r.out(dt, n, d), DW: r.in(f, newMat(vocab, d))}
	r.d.HeadLoss(r.s, head, need(device.OpHeadLoss))
	return append(outs, sum, logits, head.Loss, head.NLL, head.DX, head.DW)
}

func plainDigestRun(r *rig, dt device.DType) []device.Tensor {
	const seq, n, d = 530, 1060, 83
	rng := rand.New(rand.NewPCG(3, 4))
	in := func(dt device.DType, rows, cols int) device.Tensor { return r.in(dt, dyadic(rng, rows, cols)) }
	x, w, b, dy := in(dt, n, d), in(dt, 1, d), in(dt, 1, d), in(dt, n, d)
	y, stats, dx := r.out(dt, n, d), r.make(device.F32, n, 2, 2, nil), r.out(dt, n, d)
	dw, db := r.in(device.F32, newMat(1, d)), r.in(device.F32, newMat(1, d))
	r.d.LayerNorm(r.s, y, stats, x, w, b, 1e-5)
	ws := r.workspace(device.OpLayerNormGrad, device.Shape{Rows: n, Seq: seq, In: d, DT: dt})
	r.d.LayerNormGrad(r.s, dx, dw, db, dy, x, stats, w, x, seq, ws)
	outs := []device.Tensor{y, stats, dx, dw, db}
	for _, act := range activations {
		a, da := r.out(dt, n, d), r.out(dt, n, d)
		r.d.Activate(r.s, a, y, act)
		r.d.ActivateGrad(r.s, da, dy, y, act)
		outs = append(outs, a, da)
	}
	return outs
}

// dyadic returns random numbers in [−2, 2) that are exact in BF16.
func dyadic(rng *rand.Rand, rows, cols int) mat {
	m := newMat(rows, cols)
	for i := range m.v {
		m.v[i] = float64(rng.IntN(256)-128) / 64
	}
	return m
}

func digestRun(r *rig, dt device.DType) []device.Tensor {
	const f = device.F32
	const seq, n, d, dim, heads, kvHeads, mlp, vocab = 530, 1060, 80, 20, 4, 2, 96, 130
	rng := rand.New(rand.NewPCG(1, 2))
	in := func(dt device.DType, rows, cols int) device.Tensor { return r.in(dt, dyadic(rng, rows, cols)) }
	ids := func(limit int) device.Tensor {
		v := make([]int32, n)
		for i := range v {
			v[i] = int32(rng.IntN(limit))
		}
		return r.ints(v)
	}
	need := func(op device.Op, in, out int) device.Buf {
		return r.workspace(op, device.Shape{Rows: n, Seq: seq, In: in, Out: out, DT: dt, Heads: heads, KVHeads: kvHeads, HeadDim: dim, DocTokensMax: seq})
	}
	x, w, norm := in(dt, n, d), r.weight(dt, dyadic(rng, 2*mlp, d), bothForms), in(dt, 1, d)
	none := device.Tensor{}

	y, rstd := r.out(dt, n, d), r.column(newMat(n, 1))
	r.d.RMSNorm(r.s, y, rstd, x, norm, 1e-5)
	gateUp, act := r.out(dt, n, 2*mlp), r.out(dt, n, mlp)
	r.d.Linear(r.s, gateUp, y, w, device.Epilogue{Bias: in(dt, 1, 2*mlp)}, need(device.OpLinear, d, 2*mlp))
	r.d.GLU(r.s, act, gateUp, device.SiLU)
	dAct, dGateUp, dy, dx := in(dt, n, mlp), r.out(dt, n, 2*mlp), r.out(dt, n, d), r.out(dt, n, d)
	r.d.GLUGrad(r.s, dGateUp, dAct, gateUp, device.SiLU)
	dw, db, dNorm := r.in(f, newMat(2*mlp, d)), r.in(f, newMat(1, 2*mlp)), r.in(f, newMat(1, d))
	r.d.LinearDX(r.s, dy, dGateUp, w, device.Epilogue{}, need(device.OpLinearDX, d, 2*mlp))
	r.d.LinearDW(r.s, dw, db, dGateUp, y, seq, need(device.OpLinearDW, d, 2*mlp))
	r.d.RMSNormGrad(r.s, dx, dNorm, dy, x, rstd, norm, x, seq, need(device.OpNormGrad, d, 0))

	q, k, v := in(dt, n, heads*dim), in(dt, n, kvHeads*dim), in(dt, n, kvHeads*dim)
	r.d.Rope(r.s, q, k, in(f, 50, dim), ids(50), device.RopeShape{HeadDim: dim})
	g := geometry{heads: heads, kvHeads: kvHeads, dim: dim, window: 200, scale: 0.03125, docs: []int32{0, 77, seq, n}}
	docs, o, lse := g.documents(r), r.out(dt, n, heads*dim), r.out(f, heads, n)
	r.d.Attention(r.s, o, lse, q, k, v, docs, g.shape(), need(device.OpAttention, 0, 0))
	dq, dk, dv := r.out(dt, n, heads*dim), r.out(dt, n, kvHeads*dim), r.out(dt, n, kvHeads*dim)
	r.d.AttentionGrad(r.s, dq, dk, dv, in(dt, n, heads*dim), q, k, v, o, lse, docs, g.shape(), need(device.OpAttentionGrad, 0, 0))
	one := r.out(dt, 1, heads*dim)
	r.decodeRow(g, one, q.RowRange(7, 8), k, v, 333)()

	head := device.HeadLossArgs{X: x, W: r.weight(dt, scaled(dyadic(rng, vocab, d), 0.0625), bothForms), Targets: ids(vocab), Seq: seq, Scale: 0.5,
		Loss: r.in(device.F64, newMat(1, 1)), NLL: r.out(f, 1, n), DX: r.out(dt, n, d), DW: r.in(f, newMat(vocab, d))}
	r.d.HeadLoss(r.s, head, need(device.OpHeadLoss, d, vocab))
	master, m, vv, work, norm2 := in(f, 1, vocab*d), in(f, 1, vocab*d), r.in(f, newMat(1, vocab*d)), r.out(dt, 1, vocab*d), r.out(device.F64, 1, 1)
	flat := device.Tensor{Buf: head.DW.Buf, DT: f, Rows: 1, Cols: vocab * d, Ld: vocab * d}
	r.d.SqNorm(r.s, norm2, flat)
	r.d.AdamW(r.s, device.AdamWArgs{Master: master, M: m, V: vv, Grad: flat, Work: work, GradScale: 0.25,
		LR: 1e-3, Beta1: 0.9, Beta2: 0.95, Eps: 1e-8, Decay: 0.1, Correction1: 0.1, Correction2: 0.2})
	rows := r.in(f, newMat(3, d))
	order := make([]int32, n)
	for i := range order {
		order[i] = int32(i)
	}
	r.d.EmbedGrad(r.s, rows, dx, r.ints(order), r.ints([]int32{0, 600, 600, n}), seq, need(device.OpEmbedGrad, d, 0))
	r.d.LinearDW(r.s, dw, none, dGateUp, dx, seq, need(device.OpLinearDW, d, 2*mlp))
	return []device.Tensor{y, rstd, gateUp, act, dGateUp, dy, dx, dw, db, dNorm, q, k, o, lse, dq, dk, dv, one,
		head.Loss, head.NLL, head.DX, head.DW, norm2, master, m, vv, work, rows}
}

//go:build cuda

package cuda

import (
	"fmt"

	"github.com/skein-ml/skein/device"
)

// heads is the geometry of attention as kernels take it.
type heads struct {
	cu                                uintptr
	rows                              int64
	docs, heads, kvHeads, dim, window int32
	scale, cap                        float32
	sinks                             int32
}

func headsOf(a device.AttnShape, rows int) heads {
	if a.HeadDim > device.HeadDimMax {
		panic(fmt.Sprintf("cuda: attention: heads of %d elements, at most %d are possible", a.HeadDim, device.HeadDimMax))
	}
	return heads{rows: int64(rows), heads: int32(a.Heads), kvHeads: int32(a.KVHeads), dim: int32(a.HeadDim), window: int32(a.Window), scale: a.Scale, cap: a.Cap, sinks: flag(a.Sinks)}
}

// attend says which kernels compute heads of a size, and with what tiles.
type attend struct {
	name          string
	rows, passing int // of the tiles that a block owns, and of those that pass by
	width, size   int // elements of a row, and bytes of an element
}

// spanMax is the most columns of a head that a block computes of o or dq, since they are in registers.
const spanMax = 256

// attendOf chooses tiles that fit the 99 KB of shared memory of the smallest GPUs.
func attendOf(dt device.DType, dim int) attend {
	a := attend{rows: 64, width: 64, size: 2}
	for a.width < dim {
		a.width *= 2
	}
	if dt == device.F32 {
		a.rows, a.size = 32, 4
		if a.width > 64 {
			a.width = max(a.width, 256)
		}
	}
	if a.width > spanMax {
		a.rows /= 2
	}
	if a.passing = a.rows; a.width >= 256 {
		a.passing /= 2
	}
	a.name = fmt.Sprintf("%v_%d", dt, a.width)
	return a
}

// shared is the shared memory of a block that owns n tiles, while two pass by. Rows are padded by 16 bytes.
func (a attend) shared(n int) int { return (n*a.rows + 2*a.passing) * (a.width*a.size + 16) }

// grid has a block for each tile of each document, each head and each span.
func (a attend) grid(docs device.Docs, heads int) extent {
	tiles := 0
	for i := range len(docs.Host) - 1 {
		tiles += pieces(int(docs.Host[i+1]-docs.Host[i]), a.rows)
	}
	return extent{tiles, heads, pieces(a.width, spanMax)}
}

type attention struct {
	size            uint64
	o, lse, q, k, v mat
	shape           heads
}

// Attention is the operation of package device.
func (d *Device) Attention(s device.Stream, o, lse, q, k, v device.Tensor, docs device.Docs, a device.AttnShape, _ device.Buf) {
	device.CheckAttention(o, lse, q, k, v, docs, a)
	args := attention{o: d.mat(o), lse: d.mat(lse), q: d.mat(q), k: d.mat(k), v: d.mat(v), shape: headsOf(a, q.Rows)}
	args.shape.cu, args.shape.docs = d.at(docs.Cu.Buf), int32(len(docs.Host)-1)
	how := attendOf(q.DT, a.HeadDim)
	launch(d.stream(s), "attention_"+how.name, how.grid(docs, a.Heads), extent{2 * how.rows, 1, 1}, how.shared(1), args)
}

// deltaLanes is how many threads share a row of a head in attention_delta.
const deltaLanes = 8

type attentionGrad struct {
	size                            uint64
	dq, dk, dv, do, q, k, v, o, lse mat
	delta                           uintptr
	shape                           heads
}

// AttentionGrad is the operation of package device.
func (d *Device) AttentionGrad(s device.Stream, dq, dk, dv, do, q, k, v, o, lse device.Tensor, docs device.Docs, a device.AttnShape, ws device.Buf) {
	device.CheckAttentionGrad(dq, dk, dv, do, q, k, v, o, lse, docs, a)
	args := attentionGrad{dq: d.mat(dq), dk: d.mat(dk), dv: d.mat(dv), do: d.mat(do), q: d.mat(q), k: d.mat(k), v: d.mat(v), o: d.mat(o), lse: d.mat(lse),
		delta: d.workspace("AttentionGrad", ws, d.Need(device.OpAttentionGrad, device.Shape{Rows: q.Rows, Heads: a.Heads})), shape: headsOf(a, q.Rows)}
	args.shape.cu, args.shape.docs = d.at(docs.Cu.Buf), int32(len(docs.Host)-1)
	own, how := d.stream(s), attendOf(q.DT, a.HeadDim)
	threads := extent{2 * how.rows, 1, 1}
	launch(own, of("attention_delta", q.DT), extent{pieces(q.Rows, blockThreads/deltaLanes), a.Heads, 1}, extent{blockThreads, 1, 1}, 0, args)
	launch(own, "attention_dq_"+how.name, how.grid(docs, a.Heads), threads, how.shared(2), args)
	keys := how.grid(docs, a.KVHeads)
	keys.z = pieces(a.HeadDim, min(how.width, 128))
	launch(own, "attention_dkv_"+how.name, keys, threads, how.shared(2), args)
}

// Package device is the list of operations that a transformer needs, each with its backward. It has no graph and no
// automatic differentiation: model code calls the operations layer by layer, with forward and backward side by side.
//
// Rules that hold for every operation and every implementation:
//
//   - Only the implementation may read or write the memory of a [Buf]. All other code
//     copies bytes by [Device.Upload] and [Device.Download].
//   - Calls return at once and have no result. The operations of a stream run in order, and
//     write scalars to a buffer. [Event.Wait] returns their errors.
//   - No operation allocates. The caller passes workspace of [Device.Need] bytes.
//   - A wrong shape or type is a mistake in the caller's code. Implementations panic in the
//     call, with a message from the Check functions. The same applies to memory that was freed
//     or belongs to another device, and to a workspace that is too small. If data in memory are
//     wrong, such as an id out of range, the stream fails: its events have the error from then
//     on, and later operations may be skipped.
//   - Outputs overlap no input and no workspace, unless an operation allows it. Views
//     of one buffer that share no element do not overlap.
//   - An operation on zero rows does nothing.
//   - Gradients of weights accumulate in F32 (dw += …); all other outputs are overwritten.
//   - Sums over tokens are cut into blocks of [BlockRows] rows, counted from the
//     first row of each sequence; a sequence's last block may be short. A block is
//     summed from zero and then added to the F32 accumulator, blocks in order. So
//     neither the micro-batch size nor the number of threads can change a bit.
//   - No row's result depends on its index or on how many rows there are, and an
//     elementwise operation gives f(x[a:b]) = f(x)[a:b] for every a and b.
//   - BF16 tensors are read exactly, arithmetic is in F32, and a result is rounded
//     once, to nearest even, when it is stored, unless an operation says otherwise.
package device

import (
	"errors"

	"github.com/skein-ml/skein/optim"
)

// ErrBroken says that a device itself has failed, and not the work on it. The same work may succeed on another device,
// or on this one when it is opened again.
var ErrBroken = errors.New("the device has failed")

// ErrLost says that a device has failed and will fail again until somebody has looked at it. It is [ErrBroken] too.
var ErrLost = errors.New("the device is out of order")

// BlockRows is the number of rows of one sequence that are summed from zero before the sum is added to an
// accumulator.
const BlockRows = 512

// HeadDimMax is the largest head size that every device has to support.
const HeadDimMax = 512

// Kind says what memory is used for, so that an implementation can account for it and place it.
type Kind uint8

// The kinds of memory.
const (
	KindWeights Kind = iota
	KindGradients
	KindOptimizer
	KindActivations
	KindWorkspace
	KindStaging
	KindOffloaded // the optimizer's, in the host's memory if a device has memory of its own
	KindFiles     // the optimizer's, on a disk, see [Files]
	kindCount
)

// Kinds lists every kind of memory, for accounting.
func Kinds() []Kind {
	kinds := make([]Kind, kindCount)
	for i := range kinds {
		kinds[i] = Kind(i)
	}
	return kinds
}

func (k Kind) String() string {
	names := [...]string{"weights", "gradients", "optimizer", "activations", "workspace", "staging", "offloaded", "files"}
	if int(k) < len(names) {
		return names[k]
	}
	return "unknown"
}

// Forms says which products a packed weight will be used for.
type Forms uint8

// The forms of a packed weight. Most weights need both.
const (
	FormForward Forms = 1 << iota // x·Wᵀ
	FormDX                        // dy·W
	// FormFrugal beside FormDX: no memory is kept for dy·W. It may take more time, and gives the same bits.
	FormFrugal
	// FormQ8 and FormQ4 beside FormForward alone: W is kept in eight or four bits an element, in blocks of 32 inputs with a
	// scale, and so is x while it is multiplied. The source is read by Pack only. Not every device has them.
	FormQ8
	FormQ4
	// FormRows beside FormForward: no memory is kept for x·Wᵀ, which takes more time if x has few rows. The bits are the same.
	FormRows
)

// FormsCoded are the forms in few bits, of which a weight has one at most.
const FormsCoded = FormQ8 | FormQ4

// copies is for how many of the two products a device may keep a copy of a weight.
func (f Forms) copies() (n int) {
	if f&(FormForward|FormRows) == FormForward {
		n++
	}
	if f&(FormDX|FormFrugal) == FormDX {
		n++
	}
	return n
}

// Weight is a matrix [out, in] for products: its source, and the copies that the device has packed in layouts of its
// own.
type Weight interface {
	Shape() (out, in int)
	DType() DType
	Forms() Forms
}

// StreamKind names the streams of a device.
type StreamKind uint8

// The streams: compute, and others for copies that overlap it.
const (
	StreamCompute StreamKind = iota
	StreamCopy               // what is read beside a step, such as a checkpoint
	StreamOut                // what a step sends to other workers
	StreamIn                 // what it gets from them
	streamCount
)

// Streams is how many streams a device has.
const Streams = int(streamCount)

// Stream runs operations in the order in which they were called.
type Stream interface {
	// Record returns an event that fires when all operations called so far have run.
	Record() Event
	// After makes all operations that are called from now on wait for e.
	After(e Event)
}

// Event is a point in a stream's order of operations.
type Event interface {
	// Wait blocks the host until the event has fired and returns the first error
	// of the work before it.
	Wait() error
}

// Info describes a device for `skein doctor`, for plans and for the record of how a model was made.
type Info struct {
	Name        string           // human name, such as "cpu avx512, 2 threads"
	Path        string           // amx-bf16, avx512, generic; or a device model
	Class       string           // numeric class: path and kernel revision, such as "avx512 r1"
	Threads     int              // worker threads; no result depends on it
	MemoryBytes int64            // memory that can be allocated, 0 if unknown
	Offloads    bool             // KindOffloaded is not part of MemoryBytes
	Allocated   [kindCount]int64 // bytes in use, by kind

	// PackedCopies is how many copies of a weight with both forms are held besides its source, by the weight's type.
	PackedCopies [2]int
	Peak         int64 // most bytes that were in use at once

	WholeSequences bool   // LinearDW does not cut a sequence into blocks, and the DW of HeadLoss only into larger ones
	Align          int64  // the bits of products are the same wherever matrices lie whose rows begin at multiples of it; 0: always
	InexactDecode  bool   // decoding adds in another order than Attention, as in earlier revisions of kernels
	Advice         string // what would make the device faster, "" if nothing
}

// Op names the operations that need a workspace.
type Op uint8

// Operations with a workspace.
const (
	OpLinear Op = iota
	OpLinearDX
	OpLinearDW
	OpAttention
	OpAttentionGrad
	OpHeadLoss
	OpNormGrad
	OpEmbedGrad
	OpLayerNormGrad
	OpAttentionPaged
	OpMix
	OpMixGrad
)

// Shape has the sizes on which an operation's workspace depends; sizes that do not matter are zero.
type Shape struct {
	Rows    int // tokens in the call
	Seq     int // tokens of one sequence; Rows is a multiple of it
	In, Out int // sizes of a weight; for NormGrad, LayerNormGrad and EmbedGrad, In is the width
	Thin    int // for Linear and LinearDX: most terms of a product that [ThinSums] adds
	DT      DType
	// Forms are those of the weight, for LinearDX. With FormFrugal the device may ask for room to pack the weight for the product,
	// which is faster; it does without too.
	Forms Forms

	Heads, KVHeads, HeadDim int
	DocTokensMax            int // longest document, at most Seq
	Pages                   int // for AttentionPaged: of all sequences together

	Mixer MixerShape // for Mix and MixGrad
}

// Device is one compute device. Methods may be called from one goroutine at a
// time per stream; different streams may be driven concurrently.
type Device interface {
	Info() Info
	// Alloc returns zeroed memory, aligned to 64 bytes. If there is not enough, the error says how much was asked
	// for and how much there is.
	Alloc(bytes int64, k Kind) (Buf, error)
	// Free frees a buffer that Alloc returned, never a slice of it. No operation that was called and has not run may
	// use the buffer: wait for an event first.
	Free(Buf)
	// NewWeight makes a weight of src [out, in], F32 or BF16, for the products of forms. These are undefined before
	// [Linears.Pack]. If a product can read src directly, the device keeps no copy. So src has to live at least as
	// long as the weight, and may change only between the last product and Pack.
	NewWeight(src Tensor, forms Forms) (Weight, error)
	FreeWeight(Weight)
	Stream(k StreamKind) Stream
	// Upload copies host memory to dst. The caller may reuse host when the call returns.
	Upload(s Stream, dst Buf, host []byte)
	// Download copies src to host memory. host is filled when an event recorded after the call has fired. Until
	// then, only the device may use it.
	Download(s Stream, host []byte, src Buf)
	// Copy moves bytes between two buffers of this device; they must not overlap.
	Copy(s Stream, dst, src Buf)
	// Need is the workspace of op in bytes; a larger one is always accepted. The size does not fall when Rows grows.
	// If it is 0, the workspace may be the zero Buf.
	Need(op Op, sh Shape) int64
	Close() error

	Linears
	Norms
	Attentions
	Mixers
	Sinks
	Activations
	Experts
	ExpertBiases
	Tokens
	Updates
}

// Act is an activation function.
type Act uint8

// The activation functions. Activate does not have SiLU, and GLU does not have ReLU2.
const (
	SiLU     Act = iota // x·σ(x)
	GELU                // x·Φ(x), Φ the normal distribution function
	GELUTanh            // x·σ(2u), u = √(2/π)·(x + 0.044715·x³), which is x/2·(1 + tanh u)
	ReLU2               // max(x, 0)²
)

// Epilogue is what a product adds to its sum before the only rounding: y = sum + Bias + Add.
type Epilogue struct {
	Bias Tensor // [1, out], F32 or the type of y; zero Tensor: none
	Add  Tensor // [rows, out], the type of y, may be y itself; zero Tensor: none
}

// WeightRows are rows [Lo, Hi) of a weight.
type WeightRows struct {
	W      Weight
	Lo, Hi int
}

// AllRows are all rows of a weight.
func AllRows(w Weight) WeightRows {
	out, _ := w.Shape()
	return WeightRows{w, 0, out}
}

// Linears are the products with a packed weight.
type Linears interface {
	// Pack updates rows of weights in every form from the weights' sources. It is called after a load, a gather or
	// an optimizer step.
	Pack(s Stream, list ...WeightRows)
	// Linear: y [rows, out] = x [rows, in] · Wᵀ, then e. x has w's type; y may be F32.
	Linear(s Stream, y, x Tensor, w Weight, e Epilogue, ws Buf)
	// LinearDX: dx [rows, in] = dy [rows, out] · W, then e.Add (Bias must be zero).
	LinearDX(s Stream, dx, dy Tensor, w Weight, e Epilogue, ws Buf)
	// LinearDW: dw [out, in] += dyᵀ·x and, unless db is zero, db [1, out] += column
	// sums of dy, both F32, by blocks of BlockRows within sequences of seq rows. With
	// [Info].WholeSequences, the block of dw is the sequence.
	LinearDW(s Stream, dw, db, dy, x Tensor, seq int, ws Buf)
}

// Norms are the row-wise and elementwise operations of a layer.
type Norms interface {
	// RMSNorm: x̂ = x·rstd with rstd = 1/√(mean(x²)+eps) in F32, x̂ rounded to the
	// type of y, times w, rounded again (as Llama does). Where w is F32 and x is BF16, x̂ is not
	// rounded and the result once. A row is one head, or several that are normed each by itself
	// with the same w [1, cols of a head]. rstd [heads·rows, 1] F32, dense, that of row r of head
	// h at h·rows + r, is kept for the backward; zero Tensor: not wanted. x and y have one type.
	RMSNorm(s Stream, y, rstd, x, w Tensor, eps float32)
	// RMSNormGrad: dx = gradient of RMSNorm at x, + add unless that is zero (the
	// residual's gradient; may be dx itself); dw [1, cols of a head] F32 += by blocks, of dy
	// times x̂ as it met w, over all heads.
	RMSNormGrad(s Stream, dx, dw, dy, x, rstd, w, add Tensor, seq int, ws Buf)
	// LayerNorm: y = x̂·w + b with x̂ = (x − mean)·rstd, rstd = 1/√(mean((x − mean)²)+eps), all
	// in F32, rounded once. stats [rows, 2] F32, dense, keeps mean and rstd of each row
	// for the backward; zero Tensor: not wanted. x, y, w and b [1, cols] have one type.
	LayerNorm(s Stream, y, stats, x, w, b Tensor, eps float32)
	// LayerNormGrad: dx = gradient of LayerNorm at x, + add unless that is zero (may be dx
	// itself); dw += by blocks, of dy·x̂; db += by blocks, of dy; both [1, cols] F32.
	LayerNormGrad(s Stream, dx, dw, db, dy, x, stats, w, add Tensor, seq int, ws Buf)
	// Rope rotates heads of q [rows, heads·D] and k [rows, kvHeads·D] in place by the row's
	// position: table [positions, R] F32 holds cos for the pairs in [0, R/2) and then sin, pos is
	// [1, rows] I32. The first R elements of a head are rotated. k may be the zero Tensor.
	Rope(s Stream, q, k, table, pos Tensor, r RopeShape)
	// Scale: dst = a·factor + add, of one type, in F32 and rounded once; dst may be a or add. add may
	// be the zero Tensor.
	Scale(s Stream, dst, a Tensor, factor float32, add Tensor)
	// Cap: x = limit·tanh(x/limit), in place, F32.
	Cap(s Stream, x Tensor, limit float32)
	// GLU: y [rows, f] = act(gate) ⊙ up, gateUp [rows, 2f] holding gate | up.
	GLU(s Stream, y, gateUp Tensor, act Act)
	// GLUGrad: dGateUp from dy and gateUp; dGateUp may be gateUp.
	GLUGrad(s Stream, dGateUp, dy, gateUp Tensor, act Act)
	// Activate: y = act(x), of one shape and type; act is not SiLU.
	Activate(s Stream, y, x Tensor, act Act)
	// ActivateGrad: dx = dy·act'(x); dx may be x or dy.
	ActivateGrad(s Stream, dx, dy, x Tensor, act Act)
	// Add: dst = a + b, all of one type, rounded once; dst may be a or b.
	Add(s Stream, dst, a, b Tensor)
	// Fill sets every element of an F32, BF16 or F64 tensor to v.
	Fill(s Stream, dst Tensor, v float32)
	// Cast copies src to dst, converting between F32 and BF16 where their types differ.
	// Subnormals are kept.
	Cast(s Stream, dst, src Tensor)
}

// RopeShape is the geometry of Rope.
type RopeShape struct {
	HeadDim     int
	Interleaved bool // pairs are neighbours, else elements R/2 apart
	Inverse     bool // rotate back, which is the backward
}

// Docs says where packed documents begin: document i is rows [Host[i], Host[i+1]).
// Rows of different documents never see each other. Host stays unchanged until the
// operations that were given it have run.
type Docs struct {
	Cu   Tensor  // [1, n+1] I32 on the device, equal to Host
	Host []int32 // ascending from 0 to the number of rows
}

// AttnShape is the geometry of an attention operation.
type AttnShape struct {
	Heads, KVHeads, HeadDim int
	Scale                   float32 // on the scores, usually 1/√HeadDim
	Window                  int     // key j is seen by query i iff i−Window < j ≤ i; 0: no limit
	Cap                     float32 // scaled scores s become Cap·tanh(s/Cap); 0: they stay
	Sinks                   bool    // for AttentionGrad: o and lse are those that [Sinks].AddSinks left
}

// Attentions are causal attention over packed documents, and over a cache when generating.
type Attentions interface {
	// Attention: o [rows, heads·D] from q [rows, heads·D] and k, v [rows, kvHeads·D];
	// query head h reads key head h·kvHeads/heads. lse [heads, rows] F32 is the log of the sum of
	// exponentials, for the backward; zero Tensor: not wanted. T×T is never stored.
	Attention(s Stream, o, lse, q, k, v Tensor, docs Docs, a AttnShape, ws Buf)
	// AttentionGrad: dq, dk, dv from do and what the forward had. No atomics.
	AttentionGrad(s Stream, dq, dk, dv, do, q, k, v, o, lse Tensor, docs Docs, a AttnShape, ws Buf)
	// AttentionPaged is Attention for new rows of sequences whose earlier keys and values are in pages. It first writes k
	// and v there; zero Tensors: they are there already. o and lse have the bits that Attention gives these rows of the whole
	// sequences, but see [Info].InexactDecode.
	AttentionPaged(s Stream, o, lse, q, k, v Tensor, p Paged, a AttnShape, ws Buf)
}

// HeadLossArgs are the operands of HeadLoss. Rows without a target cost no time.
type HeadLossArgs struct {
	X       Tensor  // [rows, d]
	W       Weight  // [vocab, d]
	Targets Tensor  // [1, rows] I32; below zero: no target
	Seq     int     // rows of one sequence
	Scale   float32 // on gradients, a power of two; not on Loss
	Cap     float32 // logits l become Cap·tanh(l/Cap); 0: they stay
	// Smooth is the share of each target that all tokens of the vocabulary have alike (label smoothing). Gradients
	// follow it; Loss and NLL are of the targets alone.
	Smooth float32
	// Weights [1, rows] F32 are factors on the gradients of rows, not on their losses: a row's scale is Scale·weight,
	// rounded to F32. Zero Tensor: all are 1.
	Weights Tensor

	Loss Tensor // [1, 1] F64, += sum of token losses
	NLL  Tensor // [1, rows] F32, loss of each token, 0 where there is no target; zero Tensor: not wanted
	DX   Tensor // [rows, d], rows without target become 0; zero Tensor: forward only
	DW   Tensor // [vocab, d] F32, += by blocks; zero Tensor: not wanted, as always without DX
	// Of are the tokens whose rows DW has, ascending; nil: those of all tokens.
	Of []int32
}

// Tokens are the operations at the two ends of a model, which work with ids of tokens.
type Tokens interface {
	// Embed: y [n, d] = rows ids [1, n] I32 of table [vocab, d], in table's type.
	Embed(s Stream, y, table, ids Tensor)
	// EmbedGrad: rows [u, d] F32 += sums of dx [n, d] over the tokens of each slot.
	// Slot i's tokens are order[starts[i]:starts[i+1]], ascending; order [1, n] and
	// starts [1, u+1] are I32; a slot may be empty. Sums are cut by blocks within
	// sequences of seq rows.
	EmbedGrad(s Stream, rows, dx, order, starts Tensor, seq int, ws Buf)
	// HeadLoss: LM head and cross-entropy, forward and backward in one, by blocks;
	// the full logits are never stored. The loss is log(sum(exp(logits))) − logit[target].
	// A block's rows with a target are computed as if there were no others. Logits are
	// F32; their gradients are rounded to X's type before the products. Loss adds
	// each block's sum, F64 and in order of rows.
	HeadLoss(s Stream, h HeadLossArgs, ws Buf)
}

// AdamWArgs are the operands of one AdamW update on a flat range. All are [1, n].
type AdamWArgs struct {
	Master, M, V Tensor // F32, updated
	Grad         Tensor // F32, reduced gradient, unscaled
	Work         Tensor // weight type, receives the rounded master; zero Tensor: not wanted

	GradScale    float32 // α of the decision record, multiplied in first
	LR           float32
	Beta1, Beta2 float32
	Eps          float32
	Decay        float32 // weight decay of this range, 0 for norms and biases
	Correction1  float32 // 1 − β1^t
	Correction2  float32 // √(1 − β2^t)
}

// UpdateArgs are the operands of a step of an optimizer on part of a tensor. All are F32 and [1, n], but M and V are
// [1, words], as many as the rule keeps for the part, and the zero Tensor where that is none.
type UpdateArgs struct {
	optim.Part
	optim.Hyper
	Master, M, V Tensor // updated
	Grad         Tensor // reduced gradient, unscaled
}

// Updates are the operations on gradients, optimizer state and working weights.
type Updates interface {
	// SqNorm: out [1, 1] F64 = sum of squares of x [1, n] F32, in F64 over blocks of
	// 4,096 elements, blocks added in order.
	SqNorm(s Stream, out, x Tensor)
	// AdamW, in this order, every product rounded to F32 by itself:
	//   g = Grad·GradScale; p = Master − Master·(LR·Decay)
	//   m = M + (g − M)·(1−β1); v = V·β2 + (g·g)·(1−β2)
	//   p = p − (LR/Correction1)·(m / (√v/Correction2 + Eps))
	AdamW(s Stream, a AdamWArgs)
	// Update takes a step of any optimizer, to the bits of [optim.Rule.Apply]. A device that has no kernel for the rule
	// runs its passes, if need be on copies in memory of the host.
	Update(s Stream, r *optim.Rule, a UpdateArgs)
	// AddRows adds sparse rows to a piece of a flat matrix of width rows.Cols: row i
	// of rows [u, d] F32 stands at element ids[i]·d; dst [1, n] F32 holds elements
	// [lo, lo+n). Only what falls inside is added, row by row.
	AddRows(s Stream, dst Tensor, lo int64, ids, rows Tensor)
	// RoundFP8: dst = src, both [1, n] F32, rounded as gradients in eight bits are: in blocks of 256 with a scale each, see
	// package internal/fp8. dst may be src.
	RoundFP8(s Stream, dst, src Tensor)
	// Dequantize: dst [1, n] = the numbers that q has, each rounded once.
	Dequantize(s Stream, dst Tensor, q Quantized)
}

// HostAddressable is implemented by devices whose memory the host can address. The ring and checkpoints then need no
// staging copies.
type HostAddressable interface {
	// Host is the memory of b. The caller has to order its use by events.
	Host(b Buf) []byte

	// The additions of the ring work on little-endian bytes, which need not be aligned, and may be called from any
	// goroutine. Their bits are the same on every device.

	// AddF32: dst = a + b, F32; dst may be a or b.
	AddF32(dst, a, b []byte)
	// RoundBF16: dst BF16 = src F32, of twice the length, rounded to nearest even.
	RoundBF16(dst, src []byte)
	// AddBF16: dst BF16 = received BF16 + own F32, rounded to nearest even; dst may be received.
	AddBF16(dst, received, own []byte)
	// AddBF16Last: dst F32 = received BF16 + own F32, not rounded; dst may be own.
	AddBF16Last(dst, received, own []byte)

	// In eight bits, 256 numbers take 257 bytes. dst of AddFP8 may be received, and that of AddFP8Last may be own.

	// EncodeFP8: dst FP8 = src F32, rounded to nearest even.
	EncodeFP8(dst, src []byte)
	// DecodeFP8: dst F32 = src FP8.
	DecodeFP8(dst, src []byte)
	// AddFP8: dst FP8 = received FP8 + own F32, rounded to nearest even.
	AddFP8(dst, received, own []byte)
	// AddFP8Last: dst F32 = received FP8 + own F32, not rounded.
	AddFP8Last(dst, received, own []byte)
}

// Package kernel is the interface between the CPU device and its fast code. The device checks shapes, cuts an
// operation into pieces by its shape alone, and runs the pieces on its pool. An entry of a [Table] computes one
// piece, and a [Products] computes matrix products.
//
// Package cpu has a whole Table and a Products in plain Go: the generic path, which is the specification. A faster
// path replaces some of the entries:
//
//	native.Table(path) Table      // a nil entry keeps the one in plain Go
//	gemm.New(path) Products       // every product, or an error
//
// Rules for an entry:
//
//   - It runs on one thread, allocates nothing and keeps nothing. Package cpu has
//     checked every bound. Pointers are to memory outside the Go heap or to
//     arguments that live as long as the call.
//   - Matrices are row-major, Ld is the distance of two rows in elements, rows need
//     not be aligned. The first element of a buffer is 64-byte aligned, a view's is not.
//   - Ranges are half open. Any [lo, hi) must give the bits that the same rows (or
//     elements) have in any other range, whatever their index or their neighbours.
//   - Assembly can not be preempted: an entry may call it more than once, each
//     call well below a millisecond.
//   - Outputs may be the inputs wherever package device allows it.
//
// Argument structs hold pointers first, then int (64 bits on every machine that
// has a fast path), then float32, so that C can read them through one pointer.
package kernel

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/optim"
)

// Task is an operation cut into pieces. Pieces of one task may run in any order
// and at the same time, so no two may write the same byte.
type Task interface {
	// Piece computes piece i. worker is in [0, Pool.Workers()), and no two pieces run with the same worker at once,
	// so that each can use the worker's scratch memory.
	Piece(i, worker int)
}

// Pool runs tasks.
type Pool interface {
	// Run computes pieces 0 to n−1 of t, each once, and returns when all are done. The calling goroutine computes
	// pieces too. If a piece panics, Run panics with the same value. Run allocates nothing if t is a pointer.
	Run(n int, t Task)
	Workers() int
}

// Aligned returns a workspace without the bytes before its first cache line.
func Aligned(ws []byte) []byte {
	off := int(-uintptr(unsafe.Pointer(unsafe.SliceData(ws))) & 63)
	return ws[min(off, len(ws)):]
}

// Matrix is a row-major view of host memory. P is nil for "none".
type Matrix struct {
	P              unsafe.Pointer
	DT             device.DType // F32 or BF16
	Rows, Cols, Ld int
}

// Weight is a matrix with packed copies. Mem has the forms that a Products has packed from Src, in the layout of
// that Products. Mem is 64-byte aligned, outside the Go heap, and zeroed when new.
type Weight struct {
	Out, In int
	DT      device.DType
	Forms   device.Forms
	Src     Matrix // [Out, In]
	Mem     []byte
}

// WeightRows are rows [Lo, Hi) of a weight.
type WeightRows struct {
	W      *Weight
	Lo, Hi int
}

// Products are the matrix products of [device.Linears]. Each call is one whole operation: it cuts the operation by
// its shape alone and runs the pieces on p. Operands have been checked and have rows. An implementation may keep
// memory for each worker of the Pool, which it allocates once. Only one call runs at a time.
type Products interface {
	// PackedBytes is the length of Weight.Mem. Forms that products read from Weight.Src take no memory.
	PackedBytes(out, in int, dt device.DType, forms device.Forms) int64
	// Need is the workspace in bytes of op, one of OpLinear, OpLinearDX and OpLinearDW,
	// with the Rows, Seq, In, Out and DT of sh. It does not fall when Rows grows.
	Need(op device.Op, sh device.Shape, workers int) int64

	// Pack updates rows of weights in every packed form from the weights' sources.
	Pack(p Pool, list ...WeightRows)
	// Linear: y = x·Wᵀ + bias + add; x has w's type, y and bias may be F32, add has y's type.
	Linear(p Pool, y, x Matrix, w *Weight, bias, add Matrix, ws []byte)
	// LinearDX: dx = dy·W + add; dy has w's type, dx may be F32, add has dx's type.
	LinearDX(p Pool, dx, dy Matrix, w *Weight, add Matrix, ws []byte)
	// LinearDW: dw F32 += dyᵀ·x by blocks of device.BlockRows rows within sequences
	// of seq rows, each summed from zero; dy and x have one type.
	LinearDW(p Pool, dw, dy, x Matrix, seq int, ws []byte)
}

// Thin is a product with few terms that is added to another from row Row and column At on, see [device.Thin].
type Thin struct {
	X       Matrix
	W       *Weight
	Row, At int
}

// ThinSums is implemented by Products that add thin products to another one piece by piece, see [device.ThinSums].
type ThinSums interface {
	ThinRounds(device.DType) bool
	// LinearThin: y = x·Wᵀ + bias + add + thin. If it returns false, it has done nothing.
	LinearThin(p Pool, y, x Matrix, w *Weight, bias, add Matrix, thin []Thin, ws []byte) bool
	// LinearDXThin: dx = dy·W + thin, which are products with W instead of Wᵀ too.
	LinearDXThin(p Pool, dx, dy Matrix, w *Weight, thin []Thin, ws []byte) bool
}

// Low is an adapter beside a product, see [device.Low].
type Low struct {
	H        Matrix
	Row      int
	Factor   float32
	Down, Up []LowPart
}

// LowPart is a product of some columns with a weight, see [device.LowPart].
type LowPart struct {
	W        *Weight
	From, At int
}

// Grad is one of several gradients of weights, see [device.WeightGrad].
type Grad struct{ DW, DY, X Matrix }

// LowRanks is implemented by Products that compute adapters within larger products, see [device.LowRanks].
type LowRanks interface {
	// LinearLow: y = x·Wᵀ + bias + add + low. If it returns false, it has done nothing.
	LinearLow(p Pool, y, x Matrix, w *Weight, bias, add Matrix, low []Low, ws []byte) bool
	// LinearDXLow: dx = dy·W + low.
	LinearDXLow(p Pool, dx, dy Matrix, w *Weight, low []Low, ws []byte) bool
	// LinearDWs is LinearDW for each of the gradients.
	LinearDWs(p Pool, list []Grad, seq int, ws []byte)
}

// Table has the functions with which a path computes. Arrays are indexed by the element type, F32 or BF16. If a
// faster path has a nil entry, the generic one stays.
type Table struct {
	// Scratch is the size in bytes of the memory that an entry with a scratch argument may write. Each worker has
	// its own, 64-byte aligned, with garbage at the start of a call. It has to suffice for head dimensions up to
	// [HeadDimMax] and rows of any length.
	Scratch int64

	RMSNorm     [2]func(a *RMSNorm, lo, hi int)
	RMSNormGrad [2]func(a *RMSNormGrad, lo, hi int, partial unsafe.Pointer)
	// LayerNormGrad's partial is F32 [2, Cols]: the sums of dy·x̂, then those of dy.
	LayerNorm     [2]func(a *LayerNorm, lo, hi int)
	LayerNormGrad [2]func(a *LayerNormGrad, lo, hi int, partial unsafe.Pointer)
	Rope          [2]func(a *Rope, lo, hi int)
	GLU           [2]func(a *GLU, lo, hi int)
	GLUGrad       [2]func(a *GLUGrad, lo, hi int)

	// Activate and ActivateGrad work on n elements of one type.
	Activate     [2]func(y, x unsafe.Pointer, n int, act device.Act)
	ActivateGrad [2]func(dx, dy, x unsafe.Pointer, n int, act device.Act)

	// Add: dst = a + b, for n elements of one type, rounded once; dst may be a or b.
	Add [2]func(dst, a, b unsafe.Pointer, n int)
	// Scale: dst = a·factor, or a·factor + b, for n elements of one type; dst may be a or b.
	Scale [2]func(dst, a, b unsafe.Pointer, n int, factor float32)
	// Cast converts n elements from the index's type to the other one.
	Cast [2]func(dst, src unsafe.Pointer, n int)

	Attention      [2]func(a *Attention, t Tile, scratch unsafe.Pointer)
	AttentionDelta [2]func(a *AttentionGrad, lo, hi int)
	AttentionGrad  [2]func(a *AttentionGrad, p Pair, scratch unsafe.Pointer)
	// AttentionRow is Attention for a single row, anywhere in a document that begins at row 0 and whose keys and values are in
	// pages. t has up to RowHeadsMax heads.
	AttentionRow [2]func(a *Attention, t Tile, scratch unsafe.Pointer)

	// Mixers are computed from operations on small matrices, see [Small].
	SmallProduct   func(c, a, b Small, transposed, add bool)
	SmallMulAdd    func(y, a, b, c Small)
	SmallDots      func(d, a, b Small)
	SmallGate      func(y, slope, x Small, silu bool)
	SmallTranspose func(y, x Small)

	// Products with coded weights. CodeRows' index is the type of X.
	CodeRows     [2]func(a *CodeRows, lo, hi int)
	CodedProduct func(a *CodedProduct)
	StoreSums    func(a *StoreSums)

	// CrossEntropy's index is the type of the gradient, which is the type of x.
	CrossEntropy [2]func(a *CrossEntropy, lo, hi int)
	// ColumnSum: columns [lo, hi) of db += Σ dy by blocks (see device.BlockRows), each
	// column of a block summed from zero.
	ColumnSum [2]func(a *ColumnSum, lo, hi int)
	// ScaleColumns and ScaleColumnsGrad have the bits of plain Go on every path. The range is of rows, and of columns.
	ScaleColumns     [2]func(a *ScaleColumns, lo, hi int)
	ScaleColumnsGrad [2]func(a *ScaleColumnsGrad, lo, hi int)
	// EmbedGrad's range is of slots; the index is dx's type; scratch is F32 [Cols].
	EmbedGrad [2]func(a *EmbedGrad, lo, hi int, scratch unsafe.Pointer)

	// AdamW's index is the type of Work.
	AdamW [2]func(a *AdamW, lo, hi int)
	// AdamWCoded updates weights [lo, hi) of a part whose moments are coded; nil: optim's own pass does it. lo is the first
	// weight of a block.
	AdamWCoded func(s *optim.Step, lo, hi int)
	// SqNorm is the sum of squares, in F64, of n ≤ 4,096 F32 elements.
	SqNorm func(x unsafe.Pointer, n int) float64
}

// HeadDimMax is the largest head dimension for which Scratch has to suffice.
const HeadDimMax = device.HeadDimMax

// TileRows is the most queries or keys of one [Tile]. Tiles are counted from the
// first token of their document.
const TileRows = 64

// RMSNorm has the arguments of device.RMSNorm; the range is of rows. Rstd may be nil: it is not kept. Exact is 1
// only for BF16: then W is F32, and x̂ is not rounded before the product.
type RMSNorm struct {
	Y, Rstd, X, W unsafe.Pointer
	Cols          int
	LdY, LdX      int
	Exact         int
	Eps           float32
}

// RMSNormGrad has the arguments of device.RMSNormGrad for rows [lo, hi), at most [NormChunk], of one block. The
// entry writes the rows' sum of dy·x̂ to Partial, F32 [Cols], with x̂ rounded as in the forward. The device adds up
// the partial sums. Add may be nil: nothing is added.
type RMSNormGrad struct {
	DX, DY, X, Rstd, W, Add unsafe.Pointer
	Cols                    int
	LdDX, LdDY, LdX, LdAdd  int
	Exact                   int
}

// LayerNorm has the arguments of device.LayerNorm; the range is of rows. Stats may be nil: they are not kept.
type LayerNorm struct {
	Y, Stats, X, W, B unsafe.Pointer
	Cols              int
	LdY, LdX          int
	Eps               float32
}

// LayerNormGrad has the arguments of device.LayerNormGrad for rows [lo, hi), with chunks as for [RMSNormGrad].
// Partial is overwritten. Add may be nil: nothing is added.
type LayerNormGrad struct {
	DX, DY, X, Stats, W, Add unsafe.Pointer
	Cols                     int
	LdDX, LdDY, LdX, LdAdd   int
}

// NormChunk is the largest number of rows in one call of RMSNormGrad or LayerNormGrad. Chunks begin at the first row
// of a block.
const NormChunk = 64

// Rope has the arguments of device.Rope for pairs that are not neighbours; the range is of rows. K may be nil. Table
// is [positions, Rotated] F32 with leading dimension LdTable, Pos I32 by row.
type Rope struct {
	Q, K, Table, Pos  unsafe.Pointer
	Heads, KVHeads    int
	HeadDim, Rotated  int
	LdQ, LdK, LdTable int
	Inverse           int // 0 or 1
}

// GLU has the arguments of device.GLU; the range is of rows, and F is the width of y.
type GLU struct {
	Y, GateUp unsafe.Pointer
	F         int
	LdY, LdG  int
	Act       int // device.Act
}

// GLUGrad has the arguments of device.GLUGrad; the range is of rows. DGateUp may be GateUp. Where Y is not nil, it gets the
// result of GLU; it may be DY.
type GLUGrad struct {
	DGateUp, DY, GateUp unsafe.Pointer
	F                   int
	LdDG, LdDY, LdG     int
	Act                 int
	Y                   unsafe.Pointer
	LdY                 int
}

// Tile says which rows of a document, and which heads, an attention entry computes. Row numbers are those of the
// matrices, not of the document.
type Tile struct {
	Doc, End    int // the document's rows
	Lo, Hi      int // the queries: one tile, or several whole tiles in a row and one more; Lo−Doc is a multiple of TileRows
	Head, Heads int // query heads [Head, Head+Heads), which all read the same key head
}

// TilesMax is the largest number of query tiles in one Tile, of all heads together.
const TilesMax = 4

// RowHeadsMax is the largest number of heads in the Tile of AttentionRow.
const RowHeadsMax = 16

// Pair is a tile of queries of one head and a tile of keys of the key head that it reads, in one document. Both have
// at most TileRows rows and begin at a multiple of TileRows in the document. A worker computes all pairs with the
// same few key tiles one after the other: sorted by query head, then by queries, then by keys. The scratch memory
// stays the same between these calls.
type Pair struct {
	KeyLo, KeyHi     int
	QueryLo, QueryHi int
	KVHead, Head     int
	Slot             int  // place of the keys among those that the worker keeps, below KeySlots(headDim)
	NewQueries       bool // the queries differ from those of the last call
	FirstOfKeys      bool // first call with these keys
	LastOfKeys       bool // last call with these keys: their rows of DK and DV are written
	FirstOfQueries   bool // first pair with these queries, in the order of keys
	LastOfQueries    bool // last pair with these queries: their rows of DQ are written
}

// KeySlotsMax is the largest number of key tiles that a worker keeps at once in AttentionGrad.
const KeySlotsMax = 8

// KeySlots is the number of key tiles that a worker may keep for heads of the given width: up to 1,024 columns, which
// stay in L2.
func KeySlots(headDim int) int {
	if headDim > 256 {
		return KeySlotsMax / 4
	}
	if headDim > 128 {
		return KeySlotsMax / 2
	}
	return KeySlotsMax
}

// Attention has the arguments of device.Attention. Softmax is computed key tile by key tile, and the tiles begin at
// Tile.Doc. The entry must not read memory outside of [Doc, End): it may hold NaN, or not exist. LSE is F32 [heads,
// LdLSE]; element h·LdLSE + r belongs to head h of row r.
type Attention struct {
	O, LSE, Q, K, V         unsafe.Pointer
	LdO, LdLSE              int
	LdQ, LdK, LdV           int
	Heads, KVHeads, HeadDim int
	Window                  int // 0: none
	Scale, Cap              float32

	// Pages, unless nil, hold the keys and values in place of K and V: a tile of keys each, see [device.AttnShape.PageBytes].
	Pages []unsafe.Pointer
}

// Cached returns where a row of a key head has its key and its value in the pages. An element has size bytes.
func (a *Attention) Cached(row, kvHead, size int) (k, v unsafe.Pointer) {
	k = unsafe.Add(a.Pages[row/TileRows], (kvHead*2*TileRows+row%TileRows)*a.HeadDim*size)
	return k, unsafe.Add(k, TileRows*a.HeadDim*size)
}

// KeysAt returns the arguments with a K and V in which a key head's tile that begins at row is found.
func (a *Attention) KeysAt(row, kvHead, size int) Attention {
	x := *a
	if a.Pages != nil {
		k, v := a.Cached(row, kvHead, size)
		before := (row + kvHead) * a.HeadDim * size
		x.K, x.V, x.LdK, x.LdV = unsafe.Add(k, -before), unsafe.Add(v, -before), a.HeadDim, a.HeadDim
	}
	return x
}

// AttentionGrad has the arguments of device.AttentionGrad. Delta has LSE's layout: AttentionDelta fills rows [lo,
// hi) of all heads with do·o before any pairs are computed. Sums is F32 [Heads, LdDelta, HeadDim up to a multiple of
// 16]: it has dq of the pairs computed so far, and garbage before the first. dk and dv are summed over query heads,
// ascending, and their queries, ascending; dq over keys, ascending.
type AttentionGrad struct {
	DQ, DK, DV, DO               unsafe.Pointer
	Q, K, V, O, LSE, Delta, Sums unsafe.Pointer
	LdDQ, LdDK, LdDV, LdDO       int
	LdQ, LdK, LdV, LdO           int
	LdLSE                        int // of LSE
	LdDelta                      int
	Heads, KVHeads, HeadDim      int
	Window                       int
	Scale, Cap                   float32
}

// AttentionDecode has the arguments of the kernel with which earlier revisions decode: one query over N rows.
type AttentionDecode struct {
	O, Q, Keys, Values      unsafe.Pointer
	N                       int
	LdK, LdV                int
	Heads, KVHeads, HeadDim int
	Window                  int
	Scale, Cap              float32
}

// CrossEntropy turns rows [lo, hi) of logits into losses and, if Grad is 1, overwrites the logits with their
// gradients (softmax − onehot)·Scale. Logits are F32 [rows, Ld]. Gradients have the index's type, and are those of
// the logits before a Cap. Each row of gradients begins where its row of logits began, so BF16 gradients have the
// leading dimension 2·Ld. Every target is in [0, Vocab).
type CrossEntropy struct {
	Logits, Targets, NLL unsafe.Pointer // NLL F32 by row
	Vocab, Ld            int
	Grad                 int
	Scale, Cap           float32
	Smooth               float32 // share of a target that all tokens have alike; read by the plain Go path alone
}

// ColumnSum has the arguments for the bias gradient of device.LinearDW.
type ColumnSum struct {
	DB, DY  unsafe.Pointer
	Rows    int
	LdDY    int
	Seq     int
	Columns int
}

// ScaleColumns has the arguments of device.ScaleColumns.
type ScaleColumns struct {
	Y, X, Scale, Bias unsafe.Pointer // Bias may be nil
	LdY, LdX, Columns int
	BiasBF16          int // 1 if the bias is BF16
}

// ScaleColumnsGrad has the arguments of device.ScaleColumnsGrad.
type ScaleColumnsGrad struct {
	DX, DY, X, Scale, Unit, Change unsafe.Pointer
	LdDX, LdDY, LdX, Rows, Seq     int
}

// EmbedGrad has the arguments of device.EmbedGrad; the range is of slots.
type EmbedGrad struct {
	Rows, DX, Order, Starts unsafe.Pointer
	Cols                    int
	LdRows, LdDX            int
	Seq                     int
}

// AdamW has the arguments of device.AdamW on flat elements, with constant factors computed beforehand in F32. Work
// may be nil.
type AdamW struct {
	Master, M, V, Grad, Work unsafe.Pointer

	GradScale   float32
	DecayStep   float32 // LR·Decay
	Beta1Rest   float32 // 1 − β1
	Beta2       float32
	Beta2Rest   float32 // 1 − β2
	Step        float32 // LR / Correction1
	Correction2 float32
	Eps         float32
}

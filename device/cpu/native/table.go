package native

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// Table returns those entries of package kernel that have native kernels, for the paths "avx2", "avx512",
// "avx512-bf16" and "amx-bf16"; for any other path it is empty. The machine must have the instructions that the path
// names. All paths give the same bits, except for attention of BF16 on the paths avx512-bf16 and amx-bf16, which multiply pairs
// and tiles.
//
// Bits: Rope, Add, Cast, AdamW, SqNorm, ColumnSum, EmbedGrad and the columns' factors equal those of the plain Go
// path. The others differ from it in the last places, by the order of sums and by
// exp, and are within tolerances that the tests state. BF16 is rounded in integers, so no
// other entry depends on BF16 instructions, and nothing else flushes subnormals.
func Table(path string) kernel.Table {
	isa := AVX512
	switch path {
	case "avx2":
		isa = AVX2
	case "avx512", "avx512-bf16", "avx512-bf16-high", "amx-bf16", "amx-bf16-high":
	default:
		return kernel.Table{}
	}
	t := kernel.Table{
		Scratch: attentionScratch,
		SqNorm:  func(x unsafe.Pointer, n int) float64 { return sqNorm(x, n, isa) },
	}
	if isa != AVX2 {
		t.AdamWCoded = adamWCoded
	}
	codedTable(&t, isa)
	smallTable(&t, isa)
	for dt := range t.Add {
		v := variant{int64(dt), isa} // F32 is 0, BF16 is 1
		t.RMSNorm[dt] = func(a *kernel.RMSNorm, lo, hi int) { rmsNorm(a, lo, hi, v) }
		t.RMSNormGrad[dt] = func(a *kernel.RMSNormGrad, lo, hi int, partial unsafe.Pointer) {
			rmsNormGrad(a, lo, hi, partial, v)
		}
		t.LayerNorm[dt] = func(a *kernel.LayerNorm, lo, hi int) { layerNorm(a, lo, hi, v) }
		t.LayerNormGrad[dt] = func(a *kernel.LayerNormGrad, lo, hi int, partial unsafe.Pointer) {
			layerNormGrad(a, lo, hi, partial, v)
		}
		t.Activate[dt] = func(y, x unsafe.Pointer, n int, act device.Act) { activate(y, x, n, act, v) }
		t.ActivateGrad[dt] = func(dx, dy, x unsafe.Pointer, n int, act device.Act) { activateGrad(dx, dy, x, n, act, v) }
		t.Rope[dt] = func(a *kernel.Rope, lo, hi int) { ropeRows(a, lo, hi, v) }
		t.GLU[dt] = func(a *kernel.GLU, lo, hi int) { gluRows(a, lo, hi, v) }
		t.GLUGrad[dt] = func(a *kernel.GLUGrad, lo, hi int) { gluGradRows(a, lo, hi, v) }
		t.Add[dt] = func(dst, a, b unsafe.Pointer, n int) { addRange(dst, a, b, n, v) }
		t.Scale[dt] = func(dst, a, b unsafe.Pointer, n int, factor float32) { scaleRange(dst, a, b, n, factor, v) }
		t.Cast[dt] = func(dst, src unsafe.Pointer, n int) { castRange(dst, src, n, v) }
		t.CrossEntropy[dt] = func(a *kernel.CrossEntropy, lo, hi int) { crossEntropy(a, lo, hi, v) }
		t.ColumnSum[dt] = func(a *kernel.ColumnSum, lo, hi int) { columnSum(a, lo, hi, v) }
		t.ScaleColumns[dt] = func(a *kernel.ScaleColumns, lo, hi int) { scaleColumns(a, lo, hi, v) }
		t.ScaleColumnsGrad[dt] = func(a *kernel.ScaleColumnsGrad, lo, hi int) { scaleColumnsGrad(a, lo, hi, v) }
		t.EmbedGrad[dt] = func(a *kernel.EmbedGrad, lo, hi int, _ unsafe.Pointer) { embedGrad(a, lo, hi, v) }
		t.AdamW[dt] = func(a *kernel.AdamW, lo, hi int) { adamW(a, lo, hi, v) }

		tiles := v
		if path == "avx512-bf16" && device.DType(dt) == device.BF16 {
			tiles.isa = Pairs
		}
		t.Attention[dt] = func(a *kernel.Attention, tile kernel.Tile, scratch unsafe.Pointer) {
			attention(a, tile, scratch, tiles)
		}
		t.AttentionDelta[dt] = func(a *kernel.AttentionGrad, lo, hi int) { attentionDelta(a, lo, hi, tiles) }
		t.AttentionGrad[dt] = func(a *kernel.AttentionGrad, p kernel.Pair, scratch unsafe.Pointer) {
			attentionGrad(a, p, scratch, tiles)
		}
		t.AttentionRow[dt] = func(a *kernel.Attention, tile kernel.Tile, scratch unsafe.Pointer) {
			attentionRow(a, tile, scratch, tiles, path == "amx-bf16" && v.bf16 == 1)
		}
	}
	if path == "amx-bf16" {
		t.Attention[device.BF16], t.AttentionDelta[device.BF16], t.AttentionGrad[device.BF16] = attentionTiles, attentionDeltaTiles, attentionGradTiles
	}
	return t
}

// variant is the form of an entry: the element type, 1 for BF16, and the instruction set.
type variant struct {
	bf16 int64
	isa  ISA
}

// callElements limits the elements of one assembly call, because Go cannot preempt it: a call takes about 0.1 ms if
// it computes exp, else less.
const callElements = 1 << 17

// rowsPerCall is how many rows with the given number of columns a call may compute.
func rowsPerCall(cols int) int { return max(1, callElements/max(1, cols)) }

func elementAt(p unsafe.Pointer, i int, v variant) unsafe.Pointer {
	return unsafe.Add(p, i*(4-2*int(v.bf16)))
}

func rmsNorm(a *kernel.RMSNorm, lo, hi int, v variant) {
	for step := rowsPerCall(a.Cols); lo < hi; lo += step {
		RmsNorm(&RmsNormArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func rmsNormGrad(a *kernel.RMSNormGrad, lo, hi int, partial unsafe.Pointer, v variant) {
	clear(unsafe.Slice((*float32)(partial), a.Cols))
	for step := rowsPerCall(a.Cols); lo < hi; lo += step {
		RmsNormGrad(&RmsNormGradArgs{
			Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Partial: partial, Bf16: v.bf16,
		}, v.isa)
	}
}

func layerNorm(a *kernel.LayerNorm, lo, hi int, v variant) {
	for step := rowsPerCall(a.Cols); lo < hi; lo += step {
		LayerNorm(&LayerNormArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func layerNormGrad(a *kernel.LayerNormGrad, lo, hi int, partial unsafe.Pointer, v variant) {
	clear(unsafe.Slice((*float32)(partial), 2*a.Cols))
	for step := rowsPerCall(a.Cols); lo < hi; lo += step {
		LayerNormGrad(&LayerNormGradArgs{
			Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Partial: partial, Bf16: v.bf16,
		}, v.isa)
	}
}

// plain panics if the kernels do not have the activation.
func plain(act device.Act) {
	if act < device.GELU || act > device.ReLU2 {
		panic("native: unknown activation function")
	}
}

func activate(y, x unsafe.Pointer, n int, act device.Act, v variant) {
	plain(act)
	for lo := 0; lo < n; lo += callElements {
		Activate(&ActivateArgs{X: elementAt(x, lo, v), Y: elementAt(y, lo, v),
			N: int64(min(n-lo, callElements)), Act: int64(act), Bf16: v.bf16}, v.isa)
	}
}

func activateGrad(dx, dy, x unsafe.Pointer, n int, act device.Act, v variant) {
	plain(act)
	for lo := 0; lo < n; lo += callElements {
		ActivateGrad(&ActivateGradArgs{X: elementAt(x, lo, v), Dy: elementAt(dy, lo, v), Dx: elementAt(dx, lo, v),
			N: int64(min(n-lo, callElements)), Act: int64(act), Bf16: v.bf16}, v.isa)
	}
}

func ropeRows(a *kernel.Rope, lo, hi int, v variant) {
	for step := rowsPerCall((a.Heads + a.KVHeads) * a.HeadDim); lo < hi; lo += step {
		Rope(&RopeArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func gluRows(a *kernel.GLU, lo, hi int, v variant) {
	for step := rowsPerCall(a.F); lo < hi; lo += step {
		GLU(&GLUArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func gluGradRows(a *kernel.GLUGrad, lo, hi int, v variant) {
	for step := rowsPerCall(a.F); lo < hi; lo += step {
		GLUGrad(&GLUGradArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func addRange(dst, a, b unsafe.Pointer, n int, v variant) {
	for lo := 0; lo < n; lo += callElements {
		Add(&AddArgs{
			Dst: elementAt(dst, lo, v), A: elementAt(a, lo, v), B: elementAt(b, lo, v),
			N: int64(min(n-lo, callElements)), Bf16: v.bf16,
		}, v.isa)
	}
}

func scaleRange(dst, a, b unsafe.Pointer, n int, factor float32, v variant) {
	for lo := 0; lo < n; lo += callElements {
		s := ScaleArgs{Dst: elementAt(dst, lo, v), A: elementAt(a, lo, v), N: int64(min(n-lo, callElements)), Bf16: v.bf16, Factor: factor}
		if b != nil {
			s.B = elementAt(b, lo, v)
		}
		Scale(&s, v.isa)
	}
}

func castRange(dst, src unsafe.Pointer, n int, v variant) {
	for lo := 0; lo < n; lo += callElements {
		Cast(&CastArgs{
			Dst: elementAt(dst, lo, variant{1 - v.bf16, v.isa}), Src: elementAt(src, lo, v),
			N: int64(min(n-lo, callElements)), Bf16: v.bf16,
		}, v.isa)
	}
}

// crossEntropy gives a call several rows, because a row fetches the next one. 8 rows of 49,152 take 0.25 ms.
func crossEntropy(a *kernel.CrossEntropy, lo, hi int, v variant) {
	for step := rowsPerCall(a.Vocab / 4); lo < hi; lo += step {
		CrossEntropy(&CrossEntropyArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func scaleColumns(a *kernel.ScaleColumns, lo, hi int, v variant) {
	for step := rowsPerCall(a.Columns); lo < hi; lo += step {
		ScaleColumns(&ScaleColumnsArgs{Y: elementAt(a.Y, lo*a.LdY, v), X: elementAt(a.X, lo*a.LdX, v), Scale: a.Scale, Bias: a.Bias, LDY: int64(a.LdY),
			LDX: int64(a.LdX), Rows: int64(min(hi-lo, step)), Cols: int64(a.Columns), Bf16: v.bf16, BiasBf16: int64(a.BiasBF16)}, v.isa)
	}
}

// scaleColumnsGrad adds up whole blocks, a few columns at a time.
func scaleColumnsGrad(a *kernel.ScaleColumnsGrad, lo, hi int, v variant) {
	const step = callElements / device.BlockRows
	for seq := 0; seq < a.Rows; seq += a.Seq {
		for r := seq; r < seq+a.Seq; r += device.BlockRows {
			for c := lo; c < hi; c += step {
				ScaleColumnsGrad(&ScaleColumnsGradArgs{
					Dx: elementAt(a.DX, r*a.LdDX+c, v), Dy: elementAt(a.DY, r*a.LdDY+c, v), X: elementAt(a.X, r*a.LdX+c, v),
					Scale: unsafe.Add(a.Scale, c*4), Unit: unsafe.Add(a.Unit, c*4), Change: unsafe.Add(a.Change, c*4),
					LDDx: int64(a.LdDX), LDDy: int64(a.LdDY), LDX: int64(a.LdX), Rows: int64(min(device.BlockRows, seq+a.Seq-r)),
					Cols: int64(min(hi-c, step)), Bf16: v.bf16,
				}, v.isa)
			}
		}
	}
}

// columnSum adds up whole blocks, a few columns at a time.
func columnSum(a *kernel.ColumnSum, lo, hi int, v variant) {
	const step = callElements / device.BlockRows
	for seq := 0; seq < a.Rows; seq += a.Seq {
		for r := seq; r < seq+a.Seq; r += device.BlockRows {
			for c := lo; c < hi; c += step {
				SumRows(&SumRowsArgs{
					Dst: a.DB, Src: elementAt(a.DY, r*a.LdDY, v), LD: int64(a.LdDY),
					N: int64(min(device.BlockRows, seq+a.Seq-r)), From: int64(c), To: int64(min(hi, c+step)), Bf16: v.bf16,
				}, v.isa)
			}
		}
	}
}

func embedGrad(a *kernel.EmbedGrad, lo, hi int, v variant) {
	starts := unsafe.Slice((*int32)(a.Starts), hi+1)
	order := unsafe.Slice((*int32)(a.Order), starts[hi])
	for slot := lo; slot < hi; slot++ {
		tokens := order[starts[slot]:starts[slot+1]]
		for len(tokens) > 0 {
			n := sameBlock(tokens, a.Seq)
			SumRows(&SumRowsArgs{
				Dst: unsafe.Add(a.Rows, 4*slot*a.LdRows), Src: a.DX, Order: unsafe.Pointer(&tokens[0]),
				LD: int64(a.LdDX), N: int64(n), To: int64(a.Cols), Bf16: v.bf16,
			}, v.isa)
			tokens = tokens[n:]
		}
	}
}

// sameBlock counts the tokens at the beginning of a list that lie in the same block as the first one.
func sameBlock(tokens []int32, seq int) int {
	first := int(tokens[0])
	start := first - first%seq
	start += (first - start) / device.BlockRows * device.BlockRows
	end := min(start+device.BlockRows, first-first%seq+seq)
	n := 1
	for n < len(tokens) && int(tokens[n]) < end {
		n++
	}
	return n
}

func adamW(a *kernel.AdamW, lo, hi int, v variant) {
	for ; lo < hi; lo += callElements {
		Adamw(&AdamwArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+callElements)), Bf16: v.bf16}, v.isa)
	}
}

func sqNorm(x unsafe.Pointer, n int, isa ISA) float64 {
	var out float64
	SqNorm(&SqNormArgs{X: x, N: int64(n), Out: unsafe.Pointer(&out)}, isa)
	return out
}

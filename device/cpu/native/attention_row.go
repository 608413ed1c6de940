package native

import (
	"math"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/internal/invariant"
)

// firstSeen is the first key that a single row sees.
func firstSeen(t kernel.Tile, window int) int {
	if window == 0 {
		return 0
	}
	return max(0, t.Hi-window)
}

// attentionRow is the entry AttentionRow; with tiles it multiplies on AMX.
func attentionRow(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer, v variant, tiles bool) {
	if invariant.Enabled && (t.Hi != t.Lo+1 || t.Heads < 1 || t.Heads > kernel.RowHeadsMax || len(a.Pages) < device.PagesOf(t.Hi)) {
		invariant.Check(false, "attention row %+v in %d pages", t, len(a.Pages))
	}
	step, start := keysPerCall(a.HeadDim, 1), firstSeen(t, a.Window)
	for k := start &^ (kernel.TileRows - 1); k < t.Hi; k += step {
		x := AttentionRowArgs{
			Args: unsafe.Pointer(a), Scratch: scratch, Pages: unsafe.Pointer(&a.Pages[0]), Query: int64(t.Lo), Head: int64(t.Head), Heads: int64(t.Heads),
			From: int64(max(k, start)), To: int64(min(k+step, t.Hi)), Begin: flag(k <= start), End: flag(k+step >= t.Hi), Bf16: v.bf16,
		}
		if !tiles {
			AttentionRow(&x, v.isa)
			continue
		}
		AttentionRowAMX(&AttentionRowAMXArgs{
			Args: x.Args, Scratch: scratch, Pages: x.Pages, Query: x.Query, Head: x.Head, Heads: x.Heads, From: x.From, To: x.To, Begin: x.Begin, End: x.End,
		})
	}
}

// The kernel AttentionDecode takes decodeKeys keys at a time. In scratch memory their scores come first, then the largest
// score and the sum of weights, then the sums of values.
const (
	decodeKeys    = 1024
	decodeState   = 4 * decodeKeys
	decodeRows    = decodeState + 4*(16+kernel.HeadDimMax)
	decodeScratch = decodeRows + 2*4*decodeKeys*kernel.HeadDimMax
)

// WithEarlierDecode returns a path's table with the AttentionRow of earlier revisions, which adds in another order than
// Attention does.
func WithEarlierDecode(path string) kernel.Table {
	t, isa := Table(path), AVX512
	if path == "avx2" {
		isa = AVX2
	}
	t.Scratch = max(t.Scratch, decodeScratch)
	for dt := range t.AttentionRow {
		t.AttentionRow[dt] = func(a *kernel.Attention, tile kernel.Tile, scratch unsafe.Pointer) {
			for head := tile.Head; head < tile.Head+tile.Heads; head++ {
				earlierDecode(a, tile, head, scratch, variant{int64(dt), isa})
			}
		}
	}
	return t
}

// earlierDecode computes one head. The kernel knows no pages, so the keys and values of each call are copied together.
func earlierDecode(a *kernel.Attention, t kernel.Tile, head int, scratch unsafe.Pointer, v variant) {
	size := 4 - 2*int(v.bf16)
	row, start := a.HeadDim*size, firstSeen(t, a.Window)
	one := kernel.AttentionDecode{O: elementAt(a.O, t.Lo*a.LdO+head*a.HeadDim, v), Q: elementAt(a.Q, t.Lo*a.LdQ+head*a.HeadDim, v),
		Keys: unsafe.Add(scratch, decodeRows), Values: unsafe.Add(scratch, decodeRows+decodeKeys*row),
		LdK: a.HeadDim, LdV: a.HeadDim, Heads: 1, KVHeads: 1, HeadDim: a.HeadDim, Scale: a.Scale, Cap: a.Cap}
	keys, values := unsafe.Slice((*byte)(one.Keys), decodeKeys*row), unsafe.Slice((*byte)(one.Values), decodeKeys*row)
	for from := start; from < t.Hi; from += decodeKeys {
		to := min(from+decodeKeys, t.Hi)
		for k := from; k < to; {
			n := min(to-k, kernel.TileRows-k%kernel.TileRows)
			key, value := a.Cached(k, head*a.KVHeads/a.Heads, size)
			copy(keys[(k-from)*row:], unsafe.Slice((*byte)(key), n*row))
			copy(values[(k-from)*row:], unsafe.Slice((*byte)(value), n*row))
			k += n
		}
		AttentionDecode(&AttentionDecodeArgs{
			Args: unsafe.Pointer(&one), Scratch: scratch, To: int64(to - from), Begin: flag(from == start), End: flag(to == t.Hi), Bf16: v.bf16,
		}, v.isa)
	}
	state := (*[2]float32)(unsafe.Add(scratch, decodeState))
	*(*float32)(unsafe.Add(a.LSE, 4*(head*a.LdLSE+t.Lo))) = state[0] + float32(math.Log(float64(state[1])))
}

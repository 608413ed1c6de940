package native

import (
	"unsafe"

	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/internal/invariant"
)

// tileGap is GAP of src/window.h: the number of elements between the arrays in scratch memory.
const tileGap = 80

// attentionScratch is enough for the pass that needs most, AttentionGrad: two arrays [64, D], five more for each key
// tile that the worker keeps, and two arrays [64, 64], all F32. The forward needs 2 + 2·4 arrays [64, D].
const attentionScratch = 4 * ((2+5*kernel.KeySlotsMax/2)*(kernel.TileRows*kernel.HeadDimMax) + (2+5*kernel.KeySlotsMax)*tileGap +
	2*(kernel.TileRows*kernel.TileRows+tileGap) + 1024)

// keysPerCall limits the keys of one assembly call with n tiles of queries. A pair of tiles takes 64×64 scores with
// two products of headDim each, and a call about 0.4 ms.
func keysPerCall(headDim, n int) int {
	const budget = 2560 // tiles times head dimension
	return kernel.TileRows * max(1, budget/(headDim*n))
}

// keyStep is keysPerCall, or a page if the keys are in pages.
func keyStep(a *kernel.Attention, n int) int {
	if a.Pages != nil {
		return kernel.TileRows
	}
	return keysPerCall(a.HeadDim, n)
}

// checkTile states what the kernels assume. (Arguments of Check are only made on failure, because they would be
// allocated.)
func checkTile(t kernel.Tile, heads, kvHeads, headDim int) {
	if !invariant.Enabled {
		return
	}
	ordered := 0 <= t.Doc && t.Doc <= t.Lo && t.Lo < t.Hi && t.Hi <= t.End
	placed := (t.Lo-t.Doc)%kernel.TileRows == 0 && (t.Hi == t.End || (t.Hi-t.Lo)%kernel.TileRows == 0)
	few := 0 < t.Heads && t.Heads*((t.Hi-t.Lo+kernel.TileRows-1)/kernel.TileRows) <= kernel.TilesMax
	one := 0 <= t.Head && t.Head+t.Heads <= heads && t.Head*kvHeads/heads == (t.Head+t.Heads-1)*kvHeads/heads
	if !(ordered && placed && few && one && 0 < headDim && headDim <= kernel.HeadDimMax) {
		invariant.Check(false, "attention tile %+v of %d heads of %d", t, heads, headDim)
	}
}

func checkPair(p kernel.Pair, heads, kvHeads, headDim int) {
	if !invariant.Enabled {
		return
	}
	keys, queries := p.KeyHi-p.KeyLo, p.QueryHi-p.QueryLo
	sized := 0 < keys && keys <= kernel.TileRows && 0 < queries && queries <= kernel.TileRows
	placed := p.KeyLo <= p.QueryLo && (p.QueryLo-p.KeyLo)%kernel.TileRows == 0 && (p.KeyLo == p.QueryLo || keys == kernel.TileRows)
	heard := 0 <= p.Head && p.Head < heads && p.Head*kvHeads/heads == p.KVHead && 0 <= p.Slot && p.Slot < kernel.KeySlots(headDim)
	if !(sized && placed && heard && 0 < headDim && headDim <= kernel.HeadDimMax) {
		invariant.Check(false, "attention pair %+v of %d heads of %d", p, heads, headDim)
	}
}

// firstKey is the row at which the key tiles begin that the queries from t.Lo on see.
func firstKey(t kernel.Tile, window int) int {
	if window == 0 || t.Lo-window+1 <= t.Doc {
		return t.Doc
	}
	seen := t.Lo - window + 1 - t.Doc
	return t.Doc + seen - seen%kernel.TileRows
}

func attention(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer, v variant) {
	checkTile(t, a.Heads, a.KVHeads, a.HeadDim)
	tiles := t.Heads * ((t.Hi - t.Lo + kernel.TileRows - 1) / kernel.TileRows)
	step, start := keyStep(a, tiles), firstKey(t, a.Window)
	for k := start; k < t.Hi; k += step {
		own := a.KeysAt(k, t.Head*a.KVHeads/a.Heads, 4-2*int(v.bf16))
		AttentionTile(&AttentionTileArgs{
			Args: unsafe.Pointer(&own), Scratch: scratch, Query: int64(t.Lo), Rows: int64(t.Hi - t.Lo), Head: int64(t.Head),
			Heads: int64(t.Heads), From: int64(k), To: int64(min(k+step, t.Hi)),
			Begin: flag(k == start), End: flag(k+step >= t.Hi), Bf16: v.bf16,
		}, v.isa)
	}
}

func attentionDelta(a *kernel.AttentionGrad, lo, hi int, v variant) {
	for step := rowsPerCall(a.Heads * a.HeadDim); lo < hi; lo += step {
		AttentionDelta(&AttentionDeltaArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step)), Bf16: v.bf16}, v.isa)
	}
}

func attentionGrad(a *kernel.AttentionGrad, p kernel.Pair, scratch unsafe.Pointer, v variant) {
	checkPair(p, a.Heads, a.KVHeads, a.HeadDim)
	AttentionTileGrad(&AttentionTileGradArgs{
		Args: unsafe.Pointer(a), Scratch: scratch, Key: int64(p.KeyLo), Keys: int64(p.KeyHi - p.KeyLo), KvHead: int64(p.KVHead),
		Slot: int64(p.Slot), Query: int64(p.QueryLo), Queries: int64(p.QueryHi - p.QueryLo), Head: int64(p.Head),
		Load: flag(p.NewQueries), Begin: flag(p.FirstOfKeys), End: flag(p.LastOfKeys),
		First: flag(p.FirstOfQueries), Last: flag(p.LastOfQueries), Bf16: v.bf16,
	}, v.isa)
}

// These are the entries of BF16 on AMX tiles.

func attentionTiles(a *kernel.Attention, t kernel.Tile, scratch unsafe.Pointer) {
	checkTile(t, a.Heads, a.KVHeads, a.HeadDim)
	tiles := t.Heads * ((t.Hi - t.Lo + kernel.TileRows - 1) / kernel.TileRows)
	step, start := keyStep(a, tiles), firstKey(t, a.Window)
	for k := start; k < t.Hi; k += step {
		own := a.KeysAt(k, t.Head*a.KVHeads/a.Heads, 2)
		AttentionAMX(&AttentionAMXArgs{
			Args: unsafe.Pointer(&own), Scratch: scratch, Query: int64(t.Lo), Rows: int64(t.Hi - t.Lo), Head: int64(t.Head),
			Heads: int64(t.Heads), From: int64(k), To: int64(min(k+step, t.Hi)), Begin: flag(k == start), End: flag(k+step >= t.Hi),
		})
	}
}

func attentionDeltaTiles(a *kernel.AttentionGrad, lo, hi int) {
	for step := max(16, rowsPerCall(a.Heads*a.HeadDim)&^15); lo < hi; lo += step {
		AttentionAMXDelta(&AttentionAMXDeltaArgs{Args: unsafe.Pointer(a), Lo: int64(lo), Hi: int64(min(hi, lo+step))})
	}
}

func attentionGradTiles(a *kernel.AttentionGrad, p kernel.Pair, scratch unsafe.Pointer) {
	checkPair(p, a.Heads, a.KVHeads, a.HeadDim)
	AttentionAMXGrad(&AttentionAMXGradArgs{
		Args: unsafe.Pointer(a), Scratch: scratch, Key: int64(p.KeyLo), Keys: int64(p.KeyHi - p.KeyLo), KvHead: int64(p.KVHead),
		Slot: int64(p.Slot), Query: int64(p.QueryLo), Queries: int64(p.QueryHi - p.QueryLo), Head: int64(p.Head),
		Load: flag(p.NewQueries), Begin: flag(p.FirstOfKeys), End: flag(p.LastOfKeys),
		First: flag(p.FirstOfQueries), Last: flag(p.LastOfQueries),
	})
}

func flag(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

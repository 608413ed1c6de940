package gemm

import "github.com/skein-ml/skein/device"

// geometry is the shape that an engine's kernels need, and the sizes that fit into the caches.
type geometry struct {
	mr      int  // rows in a panel of the left operand
	kUnit   int  // k is padded to a multiple of this
	kStep   int  // slices are multiples of this, except the last one
	kSlice  int  // length of the largest slice, of which 32 columns stay in L1
	kWhole  int  // a left operand of at most so many terms is packed at once
	kChunk  int  // else so many are, since sums of all panels need room in L2 too
	rowsMax int  // rows of a piece
	leftMax int  // elements of the left operand that are packed at once, so that they stay in L2
	across  bool // gradients are computed by across

	// streams: the left operand alone has to stay in L2. The kernel fetches each slice of the right one during the slice before, from a
	// packed form or from a weight's rows alike, and sums from wherever they are.
	streams bool
}

// forRows is the geometry of a product with m rows: the fewer they are, the more of their terms fit into the cache.
func (g geometry) forRows(m int) geometry {
	if g.streams {
		g.kWhole = min(g.kWhole, max(g.kSlice, g.leftMax/min(roundUp(m, g.mr), g.rowsMax)))
		g.kChunk = g.kWhole
	}
	return g
}

// panelsMax is the largest number of panels in a piece if k takes several chunks, so that their sums stay in L2.
const panelsMax = 24

func roundUp(n, unit int) int { return (n + unit - 1) / unit * unit }

func panels(n int) int { return (n + 31) / 32 }

// slices cuts a sum of k terms into slices of equal length, the last one shorter. The engine either sums every slice
// from zero, or continues the sum of the slice before. So this function is a part of what decides the bits.
func (g geometry) slices(k int) (length int) {
	n := (k + g.kSlice - 1) / g.kSlice
	return roundUp((k+n-1)/n, g.kStep)
}

// cut says how an output [m, n] is cut into pieces. It changes no bit.
type cut struct {
	g           geometry
	m, n        int
	groupRows   int // rows in a piece, a multiple of mr except in the last piece
	groups      int
	blockPanels int // panels in a piece
	blocks      int
	lanes       int // not 0: there is one group, whose blocks are in so many lanes, see setFew

	leftBytes, rightBytes, sumBytes int // scratch of one worker; the right operand's is a slice of a panel, and half of one
}

// newCut makes several times as many pieces as there are workers, because a core may be busy with something else. It
// cuts rows into as many groups as fit into the cache, or as there are workers: every worker packs the left operand of
// its group. If that is done chunk by chunk, every piece packs it again, so pieces are larger.
func newCut(e engine, m, n, k, workers int) cut {
	g := e.geometry().forRows(m)
	length, terms, rows := g.chunk(k)
	c := cut{g: g, m: m, n: n, groups: (m + rows - 1) / rows, blocks: 1}
	for c.groups < workers && m/(c.groups+1) >= 96 {
		c.groups++
	}
	if terms < k {
		c.blocks = (panels(n) + panelsMax - 1) / panelsMax
		for workers > 1 && c.groups*c.blocks < 2*workers && panels(n)/(c.blocks+1) >= 8 {
			c.blocks++
		}
	} else if workers > 1 {
		c.blocks = min(c.blocksFor(workers), (panels(n)+3)/4)
		if g.streams {
			c.blocks = min(c.blocksFor(workers), panels(n))
		}
	}
	return c.sized(e, k, length, terms)
}

// blocksFor is into how many pieces a group is cut whose left operand is packed once. A worker that runs out of pieces waits for half
// of one; streaming engines lose nothing by small ones.
func (c cut) blocksFor(workers int) int {
	each := 4
	if c.g.streams {
		each = 24
	}
	return (each*workers + c.groups - 1) / c.groups
}

// newCutOfRows cuts an output whose right operand is packed panel by panel: each panel meets as many rows as fit into the
// cache, so workers share columns.
func newCutOfRows(e engine, m, n, k, workers int) cut {
	g := e.geometry().forRows(m)
	length, terms, rows := g.chunk(k)
	if terms < k {
		return newCut(e, m, n, k, workers)
	}
	c := cut{g: g, m: m, n: n, groups: (m + rows - 1) / rows, blocks: 1}
	if workers > 1 {
		c.blocks = min(c.blocksFor(workers), panels(n))
	}
	return c.sized(e, k, length, terms)
}

// newCutAcross cuts an output whose rows are written from end to end, 32 at a time: the right operand of a piece stays in L2.
func newCutAcross(e engine, m, n, k, workers int) cut {
	length, terms, _ := e.geometry().chunk(k)
	wide := min(panelsMax, max(1, 768<<10/(roundUp(k, 32)*32*e.wideSize())))
	c := cut{g: e.geometry(), m: m, n: n, groups: (m + 255) / 256, blocks: (panels(n) + wide - 1) / wide}
	for workers > 1 && c.groups*c.blocks < 4*workers && m/(c.groups+1) >= 64 {
		c.groups++
	}
	return c.sized(e, k, length, terms)
}

// sized computes the sizes that follow from the number of groups and blocks.
func (c cut) sized(e engine, k, length, terms int) cut {
	mr := e.geometry().mr
	c.groupRows = roundUp((c.m+c.groups-1)/c.groups, mr)
	c.groups = (c.m + c.groupRows - 1) / c.groupRows
	c.blockPanels = (panels(c.n) + c.blocks - 1) / c.blocks
	c.blocks = (panels(c.n) + c.blockPanels - 1) / c.blockPanels

	c.leftBytes = roundUp(c.groupRows*terms*e.leftSize(), 64)
	c.rightBytes = length * (32 + 16) * 4
	c.sumBytes = max(c.groupRows, 32*panelsMax) * 32 * 4
	if terms < k {
		c.sumBytes = c.groupRows * c.blockPanels * 32 * 4
		if c.g.streams { // a shorter block of a gradient may fit at once
			c.leftBytes = roundUp(c.groupRows*min(c.g.kWhole, roundUp(k, length))*e.leftSize(), 64)
		}
	}
	return c
}

// chunk returns the length of a slice, and how many terms and rows of the left operand are packed at once.
func (g geometry) chunk(k int) (length, terms, rows int) {
	length = roundUp(g.slices(k), g.kUnit)
	terms = roundUp(k, length)
	if terms > g.kWhole {
		terms = g.kChunk / length * length
	}
	return length, terms, min(g.rowsMax, g.leftMax/terms/g.mr*g.mr)
}

func (c cut) pieces() int { return c.groups * c.blocks }

// workerBytes is the scratch memory of one worker. The 4096 bytes at its end keep the workers' pages apart.
func (c cut) workerBytes() int { return c.leftBytes + c.rightBytes + c.sumBytes + 4096 }

func (c cut) bytes(workers int) int64 {
	return int64(c.workerBytes()) * int64(workers)
}

// scratchBound is enough scratch memory for every product of at most m rows, n columns and k terms. It never falls
// when a size grows. The sizes of newCut do: fewer rows may be cut into taller groups, and fewer terms into longer
// slices. It is the same whatever the caches, so a plan holds on every machine of a path.
func scratchBound(e engine, m, n, k, workers int) int64 {
	g := e.geometry()
	if g.streams {
		g = streaming(l2Max)
	}
	c := cut{groupRows: min(roundUp(m, g.mr), roundUp(g.rowsMax, g.mr))}
	length := min(roundUp(k, max(g.kUnit, g.kStep)), roundUp(g.kSlice, g.kUnit))
	c.leftBytes = roundUp(min(c.groupRows*min(roundUp(k, length), g.kWhole), g.leftMax)*e.leftSize(), 64)
	c.rightBytes = length * (32 + 16) * 4
	c.sumBytes = max(c.groupRows, 32*panelsMax) * 32 * 4
	if k > g.kWhole-length || g.streams && k > g.kSlice { // shorter sums fit into one chunk, whatever their slices
		c.sumBytes = max(c.sumBytes, c.groupRows*min(panels(n), panelsMax)*32*4)
	}
	return c.bytes(workers)
}

// blockEnd is the end of the block that begins at row first, in sequences of seq rows.
func blockEnd(first, seq int) int {
	return min(first+device.BlockRows, (first/seq+1)*seq)
}

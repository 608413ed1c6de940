package cpu

import (
	"slices"
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// The convolution works on tiles of up to convRows rows of one document and convCols channels.
const (
	convRows = 32
	convCols = 128
)

// convTiles is the scratch of the convolution for the channels from col on. With h = Taps−1:
type convTiles struct {
	col, width int
	w          small // [Taps+1, width] a row for each tap, then the bias
	in         small // [h + rows + h, width] the input, from h rows before the tile on
	y, dy      small // [rows + h, width] the result and its gradient, both before an activation
	slope      small
	sums       small // like w: the gradient of one block
}

func newConvTiles(c *carver, m device.MixerShape) convTiles {
	rows := convRows + m.Taps - 1
	return convTiles{w: c.padded(m.Taps+1, convCols), sums: c.padded(m.Taps+1, convCols), in: c.padded(rows+m.Taps-1, convCols),
		y: c.padded(rows, convCols), dy: c.padded(rows, convCols), slope: c.padded(rows, convCols)}
}

// convTiles returns the scratch for a strip of channels, with their weights in it.
func (m *mixer) convTiles(scratch *carver, strip int) convTiles {
	t := newConvTiles(scratch, m.MixerShape)
	t.col = strip * convCols
	t.width = min(convCols, m.cols.Channels-t.col)
	for _, s := range [...]*small{&t.w, &t.in, &t.y, &t.dy, &t.slope, &t.sums} {
		s.Cols = int32(t.width)
	}
	weights := t.y.Shaped(t.width, m.Taps)
	m.assign(weights.Shaped(1, t.width*m.Taps), kernel.SmallOf(m.w.conv, 0, t.col*m.Taps, 1, t.width*m.Taps))
	m.SmallTranspose(t.w.RowRange(0, m.Taps), weights)
	if bias := t.w.RowRange(m.Taps, m.Taps+1); m.w.convBias.P != nil {
		m.assign(bias, t.of(m.w.convBias, 0, 0, 1))
	} else {
		clearSmall(bias)
	}
	return t
}

// of views rows [lo, hi) of the strip in a matrix whose channels begin at column first.
func (t *convTiles) of(m kernel.Matrix, first, lo, hi int) small {
	return kernel.SmallOf(m, lo, first+t.col, hi-lo, t.width)
}

// weight is row j of w, for every row of a tile.
func (t *convTiles) weight(j int) small { return t.w.RowRange(j, j+1).Repeated() }

// document returns the rows of the document that has a row.
func (m *mixer) document(row int) (first, end int) {
	i, _ := slices.BinarySearch(m.docs, int32(row+1))
	return int(m.docs[i-1]), int(m.docs[i])
}

// history is the strip of the convolution's last inputs in the state.
func (m *mixer) history(t *convTiles) small {
	all := small{P: unsafe.Add(m.state, m.MatrixElems()*4)}.Shaped(m.Taps-1, m.cols.Channels)
	return all.Part(0, t.col, m.Taps-1, t.width)
}

// convolveTile fills t.in for rows [lo, hi) of the document that begins at row first, and returns their convolution.
func (m *mixer) convolveTile(t *convTiles, first, lo, hi int) small {
	h, n := m.Taps-1, hi-lo
	from := max(first, lo-h)
	before := from - (lo - h) // rows that lie before the document
	if m.state != nil && before > 0 {
		m.assign(t.in.RowRange(0, before), m.history(t).RowRange(h-before, h))
	} else {
		clearSmall(t.in.RowRange(0, before))
	}
	var factor small
	if m.Kind == device.ShortConv {
		factor = t.of(m.in, 2*m.cols.Channels, from, hi)
	}
	m.times(t.in.RowRange(before, h+n), t.of(m.in, m.cols.Conv, from, hi), factor)
	y, sum := t.y.RowRange(0, n), t.weight(m.Taps)
	for j := range m.Taps {
		m.SmallMulAdd(y, t.in.RowRange(j, j+n), t.weight(j), sum)
		sum = y
	}
	return y
}

// convPieceRows is the number of rows in a piece of the forward. A state is read and written by one piece.
func (m *mixer) convPieceRows() int {
	if m.state != nil {
		return m.rows
	}
	return device.BlockRows
}

func (m *mixer) convPieces() int {
	return pieces(m.rows, m.convPieceRows()) * pieces(m.cols.Channels, convCols)
}

// convolve computes x, or the output of a ShortConv, for some rows of a strip of channels.
func (m *mixer) convolve(piece int, scratch carver) {
	strips, step := pieces(m.cols.Channels, convCols), m.convPieceRows()
	t := m.convTiles(&scratch, piece%strips)
	for lo, last := piece/strips*step, min((piece/strips+1)*step, m.rows); lo < last; {
		first, end := m.document(lo)
		hi := min(lo+convRows, end, last)
		y := m.convolveTile(&t, first, lo, hi)
		if m.Kind == device.ShortConv {
			m.times(t.of(m.out, 0, lo, hi), y, t.of(m.in, m.cols.Gate, lo, hi))
		} else {
			m.SmallGate(t.of(m.x, 0, lo, hi), small{}, y, true)
		}
		if m.state != nil && hi == m.rows && m.Taps > 1 {
			m.assign(m.history(&t), t.in.RowRange(hi-lo, hi-lo+m.Taps-1))
		}
		lo = hi
	}
}

// convolveGrad is the backward of the convolution for all rows of a strip of channels.
func (m *mixer) convolveGrad(strip int, scratch carver) {
	t := m.convTiles(&scratch, strip)
	for lo := 0; lo < m.rows; {
		clearSmall(t.sums)
		for block := blockEnd(lo, m.seq); lo < block; {
			first, end := m.document(lo)
			hi := min(lo+convRows, end, block)
			m.convolveTileGrad(&t, first, lo, hi, min(hi+m.Taps-1, end))
			lo = hi
		}
		if g := m.grads.conv; g.P != nil {
			sums := t.y.Shaped(t.width, m.Taps)
			m.SmallTranspose(sums, t.sums.RowRange(0, m.Taps))
			m.plus(kernel.SmallOf(g, 0, t.col*m.Taps, 1, t.width*m.Taps), sums.Shaped(1, t.width*m.Taps))
		}
		if g := m.grads.convBias; g.P != nil {
			m.plus(t.of(g, 0, 0, 1), t.sums.RowRange(m.Taps, m.Taps+1))
		}
	}
}

// convolveTileGrad computes the gradients at the inputs in rows [lo, hi), which the rows up to reach have read.
func (m *mixer) convolveTileGrad(t *convTiles, first, lo, hi, reach int) {
	h, n := m.Taps-1, hi-lo
	y, dy := m.convolveTile(t, first, lo, reach), t.dy.RowRange(0, reach-lo)
	if m.Kind == device.ShortConv {
		m.times(dy, t.of(m.dOut, 0, lo, reach), t.of(m.in, m.cols.Gate, lo, reach))
		m.times(t.of(m.dIn, m.cols.Gate, lo, hi), y, t.of(m.dOut, 0, lo, hi))
	} else {
		m.gatherGrads(t, dy, lo)
		m.SmallGate(y, t.slope, y, true)
		m.times(dy, dy, t.slope)
	}
	clearSmall(t.dy.RowRange(reach-lo, n+h))
	dy = dy.RowRange(0, n)
	if m.grads.conv.P != nil {
		for j := range m.Taps {
			m.sumRows(t.sums.RowRange(j, j+1), dy, t.in.RowRange(j, j+n))
		}
	}
	if m.grads.convBias.P != nil {
		m.sumRows(t.sums.RowRange(m.Taps, m.Taps+1), dy, small{})
	}
	dx, sum := t.y.RowRange(0, n), small{}
	for j := range m.Taps {
		m.SmallMulAdd(dx, t.dy.RowRange(h-j, h-j+n), t.weight(j), sum)
		sum = dx
	}
	if m.Kind != device.ShortConv {
		m.assign(t.of(m.dIn, m.cols.Conv, lo, hi), dx)
		return
	}
	second := 2 * m.cols.Channels
	m.times(t.of(m.dIn, 0, lo, hi), dx, t.of(m.in, second, lo, hi))
	m.times(t.of(m.dIn, second, lo, hi), dx, t.of(m.in, 0, lo, hi))
}

// gatherGrads fills dy with the gradient at x from row lo on. For queries and keys that is a sum over the bundles.
func (m *mixer) gatherGrads(t *convTiles, dy small, lo int) {
	rows, first, both := int(dy.Rows), min(m.cols.Q, m.cols.K), 2*m.KeyHeads*m.KeyDim
	m.assign(dy, t.of(m.dx, 0, lo, lo+rows))
	from, to := max(t.col, first), min(t.col+t.width, first+both)
	for bundle := 1; from < to && bundle < bundlesOf(m.MixerShape); bundle++ {
		m.plus(dy.Part(0, from-t.col, rows, to-from), kernel.SmallOf(m.dx, lo, from+m.bundleShift(bundle), rows, to-from))
	}
}

// bundleShift is how far a bundle's gradients of queries and keys lie from their channels in dx.
func (m *mixer) bundleShift(bundle int) int {
	if bundle == 0 {
		return 0
	}
	return m.cols.Channels - min(m.cols.Q, m.cols.K) + (bundle-1)*2*m.KeyHeads*m.KeyDim
}

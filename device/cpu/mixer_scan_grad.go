package cpu

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// chunkGrads is the scratch of the backward of a [chunk], in which o holds the gradient at O, and s that at the state after
// the chunk.
//
// Each term of the forward decays over a range of tokens, and its gradient by g is the same for all of these. So the gradient
// at g[m] is the sum of fromStart[i] over i ≥ m, of toEnd[j] over j < m, of between[i,j] over j < m ≤ i, and whole.
type chunkGrads struct {
	dq, dk, wide small // [n, KeyDim]
	du           small // [n, ValueDim] the gradient at U, then at β·Z, then at V
	uT           small // [ValueDim, n]
	sT           small // [ValueDim, KeyDim] a state or its gradient, transposed
	square       small // [n, n]

	between          small // [n, n]
	fromStart, toEnd small // [n, 1]
	whole            float32

	dBeta, dG small // [n, 1]
	dots      small // [max(n, KeyDim), 1]
}

func newChunkGrads(c *carver, m device.MixerShape) chunkGrads {
	const n = device.MixerChunk
	return chunkGrads{dq: c.padded(n, m.KeyDim), dk: c.padded(n, m.KeyDim), wide: c.padded(n, m.KeyDim), du: c.padded(n, m.ValueDim),
		uT: c.padded(m.ValueDim, n), sT: c.padded(m.ValueDim, m.KeyDim), square: c.padded(n, n), between: c.padded(n, n),
		fromStart: c.small(n, 1), toEnd: c.small(n, 1), dBeta: c.small(n, 1), dG: c.small(n, 1), dots: c.small(max(n, m.KeyDim), 1)}
}

func (g *chunkGrads) resize(n int) {
	for _, s := range [...]*small{&g.dq, &g.dk, &g.wide, &g.du, &g.square, &g.between, &g.fromStart, &g.toEnd, &g.dBeta, &g.dG, &g.dots} {
		s.Rows = int32(n)
	}
	g.uT.Cols, g.square.Cols, g.between.Cols = int32(n), int32(n), int32(n)
}

// keptState is the state before row lo of the document that begins at row first; none before its first chunk. A document of n
// tokens keeps at most n/MixerChunk states, so those of two documents do not meet.
func (m *mixer) keptState(bundle, first, lo int) small {
	if lo == first {
		return small{}
	}
	row := (lo/device.MixerChunk-1)*m.KeyHeads*bundlesOf(m.MixerShape) + bundle
	return kernel.SmallOf(m.states, row, 0, 1, 0).Shaped(m.KeyDim, m.ValueDim)
}

// scanGrad is the backward of scan for a bundle of heads of a document. For each head it finds the states between the chunks
// again, and then goes through the chunks from the last to the first.
func (m *mixer) scanGrad(piece int, scratch carver) {
	const step = device.MixerChunk
	t := newChunk(&scratch, m.MixerShape)
	g := newChunkGrads(&scratch, m.MixerShape)
	each, group := bundlesOf(m.MixerShape), m.Heads/m.KeyHeads
	doc, bundle := piece/(m.KeyHeads*each), piece%(m.KeyHeads*each)
	first, end := int(m.docs[doc]), int(m.docs[doc+1])
	from := bundle % each * bundleHeads
	for h := from; h < min(from+bundleHeads, group) && first < end; h++ {
		head, lo := bundle/each*group+h, first
		for ; lo+step < end; lo += step {
			s := m.keptState(bundle, first, lo)
			m.updates(&t, head, lo, lo+step, s)
			m.advance(&t, m.keptState(bundle, first, lo+step), s)
		}
		for ; lo >= first; lo -= step {
			s := m.keptState(bundle, first, lo)
			m.updates(&t, head, lo, min(lo+step, end), s)
			m.scores(&t)
			g.resize(t.n)
			m.chunkGrad(&t, &g, s, lo+step < end)
			m.stepGrads(&t, &g)
			shift := m.bundleShift(bundle % each)
			m.store(&t, &g, g.dq, t.q, t.qScale, m.cols.Q+shift, m.queryLength(), h > from)
			m.store(&t, &g, g.dk, t.k, t.kScale, m.cols.K+shift, 1, h > from)
		}
	}
}

// chunkGrad computes the gradients at Q, K, V and β and the terms of that at g, and takes the state's gradient to the
// chunk's beginning. s is the state there, or none; followed says that another chunk has read the state after this one.
func (m *mixer) chunkGrad(t *chunk, g *chunkGrads, s small, followed bool) {
	dv := kernel.SmallOf(m.dx, t.lo, m.cols.V+t.head*m.ValueDim, t.n, m.ValueDim)
	m.assign(t.o, dv)
	m.SmallTranspose(g.uT, t.u)
	m.advanceGrad(t, g, s, followed)
	m.outputGrad(t, g, s)
	if m.Kind == device.GatedDeltaNet {
		m.deltaGrad(t, g, s)
		m.assign(dv, g.du)
		return
	}
	m.SmallDots(g.dBeta, g.du, t.v)
	m.times(g.du, g.du, t.beta)
	m.SmallDots(kernel.SmallOf(m.terms, t.lo, 2*m.Heads+t.head, t.n, 1), t.o, t.v)
	m.SmallMulAdd(dv, t.o, t.scalar(elementOf(m.w.skip, 0, t.head)), g.du)
}

// advanceGrad is the backward of S = e[n−1]·S + (d·K)ᵀ·U. It begins du and dk.
func (m *mixer) advanceGrad(t *chunk, g *chunkGrads, s small, followed bool) {
	g.whole = 0
	if !followed {
		for _, x := range [...]small{g.du, g.dk, g.toEnd, t.s} {
			clearSmall(x)
		}
		return
	}
	m.times(t.scaled, t.k, t.d)
	m.product(g.du, t.scaled, t.s)
	m.SmallTranspose(g.sT, t.s)
	m.product(g.dk, t.u, g.sT)
	m.times(g.dk, g.dk, t.d)
	m.SmallDots(g.toEnd, g.dk, t.k)
	if s.P == nil {
		return
	}
	m.times(t.s, t.s, t.scalar(t.e.Column()[t.n-1]))
	dots := g.dots.RowRange(0, m.KeyDim)
	m.SmallDots(dots, t.s, s)
	for _, x := range dots.Column() {
		g.whole += x
	}
}

// outputGrad is the backward of O = (e·Q)·S + P·U. It leaves Sᵀ in sT.
func (m *mixer) outputGrad(t *chunk, g *chunkGrads, s small) {
	if s.P != nil {
		m.SmallTranspose(g.sT, s)
		m.product(g.dq, t.o, g.sT)
		m.times(g.dq, g.dq, t.e)
		m.times(t.scaled, t.q, t.e)
		m.plusTransposed(t.s, t.scaled, t.o)
	} else {
		clearSmall(g.dq)
	}
	m.SmallDots(g.fromStart, g.dq, t.q)
	m.plusUpper(g.du, t.p, t.o)
	m.product(g.square, t.o, g.uT)
	m.times(g.between, g.square, t.p)
	m.times(g.square, g.square, t.gamma)
	m.plusLower(g.dq, g.square, t.k)
	m.plusUpper(g.dk, g.square, t.q)
}

// deltaGrad is the backward of U = β·Z + M·U and Z = V − (e·K)·S.
func (m *mixer) deltaGrad(t *chunk, g *chunkGrads, s small) {
	m.solveUpper(g.du, t.m)
	m.product(g.square, g.du, g.uT) // the gradient at M
	m.plusTimes(g.between, g.square, t.m)
	m.SmallDots(g.dBeta, g.du, t.z)
	m.SmallDots(g.dots, g.square, t.kk)
	m.times(g.square, g.square, t.gamma)
	for i, x := range g.dots.Column() {
		g.dBeta.Column()[i] -= x
		g.dots.Column()[i] = -t.beta.Column()[i]
		g.square.Row(i)[i] = 0
	}
	m.times(g.square, g.square, g.dots) // the gradient at K·Kᵀ
	m.plusLower(g.dk, g.square, t.k)
	m.plusUpper(g.dk, g.square, t.k)
	m.times(g.du, g.du, t.beta)
	if s.P == nil {
		return
	}
	m.product(g.wide, g.du, g.sT)
	m.times(g.wide, g.wide, t.minusE)
	m.plus(g.dk, g.wide)
	m.SmallDots(g.dots, g.wide, t.k)
	for i, x := range g.dots.Column() {
		g.fromStart.Column()[i] += x
	}
	m.times(t.scaled, t.k, t.minusE)
	m.plusTransposed(t.s, t.scaled, g.du)
}

// stepGrads writes the gradients at b and dt, and the tokens' terms of those of ALog and StepBias.
func (m *mixer) stepGrads(t *chunk, g *chunkGrads) {
	dG, later, earlier := g.dG.Column(), g.whole, float32(0)
	for i := t.n - 1; i >= 0; i-- {
		later += g.fromStart.Column()[i]
		dG[i] = later
	}
	for i := range t.n {
		dG[i] += earlier
		earlier += g.toEnd.Column()[i]
		sum := float32(0)
		for j, x := range g.between.Row(i)[:i] {
			sum += x
			dG[j+1] += sum
		}
	}
	rate := -expf(elementOf(m.w.aLog, 0, t.head))
	for i, beta := range t.beta.Column() {
		row, dStep, dBeta := t.lo+i, float32(dG[i]*rate), g.dBeta.Column()[i]
		if m.Kind == device.GatedDeltaNet {
			setElement(m.dIn, row, m.cols.Beta+t.head, dBeta*(beta*(1-beta)))
		} else {
			dStep += dBeta
		}
		dt := dStep * t.stepSlope.Column()[i]
		setElement(m.dIn, row, m.cols.Step+t.head, dt)
		setElement(m.terms, row, t.head, dG[i]*t.g.Column()[i])
		setElement(m.terms, row, m.Heads+t.head, dt)
	}
}

// store is the backward of [mixer.load] for x with the gradient dx. It writes to the mixer's dx from a column on, or adds.
func (m *mixer) store(t *chunk, g *chunkGrads, dx, x, scale small, col int, length float32, add bool) {
	to := kernel.SmallOf(m.dx, t.lo, col+m.keyColumn(t.head), t.n, m.KeyDim)
	var before small
	if add {
		before = to
	}
	if m.Kind != device.GatedDeltaNet {
		m.SmallMulAdd(to, dx, small{}, before)
		return
	}
	m.SmallDots(g.dots, dx, x)
	for i, along := range g.dots.Column() {
		g.dots.Column()[i] = -along / (length * length)
	}
	m.plusTimes(dx, x, g.dots)
	m.SmallMulAdd(to, dx, scale, before)
}

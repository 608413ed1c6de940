package cpu

import (
	"unsafe"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu/kernel"
)

// Linear attention of one head, for a chunk of n tokens that begins with the state S. Γ[i,j] is the decay from token j to
// token i, zero for j > i; e is that from the chunk's beginning to a token, and d that from a token to the chunk's end.
//
//	Z = V − (e·K)·S                    Mamba-2: Z = V
//	U = β·Z + M·U, by substitution     M = −β·(K·Kᵀ ⊙ Γ) below the diagonal; Mamba-2: M = 0
//	O = (e·Q)·S + P·U                  P = Q·Kᵀ ⊙ Γ
//	S = e[n−1]·S + (d·K)ᵀ·U
//
// Decays are products of the tokens' own. As exponentials of differences of sums they would lose digits, and take longer.

const (
	// decayMin is the least decay that is not zero. Smaller ones would lead to subnormal products, which are slow.
	decayMin = 0x1p-56
	// lengthEps is added to the sum of squares of a query or key.
	lengthEps = 1e-6
)

// chunk is the scratch of linear attention. Matrices have the chunk's n tokens as rows unless they say otherwise.
type chunk struct {
	head, lo, n int
	v           small // [n, ValueDim] in the mixer's x

	beta, g, stepSlope small // [n, 1]; stepSlope is the derivative of the step by dt
	e, minusE, d       small // [n, 1]
	qScale, kScale     small // [n, 1] the factors that normed q and k
	one                small // [1, 1]

	q, k, scaled    small // [n, KeyDim]
	kT              small // [KeyDim, n]
	gamma, kk, m, p small // [n, n]; kk is K·Kᵀ ⊙ Γ below the diagonal
	z, u, o         small // [n, ValueDim]
	s               small // [KeyDim, ValueDim]
}

func newChunk(c *carver, m device.MixerShape) (t chunk) {
	const n = device.MixerChunk
	for _, s := range [...]*small{&t.beta, &t.g, &t.stepSlope, &t.e, &t.minusE, &t.d, &t.qScale, &t.kScale} {
		*s = c.small(n, 1)
	}
	t.one = c.small(1, 1).Repeated()
	t.q, t.k, t.scaled, t.kT = c.padded(n, m.KeyDim), c.padded(n, m.KeyDim), c.padded(n, m.KeyDim), c.padded(m.KeyDim, n)
	t.gamma, t.kk, t.m, t.p = c.padded(n, n), c.padded(n, n), c.padded(n, n), c.padded(n, n)
	t.z, t.u, t.o, t.s = c.padded(n, m.ValueDim), c.padded(n, m.ValueDim), c.padded(n, m.ValueDim), c.padded(m.KeyDim, m.ValueDim)
	return t
}

// resize sets the number of tokens.
func (t *chunk) resize(n int) {
	t.n = n
	for _, s := range [...]*small{&t.beta, &t.g, &t.stepSlope, &t.e, &t.minusE, &t.d, &t.qScale, &t.kScale,
		&t.q, &t.k, &t.scaled, &t.gamma, &t.kk, &t.m, &t.p, &t.z, &t.u, &t.o} {
		s.Rows = int32(n)
	}
	for _, s := range [...]*small{&t.kT, &t.gamma, &t.kk, &t.m, &t.p} {
		s.Cols = int32(n)
	}
}

// scalar is x as a factor on all elements, until the next call.
func (t *chunk) scalar(x float32) small {
	t.one.Row(0)[0] = x
	return t.one
}

// softplus is log(1 + e^x).
func softplus(x float32) float32 {
	tail := expf(min(x, -x))
	if sum := 1 + tail; sum != 1 {
		tail = logf(sum) * (tail / (sum - 1)) // makes up for the rounding of the sum
	}
	return max(x, 0) + float32(tail)
}

func flushed(decay float32) float32 {
	if decay < decayMin {
		return 0
	}
	return decay
}

// decays computes β, g and the decays of the chunk.
func (m *mixer) decays(t *chunk) {
	rate, bias := -expf(elementOf(m.w.aLog, 0, t.head)), elementOf(m.w.stepBias, 0, t.head)
	beta, g, slope, e, minusE := t.beta.Column(), t.g.Column(), t.stepSlope.Column(), t.e.Column(), t.minusE.Column()
	all := float32(1)
	for i := range t.n {
		dt := elementOf(m.in, t.lo+i, m.cols.Step+t.head) + bias
		step := softplus(dt)
		if m.dIn.P != nil {
			slope[i] = logistic(dt)
		}
		if m.Kind == device.GatedDeltaNet {
			beta[i] = logistic(elementOf(m.in, t.lo+i, m.cols.Beta+t.head))
		} else {
			if step < m.StepMin || step > m.StepMax {
				step, slope[i] = min(max(step, m.StepMin), m.StepMax), 0
			}
			beta[i] = step
		}
		g[i] = rate * step
		decay, row := flushed(expf(g[i])), t.gamma.Row(i)
		all = flushed(all * decay)
		e[i], minusE[i] = all, -all
		clear(row)
		if row[i] = 1; i > 0 {
			for j, x := range t.gamma.Row(i - 1)[:i] {
				row[j] = flushed(x * decay)
			}
		}
	}
	copy(t.d.Column(), t.gamma.Row(t.n-1))
}

// keyColumn is where the query or key of a head begins, counted from the first query or key.
func (m *mixer) keyColumn(head int) int { return head / (m.Heads / m.KeyHeads) * m.KeyDim }

// load fills to with the chunk's queries or keys, which begin at a channel. Those of a GatedDeltaNet get a length.
func (m *mixer) load(t *chunk, to, scale small, channel int, length float32) {
	from := kernel.SmallOf(m.x, t.lo, channel+m.keyColumn(t.head), t.n, m.KeyDim)
	if m.Kind != device.GatedDeltaNet {
		m.assign(to, from)
		return
	}
	m.SmallDots(scale, from, from)
	for i, squares := range scale.Column() {
		scale.Column()[i] = length / sqrtf(squares+lengthEps)
	}
	m.times(to, from, scale)
}

func (m *mixer) queryLength() float32 { return 1 / sqrtf(float32(m.KeyDim)) }

// updates computes U for rows [lo, hi) of a head, and all that it needs. The state s may be none, which stands for zero.
func (m *mixer) updates(t *chunk, head, lo, hi int, s small) {
	t.head, t.lo = head, lo
	t.resize(hi - lo)
	t.v = kernel.SmallOf(m.x, lo, m.cols.V+head*m.ValueDim, t.n, m.ValueDim)
	m.decays(t)
	m.load(t, t.k, t.kScale, m.cols.K, 1)
	m.SmallTranspose(t.kT, t.k)
	if m.Kind != device.GatedDeltaNet {
		m.times(t.u, t.v, t.beta)
		return
	}
	m.assign(t.z, t.v)
	if s.P != nil {
		m.times(t.scaled, t.k, t.minusE)
		m.plusProduct(t.z, t.scaled, s)
	}
	m.times(t.u, t.z, t.beta)
	m.product(t.kk, t.k, t.kT)
	m.times(t.kk, t.kk, t.gamma)
	for i := range t.n {
		t.kk.Row(i)[i] = 0
	}
	m.times(t.m, t.kk, t.beta)
	m.times(t.m, t.m, t.scalar(-1))
	m.solveLower(t.u, t.m)
}

// scores computes Q and P, after updates.
func (m *mixer) scores(t *chunk) {
	m.load(t, t.q, t.qScale, m.cols.Q, m.queryLength())
	m.product(t.p, t.q, t.kT)
	m.times(t.p, t.p, t.gamma)
}

// advance computes the state after the chunk from s, which may be next itself or none.
func (m *mixer) advance(t *chunk, next, s small) {
	m.times(t.scaled, t.k, t.d)
	if s.P != nil {
		m.times(next, s, t.scalar(t.e.Column()[t.n-1]))
	}
	m.SmallProduct(next, t.scaled, t.u, true, s.P != nil)
}

// scan computes Raw for one head of a document.
func (m *mixer) scan(piece int, scratch carver) {
	t := newChunk(&scratch, m.MixerShape)
	head, end := piece%m.Heads, int(m.docs[piece/m.Heads+1])
	var s small
	if m.state != nil {
		t.s = small{P: unsafe.Add(m.state, head*m.KeyDim*m.ValueDim*4)}.Shaped(m.KeyDim, m.ValueDim)
		s = t.s
	}
	for lo := int(m.docs[piece/m.Heads]); lo < end; lo += device.MixerChunk {
		hi := min(lo+device.MixerChunk, end)
		m.updates(&t, head, lo, hi, s)
		m.scores(&t)
		if s.P != nil {
			m.times(t.scaled, t.q, t.e)
			m.product(t.o, t.scaled, s)
		} else {
			clearSmall(t.o)
		}
		m.plusLower(t.o, t.p, t.u)
		if m.Kind == device.Mamba2 {
			m.plusTimes(t.o, t.v, t.scalar(elementOf(m.w.skip, 0, head)))
		}
		m.assign(kernel.SmallOf(m.raw, lo, head*m.ValueDim, t.n, m.ValueDim), t.o)
		if hi < end || m.state != nil {
			m.advance(&t, t.s, s)
			s = t.s
		}
	}
}

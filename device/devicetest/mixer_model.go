package devicetest

import (
	"math"

	"github.com/skein-ml/skein/device"
)

// The model of mixers is the recurrence of their definition, token by token. A tape records it and gives its gradients.

// tape lists numbers in the order in which they were computed, each with its derivatives by two earlier ones.
type tape []entry

type entry struct {
	value, grad float64
	a, b        num
	byA, byB    float64
}

// num is a place on a tape. The first one holds zero.
type num int32

func (t *tape) put(value float64, a num, byA float64, b num, byB float64) num {
	*t = append(*t, entry{value: value, a: a, b: b, byA: byA, byB: byB})
	return num(len(*t) - 1)
}

func (t *tape) of(a num) float64       { return (*t)[a].value }
func (t *tape) constant(x float64) num { return t.put(x, 0, 0, 0, 0) }
func (t *tape) add(a, b num) num       { return t.put(t.of(a)+t.of(b), a, 1, b, 1) }
func (t *tape) mul(a, b num) num       { return t.put(t.of(a)*t.of(b), a, t.of(b), b, t.of(a)) }
func (t *tape) silu(a num) num         { return t.mul(a, t.logistic(a)) }

func (t *tape) times(a num, by float64) num { return t.put(t.of(a)*by, a, by, 0, 0) }

func (t *tape) exp(a num) num {
	y := math.Exp(t.of(a))
	return t.put(y, a, y, 0, 0)
}

func (t *tape) logistic(a num) num {
	y := 1 / (1 + math.Exp(-t.of(a)))
	return t.put(y, a, y*(1-y), 0, 0)
}

func (t *tape) softplus(a num) num {
	return t.put(math.Log1p(math.Exp(t.of(a))), a, 1/(1+math.Exp(-t.of(a))), 0, 0)
}

func (t *tape) dot(a, b []num) (sum num) {
	for i := range a {
		sum = t.add(sum, t.mul(a[i], b[i]))
	}
	return sum
}

// normed is x·by/√(share·Σx² + eps).
func (t *tape) normed(x []num, share, eps, by float64) []num {
	squares := t.dot(x, x)
	sum := share*t.of(squares) + eps
	factor, y := t.put(by/math.Sqrt(sum), squares, -by*share/2/(sum*math.Sqrt(sum)), 0, 0), make([]num, len(x))
	for i := range x {
		y[i] = t.mul(x[i], factor)
	}
	return y
}

func (t *tape) input(m mat) []num {
	list := make([]num, len(m.v))
	for i, x := range m.v {
		list[i] = t.constant(x)
	}
	return list
}

// read returns the values of some numbers, and their gradients.
func (t *tape) read(list []num, rows int) (values, grads mat) {
	values, grads = newMat(rows, len(list)/rows), newMat(rows, len(list)/rows)
	for i, a := range list {
		values.v[i], grads.v[i] = (*t)[a].value, (*t)[a].grad
	}
	return values, grads
}

// backward computes the gradients of the sum of outputs times dy.
func (t *tape) backward(outputs []num, dy mat) {
	all := *t
	for i, a := range outputs {
		all[a].grad += dy.v[i]
	}
	for i := len(all) - 1; i > 0; i-- {
		e := all[i]
		all[e.a].grad += e.grad * e.byA
		all[e.b].grad += e.grad * e.byB
	}
}

// The vectors of a mixer, in the order of [device.MixerWeights].
const (
	convWeight = iota
	convBias
	aLog
	stepBias
	skipWeight
	normWeight
	mixerVectors
)

// mixerModel is a mixer's inputs on a tape.
type mixerModel struct {
	tape
	device.MixerShape
	cols device.MixerColumns
	in   []num
	w    [mixerVectors][]num
}

// mixed are the results of the model.
type mixed struct {
	raw, out, dIn mat
	grads         [mixerVectors]mat
}

// mixModel computes a mixer and its backward. A vector that the mixer lacks is empty.
func mixModel(shape device.MixerShape, docs []int32, in mat, w [mixerVectors]mat, dOut mat) (r mixed) {
	m := &mixerModel{tape: tape{{}}, MixerShape: shape, cols: shape.Columns()}
	m.in = m.input(in)
	for i := range w {
		m.w[i] = m.input(w[i])
	}
	var raws, outs []num
	for d := range len(docs) - 1 {
		state := make([]num, m.MatrixElems())
		for row := int(docs[d]); row < int(docs[d+1]); row++ {
			x, own := m.convolve(int(docs[d]), row), m.in[row*m.cols.In:]
			if m.Kind == device.ShortConv {
				for c := range x {
					outs = append(outs, m.mul(x[c], own[m.cols.Gate+c]))
				}
				continue
			}
			for h := range m.Heads {
				raws = append(raws, m.recur(state[h*m.KeyDim*m.ValueDim:], h, x, own)...)
			}
			outs = append(outs, m.gatedNorm(raws[row*m.Width():], own[m.cols.Gate:])...)
		}
	}
	m.backward(outs, dOut)
	r.raw, _ = m.read(raws, in.rows)
	r.out, _ = m.read(outs, in.rows)
	_, r.dIn = m.read(m.in, in.rows)
	for i := range w {
		_, r.grads[i] = m.read(m.w[i], 1)
	}
	return r
}

func (m *mixerModel) convolve(first, row int) []num {
	y := make([]num, m.cols.Channels)
	copy(y, m.w[convBias])
	for c := range y {
		for back := 0; back < m.Taps && row-back >= first; back++ {
			own := m.in[(row-back)*m.cols.In:]
			x := own[m.cols.Conv+c]
			if m.Kind == device.ShortConv {
				x = m.mul(x, own[2*len(y)+c])
			}
			y[c] = m.add(y[c], m.mul(x, m.w[convWeight][(c+1)*m.Taps-1-back]))
		}
		if m.Kind != device.ShortConv {
			y[c] = m.silu(y[c])
		}
	}
	return y
}

// recur takes the state of a head, column after column, through one token, and returns the head's output.
func (m *mixerModel) recur(state []num, h int, x, own []num) (raw []num) {
	key := h * m.KeyHeads / m.Heads * m.KeyDim
	q, k := x[m.cols.Q+key:][:m.KeyDim], x[m.cols.K+key:][:m.KeyDim]
	step := m.softplus(m.add(own[m.cols.Step+h], m.w[stepBias][h]))
	if limited := min(max(m.of(step), float64(m.StepMin)), float64(m.StepMax)); m.Kind == device.Mamba2 && limited != m.of(step) {
		step = m.constant(limited)
	}
	beta, decay := step, m.exp(m.times(m.mul(m.exp(m.w[aLog][h]), step), -1))
	if m.Kind == device.GatedDeltaNet {
		q, k, beta = m.normed(q, 1, 1e-6, 1/math.Sqrt(float64(m.KeyDim))), m.normed(k, 1, 1e-6, 1), m.logistic(own[m.cols.Beta+h])
	}
	for j, v := range x[m.cols.V+h*m.ValueDim:][:m.ValueDim] {
		column, update, skipped := state[j*m.KeyDim:][:m.KeyDim], v, num(0)
		for i := range column {
			column[i] = m.mul(column[i], decay)
		}
		if m.Kind == device.GatedDeltaNet {
			update = m.add(v, m.times(m.dot(column, k), -1))
		} else {
			skipped = m.mul(v, m.w[skipWeight][h])
		}
		update = m.mul(update, beta)
		for i := range column {
			column[i] = m.add(column[i], m.mul(k[i], update))
		}
		raw = append(raw, m.add(m.dot(column, q), skipped))
	}
	return raw
}

func (m *mixerModel) gatedNorm(raw, z []num) (out []num) {
	span := m.NormSpan()
	for lo := 0; lo < m.Width(); lo += span {
		u := append([]num(nil), raw[lo:lo+span]...)
		for j := 0; m.Kind == device.Mamba2 && j < span; j++ {
			u[j] = m.mul(u[j], m.silu(z[lo+j]))
		}
		for j, y := range m.normed(u, 1/float64(span), float64(m.Eps), 1) {
			if m.Kind == device.GatedDeltaNet {
				y = m.mul(y, m.silu(z[lo+j]))
			}
			out = append(out, m.mul(y, m.w[normWeight][(lo+j)%m.NormCols()]))
		}
	}
	return out
}

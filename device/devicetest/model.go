package devicetest

import (
	"math"

	"github.com/skein-ml/skein/device"
)

// The models compute the operations in F64 with nested loops, written from their definitions. Tests compare their
// backward with finite differences of their forward.

// mat is a row-major matrix.
type mat struct {
	rows, cols int
	v          []float64
}

func newMat(rows, cols int) mat { return mat{rows, cols, make([]float64, rows*cols)} }

func (m mat) at(r, c int) float64     { return m.v[r*m.cols+c] }
func (m mat) add(r, c int, x float64) { m.v[r*m.cols+c] += x }
func (m mat) row(r int) []float64     { return m.v[r*m.cols : (r+1)*m.cols] }
func (m mat) slice(lo, hi int) mat    { return mat{hi - lo, m.cols, m.v[lo*m.cols : hi*m.cols]} }
func (m mat) clone() mat              { return mat{m.rows, m.cols, append([]float64(nil), m.v...)} }
func (m mat) plus(o mat) mat {
	sum := m.clone()
	for i, x := range o.v {
		sum.v[i] += x
	}
	return sum
}

// linear is x·wᵀ.
func linear(x, w mat) mat {
	y := newMat(x.rows, w.rows)
	for r := range x.rows {
		for o := range w.rows {
			var sum float64
			for i := range x.cols {
				sum += x.at(r, i) * w.at(o, i)
			}
			y.v[r*w.rows+o] = sum
		}
	}
	return y
}

// linearGrad is dx = dy·w and dw = dyᵀ·x.
func linearGrad(dy, x, w mat) (dx, dw mat) {
	dx, dw = newMat(x.rows, x.cols), newMat(w.rows, w.cols)
	for r := range x.rows {
		for o := range w.rows {
			g := dy.at(r, o)
			for i := range x.cols {
				dx.v[r*x.cols+i] += g * w.at(o, i)
				dw.v[o*x.cols+i] += g * x.at(r, i)
			}
		}
	}
	return dx, dw
}

// rmsNorm is w·x/√(mean(x²)+eps) for each head of a row, with the factors [heads·rows, 1].
func rmsNorm(x, w mat, eps float64) (y, rstd mat) {
	y, rstd = newMat(x.rows, x.cols), newMat(x.rows*x.cols/w.cols, 1)
	for i := range rstd.v {
		r, at := i%x.rows, i/x.rows*w.cols
		head := x.row(r)[at : at+w.cols]
		var sum float64
		for _, v := range head {
			sum += v * v
		}
		rstd.v[i] = 1 / math.Sqrt(sum/float64(w.cols)+eps)
		for c, v := range head {
			y.add(r, at+c, v*rstd.v[i]*w.v[c])
		}
	}
	return y, rstd
}

func rmsNormGrad(dy, x, w mat, eps float64) (dx, dw mat) {
	_, rstd := rmsNorm(x, w, eps)
	dx, dw = newMat(x.rows, x.cols), newMat(1, w.cols)
	for i, k := range rstd.v {
		r, at := i%x.rows, i/x.rows*w.cols
		head := x.row(r)[at : at+w.cols]
		var dot float64
		for c, v := range head {
			dot += dy.at(r, at+c) * w.v[c] * v
			dw.v[c] += dy.at(r, at+c) * v * k
		}
		for c, v := range head {
			dx.add(r, at+c, k*dy.at(r, at+c)*w.v[c]-k*k*k*v*dot/float64(w.cols))
		}
	}
	return dx, dw
}

// layerNorm is w·(x−mean)/√(var+eps)+b with the mean and the factor of each row.
func layerNorm(x, w, b mat, eps float64) (y, stats mat) {
	y, stats = newMat(x.rows, x.cols), newMat(x.rows, 2)
	for r := range x.rows {
		var mean, variance float64
		for _, v := range x.row(r) {
			mean += v / float64(x.cols)
		}
		for _, v := range x.row(r) {
			variance += (v - mean) * (v - mean) / float64(x.cols)
		}
		rstd := 1 / math.Sqrt(variance+eps)
		stats.v[2*r], stats.v[2*r+1] = mean, rstd
		for c, v := range x.row(r) {
			y.add(r, c, (v-mean)*rstd*w.v[c]+b.v[c])
		}
	}
	return y, stats
}

// layerNormGrad multiplies by the full Jacobian: ∂x̂_c/∂x_j = rstd·(δ_cj − 1/n − x̂_c·x̂_j/n).
func layerNormGrad(dy, x, w mat, eps float64) (dx, dw, db mat) {
	_, stats := layerNorm(x, w, newMat(1, x.cols), eps)
	dx, dw, db = newMat(x.rows, x.cols), newMat(1, x.cols), newMat(1, x.cols)
	n := float64(x.cols)
	for r := range x.rows {
		mean, rstd := stats.at(r, 0), stats.at(r, 1)
		var sum, dot float64
		for c, v := range x.row(r) {
			hat, g := (v-mean)*rstd, dy.at(r, c)
			dw.v[c] += g * hat
			db.v[c] += g
			sum += g * w.v[c]
			dot += g * w.v[c] * hat
		}
		for j, v := range x.row(r) {
			dx.add(r, j, rstd*(dy.at(r, j)*w.v[j]-sum/n-(v-mean)*rstd*dot/n))
		}
	}
	return dx, dw, db
}

// rope rotates the pairs in every head of x by the angles of the row's position.
func rope(x, table mat, pos []int32, shape device.RopeShape) mat {
	y, half := x.clone(), table.cols/2
	for r := range x.rows {
		for head := 0; head < x.cols; head += shape.HeadDim {
			for j := range half {
				u, v := head+j, head+j+half
				if shape.Interleaved {
					u, v = head+2*j, head+2*j+1
				}
				cos, sin := table.at(int(pos[r]), j), table.at(int(pos[r]), half+j)
				if shape.Inverse {
					sin = -sin
				}
				y.v[r*x.cols+u] = x.at(r, u)*cos - x.at(r, v)*sin
				y.v[r*x.cols+v] = x.at(r, v)*cos + x.at(r, u)*sin
			}
		}
	}
	return y
}

func glu(gateUp mat, act device.Act) mat {
	f, gate := gateUp.cols/2, activation(act)
	y := newMat(gateUp.rows, f)
	for r := range y.rows {
		for c := range f {
			y.add(r, c, gate(gateUp.at(r, c))*gateUp.at(r, f+c))
		}
	}
	return y
}

func gluGrad(dy, gateUp mat, act device.Act) mat {
	f, gate, slope := gateUp.cols/2, activation(act), activationSlope(act)
	d := newMat(gateUp.rows, 2*f)
	for r := range d.rows {
		for c := range f {
			g, up := gateUp.at(r, c), gateUp.at(r, f+c)
			d.add(r, c, dy.at(r, c)*up*slope(g))
			d.add(r, f+c, dy.at(r, c)*gate(g))
		}
	}
	return d
}

// activation is the definition of an activation function.
func activation(act device.Act) func(x float64) float64 {
	switch act {
	case device.SiLU:
		return func(x float64) float64 { return x / (1 + math.Exp(-x)) }
	case device.ReLU2:
		return func(x float64) float64 { return x * max(x, 0) }
	case device.GELU:
		return func(x float64) float64 { return x / 2 * (1 + math.Erf(x/math.Sqrt2)) }
	}
	return func(x float64) float64 { return x / 2 * (1 + math.Tanh(math.Sqrt(2/math.Pi)*(x+0.044715*x*x*x))) }
}

// activationSlope is the derivative of activation.
func activationSlope(act device.Act) func(x float64) float64 {
	switch act {
	case device.SiLU:
		return func(x float64) float64 {
			sig := 1 / (1 + math.Exp(-x))
			return sig + x*sig*(1-sig)
		}
	case device.ReLU2:
		return func(x float64) float64 { return 2 * max(x, 0) }
	case device.GELU:
		return func(x float64) float64 {
			return (1+math.Erf(x/math.Sqrt2))/2 + x*math.Exp(-x*x/2)/math.Sqrt(2*math.Pi)
		}
	}
	return func(x float64) float64 {
		th := math.Tanh(math.Sqrt(2/math.Pi) * (x + 0.044715*x*x*x))
		return (1+th)/2 + x/2*(1-th*th)*math.Sqrt(2/math.Pi)*(1+3*0.044715*x*x)
	}
}

// apply computes f for every element of x. If by has elements, it multiplies each result by the element of by.
func apply(f func(x float64) float64, x, by mat) mat {
	y := newMat(x.rows, x.cols)
	for i, v := range x.v {
		y.v[i] = f(v)
		if by.v != nil {
			y.v[i] *= by.v[i]
		}
	}
	return y
}

// geometry has the sizes and settings of attention.
type geometry struct {
	heads, kvHeads, dim, window int
	scale                       float64
	cap                         float64 // limit of the scores, 0: none
	docs                        []int32
}

func (g geometry) rows() int { return int(g.docs[len(g.docs)-1]) }

// probabilities returns the softmax of one query's scores over the keys [first, i], and its lse.
func (g geometry) probabilities(q, k mat, i, head int) (first int, p []float64, lse float64) {
	for j := range len(g.docs) - 1 {
		if int(g.docs[j]) <= i && i < int(g.docs[j+1]) {
			first = int(g.docs[j])
		}
	}
	if g.window > 0 && i-g.window+1 > first {
		first = i - g.window + 1
	}
	kv := head * g.kvHeads / g.heads
	largest := math.Inf(-1)
	for j := first; j <= i; j++ {
		var s float64
		for c := range g.dim {
			s += q.at(i, head*g.dim+c) * k.at(j, kv*g.dim+c)
		}
		p = append(p, capScore(s*g.scale, g.cap))
		largest = math.Max(largest, p[len(p)-1])
	}
	var sum float64
	for _, s := range p {
		sum += math.Exp(s - largest)
	}
	lse = largest + math.Log(sum)
	for j := range p {
		p[j] = math.Exp(p[j] - lse)
	}
	return first, p, lse
}

// capScore is limit·tanh(s/limit), or s if there is no limit.
func capScore(s, limit float64) float64 {
	if limit == 0 {
		return s
	}
	return limit * math.Tanh(s/limit)
}

// capSlope is the slope of capScore at the point where its result is s.
func capSlope(s, limit float64) float64 {
	if limit == 0 {
		return 1
	}
	return 1 - s/limit*s/limit
}

// attention returns o and lse [heads, rows].
func attention(q, k, v mat, g geometry) (o, lse mat) {
	o, lse = newMat(q.rows, q.cols), newMat(g.heads, q.rows)
	for h := range g.heads {
		kv := h * g.kvHeads / g.heads
		for i := range q.rows {
			first, p, l := g.probabilities(q, k, i, h)
			lse.v[h*q.rows+i] = l
			for j, pj := range p {
				for c := range g.dim {
					o.add(i, h*g.dim+c, pj*v.at(first+j, kv*g.dim+c))
				}
			}
		}
	}
	return o, lse
}

// attentionGrad multiplies by the full Jacobian of softmax: ds_j = p_j·(dp_j − Σ p·dp).
func attentionGrad(do, q, k, v mat, g geometry) (dq, dk, dv mat) {
	dq, dk, dv = newMat(q.rows, q.cols), newMat(k.rows, k.cols), newMat(v.rows, v.cols)
	for h := range g.heads {
		kv := h * g.kvHeads / g.heads
		for i := range q.rows {
			first, p, lse := g.probabilities(q, k, i, h)
			dp, mean := make([]float64, len(p)), 0.0
			for j := range p {
				for c := range g.dim {
					dp[j] += do.at(i, h*g.dim+c) * v.at(first+j, kv*g.dim+c)
					dv.add(first+j, kv*g.dim+c, p[j]*do.at(i, h*g.dim+c))
				}
				mean += p[j] * dp[j]
			}
			for j := range p {
				ds := g.scale * p[j] * (dp[j] - mean) * capSlope(lse+math.Log(p[j]), g.cap)
				for c := range g.dim {
					dq.add(i, h*g.dim+c, ds*k.at(first+j, kv*g.dim+c))
					dk.add(first+j, kv*g.dim+c, ds*q.at(i, h*g.dim+c))
				}
			}
		}
	}
	return dq, dk, dv
}

// headLoss returns the loss of each row with a target, and the gradients of the losses' sum times scale.
func headLoss(x, w mat, targets []int32, scale, limit, smooth float64) (nll, dx, dw mat) {
	nll, dx, dw = newMat(1, x.rows), newMat(x.rows, x.cols), newMat(w.rows, w.cols)
	for r, target := range targets {
		if target < 0 {
			continue
		}
		logits := linear(x.slice(r, r+1), w).v
		for o, l := range logits {
			logits[o] = capScore(l, limit)
		}
		largest := math.Inf(-1)
		for _, l := range logits {
			largest = math.Max(largest, l)
		}
		var sum float64
		for _, l := range logits {
			sum += math.Exp(l - largest)
		}
		nll.v[r] = largest + math.Log(sum) - logits[target]
		for o, l := range logits {
			g := math.Exp(l-largest) / sum * scale
			if o == int(target) {
				g -= scale * (1 - smooth)
			}
			g -= scale * smooth / float64(len(logits))
			g *= capSlope(l, limit)
			for c := range x.cols {
				dx.add(r, c, g*w.at(o, c))
				dw.add(o, c, g*x.at(r, c))
			}
		}
	}
	return nll, dx, dw
}

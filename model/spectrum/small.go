package spectrum

import "math"

// Matrices here are small and square, [n, n] by rows.

// cholesky returns the lower triangular L for which L·Lᵀ is g, with a share of its trace added to the diagonal.
func cholesky(g []float64, n int, share float64) []float64 {
	floor := 1e-60 // of a matrix of zeros
	for i := range n {
		floor += share * g[i*n+i]
	}
	l := make([]float64, n*n)
	for i := range n {
		for j := range i + 1 {
			rest := g[i*n+j] - dot(l[i*n:][:j], l[j*n:])
			if i == j {
				l[i*n+i] = math.Sqrt(max(rest, 0) + floor)
			} else {
				l[i*n+j] = rest / l[j*n+j]
			}
		}
	}
	return l
}

// inverse inverts a lower triangular matrix.
func inverse(l []float64, n int) []float32 {
	out, column := make([]float32, n*n), make([]float64, n)
	for j := range n {
		column[j] = 1 / l[j*n+j]
		for i := j + 1; i < n; i++ {
			column[i] = -dot(l[i*n+j:i*n+i], column[j:]) / l[i*n+i]
		}
		for i := j; i < n; i++ {
			out[i*n+j] = float32(column[i])
		}
	}
	return out
}

// transposedTimes is aᵀ·b.
func transposedTimes(a, b []float64, n int) []float64 {
	out := make([]float64, n*n)
	for k := range n {
		for i, x := range a[k*n:][:n] {
			row := out[i*n:][:n]
			for j, y := range b[k*n:][:n] {
				row[j] += x * y
			}
		}
	}
	return out
}

// dot is the product of x and the beginning of y.
func dot(x, y []float64) (sum float64) {
	for i, v := range x {
		sum += v * y[i]
	}
	return sum
}

// eigenvalues returns those of a symmetric matrix that has no negative ones, descending. It overwrites the matrix.
func eigenvalues(a []float64, n int) []float64 {
	diagonal, offSquares := tridiagonal(a, n)
	var high float64
	for _, d := range diagonal {
		high += d // no eigenvalue is above their sum
	}
	values := make([]float64, n)
	for i := 0; i < n && high > 0; i++ {
		low := 0.0
		for range 32 { // bisection, by the number of eigenvalues below a point (Sturm)
			x, below, pivot := (low+high)/2, 0, 1.0
			for j, d := range diagonal {
				if pivot = d - x - offSquares[j]/pivot; pivot <= 0 {
					below, pivot = below+1, min(pivot, -1e-290)
				}
			}
			if below >= n-i {
				high = x
			} else {
				low = x
			}
		}
		values[i] = low
	}
	return values
}

// tridiagonal reduces a symmetric matrix by Householder's reflections. It returns the diagonal, and for each row the square
// of the element left of it.
func tridiagonal(a []float64, n int) (diagonal, offSquares []float64) {
	diagonal, offSquares = make([]float64, n), make([]float64, n)
	p := make([]float64, n)
	for i := n - 1; i >= 0; i-- {
		v := a[i*n:][:i] // becomes the normal of the mirror
		diagonal[i], offSquares[i] = a[i*n+i], dot(v, v)
		if i < 2 || offSquares[i] == 0 {
			continue
		}
		v[i-1] += math.Copysign(math.Sqrt(offSquares[i]), v[i-1])
		half := dot(v, v) / 2
		for j := range i {
			p[j] = dot(v, a[j*n:]) / half
		}
		along := dot(v, p) / (2 * half)
		for j := range i {
			p[j] -= along * v[j]
		}
		for j := range i {
			for k := range i {
				a[j*n+k] -= v[j]*p[k] + p[j]*v[k]
			}
		}
	}
	return diagonal, offSquares
}

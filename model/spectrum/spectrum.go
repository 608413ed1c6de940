// Package spectrum finds the largest singular values of a matrix, with the products of a device.
package spectrum

import (
	"math/rand/v2"

	"github.com/skein-ml/skein/device"
)

// Most is how many singular values [Solver.Top] finds.
const Most = 64

const (
	oversampling = 16 // further directions, which make the last of those that are wanted more exact
	products     = 6  // with the matrix: two rounds of power iteration
	// shift is added to the diagonal of a Gram matrix, as a share of its trace. It is more than the rounding of fp32
	// takes away, so the matrix stays positive and no direction is counted twice.
	shift = 4e-6
)

// Solver keeps its memory from one matrix to the next. Close it.
type Solver struct {
	dev     device.Device
	stream  device.Stream
	bufs    []device.Buf
	used    int // of bufs, in this call
	weights []device.Weight
	err     error // the first of this call; nothing is computed after it
}

// New makes a solver that computes on a device.
func New(dev device.Device) *Solver {
	return &Solver{dev: dev, stream: dev.Stream(device.StreamCompute)}
}

// Close gives the memory back.
func (c *Solver) Close() {
	for _, b := range c.bufs {
		if !b.IsZero() {
			c.dev.Free(b)
		}
	}
	c.bufs = nil
}

// Top returns the squares of the largest singular values of a [rows, cols], descending. It uses randomized subspace
// iteration (Halko, Martinsson and Tropp 2011), which costs as much as multiplying 480 vectors with the matrix. No value
// is too large; they are exact if the matrix has at most 80 that matter, and some percent too small if all are alike.
func (c *Solver) Top(a []float32, rows, cols int) ([]float64, error) {
	defer c.end()
	k := min(Most+oversampling, rows, cols)
	rng, start := rand.New(rand.NewPCG(1, 1)), make([]float32, k*cols)
	for i := range start {
		start[i] = rng.Float32() - 0.5
	}
	w, y := c.weight(c.upload(a, rows, cols)), c.upload(start, k, cols)
	for i := range products {
		if i > 0 {
			y = c.orthonormal(y)
		}
		y = c.product(y, w, i%2 == 0)
	}
	gram := c.gram(y, c.weight(y))
	if c.err != nil {
		return nil, c.err
	}
	return eigenvalues(gram, k)[:min(k, Most)], nil
}

// exactMax is the highest rank of a product whose singular values are computed.
const exactMax = 256

// OfProduct returns the squared Frobenius norm of Bᵀ·A, for A [rank, in] and B [rank, out], and the squares of all its
// singular values, descending; of a rank above 256 none. The product itself is never computed.
func (c *Solver) OfProduct(a, b []float32, rank int) (norm float64, squares []float64, err error) {
	defer c.end()
	x, y := c.upload(a, rank, len(a)/rank), c.upload(b, rank, len(b)/rank)
	ofA, ofB := c.gram(x, c.weight(x)), c.gram(y, c.weight(y))
	if c.err != nil {
		return 0, nil, c.err
	}
	for i := range ofA {
		norm += ofA[i] * ofB[i]
	}
	if rank > exactMax || norm == 0 {
		return norm, nil, nil
	}
	l := cholesky(ofA, rank, 1e-7) // Lᵀ·B·Bᵀ·L has the eigenvalues of A·Aᵀ·B·Bᵀ
	return norm, eigenvalues(transposedTimes(l, transposedTimes(ofB, l, rank), rank), rank), nil
}

// end makes the memory of one call free for the next.
func (c *Solver) end() {
	_ = c.stream.Record().Wait() // results were waited for, with their errors
	for _, w := range c.weights {
		c.dev.FreeWeight(w)
	}
	c.weights, c.used, c.err = nil, 0, nil
}

// alloc returns the next buffer. Calls ask for theirs in the same order, so each grows to the largest of its use.
func (c *Solver) alloc(bytes int64) device.Buf {
	if c.used == len(c.bufs) {
		c.bufs = append(c.bufs, device.Buf{})
	}
	b := &c.bufs[c.used]
	if c.used++; c.err == nil && bytes > b.Bytes() {
		if !b.IsZero() {
			c.dev.Free(*b)
		}
		*b, c.err = c.dev.Alloc(bytes, device.KindWorkspace)
	}
	if c.err != nil || bytes == 0 {
		return device.Buf{}
	}
	return b.Slice(0, bytes)
}

func (c *Solver) tensor(rows, cols int) device.Tensor {
	b := c.alloc(4 * int64(rows) * int64(cols))
	if c.err != nil {
		return device.Tensor{}
	}
	return device.Make(b, device.F32, rows, cols)
}

func (c *Solver) upload(host []float32, rows, cols int) device.Tensor {
	x := c.tensor(rows, cols)
	if c.err == nil {
		c.dev.Upload(c.stream, x.Buf, device.HostBytes(host[:rows*cols]))
	}
	return x
}

// forms keep no copies of a matrix.
const forms = device.FormForward | device.FormRows | device.FormDX | device.FormFrugal

func (c *Solver) weight(x device.Tensor) (w device.Weight) {
	if c.err == nil {
		if w, c.err = c.dev.NewWeight(x, forms); c.err == nil {
			c.weights = append(c.weights, w)
			c.dev.Pack(c.stream, device.AllRows(w))
		}
	}
	return w
}

// product is x·Wᵀ if transposed, else x·W.
func (c *Solver) product(x device.Tensor, w device.Weight, transposed bool) device.Tensor {
	if c.err != nil {
		return device.Tensor{}
	}
	out, in := w.Shape()
	op, multiply, cols := device.OpLinearDX, c.dev.LinearDX, in
	if transposed {
		op, multiply, cols = device.OpLinear, c.dev.Linear, out
	}
	y := c.tensor(x.Rows, cols)
	ws := c.alloc(c.dev.Need(op, device.Shape{Rows: x.Rows, Seq: x.Rows, In: in, Out: out, DT: device.F32, Forms: forms}))
	if c.err == nil {
		multiply(c.stream, y, x, w, device.Epilogue{}, ws)
	}
	return y
}

// gram is x·xᵀ; w is x as a weight.
func (c *Solver) gram(x device.Tensor, w device.Weight) []float64 {
	g := c.product(x, w, true)
	if c.err != nil {
		return nil
	}
	host, wide := make([]float32, x.Rows*x.Rows), make([]float64, x.Rows*x.Rows)
	c.dev.Download(c.stream, device.HostBytes(host), g.Buf)
	c.err = c.stream.Record().Wait()
	for i, v := range host {
		wide[i] = float64(v)
	}
	return wide
}

// orthonormal returns rows that span those of x and are orthonormal, or shorter where x has next to nothing.
func (c *Solver) orthonormal(x device.Tensor) device.Tensor {
	w := c.weight(x)
	gram := c.gram(x, w)
	if c.err != nil {
		return device.Tensor{}
	}
	return c.product(c.upload(inverse(cholesky(gram, x.Rows, shift), x.Rows), x.Rows, x.Rows), w, false)
}

// Package loss has the objectives other than plain cross-entropy: on preferences, on rewards, and on a teacher's
// probabilities. Each is a function of the log-probabilities of answers, so its gradient is that of a cross-entropy with
// a weight for each token: −∂loss/∂log p. A loss computes these weights in plain Go, with the same bits on every machine.
//
// A loss sees the documents of one sequence at a time. So no weight depends on micro-batches, ranks or workers.
package loss

import (
	"math"

	"github.com/skein-ml/skein/internal/exact"
)

// Loss is an objective. Its methods are pure.
type Loss interface {
	// Weigh sets the weights of the documents of a sequence, which are zero before, and adds to the sums.
	Weigh(docs []Document, s *Sums)
	// Figures are what people are shown of some sums, beside the loss.
	Figures(s Sums) map[string]float64
}

// Document is a text of a sequence, with one number for each of its targets in every list.
type Document struct {
	LogProbs []float64 // under the model that is trained
	Given    float64   // the sum of the reference's log-probabilities, or the answer's weight in a policy gradient
	Teacher  []float64 // the teacher's log-probabilities; nil: there is none
	Weights  []float64 // the result
}

// Sums are what a loss has counted. Sums of several sequences are added number by number.
type Sums [10]float64

// The sums that every loss has. The others are a loss's own.
const (
	Total = iota // the sum of the items' losses
	Items        // pairs, answers or tokens: the loss that is reported is Total/Items
	Units        // the whole number by which the sum of gradients is divided
	own
)

// Add adds other sums.
func (s *Sums) Add(o Sums) {
	for i, x := range o {
		s[i] += x
	}
}

// Mean is the loss of an item; 0 if there is none.
func (s Sums) Mean() float64 { return s.per(Total, Items) }

func (s Sums) per(sum, count int) float64 {
	if s[count] == 0 {
		return 0
	}
	return s[sum] / s[count]
}

// count adds an item that is also a unit.
func (s *Sums) count(loss float64) {
	s[Total] += loss
	s[Items]++
	s[Units]++
}

// sum is the log-probability of all targets.
func (d Document) sum() (sum float64) {
	for _, x := range d.LogProbs {
		sum += x
	}
	return sum
}

// gain is the logarithm of how much likelier the targets are than under the reference.
func (d Document) gain() float64 { return d.sum() - d.Given }

func (d Document) tokens() float64 { return float64(len(d.LogProbs)) }

// weigh gives all targets one weight.
func (d Document) weigh(w float64) {
	for i := range d.Weights {
		d.Weights[i] = w
	}
}

// mul is a product that the compiler does not fuse with a sum.
func mul(a, b float64) float64 { return float64(a * b) }

// sigmoid is σ(z).
func sigmoid(z float64) float64 { return 1 / (1 + exact.Exp(-z)) }

// surprise is −log σ(z).
func surprise(z float64) float64 {
	if math.IsNaN(z) {
		return z
	}
	return max(-z, 0) + exact.Log(1+exact.Exp(-math.Abs(z)))
}

package loss

import "slices"

// Batch is whole sequences as a loss needs them.
type Batch struct {
	SeqLen  int
	Targets []int32   // by row; below zero: the row has none
	CuDocs  []int32   // document i is rows [CuDocs[i], CuDocs[i+1])
	Padding []int32   // by sequence; if it is not 0, the sequence's last document is padding
	Given   []float64 // by document; empty: all are 0
	Teacher []float32 // by row; empty: there is no teacher
}

// Weigher applies a loss to batches. It keeps its memory from call to call.
type Weigher struct {
	Loss
	docs    []Document
	numbers []float64
}

// Rows applies the loss to some sequences of a batch, from sequence first on, and adds to the sums in their order. losses has
// the negative log-probability of each of their rows. Unless weights is nil, it gets the weight of each row.
func (w *Weigher) Rows(b Batch, first int, losses, weights []float32, s *Sums) {
	clear(weights)
	w.numbers = slices.Grow(w.numbers[:0], 3*b.SeqLen)[:3*b.SeqLen]
	for at := 0; at < len(losses); at += b.SeqLen {
		sequence := first + at/b.SeqLen
		lo := sequence * b.SeqLen
		targets := b.Targets[lo : lo+b.SeqLen]
		logProbs, teacher, result := w.numbers[:0], w.numbers[b.SeqLen:b.SeqLen], w.numbers[2*b.SeqLen:]
		clear(result)
		w.docs = w.docs[:0]
		doc, _ := slices.BinarySearch(b.CuDocs, int32(lo))
		for ; int(b.CuDocs[doc]) < lo+b.SeqLen-int(b.Padding[sequence]); doc++ {
			from := len(logProbs)
			for row := int(b.CuDocs[doc]); row < int(b.CuDocs[doc+1]); row++ {
				if b.Targets[row] < 0 {
					continue
				}
				if logProbs = append(logProbs, -float64(losses[at+row-lo])); len(b.Teacher) > 0 {
					teacher = append(teacher, float64(b.Teacher[row]))
				}
			}
			d := Document{LogProbs: logProbs[from:], Weights: result[from:len(logProbs)]}
			if len(b.Given) > 0 {
				d.Given = b.Given[doc]
			}
			if len(b.Teacher) > 0 {
				d.Teacher = teacher[from:]
			}
			w.docs = append(w.docs, d)
		}
		w.Weigh(w.docs, s)
		for row, target := range targets {
			if target >= 0 && weights != nil {
				weights[at+row], result = float32(result[0]), result[1:]
			}
		}
	}
}

// Scorer is no objective: it keeps the log-probability of each document, added as every loss adds it.
type Scorer struct{ LogProbs []float64 }

// Weigh implements [Loss].
func (r *Scorer) Weigh(docs []Document, _ *Sums) {
	for _, d := range docs {
		r.LogProbs = append(r.LogProbs, d.sum())
	}
}

// Figures implements [Loss].
func (*Scorer) Figures(Sums) map[string]float64 { return nil }

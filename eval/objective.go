package eval

import (
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/loss"
)

// LossBatch is a batch as a loss reads it.
func LossBatch(b *data.Batch) loss.Batch {
	return loss.Batch{SeqLen: b.SeqLen, Targets: b.Targets, CuDocs: b.CuDocs, Padding: b.Padding, Given: b.Given, Teacher: b.Teacher}
}

// Objective applies a loss to a batch of any size, and returns what it has counted of each sequence.
func (x *Meter) Objective(l loss.Loss, b *data.Batch) ([]loss.Sums, error) {
	w, sums := loss.Weigher{Loss: l}, make([]loss.Sums, b.Rows)
	for first, n := 0, len(x.host)/x.seqLen; first < b.Rows; first += n {
		lo, hi := first*b.SeqLen, min(first+n, b.Rows)*b.SeqLen
		part := model.Batch{IDs: b.Tokens[lo:hi], Targets: b.Targets[lo:hi]}
		for _, row := range b.CuDocs {
			if int(row) >= lo && int(row) <= hi {
				part.CuDocs = append(part.CuDocs, row-int32(lo))
			}
		}
		losses, err := x.Rows(part)
		if err != nil {
			return nil, err
		}
		for i := range len(losses) / b.SeqLen {
			w.Rows(LossBatch(b), first+i, losses[i*b.SeqLen:(i+1)*b.SeqLen], nil, &sums[first+i])
		}
	}
	return sums, nil
}

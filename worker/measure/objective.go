package measure

import (
	"context"
	"fmt"
	"math"

	"github.com/skein-ml/skein/model/loss"
)

// sumBits are [loss.Sums] as workers exchange them: as bits, because JSON has no NaN.
type sumBits [len(loss.Sums{})]uint64

func bitsOf(s loss.Sums) (b sumBits) {
	for i, x := range s {
		b[i] = math.Float64bits(x)
	}
	return b
}

func (b sumBits) sums() (s loss.Sums) {
	for i, x := range b {
		s[i] = math.Float64frombits(x)
	}
	return s
}

// Objective measures a loss other than cross-entropy over the n parts of held-out data. Its items count as targets. With even,
// all workers measure equally many parts, if need be some from n on.
func (e *Evaluation) Objective(ctx context.Context, t Team, n int, even bool, measure func(i int) ([]loss.Sums, error)) (loss.Sums, error) {
	work := items[sumBits]{n: n, even: even,
		do: func(i int) (sumBits, error) {
			list, err := measure(i)
			var part loss.Sums
			for _, s := range list {
				part.Add(s)
			}
			return bitsOf(part), err
		},
		took: func(b sumBits) {
			all, part := e.Sums.sums(), b.sums()
			all.Add(part)
			e.Sums = bitsOf(all)
			l := losses{Blocks: []uint64{b[loss.Total]}, Targets: int64(part[loss.Items])}
			e.addPart(e.Batches, n, l)
			e.addDocuments([]document{{e.Batches * DocumentParts / n, l.Blocks[0], l.Targets}})
			e.add(l)
		},
	}
	if err := work.share(ctx, t, e.Batches); err != nil {
		return loss.Sums{}, fmt.Errorf("held-out loss: %w", err)
	}
	return e.Sums.sums(), nil
}

package trainer

import (
	"context"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/shard"
)

// Rollouts are samples that the model has generated for the coming step. A trainer whose samples implement it takes them in
// place of those that the order names.
type Rollouts interface {
	// Rank fills dst with the sequences of a rank: at least a gradient group, and at most the rank's share of the global batch.
	// It returns what the loss has counted while they were made.
	Rank(step int64, r shard.Rank, dst *data.Batch) (loss.Sums, error)
}

// fill reads a rank's samples of step k, and begins its sums.
func (t *Trainer) fill(ctx context.Context, k int64, r *rank) (err error) {
	b := &r.batch
	if rollouts, ok := t.samples.(Rollouts); ok {
		r.sums, err = rollouts.Rank(k, r.id, &b.Batch)
		return err
	}
	r.sums, b.indices = loss.Sums{}, b.indices[:0]
	for j, hi := shard.RankSequences(r.id, t.cfg.Batch.Global, t.cfg.WorldSize); j < hi; j++ {
		index, _ := t.cfg.Order.Sample(k, int64(j))
		b.indices = append(b.indices, index)
	}
	return t.samples.Batch(ctx, b.indices, &b.Batch)
}

// micro is micro-batch i of a rank, whose rows the job's loss weighs if it has one.
func (t *Trainer) micro(r *rank, i int) model.Batch {
	b := r.batch.slice(i, t.cfg.Batch.Micro)
	if t.cfg.Loss != nil {
		b.Weigh = func(losses, weights []float32) {
			t.weigher.Loss = t.cfg.Loss
			t.weigher.Rows(eval.LossBatch(&r.batch.Batch), i*t.cfg.Batch.Micro, losses, weights, &r.sums)
		}
	}
	return b
}

// countLoss puts what the job's loss has counted of a rank in place of the cross-entropy, and returns it for the rank's vote.
func (t *Trainer) countLoss(r *rank) []float64 {
	if t.cfg.Loss == nil {
		return nil
	}
	r.loss, r.tokens = r.sums[loss.Total], int64(r.sums[loss.Units])
	return r.sums[:]
}

// reportLoss adds the sums of all ranks, in their order, and gives the decision the loss of an item.
func (t *Trainer) reportLoss(votes []allreduce.Vote, d *allreduce.Decision) {
	if t.cfg.Loss == nil {
		return
	}
	byRank := make([]loss.Sums, len(votes))
	for _, v := range votes {
		copy(byRank[v.Rank][:], v.Sums)
	}
	var all loss.Sums
	for _, s := range byRank {
		all.Add(s)
	}
	d.Loss, t.figures = all.Mean(), t.cfg.Loss.Figures(all)
}

// A vote has room for the sums.
var _ = [allreduce.VoteSums]float64(loss.Sums{})

// Ranks are the ranks that are hosted here, ascending.
func (t *Trainer) Ranks() []shard.Rank {
	ranks := make([]shard.Rank, len(t.ranks))
	for i, r := range t.ranks {
		ranks[i] = r.id
	}
	return ranks
}

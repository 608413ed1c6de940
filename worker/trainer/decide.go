package trainer

import (
	"math"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/device"
)

// cells are the scalars that a step brings to the host.
type cells struct {
	mem memory
	all device.Tensor // [rows, 1] F64
	// losses [world size, 1] are the sums of token losses by rank. They stay when the ranks here change.
	losses device.Tensor
	// norms [hosted ranks·(buckets+1), 1]: squared norm of a rank's piece of each bucket, and of its own
	// gradient at the model's input.
	norms device.Tensor
	host  []float64 // of all
}

func (t *Trainer) newCells() (err error) {
	world := t.cfg.WorldSize
	n := world + world*(t.table.Buckets()+1) // the most ranks that may ever be hosted here
	t.cells = cells{mem: memory{dev: t.dev}, host: make([]float64, n)}
	if t.cells.all, err = t.cells.mem.tensor(device.KindStaging, device.F64, n, 1); err == nil {
		t.cells.losses, t.cells.norms = t.cells.all.RowRange(0, world), t.cells.all.RowRange(world, n)
	}
	return err
}

// keepLoss keeps the loss of a rank's micro-batches for its vote.
func (t *Trainer) keepLoss(r *rank, cell int) {
	t.model.KeepLoss(t.stream, t.cells.losses.RowRange(int(r.id), int(r.id)+1), cell)
}

// vote computes the norm of every reduced piece and makes the votes of the hosted ranks. It brings norms and losses to the
// host together: that is the only time in a step that the host waits for the computation.
func (t *Trainer) vote(k int64) ([]allreduce.Vote, error) {
	buckets := t.table.Buckets()
	each := buckets + 1
	for i, r := range t.ranks {
		for b := range buckets {
			cell := i*each + b
			t.dev.SqNorm(t.stream, t.cells.norms.RowRange(cell, cell+1), t.sum(b, t.table.Bucket(b).Piece(r.id)))
		}
		t.dev.SqNorm(t.stream, t.cells.norms.RowRange(i*each+buckets, (i+1)*each), t.input(r))
	}
	n := t.cfg.WorldSize + len(t.ranks)*each
	t.dev.Download(t.stream, device.HostBytes(t.cells.host[:n]), t.cells.all.RowRange(0, n).Buf)
	began := time.Now()
	if err := t.stream.Record().Wait(); err != nil {
		return nil, err
	}
	t.computing(time.Since(began))
	defer func() { t.asks = 0 }()
	t.votes = t.votes[:0]
	losses, all := t.cells.host[:t.cfg.WorldSize], t.cells.host[t.cfg.WorldSize:n]
	for i, r := range t.ranks {
		if t.base == nil {
			r.loss = losses[r.id]
		}
		sums := t.countLoss(r)
		norms := all[i*each : (i+1)*each-1]
		sound, err := t.sound(r, norms, all[(i+1)*each-1])
		if err != nil {
			return nil, err
		}
		t.votes = append(t.votes, allreduce.Vote{Step: k, Rank: r.id, SqNorms: norms, Loss: r.loss, Tokens: r.tokens, Finite: sound, Requests: t.asks,
			Data: r.data, Compute: r.work, Sums: sums})
	}
	return t.votes, nil
}

// computing notes that the host has waited while the device computed. The ranks here share that time, as they share the
// device.
func (t *Trainer) computing(took time.Duration) {
	t.late += took
	each := took / time.Duration(len(t.ranks))
	for _, r := range t.ranks {
		r.work += each
		if r.took > 0 {
			r.took += each
		}
	}
}

func finite(loss float64, norms []float64) bool {
	sum := loss
	for _, x := range norms {
		sum += x
	}
	return !math.IsNaN(sum) && !math.IsInf(sum, 0)
}

// Decide makes the decision from the votes of all ranks, on the worker of rank 0.
func (t *Trainer) Decide(votes []allreduce.Vote) (allreduce.Decision, error) {
	rule := allreduce.Rule{
		WorldSize: t.cfg.WorldSize, Buckets: t.table.Buckets(),
		LossShift: allreduce.LossShift(t.cfg.Batch.Global, t.cfg.Batch.SeqLen), Clip: t.cfg.Optimizer.Clip,
	}
	d, err := allreduce.Decide(votes, rule, t.cfg.Schedule.Bits(t.step+1), t.taken)
	if err == nil {
		t.reportLoss(votes, &d)
	}
	t.layer, t.slowest = "", nil
	if !t.Alone() { // ranks on one device wait for each other anyway
		if s, found := t.laggards.look(votes); found {
			s.Worker = t.cfg.Placement.Worker(s.Rank)
			t.slowest = &s
		}
	}
	if err == nil && d.Cause == allreduce.CauseNotFinite && finite(d.Loss, nil) { // if the loss is not finite, the forward already shows the layer
		if _, buckets := allreduce.NotFinite(votes); len(buckets) > 0 {
			t.layer = t.table.Bucket(buckets[len(buckets)-1]).Name
		}
	}
	return d, err
}

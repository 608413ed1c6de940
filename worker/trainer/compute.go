package trainer

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/shard"
)

// rank is a logical rank hosted here.
type rank struct {
	id     shard.Rank
	mem    memory
	batch  rankBatch // the samples of the current step
	grads  model.Grads
	window device.Tensor // the memory that grads share, if they share any; see window.go
	ids    device.Tensor // [1, slots] I32: the rows of the embedding to which the sparse rows belong
	done   int64         // the step whose gradients are complete here
	loss   float64       // sum of token losses of this step
	tokens int64         // targets of this step
	sums   loss.Sums     // what the job's loss has counted in this step, if it has one
	at     int64         // the step whose samples were read last
	read   int64         // tokens of that step without padding
	took   time.Duration // time in which the gradients were computed, since the trainer was placed
	data   time.Duration // time that the rank waited for its samples
	work   time.Duration // time that the rank computed, as its vote tells
}

func (t *Trainer) newRank(id shard.Rank) (_ *rank, err error) {
	slots := max(t.slots, 1)
	r := &rank{id: id, mem: memory{dev: t.dev}}
	defer func() {
		if err != nil {
			r.mem.free()
		}
	}()
	r.grads.Slots = &model.Slots{Of: t.cfg.Adapter.Tokens}
	if r.grads.Flat, err = t.newFlat(r); err != nil {
		return nil, err
	}
	if r.grads.Sparse, err = r.mem.tensor(device.KindGradients, device.F32, slots, t.cfg.Model.Hidden); err != nil {
		return nil, err
	}
	if r.ids, err = r.mem.tensor(device.KindGradients, device.I32, 1, slots); err != nil {
		return nil, err
	}
	return r, nil
}

// newFlat makes a rank's gradients. In a world of one rank there is nothing to add, so the gradients are also the
// sums of its segment.
func (t *Trainer) newFlat(r *rank) (flat []device.Tensor, err error) {
	if t.cfg.WorldSize == 1 {
		s := t.segments[r.id]
		if s == nil {
			if s, err = t.newSegment(r.id); err != nil {
				return nil, err
			}
			t.segments[r.id] = s
		}
		return s.sum, nil
	}
	if t.together() {
		return t.newWindow(r)
	}
	for b := range t.table.Buckets() {
		x, err := r.mem.tensor(device.KindGradients, device.F32, 1, int(t.table.Bucket(b).Padded))
		if err != nil {
			return nil, err
		}
		flat = append(flat, x)
	}
	return flat, nil
}

// rankBatch is the samples that one rank reads in one step.
type rankBatch struct {
	data.Batch
	indices []int64
	// docs are the documents of each micro-batch, as row numbers that begin at the micro-batch's start. The device
	// may read them until the rank's last micro-batch has run.
	docs [][]int32
	from model.Origin // of the first sample
}

// read fills a rank's batch with its samples of step k.
func (t *Trainer) read(ctx context.Context, k int64, r *rank) error {
	b := &r.batch
	lo, _ := shard.RankSequences(r.id, t.cfg.Batch.Global, t.cfg.WorldSize)
	b.from = model.Origin{Seed: t.cfg.Order.Seed, Sequence: k*int64(t.cfg.Batch.Global) + int64(lo)}
	if err := t.fill(ctx, k, r); err != nil {
		return err
	}
	if b.SeqLen != t.cfg.Batch.SeqLen {
		return fmt.Errorf("the data set has sequences of %d tokens, the job of %d", b.SeqLen, t.cfg.Batch.SeqLen)
	}
	return nil
}

// slice is micro-batch i of the batch; each micro-batch has n sequences, and the last one those that are left.
func (b *rankBatch) slice(i, n int) model.Batch {
	lo, hi := int32(i*n*b.SeqLen), int32(min((i+1)*n*b.SeqLen, len(b.Tokens)))
	for len(b.docs) <= i {
		b.docs = append(b.docs, nil)
	}
	docs := b.docs[i][:0]
	for _, d := range b.CuDocs {
		if d >= lo && d <= hi {
			docs = append(docs, d-lo)
		}
	}
	b.docs[i] = docs
	from := b.from
	from.Sequence += int64(i * n)
	return model.Batch{IDs: b.Tokens[lo:hi], Targets: b.Targets[lo:hi], CuDocs: docs, Origin: from}
}

// tokens is how many tokens the batch has without padding.
func (b *rankBatch) tokens() int64 {
	n := int64(len(b.Tokens))
	for _, p := range b.Padding {
		n -= int64(p)
	}
	return n
}

// prepare reads a rank's samples of step k.
func (t *Trainer) prepare(ctx context.Context, k int64, r *rank, clock *stopwatch, res *Result) error {
	if err := t.read(ctx, k, r); err != nil {
		return err
	}
	r.data = clock.lap()
	res.Timing.Data += r.data
	r.at, r.read = k, r.batch.tokens()
	res.Tokens += r.read
	r.tokens = r.batch.TargetCount
	if t.slots == 0 {
		return nil
	}
	r.grads.Slots.Reset(r.batch.Tokens)
	t.dev.Upload(t.stream, r.ids.Buf.Slice(0, int64(len(r.grads.Slots.IDs))*4), device.HostBytes(r.grads.Slots.IDs))
	t.dev.Fill(t.stream, r.sparse(), 0)
	return nil
}

// compute runs rank r's micro-batches of step k, in order, into its gradients.
func (t *Trainer) compute(ctx context.Context, k int64, r *rank, clock *stopwatch, res *Result) error {
	if err := t.prepare(ctx, k, r, clock, res); err != nil {
		return err
	}
	for _, g := range r.grads.Flat {
		t.dev.Fill(t.stream, g, 0)
	}
	t.model.ResetLoss(t.stream)
	scale := lossScale(t.cfg.Batch)
	waited := res.Timing.waited()
	t.now, r.loss = r, 0
	for i, n := 0, t.microsOf(r); i < n; i++ {
		t.closing = i == n-1
		if err := t.train(t.micro(r, i), r, scale); err != nil {
			return err
		}
	}
	if t.base == nil {
		t.keepLoss(r, 0)
	}
	err := t.peers.rowsReady(r)
	r.work = clock.lap() - (res.Timing.waited() - waited)
	res.Timing.Compute += r.work
	return err
}

// train runs a micro-batch of a rank, by itself or in one pass with those of other adapters.
func (t *Trainer) train(b model.Batch, r *rank, scale float32) error {
	if t.base == nil {
		return t.model.Train(t.stream, b, &r.grads, scale, t)
	}
	sum, err := t.base.train(model.MultiAdapterBatch{Model: t.model, Batch: b, Grads: &r.grads, Hooks: t}, scale)
	r.loss += sum
	return err
}

// microsOf is how many micro-batches a rank has in this step: fewer than micros where rollouts fill fewer sequences.
func (t *Trainer) microsOf(r *rank) int {
	rows := t.cfg.Batch.Micro * t.cfg.Batch.SeqLen
	return (len(r.batch.Tokens) + rows - 1) / rows
}

// micros is how many micro-batches a rank has in a step, at most.
func (t *Trainer) micros() int { return t.cfg.Batch.Global / t.cfg.WorldSize / t.cfg.Batch.Micro }

// input is the gradient at which a rank's backward ends: that of the embedding's rows or, where the embedding is not
// trained, that of the first bucket.
func (t *Trainer) input(r *rank) device.Tensor {
	if t.slots == 0 {
		return r.grads.Flat[t.order[len(t.order)-1]]
	}
	x := r.sparse()
	return device.Make(x.Buf, x.DT, 1, x.Rows*x.Cols)
}

// sparse is the rank's sparse rows of this step, one per slot.
func (r *rank) sparse() device.Tensor { return r.grads.Sparse.RowRange(0, len(r.grads.Slots.IDs)) }

// lossScale is the factor on the sum of losses in the backward, a power of two.
func lossScale(b Batching) float32 {
	return float32(math.Ldexp(1, -allreduce.LossShift(b.Global, b.SeqLen)))
}

// NeedWeights packs a bucket's weights anew from the flat ones, once after each step that changed them: so the
// gather of a step runs beside the next forward. With weights on demand, it also starts to fetch those of bucket
// next.
func (t *Trainer) NeedWeights(bucket, next int) error {
	if !t.fresh[bucket] {
		if err := t.awaitWeights(bucket); err != nil {
			return err
		}
	}
	if t.onDemand() && next >= 0 && !t.fresh[next] {
		defer t.waits(&t.result.Timing.Gather, time.Now())
		return t.bring(next)
	}
	return t.ctx.Err()
}

// waits adds the time since a wait began to that of a phase. Waiting within a computation does not count as
// computing: a rank that waits for a slow one is not slow itself.
func (t *Trainer) waits(phase *time.Duration, began time.Time) { *phase += time.Since(began) }

func (t *Trainer) awaitWeights(bucket int) error {
	began := time.Now()
	if t.onDemand() {
		if err := t.bring(bucket); err != nil {
			return err
		}
	}
	if err := t.peers.gathered(t.ctx, bucket); err != nil {
		return err
	}
	t.waits(&t.result.Timing.Gather, began)
	t.model.Repack(t.stream, bucket)
	t.fresh[bucket], t.coming = true, -1
	return nil
}

// GradReady sends a bucket's gradient round the ring as soon as the last micro-batch has added to it, while the
// layers before it are still computed.
func (t *Trainer) GradReady(bucket, at int) error {
	r, last := t.now, t.closing
	if t.together() {
		r, last = t.ranks[t.work[at].Cell], at+1 == len(t.work) || t.work[at+1].Cell != t.work[at].Cell
	}
	if !last {
		return t.ctx.Err()
	}
	return t.peers.ready(r, bucket)
}

// memory is a set of tensors that are freed together.
type memory struct {
	dev  device.Device
	bufs []device.Buf
}

func (m *memory) tensor(k device.Kind, dt device.DType, rows, cols int) (device.Tensor, error) {
	b, err := m.dev.Alloc(int64(rows)*int64(cols)*dt.Size(), k)
	if err != nil {
		return device.Tensor{}, err
	}
	m.bufs = append(m.bufs, b)
	return device.Make(b, dt, rows, cols), nil
}

// drop frees one of the tensors.
func (m *memory) drop(x device.Tensor) {
	at := slices.Index(m.bufs, x.Buf)
	m.dev.Free(m.bufs[at])
	m.bufs = slices.Delete(m.bufs, at, at+1)
}

func (m *memory) free() {
	for _, b := range m.bufs {
		m.dev.Free(b)
	}
	m.bufs = nil
}

// Package trainer takes optimizer steps: it runs the step protocol of
// docs/ARCHITECTURE.md for the logical ranks that one worker hosts, which are some or
// all ranks of a job. Each rank has its own gradients. They are added piece by piece in
// ring order, every rank votes, one decision record says what the step does, and every
// worker that holds a piece applies the decision to it.
//
// No bit depends on how ranks are placed: the order of addition, the cut into pieces,
// votes and decisions are the same on one worker, where ranks exchange data in memory
// (local.go), and on several, where they use the network (linked.go).
package trainer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/optim"
	"github.com/skein-ml/skein/shard"
)

// Config is everything that decides a job's arithmetic, and some choices that change no bit.
type Config struct {
	Model     config.Config
	Adapter   adapter.Config // the adapter that is trained in place of the model's own weights; the zero Config: the model's own weights are trained
	Freeze    adapter.Freeze // which of the model's own weights are trained, if there is no adapter
	Quantize  bool           // whether the model's own weights are kept in four bits each
	Smoothing float64        // share of each target that all tokens of the vocabulary have alike
	Loss      loss.Loss      // nil: cross-entropy
	Dropout   float64        // share of the results of attention and MLP that is dropped
	WorldSize int
	Batch     Batching
	Precision device.DType // of working weights and activations
	Stage     shard.Stage
	Wire      allreduce.Wire
	Optimizer optim.Settings
	Schedule  optim.Schedule
	Rates     adapter.Rates // where the learning rate differs from tensor to tensor
	Order     shard.Order

	// Placement says where ranks are hosted, and Worker which of its workers this trainer is. The zero Placement
	// hosts all ranks here. With Mirror, every worker keeps the previous worker's optimizer state too.
	// [Trainer.Place] changes all three.
	Placement shard.Placement
	Worker    int
	Mirror    bool

	// Checkpointing never changes a bit.
	Checkpointing model.Checkpointing

	// Offload keeps the optimizer's state in the host's memory, if the device has memory of its own. No bit depends on it.
	Offload bool

	// Disk is for the optimizer's state that memory has no room for. No bit depends on it.
	Disk Disk
}

// Disk is a folder in which a trainer keeps part of the optimizer's state. Each step reads and writes it.
type Disk struct {
	Folder string
	// Bytes is how much of it is there while the job runs on that many workers. Nil: none ever.
	Bytes func(workers int) int64
}

// Batching is how samples become micro-batches.
type Batching struct {
	Global int // sequences of a step, a multiple of the world size
	Micro  int // sequences of one forward and backward; divides the rank's share; never changes a bit
	Group  int // see [model.Options]; divides Micro
	SeqLen int // tokens of a sequence
}

// Validate names every conflict between settings.
func (c Config) Validate() error {
	if err := shard.CheckWorldSize(c.WorldSize); err != nil {
		return err
	}
	if err := shard.CheckGlobalBatch(c.Batch.Global, c.WorldSize); err != nil {
		return err
	}
	if share := c.Batch.Global / c.WorldSize; c.Batch.Micro < 1 || share%c.Batch.Micro != 0 {
		return fmt.Errorf("micro-batch %d does not divide the %d sequences that a rank reads in a step", c.Batch.Micro, share)
	}
	if c.Batch.Micro%max(1, c.Batch.Group) != 0 {
		return fmt.Errorf("micro-batch %d is no multiple of the gradient group %d", c.Batch.Micro, c.Batch.Group)
	}
	if err := shard.CheckStage(c.Stage); err != nil {
		return err
	}
	if n := c.Placement.WorldSize(); n > 0 && (n != c.WorldSize || c.Worker < 0 || c.Worker >= c.Placement.Workers()) {
		return fmt.Errorf("a placement of %d ranks on %d workers does not place worker %d of a world of %d", n, c.Placement.Workers(), c.Worker, c.WorldSize)
	}
	if c.Freeze.Enabled() && c.Adapter.Enabled() {
		return errors.New("an adapter is trained beside weights that are all frozen")
	}
	if err := c.Schedule.Validate(); err != nil {
		return err
	}
	if err := c.Order.Validate(); err != nil {
		return err
	}
	factors, err := c.factors()
	if err != nil {
		return err
	}
	highest := float32(1)
	for _, x := range factors {
		highest = max(highest, x)
	}
	return c.Optimizer.Validate(c.Schedule.Peak * float64(highest))
}

// factors are the factors on the learning rates of tensors, by name; 1 where there is none.
func (c Config) factors() (map[string]float32, error) {
	if c.Rates.LayerDecay == 0 && len(c.Rates.Factors) == 0 {
		return nil, nil
	}
	groups, err := c.Trained().Groups(c.Model)
	if err != nil {
		return nil, err
	}
	return c.Rates.Of(c.Model, groups)
}

// cutsGradients tells whether the ranks have memory for only a part of their gradients. The only rank of a world of
// one owns all gradients.
func (c Config) cutsGradients() bool { return c.Stage >= shard.StageGradients && c.WorldSize > 1 }

// Trained says what of the model is trained.
func (c Config) Trained() adapter.Method {
	if c.Freeze.Enabled() {
		return c.Freeze
	}
	return c.Adapter
}

// Frozen tells whether some or all of the model's own weights are not trained. The trainer gets them from
// [Trainer.SetBase], and checkpoints do not hold them.
func (c Config) Frozen() bool { return c.Freeze.Enabled() || c.Adapter.Enabled() }

// cutsWeights tells whether workers have memory for only a part of the working weights. Where some are frozen, every
// worker has all of them.
func (c Config) cutsWeights() bool { return c.Stage >= shard.StageWeights && !c.Frozen() }

// slots is the largest number of distinct rows of the embedding that a rank reads and trains in a step.
func (c Config) slots() int {
	return c.Trained().EmbeddingRows(c.Model, c.Batch.Global/c.WorldSize*c.Batch.SeqLen)
}

// Samples gives a trainer its sequences; a [data.Dataset] is one.
type Samples interface {
	// Batch fills dst with the samples of the given indices, in their order. An index
	// below zero is a sequence without targets.
	Batch(ctx context.Context, indices []int64, dst *data.Batch) error
}

// Trainer holds the state of a job's ranks on one device.
type Trainer struct {
	cfg     Config
	dev     device.Device
	stream  device.Stream
	samples Samples
	table   shard.Table
	model   *model.Model
	base    *Base   // the base that the model shares with those of other trainers; nil: it shares none
	ranks   []*rank // hosted here, ascending
	mirrors []shard.Rank
	twins   []shard.Rank // the previous worker's ranks, if their state is kept here too, as mirrors or because every worker has the whole state
	turns   []int        // the first bucket of each turn in which weights are compared, see findTurns
	same    []int64      // by bucket and twin: the last step after which both copies were the same, -1: none
	// twinSums are the checksums of this worker's copies that are made already, by bucket and twin.
	twinSums map[int]uint32
	// segments is by rank; nil for a rank whose state is on other workers only.
	segments []*segment
	peers    collective
	cells    cells
	slots    int                // see [Config.slots]
	order    []int              // the buckets in the order in which their gradients are computed
	factors  map[string]float32 // see [Config.factors]

	step    int64               // last step decided, applied and counted
	taken   int64               // steps that were not skipped: the optimizer's t
	last    *allreduce.Decision // the decision of step; nil at the step where the trainer began
	record  allreduce.Decision  // memory of the decision to which last points after a step
	pending *allreduce.Decision // the decision of step+1, if it is known and not applied yet
	summed  int64               // step whose R(k) is complete in all segments that belong here
	filling []Move              // transfers of state that have to end before the next step is decided
	staging []byte              // see scratch
	pinned  bool                // whether staging is pinned memory
	fresh   []bool
	coming  int             // bucket whose weights are being fetched on demand, or -1
	inSlot  [layerSlots]int // the bucket whose weights are in each slot; 0: none
	applied device.Event    // the last decision is applied; nil: none was
	held    <-chan struct{} // the state must not change until this is closed; nil: it may change
	asks    allreduce.Requests
	layer   string // the layer where NaN or infinity began in a step that is not finite; known where rank 0 is hosted

	laggards laggards   // of the current generation, where rank 0 is hosted
	slowest  *Straggler // the straggler of the last step

	// The fields below belong to the current step; the model's hooks read them.
	ctx     context.Context
	result  Result
	late    time.Duration // for which the host has waited while the device computed
	now     *rank         // the rank whose gradients are computed
	closing bool          // whether that rank's last micro-batch runs
	work    []model.Work
	votes   []allreduce.Vote
	rows    []allreduce.Rows
	weigher loss.Weigher
	figures map[string]float64 // see [Result]
}

// collective connects the ranks: it adds their gradients, makes the decision, and sends new weights to the workers
// that need them.
type collective interface {
	// ready says that a hosted rank's gradient of a bucket is complete.
	ready(r *rank, bucket int) error
	// rowsReady says that a hosted rank's sparse rows are complete too.
	rowsReady(r *rank) error
	// spent waits until nothing reads the hosted ranks' gradients of a bucket any more.
	spent(ctx context.Context, bucket int) error
	// reduce waits until the sums of all segments that belong here are complete.
	reduce(ctx context.Context) error
	// decide makes or learns the decision from the votes of the hosted ranks.
	decide(ctx context.Context, votes []allreduce.Vote) (allreduce.Decision, error)
	// begin begins to send the new working weights of the pieces held here. changed, called for bucket after bucket,
	// says that those of a bucket are ready.
	begin(step int64) error
	changed(bucket int) error
	// gather fetches a bucket's working weights on demand; those of the hosted ranks are ready. written waits until
	// the bucket's weights are no longer being sent to other workers.
	gather(bucket int) error
	written(ctx context.Context, bucket int) error
	// gathered waits until all of a bucket's working weights are here.
	gathered(ctx context.Context, bucket int) error
}

// Result is the outcome of a step, and how long its phases took.
type Result struct {
	Decision allreduce.Decision
	Tokens   int64 // tokens computed, without padding
	Timing   Timing
	// Layer is where NaN or infinity began, in a step that is skipped for that reason. It is known where rank 0 is
	// hosted, and "" if all gradients are finite and only their norm or a loss is not.
	Layer string
	// NotFinite lists the ranks hosted here that computed NaN or infinity, and in which layer.
	NotFinite []NotFinite
	// Straggler is the rank for which all others wait, nil if there is none. It is known where rank 0 is hosted.
	Straggler *Straggler
	// Figures are those of the job's loss, if it has one. They are known where rank 0 is hosted.
	Figures map[string]float64
}

// Timing is the wall time of a step's phases. Transfers that run beside the computation are in none of them.
type Timing struct {
	Data    time.Duration // waiting for samples
	Compute time.Duration
	Gather  time.Duration // waiting for weights
	Reduce  time.Duration // waiting for sums and the decision after the backward, and before that for memory for gradients
	Hold    time.Duration // waiting until a checkpoint has read the state
	Apply   time.Duration
}

// waited is the time that a computation has waited for other workers.
func (t Timing) waited() time.Duration { return t.Gather + t.Reduce }

// Total is the wall time of the step.
func (t Timing) Total() time.Duration {
	return t.Data + t.Compute + t.Gather + t.Reduce + t.Hold + t.Apply
}

// New allocates a trainer in its place. If it is one of several workers, [Trainer.Join] connects it to the others.
// The weights are undefined until [Trainer.Import] or [Trainer.Restore].
func New(dev device.Device, cfg Config, samples Samples) (*Trainer, error) {
	t, err := NewIdle(dev, cfg, samples)
	if err != nil {
		return nil, err
	}
	if err := t.Place(cfg.Placement, cfg.Worker, cfg.Mirror); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// NewIdle allocates the memory that a trainer needs in any place. [Trainer.Place] gives it a place.
func NewIdle(dev device.Device, cfg Config, samples Samples) (*Trainer, error) {
	return newIdle(dev, cfg, samples, nil)
}

// newIdle is NewIdle for a trainer whose model may be one over a base that others use too.
func newIdle(dev device.Device, cfg Config, samples Samples, base *Base) (_ *Trainer, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	table, err := NewTable(cfg.Model, cfg.Trained(), cfg.WorldSize)
	if err != nil {
		return nil, err
	}
	table = table.For(cfg.Optimizer.Optimizer())
	t := &Trainer{cfg: cfg, dev: dev, stream: dev.Stream(device.StreamCompute), samples: samples, table: table, slots: cfg.slots(), order: model.GradOrder(cfg.Model, cfg.Trained()),
		segments: make([]*segment, cfg.WorldSize), peers: unlinked{}, base: base}
	defer func() {
		if err != nil {
			t.Close()
		}
	}()
	if t.factors, err = cfg.factors(); err != nil {
		return nil, err
	}
	if base != nil {
		t.model, err = base.model.Beside(cfg.Adapter, cfg.Batch.Micro)
	} else {
		t.model, err = model.New(dev, cfg.Model, ModelOptions(cfg))
	}
	if err != nil {
		return nil, err
	}
	t.fresh = make([]bool, table.Buckets())
	if err := t.newCells(); err != nil {
		return nil, err
	}
	return t, nil
}

// ModelOptions are the options of the model that a trainer makes from a configuration.
func ModelOptions(cfg Config) model.Options {
	opt := model.Options{
		DType: cfg.Precision, SeqLen: cfg.Batch.SeqLen, Sequences: cfg.Batch.Micro, Group: cfg.Batch.Group, Checkpointing: cfg.Checkpointing,
		SlotsMax: max(cfg.slots(), 1), BucketAlign: cfg.WorldSize * shard.Align, Adapter: cfg.Adapter, Freeze: cfg.Freeze, Quantize: cfg.Quantize, Smoothing: cfg.Smoothing, Dropout: cfg.Dropout,
		Weighted: cfg.Loss != nil,
	}
	if cfg.cutsWeights() {
		opt.LayerSlots = layerSlots
	}
	return opt
}

// NewTable is the table of the buckets that a job trains, at a world size.
func NewTable(c config.Config, method adapter.Method, worldSize int) (shard.Table, error) {
	trained, err := method.Groups(c)
	if err != nil {
		return shard.Table{}, err
	}
	var groups []shard.Group
	for _, g := range trained {
		group := shard.Group{Name: g.Name}
		for _, x := range g.Tensors {
			group.Tensors = append(group.Tensors, tensor(x))
		}
		groups = append(groups, group)
	}
	return shard.NewTable(groups, worldSize)
}

// tensor is a tensor of a model as the bucket table needs it.
func tensor(x config.Tensor) shard.Tensor {
	t := shard.Tensor{Name: x.Name, Elems: x.Elements(), Decay: x.Decay}
	if !x.Vector {
		t.Cols = int64(x.Cols)
	}
	t.Embedding = x.Part == config.TokenRows || x.Part == config.NoAdapter && (x.Role == config.Embedding || x.Role == config.Positions || x.Role == config.PerLayerEmbedding)
	return t
}

// Close gives back all memory.
func (t *Trainer) Close() {
	_ = t.stream.Record().Wait() // wait until no operation uses the memory that is freed below
	t.unlink()
	for _, r := range t.ranks {
		r.mem.free()
	}
	for _, s := range t.segments {
		if s != nil {
			s.free()
		}
	}
	t.dropScratch()
	t.cells.mem.free()
	if t.model != nil {
		t.model.Close()
	}
}

// StepsDone is the last step that was decided and applied.
func (t *Trainer) StepsDone() int64 { return t.step }

// Table is the bucket table.
func (t *Trainer) Table() shard.Table { return t.table }

// Alone tells whether all ranks are hosted here.
func (t *Trainer) Alone() bool { return len(t.ranks) == t.cfg.WorldSize }

// Model is the trainer's model with current weights packed, for evaluation between steps. Its runs must be given the
// returned hooks. With weights on demand, all workers of the job have to run the model together, on the same
// batches.
func (t *Trainer) Model(ctx context.Context) (*model.Model, device.Stream, model.Hooks, error) {
	t.ctx = ctx
	if t.onDemand() {
		return t.model, t.stream, t, nil
	}
	for b := range t.fresh {
		if err := t.NeedWeights(b, -1); err != nil {
			return nil, nil, nil, err
		}
	}
	return t.model, t.stream, t, nil
}

// Request puts a request into this worker's next votes. The decision record of that step
// brings it to all workers.
func (t *Trainer) Request(r allreduce.Requests) { t.asks |= r }

// Hold keeps the state unchanged until done is closed: the next step is computed, and waits before it is applied. So
// a checkpoint can be written beside the computation.
func (t *Trainer) Hold(done <-chan struct{}) { t.held = done }

// Step takes the next step. After an error the trainer can only be sealed or closed, see [Trainer.Seal]; the step
// may have been taken all the same.
func (t *Trainer) Step(ctx context.Context) (Result, error) {
	t.ctx, t.result, t.late = ctx, Result{}, 0
	if s, ok := t.samples.(interface{ Step(int64) }); ok {
		s.Step(t.step + 1)
	}
	if err := t.take(ctx, t.step+1, &t.result); err != nil {
		if l, ok := t.peers.(*linked); ok {
			err = l.reason(err)
		}
		return t.result, fmt.Errorf("step %d: %w", t.step+1, err)
	}
	return t.result, nil
}

// take takes step k: compute, reduce, vote, decide, apply.
func (t *Trainer) take(ctx context.Context, k int64, res *Result) (err error) {
	clock := stopwatch{last: time.Now()}
	ranks := t.ranks
	if t.together() {
		ranks = nil
		if err := t.computeTogether(ctx, k, &clock, res); err != nil {
			return err
		}
	}
	for _, r := range ranks {
		if began := time.Now(); r.done == k { // computed before a failure
			err = t.again(r)
		} else if err = t.compute(ctx, k, r, &clock, res); err == nil {
			r.done, r.took = k, time.Since(began)
		}
		if err != nil {
			return fmt.Errorf("rank %d: %w", r.id, err)
		}
	}
	if err := t.peers.reduce(ctx); err != nil {
		return err
	}
	t.summed = k
	votes, err := t.vote(k)
	if err != nil {
		return err
	}
	if res.Decision, err = t.peers.decide(ctx, votes); err != nil {
		return err
	}
	t.pending, res.Layer, res.Straggler, res.Figures = &res.Decision, t.layer, t.slowest, t.figures
	res.Timing.Reduce += clock.lap() - t.late
	res.Timing.Compute += t.late
	if err := t.wait(ctx); err != nil {
		return err
	}
	res.Timing.Hold += clock.lap()
	if err = t.apply(res.Decision); err == nil && res.Decision.Cause == allreduce.CauseNotFinite {
		res.NotFinite, err = t.locate()
	}
	res.Timing.Apply += clock.lap()
	return err
}

// again sends those gradients of a rank to the others that were complete before a failure.
func (t *Trainer) again(r *rank) error {
	t.result.Tokens += r.read
	for b := range t.fresh {
		if err := t.NeedWeights(b, -1); err != nil {
			return err
		}
	}
	for b := range slices.Backward(t.fresh) {
		if err := t.peers.ready(r, b); err != nil {
			return err
		}
	}
	return t.peers.rowsReady(r)
}

// wait waits until the state may change, see [Trainer.Hold].
func (t *Trainer) wait(ctx context.Context) error {
	if t.held == nil {
		return nil
	}
	select {
	case <-t.held:
		t.held = nil
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stopwatch measures phases one after the other.
type stopwatch struct{ last time.Time }

func (s *stopwatch) lap() time.Duration {
	now := time.Now()
	d := now.Sub(s.last)
	s.last = now
	return d
}

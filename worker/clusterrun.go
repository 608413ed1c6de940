package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/publish"
	"github.com/skein-ml/skein/worker/trainer"
)

// connectMax is how long the workers of a generation may take to connect with each other. They get their orders
// within a heartbeat of each other.
const connectMax = 30 * time.Second

// clusterRun is a worker's part in a job. The fields above HostConfig outlive a generation, see [Keep].
type clusterRun struct {
	run
	job, specHash string
	samples       *feed
	served        *data.Dataset // the data set that the stream server was given here; nil: it had that already
	closers       []func() error
	stateReady    bool           // the trainer holds the whole state of a step
	targets       int64          // tokens that the job has trained on since step 0
	before        publish.Counts // what earlier generations came to
	expects       []int64        // steps whose measurements rank 0's worker has yet to tell, if older
	gathers       uint64         // how many times the workers have gathered measurements in this generation
	measuring     atomic.Bool    // the model is being measured, and no step taken
	slowest       int            // the rank that was last noted to be slow, -1: none in this generation
	unsound       string         // the last note about ranks here that computed NaN or infinity

	HostConfig
	key     allreduce.Key
	self    int // place of this worker among the members
	link    *allreduce.Link
	heeds   sync.WaitGroup  // heed and lookOut, which watch link
	took    atomic.Int64    // nanoseconds that the last step of this generation took, 0: there was none
	reached <-chan []string // the answer of askAround; nil: it was not asked
	saver   *publish.Saver  // nil until the ring is joined
	ended   error           // why this worker's part in the generation is over
	spent   spent

	told *skeinv1.Progress // the last report
}

// begin takes the orders of a new generation, and forgets what belongs to the one before.
func (h *clusterRun) begin(env Env, c HostConfig) {
	env.Device = h.Device
	h.Env, h.HostConfig, h.clock, h.tokens, h.pace = env, c, time.Now(), 0, pace{}
	h.job, h.label, h.specHash = c.Order.GetJob(), c.Order.GetJob(), c.Order.GetSpecHash()
	h.key, h.self, h.link, h.reached, h.saver, h.ended = allreduce.Key{}, -1, nil, nil, nil, nil
	h.older, h.oneByOne, h.expects, h.gathers, h.slowest, h.unsound = false, false, nil, 0, -1, ""
	h.evalHistory.known, h.until = 0, c.Order.GetUntil()
	h.took.Store(0)
	h.told, h.spent = nil, spent{last: time.Now()}
	if h.store != nil {
		h.store.Env = env
	}
}

// Host hosts ranks of a job until the job is done, or broken, or has failed, or ctx ends. When Host returns, nothing
// of it runs any more, and the Keep has what another generation may go on with. After a [BrokenError] or [ErrFenced]
// a later generation may go on with the job; after any other error but that of ctx the job has failed.
func Host(ctx context.Context, env Env, c HostConfig) (err error) {
	end := traced(&env, traceOf(c.Order.GetJob()), "generation", otlp.Text("skein.job", c.Order.GetJob()), otlp.Text("skein.worker", c.Worker),
		otlp.Int("skein.generation", int64(c.Order.GetGeneration())), otlp.Int("skein.workers", int64(len(c.Order.GetMembers()))))
	defer func() { end(err) }()
	h := c.Keep.take(c.Order)
	h.begin(env, c)
	// When this worker's part ends, for whatever reason, its link and its checkpoint end with it.
	inner, stop := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		select {
		case <-c.Seal:
			stop(errSealed)
		case <-inner.Done():
		}
	})
	h.ended = h.host(inner)
	if h.ended != nil && errors.Is(context.Cause(inner), errSealed) {
		h.ended = errSealed
	}
	cause := h.cause(ctx, h.ended)
	stop(nil)
	watch.Wait()
	return h.endGeneration(ctx, cause)
}

func (h *clusterRun) host(ctx context.Context) error {
	select {
	case <-h.Seal:
		return errSealed
	default:
	}
	entering := "load"
	if h.Order.GetGeneration() > 1 {
		entering = "recovery"
	}
	if err := phase(h.Env, entering, func(Env) error { return h.enterGeneration(ctx) }); err != nil {
		return err
	}
	h.spent.step = h.tr.StepsDone()
	h.spent.lap(&h.spent.entering)
	return h.toTheEnd(ctx, h)
}

// enterGeneration makes all ready for the next step.
func (h *clusterRun) enterGeneration(ctx context.Context) error {
	if h.tr == nil {
		if err := h.openJob(ctx); err != nil {
			return err
		}
	}
	if err := h.place(); err != nil {
		return err
	}
	if err := h.openData(ctx); err != nil {
		return err
	}
	if err := h.takePlace(ctx); err != nil {
		return err
	}
	return h.follow()
}

// takePlace makes the state of the trainer the one from which the generation goes on.
func (h *clusterRun) takePlace(ctx context.Context) error {
	if h.Order.GetLive() {
		return h.enter(ctx)
	}
	h.stateReady = false
	if err := h.connect(ctx); err != nil {
		return err
	}
	if err := h.resume(ctx); err != nil {
		return err
	}
	h.stateReady = true
	return nil
}

// leave leaves the ring and waits until nothing of this generation runs here.
func (h *clusterRun) leave() {
	if h.link != nil {
		_ = h.link.Close() // the link tells its reason to all who wait on it
		h.heeds.Wait()
	}
	_ = h.saver.End() // endGeneration looks at the error
	if h.samples != nil && h.samples.Client != nil {
		_ = h.samples.Close() // nothing that was written depends on it
		h.samples.Client = nil
	}
}

// close gives back all that was opened, the last opened first.
func (h *clusterRun) close() {
	for _, c := range slices.Backward(h.closers) {
		_ = c() // nothing that was written depends on it
	}
	h.closers = nil
}

// openJob opens the job by what its folder says, and makes its trainer.
func (h *clusterRun) openJob(ctx context.Context) error {
	spec, err := jobspec.ParseResolved(h.Order.GetResolved())
	if err != nil { // a coordinator of another release has written the spec
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	job := &spec.Job
	h.boards = job.Path(job.Output.TensorBoard)
	h.export, h.dir = job.Path(job.Output.Export), admit.JobFolder(job.Path(job.Checkpoint.Store), h.Order.GetJob())
	done, err := h.UseDevice(job.Train.NumericClass)
	if err != nil {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	h.closers = append(h.closers, done)
	if class := h.Device.Info().Class; class != job.Train.NumericClass {
		return fmt.Errorf("%w: the job's bits are those of %q, and %s computes as %q", admit.ErrUnreachable, job.Train.NumericClass, h.Worker, class)
	}
	if h.ResolvedJob, err = admit.FromFolder(ctx, h.Env, h.dir, spec); err != nil {
		return err
	}
	h.closers = append(h.closers, h.ResolvedJob.Close)
	if h.served, err = serve(h.FS, h.Streams, h.Data.Train, h.Spec.DataHash); err != nil {
		return err
	}
	if h.served != nil {
		h.closers = append(h.closers, func() error { h.Streams.Remove(h.Spec.DataHash); return h.served.Close() })
	}
	h.samples = &feed{}
	samples, err := h.trainingSamples(h.samples)
	if err != nil {
		return err
	}
	if h.tr, err = trainer.NewIdle(h.Device, h.Config, samples); err != nil {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	h.closers = append(h.closers, func() error { h.tr.Close(); return nil })
	if err := h.tr.SetBase(model.Until(ctx, h.Base)); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		return fmt.Errorf("%w: the base model's weights: %w", admit.ErrUnreachable, err)
	}
	h.store, err = publish.New(h.Env, h.ResolvedJob, h.tr, h.dir)
	return err
}

// place finds the ranks of this worker. Ranks are placed in blocks, in the order of the members, so two neighbours of
// the ring need one connection.
func (h *clusterRun) place() error {
	members := h.Order.GetMembers()
	var blocks []int
	next, self := int32(0), -1
	for i, m := range members {
		for _, r := range m.GetRanks() {
			if r != next {
				return fmt.Errorf("%w: the ranks %v of %s do not follow those of the members before; are coordinator and workers of the same version?", admit.ErrUnreachable, m.GetRanks(), m.GetWorker())
			}
			next++
		}
		blocks = append(blocks, len(m.GetRanks()))
		if m.GetWorker() == h.Worker {
			self = i
		}
	}
	p, err := shard.NewPlacement(blocks)
	if err == nil && p.WorldSize() != h.Config.WorldSize {
		err = fmt.Errorf("%d ranks are placed, of %d", p.WorldSize(), h.Config.WorldSize)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	if self < 0 {
		return fmt.Errorf("%s is not among the workers of generation %d", h.Worker, h.Order.GetGeneration())
	}
	h.Config.Placement, h.Config.Worker, h.self, h.mute = p, self, self, self != 0
	h.key = allreduce.Key{Job: h.Order.GetJob(), Generation: h.Order.GetGeneration(), SpecHash: h.Order.GetSpecHash(), Class: h.Spec.Job.Train.NumericClass}
	return nil
}

// leads tells whether rank 0 is hosted here. Its worker writes the manifest of a checkpoint, publishes and exports.
func (h *clusterRun) leads() bool { return h.self == 0 }

// connect puts the trainer in its place of the ring, and joins the ring.
func (h *clusterRun) connect(ctx context.Context) error {
	members := h.Order.GetMembers()
	if err := h.tr.Place(h.Config.Placement, h.self, h.Order.GetMirror()); err != nil {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.GetWorker()
	}
	if len(members) == 1 {
		h.startSaver(ctx, names)
		return nil
	}
	mem, err := h.tr.LinkMemory()
	if err != nil {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	inTime, cancel := context.WithTimeout(ctx, connectMax)
	defer cancel()
	h.link, err = allreduce.Connect(inTime, h.Ring, allreduce.LinkConfig{
		Key: h.key, Table: h.Table, Placement: h.Config.Placement, Worker: h.self, Names: names,
		Next: members[(h.self+1)%len(members)].GetRingAddress(), Wire: h.Config.Wire, Arithmetic: h.tr.Arithmetic(),
		Memory: mem, Decide: h.tr.Decide, TLS: h.TLS, PeerName: h.PeerName, Mirror: h.tr.Mirrors(), GatherFirst: h.tr.GathersFirst(), OnDemand: h.tr.OnDemand(),
	})
	if err != nil {
		return fmt.Errorf("%w: the other workers of generation %d: %w", admit.ErrUnreachable, h.Order.GetGeneration(), err)
	}
	link := h.link
	whole, broke := context.WithCancelCause(ctx)
	h.heeds.Go(func() { h.heed(link, broke) })
	h.heeds.Go(func() { h.lookOut(link) })
	h.tr.Join(link)
	h.startSaver(whole, names)
	return nil
}

// startSaver makes ready to save checkpoints together with the workers of those names. Saving beside training ends
// with ctx.
func (h *clusterRun) startSaver(ctx context.Context, names []string) {
	began := h.Order.GetResume().GetStep()
	if h.Order.GetLive() {
		began = h.Order.GetTarget()
	}
	h.saver = publish.NewSaver(ctx, h.store, publish.Team{
		Names: names, Self: h.self, Placement: h.Config.Placement, Link: h.link,
		Generation: h.Order.GetGeneration(), Began: began, Newest: h.Order.GetResume(),
		Publish: h.Publish, Retry: h.StoreRetry, Patience: h.PublishPatience,
		Begin: func() (before, own publish.Counts) {
			h.spent.mark(h.tr.StepsDone())
			return h.before, publish.Counts{Tokens: h.tokens, Seconds: time.Since(h.clock).Seconds()}
		},
	})
}

// resume makes the trainer's state that of the checkpoint that the log names.
func (h *clusterRun) resume(ctx context.Context) error {
	ck, err := checkpoint.OpenNamed(h.FS, h.dir, h.Order.GetResume().GetManifest())
	if err != nil {
		return h.missing(err)
	}
	defer ck.Close()
	if got, want := ck.Manifest.Weights.String(), h.Order.GetResume().GetWeights(); got != want {
		return fmt.Errorf("%w: step %d has weights %s, the log says %s", checkpoint.ErrDamaged, ck.Manifest.Step, got, want)
	}
	if err := h.remember(ctx, ck.Manifest.Step); err != nil {
		return err
	}
	if err := h.store.Restore(ctx, ck); err != nil {
		return err
	}
	h.store.DropUnpublished(func(step int64) bool {
		return slices.ContainsFunc(ck.Manifest.Chain, func(l checkpoint.Link) bool { return l.Step == step })
	})
	h.before, h.targets = h.store.Counts(), h.store.Targets()
	if ck.Manifest.Step > h.Steps {
		return fmt.Errorf("the job has %d steps, and step %d is published", h.Steps, ck.Manifest.Step)
	}
	h.saver.Commit(h.Order.GetResume())
	return nil
}

// noteDecision notes the decision record of a step, unless it was noted before.
func (h *clusterRun) noteDecision(d allreduce.Decision) {
	if h.store.Decided(d) {
		h.targets += d.Tokens
	}
}

// missing explains why the checkpoint that the log names cannot be opened.
func (h *clusterRun) missing(err error) error {
	steps, _, listed := checkpoint.Published(h.FS, h.dir)
	want := h.Order.GetResume().GetStep()
	if listed != nil || len(steps) == 0 || slices.Contains(steps, want) {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	return fmt.Errorf("the log goes on from step %d, and %s holds those of steps %v: was an old backup of the coordinators restored? `skein export --store` still reads the newest: %w",
		want, h.dir, steps, err)
}

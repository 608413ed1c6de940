package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/trainer"
)

func (h *clusterRun) workers() int { return len(h.Order.GetMembers()) }

// makeUp implements [host]: the generation before may have ended before a checkpoint that was due was published.
func (h *clusterRun) makeUp(ctx context.Context) error {
	step, published, every := h.tr.StepsDone(), h.Order.GetResume().GetStep(), int64(h.Spec.Job.Checkpoint.Every.Interval().Steps)
	if step <= published {
		return nil
	}
	switch {
	case h.bestAt(step):
		return h.saveBest(ctx)
	case step == h.Steps, h.ends() != "", h.atRung(), every > 0 && step-step%every > published:
		defer h.spent.lap(&h.spent.checkpoint)
		return h.saver.Save(ctx)
	}
	return nil
}

// lastPublished implements [host]. As long as the store refuses the last checkpoint, the leader hears the reason.
func (h *clusterRun) lastPublished(ctx context.Context) error {
	defer h.spent.lap(&h.spent.checkpoint)
	return h.saver.Insist(ctx, func(unsaved string) {
		if h.told != nil {
			again := proto.CloneOf(h.told)
			again.Unsaved = unsaved
			h.Report(again, Phases{Again: true})
		}
	})
}

func (h *clusterRun) handOver(ctx context.Context) error {
	if h.leads() {
		if err := h.finish(ctx); err != nil {
			return err
		}
	}
	return h.over(ctx)
}

// finish exports the model from the last checkpoint, and ends the job.
func (h *clusterRun) finish(ctx context.Context) error {
	if err := h.store.Complete(h.Order.GetResume()); err != nil {
		return err
	}
	step, err := h.choose()
	if err != nil {
		return err
	}
	if err := h.store.WriteLineage(); err != nil {
		return err
	}
	if err := h.store.Export(ctx, step, h.export); err != nil {
		return vfs.AdviseOnSpace(err)
	}
	done := h.summary(ctx)
	if c := h.store.Counts(); c.Tokens > 0 {
		done.Tokens = c.Tokens
	}
	done.Seconds += h.before.Seconds
	h.spent.lap(&h.spent.evaluation)
	if err := h.Complete(ctx, console.Marshal(done), h.spent.message()); err != nil {
		return err
	}
	if len(console.Marshal(done)) > skeinv1.LineBytesMax { // of hundreds of layers; the result has them
		done.Delta = nil
	}
	h.Tell(done)
	return nil
}

// hearMax is how much later than its neighbour a worker may hear that the job is over.
const hearMax = time.Second

// over keeps this worker's state until the job is over: the worker of rank 0 may still be lost before the last
// checkpoint is published.
func (h *clusterRun) over(ctx context.Context) error {
	if h.link == nil {
		return nil
	}
	_, err := h.link.Exchange(ctx, "the job is over", nil)
	if h.leads() {
		return nil
	}
	if errors.Is(err, allreduce.ErrLeft) { // a neighbour that has heard of the end leaves first
		select {
		case <-ctx.Done():
		case <-time.After(hearMax):
		}
	}
	return err
}

// take implements [host]. It ends the generation if all workers are to stop after this step.
func (h *clusterRun) take(ctx context.Context) (allreduce.Decision, error) {
	if h.tr.StepsDone()+1 < h.Steps { // after the last step there is nothing to stop
		h.request(h.Yield, allreduce.RequestYield)
	}
	h.request(h.Checkpoint, allreduce.RequestCheckpoint)
	h.saver.Again()
	before := h.tr.StepsDone()
	if every := h.Spec.Job.Checkpoint.Every.Interval(); every.Time > 0 {
		h.saver.AskAfter(every.Time - time.Duration(h.took.Load())) // this step takes about as long as the last one
	} else if due(before+1, int64(every.Steps)) {
		h.saver.Ask()
	}
	res, err := h.step(ctx, h.team())
	if err != nil {
		h.spent.lap(&h.spent.unfinished)
		h.finished(before) // the link may have broken after the step was taken
		return res.Decision, err
	}
	d := res.Decision
	h.took.Store(int64(res.Timing.Total()))
	h.spent.decided(d.Step, res.Timing.Data, res.Timing.Hold)
	h.noteDecision(d)
	h.tokens += res.Tokens
	// This worker knows the padding of its own ranks; that of the others is about the same.
	tokens := res.Tokens * int64(h.Config.WorldSize) / int64(len(h.Config.Placement.Ranks(h.self)))
	h.pace.add(res.Timing.Total(), tokens)
	h.saver.Blocked(res.Timing.Hold)
	h.progress(res, tokens)
	h.watchFigures(res.Figures)
	h.noteNotFinite(res)
	if err := h.hearMeasured(ctx); err != nil {
		return d, err
	}
	if d.Requests&allreduce.RequestYield != 0 && d.Step < h.Steps {
		return d, h.yield(ctx, d)
	}
	return d, nil
}

func (h *clusterRun) save(ctx context.Context, d allreduce.Decision) error {
	switch {
	case h.bestAt(d.Step):
		return h.saveBest(ctx)
	case d.Step == h.Steps || d.Requests&allreduce.RequestCheckpoint != 0 || h.ends() != "" || h.atRung():
		defer h.spent.lap(&h.spent.checkpoint)
		return h.saver.Save(ctx)
	case due(d.Step, int64(h.Spec.Job.Checkpoint.Every.Interval().Steps)):
		defer h.spent.lap(&h.spent.checkpoint)
		return h.saver.SaveDue(ctx)
	}
	return h.saver.Failed()
}

// saveBest saves the state of the best step so far, and returns when it is published: the job may have to export it,
// and later steps change it.
func (h *clusterRun) saveBest(ctx context.Context) error {
	defer h.spent.lap(&h.spent.checkpoint)
	if err := h.saver.Save(ctx); err != nil {
		return err
	}
	return h.lastPublished(ctx)
}

// request puts a request into the next vote if it was asked for.
func (h *clusterRun) request(asked <-chan struct{}, r allreduce.Requests) {
	select {
	case <-asked:
		h.tr.Request(r)
	default:
	}
}

// yield stops at a step boundary. If a checkpoint was asked for too, that of this step is published first.
func (h *clusterRun) yield(ctx context.Context, d allreduce.Decision) error {
	if err := h.saveToLeave(ctx, d.Requests&allreduce.RequestCheckpoint != 0); err != nil {
		return err
	}
	if h.link != nil { // a worker that left now would break the ring under a checkpoint of another
		if _, err := h.link.Exchange(ctx, fmt.Sprintf("leave after step %d", d.Step), nil); err != nil {
			return err
		}
	}
	return errYielded
}

// saveToLeave waits for the checkpoint on its way, or has one of this step published.
func (h *clusterRun) saveToLeave(ctx context.Context, ofThisStep bool) error {
	defer h.spent.lap(&h.spent.checkpoint)
	if !ofThisStep {
		return h.saver.Wait(ctx)
	}
	if err := h.saver.Save(ctx); err != nil {
		return err
	}
	return h.lastPublished(ctx)
}

// progress reports a step to the coordinator, and where rank 0 is hosted also as an event.
func (h *clusterRun) progress(res trainer.Result, tokens int64) {
	t, ev := res.Timing, h.stepped(res, tokens)
	phases := Phases{Timing: t, Straggler: res.Straggler}
	if h.link != nil {
		phases.RingBytes = sentBytes(h.link.Stats())
	}
	p := &skeinv1.Progress{
		Generation: h.Order.GetGeneration(), Step: ev.Step, Steps: ev.Steps, Loss: ev.Loss, LearningRate: ev.LearningRate, GradientNorm: ev.GradientNorm,
		TokensPerSecond: ev.TokensPerSecond, DataWaitShare: t.Data.Seconds() / t.Total().Seconds(),
		Tokens: h.before.Tokens + h.tokens*tokens/max(1, res.Tokens), Targets: h.targets,
		EtaSeconds: ev.ETASeconds,
	}
	p.Protected, p.Exposed = h.protection()
	p.Straggler, phases.Straggles = h.straggler(res.Straggler)
	p.Spent = h.spent.message()
	p.Unsaved = h.saver.Unsaved()
	if loss, ok := h.store.Loss(true); ok {
		p.ValidationLoss, p.ValidationStep, p.HasValidation = float64(loss.Value), loss.Step, true
	}
	p.BestStep, p.Overfitting = h.best().Step, h.evalHistory.overfitting
	h.told = p
	h.Report(p, phases)
	if h.leads() {
		h.Tell(ev)
	}
}

func sentBytes(s allreduce.LinkStats) int64 {
	return s.Reduce.SentBytes + s.Gather.SentBytes + s.Rows.SentBytes + s.Votes.SentBytes + s.Messages.SentBytes + s.Mirror.SentBytes + s.State.SentBytes
}

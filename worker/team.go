package worker

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/publish"
)

// measureWith measures the model at this step, together with the other workers of a team, unless an earlier run or
// generation has done so.
func (r *run) measureWith(ctx context.Context, t measure.Team, full bool) error {
	name := publish.LossName
	if full && (r.Validation == nil || r.endedEarly() != "" && r.questions()) { // the loss alone may be known
		name = ""
	}
	known := r.store.HasResult(r.tr.StepsDone(), name)
	if over, err := r.evaluation.Begin(ctx, t, r.tr.StepsDone(), known); over || err != nil {
		return err
	}
	return r.evaluate(ctx, t, full)
}

// measure implements [host]: the workers of the generation measure together.
func (h *clusterRun) measure(ctx context.Context, full bool) error {
	defer h.spent.lap(&h.spent.evaluation)
	h.measuring.Store(true)
	defer h.measuring.Store(false)
	switch {
	case h.link == nil:
		return h.measureWith(ctx, measure.Alone{}, full)
	case h.older:
		return h.measureWithOlder(ctx, full)
	}
	return h.measureWith(ctx, ring{h}, full)
}

// ring is a [measure.Team] of the workers of a generation.
type ring struct{ h *clusterRun }

// Place implements [measure.Team].
func (r ring) Place() (self, of int) { return r.h.self, len(r.h.Order.GetMembers()) }

// A gather takes two messages: one goes round the ring and collects, the other tells all workers what was collected.
// Their tags have bits that no number of a step reaches.
const (
	collectTag = 1 << 62
	tellTag    = 1 << 63
)

// Gather implements [measure.Team]. It does not use the exchange of the link, because a checkpoint on its way uses
// that at the same time.
func (r ring) Gather(ctx context.Context, own []byte) ([][]byte, error) {
	h := r.h
	self, of := r.Place()
	h.gathers++
	all := []json.RawMessage{}
	hear := func(tag uint64, n int) error {
		b, err := h.link.Take(ctx, tag|h.gathers)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(b, &all); err != nil || len(all) != n {
			return fmt.Errorf("%w: what %d workers have measured is %d things: %w", admit.ErrUnreachable, n, len(all), err)
		}
		return nil
	}
	pass := func(tag uint64) error {
		b, err := json.Marshal(all)
		if err != nil {
			return err
		}
		return h.link.Pass(tag|h.gathers, b)
	}
	if self > 0 {
		if err := hear(collectTag, self); err != nil {
			return nil, err
		}
	}
	all = append(all, own)
	if err := pass(collectTag); err != nil {
		return nil, err
	}
	tag := uint64(tellTag)
	if self == 0 {
		tag = collectTag // worker 0 gets the collected message back
	}
	if err := hear(tag, of); err != nil {
		return nil, err
	}
	if self+1 < of {
		if err := pass(tellTag); err != nil {
			return nil, err
		}
	}
	blobs := make([][]byte, of)
	for i := range all {
		blobs[i] = all[i]
	}
	return blobs, nil
}

// team is the workers of the generation.
func (h *clusterRun) team() measure.Team {
	if h.link == nil {
		return measure.Alone{}
	}
	return ring{h}
}

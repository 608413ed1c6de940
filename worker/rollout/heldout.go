package rollout

import (
	"context"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model/loss"
)

// HeldOutParts is the number of parts in which the held-out prompts are measured.
func (s *Sampler) HeldOutParts() int { return int((s.HeldOut.Len() + atOnce - 1) / atOnce) }

// Measure answers a part of the held-out prompts, each once, and counts what the loss says of the answers. For rewards the answers
// are greedy. For a teacher they are sampled, with the same seeds at every step.
func (s *Sampler) Measure(ctx context.Context, dev device.Device, m Model, part int) ([]loss.Sums, error) {
	var groups []*group
	for i := int64(part) * atOnce; i < min(int64(part+1)*atOnce, s.HeldOut.Len()); i++ {
		g, err := newGroup(m, s.HeldOut, i, i)
		if err != nil {
			return nil, err
		}
		groups = append(groups, g)
	}
	temperature := 0.0
	if s.Scorer == nil {
		temperature = 1
	}
	if err := s.draw(ctx, m, 0, groups, 1, temperature); err != nil {
		return nil, err
	}
	b := s.pack(groups, m.SeqLen)
	if s.Scorer != nil {
		return []loss.Sums{b.sums}, nil
	}
	meter, err := eval.NewMeter(dev, m.Stream, m.Transformer, m.Hooks, m.Rows, m.SeqLen)
	if err != nil {
		return nil, err
	}
	defer meter.Close()
	sums, err := meter.Objective(loss.Distill{}, &b.Batch)
	return append(sums, b.sums), err
}

package jobspec

import (
	"strings"
	"testing"
)

func TestALossThatCannotWorkIsRefusedByItsKey(t *testing.T) {
	const grpo = "train.loss={kind: grpo, reward: {rules: exact}}"
	for want, settings := range map[string][]string{
		"train.loss.beta: is 0":                 {"train.loss={kind: dpo, beta: 0}"},
		"train.loss.kind: is missing":           {"train.loss.beta=0.1"},
		"is kind grpo with variant: dapo":       {"train.loss.kind=dapo"},
		"train.loss.smoothing: is for kind":     {"train.loss={kind: dpo, smoothing: 0.1}"},
		"train.loss.reference: is for kind":     {"train.loss={kind: orpo, reference: m}"},
		"train.loss.beta: is for kind":          {grpo, "train.loss.beta=0.04"},
		"train.loss.reward: is missing":         {"train.loss.kind=grpo"},
		"train.loss.group: is 1":                {grpo, "train.loss.group=1"},
		"use a multiple of 16":                  {grpo, "cluster.worldSize=2", "train.globalBatch=24"},
		"train.loss.maxNewTokens: is 512":       {grpo, "train.loss.maxNewTokens=512"},
		"train.loss.reward.url: is no address":  {grpo, "train.loss.reward.url=http://me:secret@host"},
		"train.loss.teacher: needs url":         {"train.loss.kind=distill"},
		"which dropout would make noisy":        {"train.loss.kind=dpo", "adapter.dropout=0.05"},
		"data.tooLong: is split":                {"train.loss.kind=kto", "data.tooLong=split"},
		"data.columns: names columns of prefer": {"data.columns.chosen=good"},
	} {
		if _, err := Read("job.yaml", strings.NewReader(minimal), settings...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", settings, err, want)
		}
	}
}

func TestALossFixesTheBitsAndItsServersMayMove(t *testing.T) {
	resolved := func(settings ...string) *Resolved {
		t.Helper()
		j := read(t, minimal, append([]string{"train.steps=0", "train.epochs=1", "train.loss={kind: grpo, variant: drgrpo, reward: {url: 'http://a'}}"}, settings...)...)
		r, err := j.Resolve(Facts{Sequences: 10, NumericClass: "generic r1", MicroBatch: 1, LossHash: "p"})
		if err != nil {
			t.Fatal(err)
		}
		if back, err := ParseResolved(r.Canonical()); err != nil || back.Hash() != r.Hash() {
			t.Errorf("%s reads back otherwise: %v", r.Canonical(), err)
		}
		return r
	}
	base := resolved()
	if l := base.Job.Train.Loss; l.Normalize != "constant" || *l.ScaleRewards || base.Job.Train.GlobalBatch != 8 || base.Job.Train.Steps != 10 {
		t.Errorf("resolved to %+v", base.Job.Train)
	}
	if err := resolved("train.loss.reward.url=http://b", "train.loss.reward.timeout=5").MayContinue(base); err != nil {
		t.Error(err)
	}
	if err := resolved("train.loss.redraws=2").MayContinue(base); err == nil || !strings.Contains(err.Error(), "train.loss.redraws was 0 and is 2") {
		t.Error(err)
	}
}

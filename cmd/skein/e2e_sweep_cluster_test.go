package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/sweep"
)

func TestASweepInAClusterOutlivesItsSubmitterAndItsLeader(t *testing.T) {
	t.Parallel()
	j := sweepJob(t, "sweep: {trials: "+short.Or("3", "6")+", halving: 3, parallel: 2, keys: {train.optimizer.learningRate: {min: 1e-4, max: 1e-2}}}")
	want := sweepIn(t, mustRun(t, j.Copy(t), "train", "-f", "job.yaml", "-o", "json"))
	r := newRig(t, j, 3, 2)
	id, api := r.submit(), r.client()
	r.eventually("a trial has a result", func() bool {
		_, state, err := api.Sweep(t.Context(), id)
		return err == nil && slices.ContainsFunc(state.Trials, func(t sweep.Trial) bool { return len(t.Scores) > 0 })
	})
	var nodes client.Nodes
	if err := json.Unmarshal([]byte(r.must("nodes", "-o", "json")), &nodes); err != nil {
		t.Fatal(err)
	}
	for _, c := range nodes.Coordinators {
		if c.Leader {
			r.kill(c.ID)
		}
	}
	got := sweepIn(t, r.must("watch", "tiny", "-o", "json", "--connect-timeout", patience.String()))
	// Workers estimate the tokens of each other's ranks.
	if diff := cmp.Diff(want.Trials, got.Trials, cmpopts.IgnoreFields(sweep.Row{}, "Job", "Tokens")); diff != "" {
		t.Fatalf("in one process, and in the cluster:\n%s\n%s", diff, r.logs())
	}
	j.Write(t, "best.yaml", r.must("sweep", id, "--job-file"))
	trainsTheWinner(t, j, got, "best.yaml")
	if out := r.must("wait", id) + r.must("jobs", "--active"); out != id+"  done\nno jobs\n" {
		t.Errorf("at the end: %s", out)
	}
}

func TestAClusterSaysOnceWhyAllTrialsFailAndCancelsASweepAsAWhole(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := sweepJob(t, "method: lora\nsweep: {keys: {data.train: [train.jsonl, heldout.jsonl], adapter.rank: [2, 4]}}")
	r := newRig(t, j, 1, 2)
	status, out, errs := r.run("submit", "-f", "job.yaml", "--watch", "--upload", "--set", "resources.memory=1000TiB")
	if status != exitCannotFit || strings.Count(out+errs, "resources.memory: ") != 1 || !strings.Contains(errs, "all 4 trials failed: ") {
		t.Errorf("status %d, printed %s%s", status, out, errs)
	}
	id := r.submit("train.steps=100000")
	r.eventually("a trial trains", func() bool { return strings.Contains(r.must("jobs", "--active"), " running ") })
	if status, _, errs := r.run("submit", "-f", "job.yaml"); status == exitOK || !strings.Contains(errs, "is what sweep "+id+" will write") {
		t.Errorf("a second sweep into its folder: status %d, %s", status, errs)
	}
	if out := r.must("cancel", "tiny") + r.must("jobs", "--active"); out != id+"  canceled\nno jobs\n" {
		t.Errorf("after skein cancel: %s", out)
	}
	if status, _, errs := r.run("wait", id); status != exitCanceled || !strings.Contains(r.must("describe", id), "canceled") {
		t.Errorf("skein wait: status %d, %s", status, errs)
	}
}

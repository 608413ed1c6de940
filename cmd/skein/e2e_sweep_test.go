package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/worker/workertest"
)

// sweepJob is the tiny job with a sweep. Its rungs are at steps that it neither measures nor saves alone.
func sweepJob(t *testing.T, section string) workertest.Job {
	t.Helper()
	j := workertest.New(t)
	j.Edit(t, "job.yaml", "steps: 30", "steps: 12")
	j.Edit(t, "job.yaml", "every: 10 steps, exactMatch: 4, maxNewTokens: 12", "every: 5 steps")
	j.Edit(t, "job.yaml", "threads: 2", "threads: 1")
	j.Write(t, "job.yaml", j.Read(t, "job.yaml")+section+"\n")
	return j
}

// sweepIn reads the last line of -o json.
func sweepIn(t *testing.T, out string) (r sweepResult) {
	t.Helper()
	out = strings.TrimSpace(out)
	if err := json.Unmarshal([]byte(out[strings.LastIndexByte(out, '\n')+1:]), &r); err != nil || r.Event != "sweep" {
		t.Fatalf("%v in %s", err, out)
	}
	return r
}

// trainsTheWinner fails unless one skein train of the winner's job file ends on the sweep's weights, loss and files.
func trainsTheWinner(t *testing.T, j workertest.Job, r sweepResult, file string) {
	t.Helper()
	done := last(events(t, mustRun(t, j, "train", "-f", file, "-o", "json")), "done")
	if losses := r.Trials[0].Losses; done.WeightsHash != r.Winner.Weights || done.LossAfter != losses[len(losses)-1] {
		t.Errorf("alone: weights %s, loss %v; in the sweep %s, %v", done.WeightsHash, done.LossAfter, r.Winner.Weights, losses)
	}
	alone, swept := sums(t, j.Path("trained-best")), sums(t, j.Path("trained"))
	for name := range alone {
		if strings.HasSuffix(name, ".safetensors") && alone[name] == swept[name] {
			return
		}
	}
	t.Errorf("exported alone %v, by the sweep %v", alone, swept)
}

const adapterSweep = `method: lora
sweep:
  halving: 2
  keys:
    train.optimizer: [{learningRate: 1e-3}, {name: sgd, learningRate: 0.3}, {learningRate: 2e-2}]
    adapter: [{rank: 2, targets: [q_proj, v_proj]}, {rank: 4, dora: true}]`

func TestTheWinnerOfASweepHasTheBitsOfItsJobFile(t *testing.T) {
	t.Parallel()
	for name, section := range map[string]string{
		"adapters":    adapterSweep,
		"seeds":       "method: lora\nsweep: {keys: {adapter.dropout: [0, 0.1], train.seed: [1, 2]}}",
		"all weights": "sweep: {trials: 6, halving: 3, parallel: 2, keys: {train.optimizer.learningRate: {min: 1e-4, max: 1e-2}, train.globalBatch: [4, 8]}}",
		"best step":   "sweep: {halving: 2, keys: {train.optimizer.learningRate: [0.1, 0.2, 0.3], train.stopEarly: [{patience: 1}, {patience: 1, leastGain: 5}]}}",
	} {
		t.Run(name, func(t *testing.T) {
			if name != "adapters" {
				short.Skip(t)
			}
			t.Parallel()
			j := sweepJob(t, section)
			r := sweepIn(t, mustRun(t, j, "train", "-f", "job.yaml", "-o", "json"))
			if r.Phase != sweep.Done || len(r.Trials) != r.Planned || len(r.Failures) > 0 || len(r.Trials[0].Losses) != r.Rungs || r.Trials[1].Behind == nil {
				t.Fatal(r.Text())
			}
			trainsTheWinner(t, j, r, r.JobFile)
			if again := mustRun(t, j, "train", "-f", "job.yaml"); strings.Contains(again, "\nstep ") || !strings.Contains(again, r.Text()) {
				t.Errorf("the same command again:\n%s", again)
			}
			if text := mustRun(t, j, "sweep", "tiny", "--job-file"); text != j.Read(t, r.JobFile) {
				t.Errorf("skein sweep --job-file prints\n%s", text)
			}
			if page := mustRun(t, j, "report", "tiny", "--out", "-"); !strings.Contains(page, "<h1>tiny-"+r.Winner.Name+"</h1>") {
				t.Errorf("the report of the sweep's name is not that of %s", r.Winner.Name)
			}
		})
	}
}

func TestTrialsWithAnotherLossAreScoredByItAtEveryRung(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := sweepJob(t, "method: lora\nsweep: {halving: 3, keys: {train.optimizer.learningRate: [1e-4, 1e-3, 3e-3]}}")
	j.Edit(t, "job.yaml", "  seed: 7", "  seed: 7\n  loss: {kind: dpo}")
	for name, rows := range map[string]int{"train.jsonl": 60, "heldout.jsonl": 12} {
		var b strings.Builder
		for i := range rows {
			fmt.Fprintf(&b, `{"question":"%s%d","chosen":"yes","rejected":"no"}`+"\n", name[:1], i)
		}
		j.Write(t, name, b.String())
	}
	r := sweepIn(t, mustRun(t, j, "train", "-f", "job.yaml", "-o", "json", "--set", "data.sequenceLength=64"))
	for _, row := range r.Trials { // DPO's loss begins at ln 2, cross-entropy near 6
		if len(row.Losses) == 0 || row.Losses[0] > 0.7 || row.Within == nil {
			t.Fatal(r.Text())
		}
	}
	trainsTheWinner(t, j, r, r.JobFile)
}

func TestAKilledSweepForgetsNoResult(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := sweepJob(t, adapterSweep)
	want := sweepIn(t, mustRun(t, j.Copy(t), "train", "-f", "job.yaml", "-o", "json", "--set", "sweep.parallel=1")) // no pass is shared
	for _, after := range []string{`"event":"step"`, `"state":"scored"`, `"state":"stopped"`} {
		p := start(t, j, "train", "-f", "job.yaml", "-o", "json")
		p.out.waitFor(t, after)
		_ = p.cmd.Process.Kill() // it has ended, if this fails
		p.wait(t)
	}
	if sweepIn(t, mustRun(t, j, "sweep", "tiny", "-o", "json")).Phase == sweep.Running {
		rows := j.Read(t, "heldout.jsonl")
		j.Write(t, "heldout.jsonl", workertest.Rows(9, 24))
		if status, _, errs := program(t, j, "train", "-f", "job.yaml"); status != exitFailure || !strings.Contains(errs, "the data has changed") {
			t.Errorf("with other held-out data: status %d, %s", status, errs)
		}
		j.Write(t, "heldout.jsonl", rows)
	}
	out := mustRun(t, j, "train", "-f", "job.yaml", "-o", "json")
	for _, e := range events(t, out) {
		if e.Event == "step" && e.Step <= 3 {
			t.Fatalf("a step of the first rung is taken again:\n%s", out)
		}
	}
	if diff := cmp.Diff(want.Trials, sweepIn(t, out).Trials); diff != "" {
		t.Error(diff)
	}
}

func TestTrialsThatDoNotFitFailAloneAndOneReasonIsSaidOnce(t *testing.T) {
	t.Parallel()
	j := sweepJob(t, "sweep: {keys: {model.base: [./wide, ./model], train.seed: [1, 2]}}")
	workertest.Model{Vocab: 90_000}.Write(t, j.Path("wide"))
	out := mustRun(t, j, "train", "-f", "job.yaml", "--set", "resources.memory=64MiB", "--set", "train.steps=4")
	if !strings.Contains(out, "failed      t1, t2: resources.memory: ") || !strings.Contains(out, "\nwinner      t") {
		t.Error(out)
	}
	status, out, errs := program(t, j, "train", "-f", "job.yaml", "--set", "resources.memory=64MiB", "--set", "model.base=./wide", "--set", "output.export=./other")
	if status != exitCannotFit || strings.Count(out+errs, "resources.memory: ") != 1 || !strings.Contains(errs, "all 2 trials failed") {
		t.Errorf("status %d, printed %s%s", status, out, errs)
	}
}

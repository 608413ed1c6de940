package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/registry"
	"github.com/skein-ml/skein/worker/workertest"
)

// says runs a command, which must end with a status and print a text.
func (r *rig) says(status int, text string, args ...string) {
	r.Helper()
	if got, out, errs := r.run(args...); got != status || !strings.Contains(out+errs, text) {
		r.Errorf("%v: status %d, want %d and %q:\n%s%s", args, got, status, text, out, errs)
	}
}

func (r *rig) move(from, to string) {
	r.Helper()
	if err := os.Rename(r.job.Path(from), r.job.Path(to)); err != nil {
		r.Fatal(err)
	}
}

func TestVersionsArePromotedServedAndRolledBack(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	workertest.CopyFolder(t, j.Path("model"), j.Path("base"))
	workertest.WriteAdapter(t, j.Path("lora"), j.Path("base"), nil)
	r := newRig(t, j, 1, 1)
	r.says(exitUsage, "cannot name a model", "models", "add", "<b>", "./model")
	r.says(exitOK, "on 4 questions of heldout.jsonl", "models", "add", "tiny", "./model", "--eval", "heldout.jsonl", "--answers", "4", "--max-new-tokens", "4")
	r.says(exitOK, "tiny@2", "models", "add", "tiny", "./lora")
	r.says(1, "no earlier version", "rollback", "tiny")
	r.must("promote", "tiny@1")
	workertest.CopyFolder(t, j.Path("model"), j.Path("tiny")) // as a job of that name exports it: the name is still the registry's
	r.says(exitUsage, "--base is for a path", "deploy", "tiny", "--base", "./base")
	r.says(exitOK, "tiny@1", "deploy", "tiny")
	r.says(1, "not comparable with tiny@1", "promote", "tiny@2")
	r.must("models", "eval", "tiny@2", "heldout.jsonl", "--answers", "4", "--max-new-tokens", "4")
	r.move("base", "away")
	r.says(1, "base is gone", "promote", "tiny@2")
	r.move("away", "base")
	r.says(exitOK, "not significantly different from tiny@1", "promote", "tiny@2", "--why", "shorter")
	replica := r.service("tiny").Replicas[0]
	for _, version := range []string{"tiny@1", "tiny@2"} {
		if got, err := askReplica(t, nil, replica.URL, version); err != nil || got == "" {
			t.Errorf("%s answers %q: %v", version, got, err)
		}
	}
	r.says(exitOK, "tiny@1  is in use", "rollback", "tiny", "--from", "2")
	r.says(1, "tiny@2 is not in use", "rollback", "tiny", "--from", "2")

	worse := registry.Version{Path: "/not/on/any/machine", Files: []registry.File{{Name: "f"}}}
	c := r.client()
	if _, err := c.AddVersion(t.Context(), "tiny", worse); err != nil {
		t.Fatal(err)
	}
	for number, score := range map[int]float64{1: 100, 3: 0} {
		if err := c.Evaluate(t.Context(), "tiny", number, registry.NewEvaluation("exact", "d", "q", slices.Repeat([]float64{score}, 10))); err != nil {
			t.Fatal(err)
		}
	}
	r.says(1, "tiny@3 is worse than tiny@1", "promote", "tiny@3")
	r.says(1, "tiny@1 is in use again", "promote", "tiny@3", "--anyway")
	r.kill("c1")
	r.coordinator(1)
	r.says(exitOK, "against the gate: worse than tiny@1", "models", "show", "tiny")
	j.Write(t, "lora/notes.txt", "later")
	r.says(1, `"notes.txt" was added`, "promote", "tiny@2")
}

func TestVerifyTrainsAgainAndFindsWhatIsNotAsRecorded(t *testing.T) {
	t.Parallel()
	j := clusterJob(t)
	r := newRig(t, j, 1, 2)
	id := r.submit("checkpoint.every=4 steps", "checkpoint.keep=2")
	r.wait(id)
	r.must("models", "add", "tiny", "--job", id)
	r.says(exitOK, "from step 8 to 12 gives the recorded weights, and the version's weight files", "verify", "tiny@1")
	r.says(exitOK, "from step 0 to 4 gives", "verify", "tiny@1", "--to", "4")
	r.says(exitUsage, "begins at one of", "verify", "tiny@1", "--from", "3")
	r.says(1, "does not hold step 12", "models", "add", "tiny", "./model", "--job", id)

	c := r.client()
	for text, forge := range map[string]func(*registry.Version){
		"the weights of step 12 are": func(v *registry.Version) { v.Training.Weights = strings.Repeat("0", 64) },
		"not the export of its job":  func(v *registry.Version) { v.Files = []registry.File{{Name: "model.safetensors", SHA256: "00"}} },
	} {
		m, err := c.Model(t.Context(), "tiny", 1)
		if err != nil {
			t.Fatal(err)
		}
		v := m.Version(1)
		v.Request, v.Path = "", "/not/here/"+text
		forge(v)
		number, err := c.AddVersion(t.Context(), "tiny", *v)
		if err != nil {
			t.Fatal(err)
		}
		r.says(1, text, "verify", m.Title(number))
	}

	mustRun(t, j, "train", "-f", "job.yaml", "--set", "method=lora", "--set", "train.steps=5", "--set", "output.export=./lora", "--set", "checkpoint.store=./checkpoints/lora")
	r.must("models", "add", "lora", "./lora")
	r.move("checkpoints/lora", "away")
	r.move("train.jsonl", "moved.jsonl")
	r.says(exitOK, "from step 0 to 5 gives the recorded weights, and the version's", "verify", "lora@1", "--data", "moved.jsonl")
	r.says(1, "not the job that was recorded", "verify", "lora@1", "--data", "moved.jsonl", "--data", "heldout.jsonl")
}

func TestModelsAreManagedInABrowser(t *testing.T) {
	if os.Getenv(browserVariable) == "" {
		t.Skip("run by make page-test, which has a browser")
	}
	j := workertest.New(t)
	workertest.WriteAdapter(t, j.Path("lora"), j.Path("model"), nil)
	r := newRig(t, j, 1, 1)
	r.must("models", "add", "tiny", "./model", "--eval", "heldout.jsonl", "--answers", "8", "--metric", "chrf")
	r.must("models", "add", "tiny", "./lora", "--note", "<img src=x onerror=alert(1)>")
	r.must("promote", "tiny@1")
	inBrowser(t, "models.mjs", "http://"+r.addresses[0])
}

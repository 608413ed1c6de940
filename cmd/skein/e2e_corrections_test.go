package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/skein-ml/skein/worker/workertest"
)

// withKeys runs a command in the job's folder with keys on its standard input, and returns all that it prints.
func withKeys(t *testing.T, j workertest.Job, keys string, args ...string) string {
	t.Helper()
	j.Write(t, "keys", keys)
	p := startBy(t, j, []string{"sh", "-c", `exec "$@" <keys`, "sh"}, args...)
	if status := p.wait(t); status != exitOK {
		t.Fatalf("%q: status %d: %s", args, status, p.err.String())
	}
	return p.out.String() + p.err.String()
}

func TestWrongAnswersAreCorrectedAndTrainedOnInTheNextVersion(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	has := func(out string, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
				t.Errorf("no %q in\n%s", text, out)
			}
		}
	}
	j.Write(t, "a.csv", "word,stars\nsea,4\ntea,2\nbee,1\n")
	j.Write(t, "b.jsonl", `{"word":"ant","stars":1}`+"\n"+`{"word":"cat","stars":2}`+"\n"+`{"word":"dog","stars":3}`+"\n"+`{"word":"elk","stars":4}`+"\n")
	j.Write(t, "job.yaml", `name: v1
model: {base: ./model}
data: {train: set/v1, validation: set/v1, sequenceLength: 48, packing: false, template: {question: '{{word}}?', answer: '{"n":{{stars}}}'}}
method: lora
train: {steps: 2, globalBatch: 2}
`)
	has(mustRun(t, j, "data", "add", "set", "a.csv", "--validation", "b.jsonl", "-f", "job.yaml", "--by", "first", "--from", "the shop"), "set/v1: 3 rows for training, 4 for validation")
	mustRun(t, j, "train", "-f", "job.yaml")

	// The first wrong answer gets another reference, the second is kept, the third dropped.
	out := withKeys(t, j, "e\n\n5\n.\nk\nd\nq\n", "eval", "v1", "set/v1", "--review", "--max-new-tokens", "3")
	has(out, "scored json_equal 0.0", "wrong 4 of 4: cut off at --max-new-tokens · ant? →", "the model answered:", "2 rows in v1-corrections.jsonl, 1 of them edited", "skein data add set v1-corrections.jsonl")
	if got := j.Read(t, "v1-corrections.jsonl"); !strings.HasPrefix(got, `{"word":"ant","stars":5,"held_out_row":"set/v1/validation-v1-2.jsonl:1#`) || strings.Count(got, "\n") != 2 {
		t.Errorf("corrections: %s", got)
	}

	// Whoever trains on them beside the old validation data is told so, by the job and by the evaluation.
	has(mustRun(t, j, "train", "-f", "job.yaml", "--set", "name=leaky", "--set", "data.train=[set/v1, v1-corrections.jsonl]"), "2 of 5 examples were made of held-out rows")
	has(mustRun(t, j, "eval", "leaky", "set/v1", "--exact-match", "4", "--max-new-tokens", "1"), "training data has 2 of these 4 questions")

	has(mustRun(t, j, "data", "add", "set", "v1-corrections.jsonl", "--by", "second", "-m", "mistakes of v1"), "set/v2: 5 rows for training, 2 for validation", "+2 training, 2 moved out of validation")
	has(mustRun(t, j, "data", "log", "set"), "first 3 4 +3 training, +4 validation the shop (a.csv, b.jsonl)", "v1-corrections.jsonl mistakes of v1")
	if out := mustRun(t, j, "train", "-f", "job.yaml", "--set", "name=v2", "--set", "data={train: set/v2, validation: set/v2}", "--set", "adapter.rank=4"); strings.Contains(out, "held-out rows") {
		t.Errorf("the second version leaks: %s", out)
	}
	has(mustRun(t, j, "compare", "v1", "v2", "set/v1", "--max-new-tokens", "3"), "training rows 3 5 2 added", "validation rows 4 2 0 added, 2 removed", "adapter.rank 16 4",
		"held-out loss", "answers to 2 questions", "cannot tell", "wrong: cut off at --max-new-tokens 2 2", "second 5 2", "measured different validation rows")
	var r sideBySide
	if err := json.Unmarshal([]byte(mustRun(t, j, "compare", "set/v1", "set/v2", "-o", "json")), &r); err != nil || r.Train.Added != 2 || len(r.Versions) != 1 || r.Versions[0].By != "second" {
		t.Errorf("%v: %+v", err, r)
	}
	for want, args := range map[string][]string{
		"no job is known for model": {"compare", "model", "v2"}, "v3 is no model": {"compare", "v1", "v3"}, "answers no questions": {"compare", "set/v1", "v2", "a.csv"},
		"was not written by this review": {"eval", "v1", "set/v1", "--review", "--to", "a.csv"}, "name one, such as set/v2": {"eval", "v1", "set"},
	} {
		if status, _, errs := program(t, j, args...); status == exitOK || !strings.Contains(errs, want) {
			t.Errorf("%q: %d %s", args, status, errs)
		}
	}
}

func TestWrongAnswersInABrowser(t *testing.T) {
	if os.Getenv(browserVariable) == "" {
		t.Skip("run by make page-test, which has a browser")
	}
	j := workertest.New(t)
	j.Write(t, "rows.csv", "question,answer,topic\n<img src=x>,Blue.,sky\nTwo and two?,5,sums\nRome?,Italy,places\n"+strings.Repeat("long ", 20)+",no,none\n")
	p := start(t, j, "eval", "model", "rows.csv", "--page", "--max-new-tokens", "12")
	p.err.waitFor(t, "open this address")
	address, _, _ := strings.Cut(p.err.String()[strings.Index(p.err.String(), "http://"):], "\n")
	inBrowser(t, "mistakes.mjs", address)
	if status := p.wait(t); status != exitOK {
		t.Fatalf("status %d: %s", status, p.err.String())
	}
	if got := j.Read(t, "model-corrections.jsonl"); !strings.Contains(got, `"question":"Two and two?","answer":"4"`) || strings.Count(got, "\n") != 2 {
		t.Errorf("wrote %s", got)
	}
}

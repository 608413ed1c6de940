package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/worker/workertest"
)

func TestAModelIsAskedThroughTheTemplatesOfItsTraining(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	j.Write(t, "rated.csv", "Word;Stars\nsea;4\ntea;\"\"\"\"\nbee;1\n")
	j.Write(t, "finished.jsonl", `{"system":"be","question":"Q sea?","answer":"{\"n\":\"4\"}"}`+"\n"+`{"system":"be","question":"Q tea?","answer":"{\"n\":\"\\\"\"}"}`+"\n"+
		`{"system":"be","question":"Q bee?","answer":"{\"n\":\"1\"}"}`+"\n")
	j.Write(t, "job.yaml", `name: rater
model: {base: ./model}
data: {train: rated.csv, sequenceLength: 64, packing: false, template: {system: be, question: 'Q {{word}}?', answer: '{"n":"{{stars}}"}'}}
method: lora
train: {steps: 2, globalBatch: 2}
`)
	shown := mustRun(t, j, "data", "show", "-f", "job.yaml")
	for _, want := range []string{"answer: template of stars", "system\nbe", "Q sea?", `⟦{"n":"\""}`} {
		if !strings.Contains(shown, want) {
			t.Errorf("no %q in\n%s", want, shown)
		}
	}
	mustRun(t, j, "train", "-f", "job.yaml")
	loss := func(args ...string) string {
		_, line, _ := strings.Cut(mustRun(t, j, append([]string{"eval", "rater"}, args...)...), "held-out loss")
		return line
	}
	if got, want := loss("rated.csv"), loss("finished.jsonl"); got != want || got == "" || got == loss("rated.csv", "--set", "data.template.system=so") {
		t.Errorf("the table has a loss of %s, the finished rows %s", got, want)
	}

	_, at := serveTiny(t, j, "--adapter", "rater=rater")
	promptTokens := func(model, messages string) int {
		res, err := http.Post(at+"/v1/chat/completions", "application/json", strings.NewReader(`{"model":"`+model+`","max_tokens":1,"messages":[`+messages+`]}`))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		var answer struct {
			Usage struct {
				Tokens int `json:"prompt_tokens"`
			}
		}
		if err := json.NewDecoder(res.Body).Decode(&answer); err != nil || answer.Usage.Tokens == 0 {
			t.Fatalf("status %d, %v", res.StatusCode, err)
		}
		return answer.Usage.Tokens
	}
	const bare, finished = `{"role":"user","content":"sea"}`, `{"role":"system","content":"be"},{"role":"user","content":"Q sea?"}`
	want := promptTokens("tiny", finished)
	if a, b, base := promptTokens("rater", bare), promptTokens("rater", finished), promptTokens("tiny", bare); a != want || b != want || base >= want {
		t.Errorf("prompts of %d and %d tokens, want %d; the base has %d", a, b, want, base)
	}
}

func TestAdviceOnATableIsThatOnTheRowsThatItsTemplatesMake(t *testing.T) {
	short.Skip(t)
	t.Parallel()
	j := workertest.New(t)
	table, finished := "Word,Stars\n", ""
	for i := range 40 {
		table += fmt.Sprintf("w%d,%d\n", i, i%3)
		finished += fmt.Sprintf(`{"system":"be","question":"Q: w%d","answer":"{\"n\": %d}"}`+"\n", i, i%3)
	}
	j.Write(t, "rated.csv", table)
	j.Write(t, "finished.jsonl", finished)
	trials := func(args ...string) string {
		var r struct{ Trials json.RawMessage }
		out := mustRun(t, j, append([]string{"advise", "./model", "--answers", "4", "--rows", "12", "--all-weights=false", "--threads", "1", "-o", "json"}, args...)...)
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			t.Fatal(err)
		}
		return string(r.Trials)
	}
	got := trials("rated.csv", "--set", "data.template.system=be", "--set", "data.template.question=Q: {{word}}", "--set", `data.template.answer={"n": {{stars}}}`)
	if want := trials("finished.jsonl"); got != want || !strings.Contains(got, "adapter on 12 rows") {
		t.Errorf("the table has the trials\n%s\nthe finished rows\n%s", got, want)
	}
}

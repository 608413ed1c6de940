package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/worker/workertest"
)

// paidJudge gives rewards by the bytes of the answers, and counts how often it hears each request.
type paidJudge struct {
	mu      sync.Mutex
	heard   map[string]int
	waiting int    // requests after which it calls then, and answers when that has returned
	then    func() // may be nil
}

func (j *paidJudge) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var asked struct{ Completions []string }
	if err := json.Unmarshal(body, &asked); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.heard[string(body)]++
	if j.waiting--; j.waiting == 0 && j.then != nil {
		j.then()
	}
	var rewards []string
	for _, text := range asked.Completions {
		rewards = append(rewards, fmt.Sprint((text + " ")[0]%4))
	}
	fmt.Fprintf(w, "[%s]", strings.Join(rewards, ","))
}

// A job on preferences or rewards ends on the bits of one process, on workers of which one is killed.
func TestJobsWithALossEndOnOneHashWhateverDies(t *testing.T) {
	t.Parallel()
	for _, c := range short.Sample(2, []struct {
		kind     string
		settings []string
	}{
		{"dpo", []string{"cluster.zero=3", "cluster.protect=mirror"}},
		{"kto", []string{"cluster.zero=0", "method=lora"}},
		{"grpo", []string{"cluster.zero=2", "method=lora"}},
		{"grpo", []string{"cluster.zero=1", "cluster.protect=mirror"}},
		{"grpo", []string{"cluster.zero=3", "cluster.protect=mirror"}},
	}) {
		t.Run(c.kind+" "+strings.Join(c.settings, " "), func(t *testing.T) {
			judge, j, more := &paidJudge{heard: map[string]int{}}, workertest.New(t), ""
			server := httptest.NewServer(judge)
			defer server.Close()
			if c.kind == "grpo" {
				more = ", group: 2, maxNewTokens: 3, reward: {url: " + server.URL + "}"
			}
			j.WithLoss(t, c.kind, more)
			j.Edit(t, "job.yaml", "worldSize: 2", "worldSize: 4")
			want, _ := alone(t, j, c.settings...)

			r := newRig(t, j, 1, short.Or(3, 4))
			asking := make(chan struct{})
			judge.mu.Lock()
			judge.heard, judge.waiting, judge.then = map[string]int{}, 35, func() { close(asking) }
			judge.mu.Unlock()
			id, cluster := r.submit(c.settings...), r.client()
			r.eventually("the job is under way", func() bool {
				select {
				case <-asking:
					return true
				default:
				}
				got, err := cluster.Get(t.Context(), id)
				return err == nil && client.View(got.GetJob()).Step >= 7
			})
			r.kill("w2")
			if got := r.wait(id); got != want {
				t.Errorf("the job ends on %s, alone on %s", got, want)
			}
			judge.mu.Lock()
			defer judge.mu.Unlock()
			twice := 0
			for _, n := range judge.heard {
				twice += n - 1
			}
			if twice > 6 { // the killed worker may have had those of a step or of the held-out prompts under way
				t.Errorf("%d of %d requests were asked again", twice, len(judge.heard))
			}
		})
	}
}

func TestATeachersAnswersBecomeRowsAndAnInterruptedFileGoesOn(t *testing.T) {
	t.Parallel()
	j := workertest.New(t)
	var asked atomic.Int64
	teacher := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if asked.Add(1) == 18 || !strings.Contains(string(body), `"model":"large"`) {
			http.Error(w, "no credit", http.StatusPaymentRequired)
			return
		}
		fmt.Fprint(w, `{"choices": [{"message": {"content": "taught"}}], "usage": {"completion_tokens": 2}}`)
	}))
	defer teacher.Close()
	command := []string{"data", "answer", "large", "heldout.jsonl", "--server", teacher.URL}
	if status, _, errs := program(t, j, command...); status != exitFailure || !strings.Contains(errs, "no credit") {
		t.Fatalf("status %d, %s", status, errs)
	}
	j.Write(t, "answered.jsonl", j.Read(t, "answered.jsonl")+`{"completion":[{"ro`)
	if out := mustRun(t, j, command...); !strings.Contains(out, "8 rows to answered.jsonl, behind the 16") {
		t.Error(out)
	}
	if out := mustRun(t, j, "data", "show", "model", "answered.jsonl"); !strings.Contains(out, "taught") || strings.Count(j.Read(t, "answered.jsonl"), `"teacher":"large"`) != 24 {
		t.Errorf("%s\nof\n%s", out, j.Read(t, "answered.jsonl"))
	}
	before := j.Read(t, "train.jsonl")
	if status, _, errs := program(t, j, append(command, "--to", "train.jsonl")...); status != exitFailure || j.Read(t, "train.jsonl") != before {
		t.Errorf("another file: status %d, %s", status, errs)
	}
}

package router

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-ml/skein/internal/leak"
	"github.com/skein-ml/skein/internal/loopback"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

func TestMain(m *testing.M) { leak.Main(m) }

const (
	completions = "/v1/completions"
	plain       = `{"model":"s","prompt":"a","max_tokens":4,"temperature":0}`
)

// dying drops its connection in the middle of a write.
type dying struct {
	http.ResponseWriter
	writes int // that are still whole
}

func (d *dying) Unwrap() http.ResponseWriter { return d.ResponseWriter }

func (d *dying) Write(b []byte) (int, error) {
	if d.writes--; d.writes >= 0 {
		return d.ResponseWriter.Write(b)
	}
	if d.writes == -1 {
		_, _ = clientWriter{d.ResponseWriter}.Write(b[:len(b)/2])
	}
	return 0, os.ErrClosed
}

func TestAReplicaThatDiesAtAnyEventIsReplacedOrTheStreamSaysSo(t *testing.T) {
	model, r := tinyModel(t), newRig(t, Config{})
	sound := busy(r.serving(model))
	const chat = `"messages":[{"role":"user","content":"a"}],"max_tokens":6`
	for _, c := range []struct {
		path, body, end, failure string
		preamble                 int
	}{
		{completions, `"prompt":"a","max_tokens":6`, "data: [DONE]\n\n$", `data: \{"error":`, 0},
		{"/v1/chat/completions", chat, "data: [DONE]\n\n$", `data: \{"error":`, 1},
		{"/v1/messages", chat, "event: message_stop\n.*\n\n$", `event: error\ndata: \{"error":\{`, 1},
		{"/v1/responses", `"input":"a","max_output_tokens":6`, "event: response.(in)?completed?\n.*\n\n$", `event: error\ndata: \{"code":"replica_lost"`, 2},
	} {
		end := regexp.MustCompile(strings.Replace(c.end, "[DONE]", `\[DONE\]`, 1))
		cut := regexp.MustCompile(`^((event: .*\n)?data: \{.*\}\n\n)+` + c.failure + `.*was lost in mid-answer.*\n\n$`)
		for writes := 0; ; writes++ {
			frail := r.serving(func(w http.ResponseWriter, q *http.Request) {
				model(&dying{w, writes}, q)
				panic(http.ErrAbortHandler)
			})
			r.show("s@1", frail, sound)
			a := r.ask(c.path, `{"model":"s","stream":true,"temperature":0,`+c.body+`}`)
			if writes <= c.preamble {
				if !a.from(sound) || !end.MatchString(a.text) || strings.Count(a.text, "message_start\n")+strings.Count(a.text, "response.created\n") > 1 {
					t.Fatalf("%s, before its first token: %v", c.path, a)
				}
			} else if a.from(frail) && end.MatchString(a.text) && writes > c.preamble+1 {
				break
			} else if !a.from(frail) || a.err != nil || !cut.MatchString(a.text) {
				t.Fatalf("%s, after %d events: %v", c.path, writes, a)
			}
		}
	}
	r.until("/metrics", `skein_router_retries_total{reason="lost",service="s"} 8`)
	r.until("/metrics", `skein_router_answers_cut_total{service="s",version="s@1"}`)
}

func TestWhatWasNotBegunGoesElsewhere(t *testing.T) {
	r := newRig(t, Config{})
	sound, full := busy(r.serving(fixed(http.StatusOK, "whole"))), r.serving(fixed(http.StatusTooManyRequests, "queue_full"))
	for name, first := range map[string]*skeinv1.Replica{
		"closed":   ready(999, "http://"+loopback.Address(t), "s@1"),
		"draining": r.serving(fixed(http.StatusServiceUnavailable, "")),
		"unloaded": r.serving(fixed(http.StatusNotFound, `{"error":{"code":"model_not_found"}}`)),
		"full":     full,
		"half": r.serving(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = clientWriter{w}.Write([]byte("wh"))
			panic(http.ErrAbortHandler)
		}),
		"stopping": r.serving(func(w http.ResponseWriter, q *http.Request) { serve.FailStream(w, q, 0, errStopping) }),
	} {
		r.show("s@1", first, sound)
		if a := r.ask(completions, plain); !a.from(sound) || a.text != "whole" {
			t.Errorf("%s: %v", name, a)
		}
	}
	r.show("s@1", full)
	if a := r.ask(completions, plain); !a.is(http.StatusTooManyRequests, "queue_full") {
		t.Errorf("all are full: %v", a)
	}
	r.show("s@1", r.serving(fixed(http.StatusBadRequest, "too long")), sound)
	if a := r.ask(completions, plain); !a.is(http.StatusBadRequest, "too long") {
		t.Errorf("a bad request: %v", a)
	}
	var killed atomic.Int32
	var all []*skeinv1.Replica
	for range 5 {
		all = append(all, r.serving(func(_ http.ResponseWriter, q *http.Request) {
			if q.Method == http.MethodPost {
				killed.Add(1)
			}
			panic(http.ErrAbortHandler)
		}))
	}
	r.show("s@1", all...)
	if a := r.ask(completions, plain); !a.is(http.StatusBadGateway, "replica_lost") || killed.Load() != lossesMax {
		t.Errorf("a request that has killed %d replicas: %v", killed.Load(), a)
	}
}

func TestANameStandsForTheVersionInUse(t *testing.T) {
	r := newRig(t, Config{})
	p := r.serving(tinyModel(t))
	for _, c := range []struct{ versions, model, want string }{
		{"s@1", "s", "s@1"}, {"s@2 s@1", "s", "s@2"}, {"s@2 s@1", "", "s@2"}, {"s@2 s@1", "s-2026-01-31", "s@2"}, {"s@2 s@1", "s@1", "s@1"},
		{"s@3 s@2", "s", "s@2"}, // no replica has loaded it yet
	} {
		r.show(c.versions, p)
		if a := r.ask(completions, `{"prompt":"a","model":"`+c.model+`"}`); !a.is(http.StatusOK, `"model":"`+c.want+`"`) || a.header.Get(serve.ModelHeader) != c.want {
			t.Errorf("%+v: %v", c, a)
		}
	}
	for _, c := range []struct {
		path, body string
		status     int
		says       string
	}{
		{completions, `{"model":"s@1"}`, 404, "served are s, s@3, s@2"}, {completions, `{"model":"session"}`, 404, "model_not_found"},
		{completions, `{"model":"s@3"}`, 503, "s@3 has no replica"}, {"/v1/messages", `{"model":"t"}`, 404, "not_found_error"},
		{completions, `{"model":7}`, 400, "its model is a text"}, {completions, `{"model"`, 400, "can not be read"}, {completions, `null`, 400, "no prompt"},
		{"/v1/models", "", 200, `"id":"s@2"`}, {"/v1/models/s", "", 200, `"root":"s@3"`}, {"/v1/models/t", "", 404, "model_not_found"},
		{"/tokenize", `{"prompt":"a"}`, 200, "tokens"}, {"/tokenizer_info", "", 200, "chat_template"}, {"/v1/load_model", "{}", 404, "unknown_url"},
	} {
		if a := r.ask(c.path, c.body); !a.is(c.status, c.says) {
			t.Errorf("%+v: %v", c, a)
		}
	}
}

func TestAResponseItemIsFoundOnTheReplicaThatHasIt(t *testing.T) {
	r := newRig(t, Config{})
	first, second := r.serving(tinyModel(t)), r.serving(tinyModel(t))
	r.show("s@1", first)
	id := regexp.MustCompile(`msg_\w+`).FindString(r.ask("/v1/responses", `{"input":"a","max_output_tokens":2}`).text)
	r.show("s@1", busy(first), second)
	const next = `{"input":[{"role":"user","content":"a"},{"id":%q},{"role":"user","content":"b"}],"max_output_tokens":2}`
	if a := r.ask("/v1/responses", fmt.Sprintf(next, id)); !a.from(first) {
		t.Errorf("%s: %v", id, a)
	}
	if a := r.ask("/v1/responses", fmt.Sprintf(next, "msg_0")); !a.is(http.StatusBadRequest, "does not have") {
		t.Errorf("an item that none has: %v", a)
	}
}

func TestKeysHaveTheirModelsLimitsAndCaches(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys.json")
	if err := os.WriteFile(file, []byte(`[{"name":"ana","key":"a","requestsPerMinute":1},{"name":"bo","key":"b","tokensPerMinute":1},
		{"name":"cy","key":"c","models":["other"]},{"name":"di","key":"d"},{"name":"ed","key":"e"}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	r := newRig(t, Config{Front: serve.Front{KeyFile: file}})
	r.show("s@1", r.serving(tinyModel(t)))
	long := `{"prompt":[` + strings.Repeat("5,", 69) + `5],"max_tokens":10,"ignore_eos":true`
	for i, c := range []struct {
		key, path, body string
		status          int
		says            string
	}{
		{"", completions, plain, 401, "invalid_api_key"}, {"", "/metrics", "", 401, ""}, {"", "/readyz", "", 200, ""},
		{"c", completions, plain, 404, "none that this key"}, {"c", completions, `{"model":"s@1"}`, 404, ""}, {"c", "/v1/models", "", 200, `"data":[]`},
		{"a", completions, `{"prompt":""}`, 400, ""}, {"a", "/tokenize", `{"prompt":"a"}`, 200, ""}, // neither counts
		{"a", completions, plain, 200, ""}, {"a", completions, plain, 429, "ana has reached its limit of 1 requests"},
		{"b", completions, long + `,"stream":true}`, 200, "[DONE]"}, {"b", completions, plain, 429, ""},
		{"d", completions, long + "}", 200, `"cached_tokens":0`}, {"e", completions, long + "}", 200, `"cached_tokens":0`},
		{"d", completions, long + "}", 200, `"cached_tokens":64`},
	} {
		a := whole(r.open(c.path, c.body, c.key))
		if !a.is(c.status, c.says) {
			t.Errorf("request %d: %v", i, a)
		}
		if wait, _ := time.ParseDuration(a.header.Get("Retry-After") + "s"); c.key == "b" && c.status == 429 && wait.Round(time.Minute) != 80*time.Minute {
			t.Errorf("after 80 tokens at one a minute it is to wait %v", wait)
		}
	}
}

func TestARequestWaitsForATableAndAReplica(t *testing.T) {
	notes := make(chan string, 1)
	r := newRig(t, Config{Wait: time.Hour, Front: serve.Front{Note: func(text string) { notes <- text }}})
	done := r.later(completions, plain)
	if a := r.ask("/readyz", ""); !a.is(http.StatusServiceUnavailable) {
		t.Errorf("without a table: %v", a)
	}
	draining, p := r.serving(fixed(http.StatusOK, "")), r.serving(fixed(http.StatusOK, ""))
	draining.Status.State = skeinv1.ReplicaStatus_STATE_DRAINING
	r.show("s@1", draining)
	r.until("/metrics", `skein_router_requests_waiting{service="s"} 1`)
	r.show("s@1", draining, p)
	if a := <-done; !a.from(p) {
		t.Errorf("it has waited: %v", a)
	}
	none := service("s@1")
	none.Spec.Replicas = 0
	r.tables <- []*skeinv1.Service{none}
	<-r.shown
	if a := r.ask(completions, plain); !a.is(http.StatusServiceUnavailable, "scaled to 0") {
		t.Errorf("without replicas: %v", a)
	}
	r.show("s@1", p)
	r.refuse <- errors.New("no")
	if note, a := <-notes, r.ask(completions, plain); !a.from(p) || !strings.Contains(note, "known last") {
		t.Errorf("without a leader: %q, %v", note, a)
	}
	refused := newRig(t, Config{})
	refused.refuse <- os.ErrPermission
	if err := refused.wait(); !errors.Is(err, os.ErrPermission) {
		t.Errorf("a router that never had a table: %v", err)
	}
}

func TestASilentReplicaIsGivenUpAndOneThatOnlyLeavesTheTableIsNot(t *testing.T) {
	for _, c := range []struct {
		alive, listed bool
		probes        probeTimes
	}{
		{false, false, probeTimes{time.Millisecond, 10 * time.Millisecond, time.Hour}},
		{false, true, probeTimes{100 * time.Millisecond, time.Second, 0}},
		{true, false, probeTimes{time.Millisecond, time.Hour, 0}},
	} {
		r, end, probed := newRig(t, Config{probes: c.probes}), make(chan struct{}), atomic.Int32{}
		r.show("s@1", r.serving(func(w http.ResponseWriter, q *http.Request) {
			if q.Method == http.MethodGet && c.alive && probed.Add(1) == 20 {
				close(end)
			}
			stalling(end, c.alive)(w, q)
		}))
		res, err := r.open(completions, plain, "")
		if !c.listed {
			r.show("s@1")
		}
		if a := whole(res, err); a.is(http.StatusOK, "[DONE]") != c.alive || a.is(http.StatusOK, "replica_lost") == c.alive {
			t.Errorf("%+v: %v", c, a)
		}
	}
}

func TestAStoppingRouterFinishesItsAnswersOrSaysWhyNot(t *testing.T) {
	for timeout, want := range map[time.Duration]string{time.Hour: "[DONE]", 0: "the router is stopping"} {
		r, end := newRig(t, Config{Front: serve.Front{ShutdownTimeout: timeout}}), make(chan struct{})
		r.show("s@1", r.serving(stalling(end, true)))
		res, err := r.open(completions, plain, "")
		if r.stop(); timeout > 0 {
			r.until("/readyz", "draining")
			if a := r.ask(completions, plain); !a.is(http.StatusServiceUnavailable, "stopping") {
				t.Errorf("a new request: %v", a)
			}
			close(end)
		}
		if a := whole(res, err); !a.is(http.StatusOK, want) || r.wait() != nil {
			t.Errorf("within %v: %v, %v", timeout, a, r.wait())
		}
	}
}

func TestAnAnswerTooLargeToHoldIsPassedOnOrVisiblyBroken(t *testing.T) {
	r, large := newRig(t, Config{}), fixed(http.StatusOK, strings.Repeat("a", heldMax+1<<20))
	r.show("s@1", r.serving(large))
	if a := r.ask(completions, plain); a.err != nil || len(a.text) != heldMax+1<<20 {
		t.Errorf("%d bytes, %v", len(a.text), a.err)
	}
	r.show("s@1", r.serving(func(w http.ResponseWriter, q *http.Request) {
		large(w, q)
		panic(http.ErrAbortHandler)
	}))
	if a := r.ask(completions, plain); a.err == nil {
		t.Errorf("%d bytes pass for a whole answer", len(a.text))
	}
}

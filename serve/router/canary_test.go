package router

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

// showCanary has s@1 in use, and s@2 as a canary.
func (r *rig) showCanary(id string, percent float64, p *skeinv1.Replica) {
	s := service("s@1 s@2", p)
	s.Spec.Model, s.Canary = "m", &skeinv1.Canary{Id: id, Version: "s@2", Percent: percent}
	r.tables <- []*skeinv1.Service{s}
	<-r.shown
}

func (r *rig) version(path, format string, args ...any) string {
	return r.ask(path, fmt.Sprintf(format, args...)).header.Get(serve.ModelHeader)
}

func TestACanaryGetsItsShareOfWholeConversations(t *testing.T) {
	r, other := newRig(t, Config{}), newRig(t, Config{})
	p := r.serving(fixed(http.StatusOK, ""))
	r.showCanary("a", 20, p)
	other.showCanary("b", 50, p)
	const chat = "/v1/chat/completions"
	share := 0
	for i := range 200 {
		first := r.version(chat, `{"messages":[{"role":"system","content":"a"},{"role":"user","content":"q%d"}]}`, i)
		later := r.version(chat, `{"messages":[{"role":"system","content":"b"},{"content":[{"text":"q%d"}],"role":"user"},{"role":"assistant"},{"role":"user","content":"c"}]}`, i)
		if first != later || first != r.version("/v1/responses", `{"input":"q%d"}`, i) {
			t.Fatalf("conversation %d changes from %s", i, first)
		}
		if first == "s@2" {
			if share++; other.version("/v1/responses", `{"input":"q%d"}`, i) != "s@2" {
				t.Errorf("another router with a larger share takes conversation %d away", i)
			}
		}
	}
	if share < 25 || share > 55 {
		t.Errorf("%d of 200 at 20%%", share)
	}
	r.showCanary("c", 99.999, p)
	for body, want := range map[string]string{
		`{"prompt":"1","logit_bias":{},"stop_token_ids":null}`: "s@2", `{"prompt":"a","model":"s@1"}`: "s@1",
		`{"prompt":[[1]]}`: "s@1", `{"prompt":"a","logit_bias":{"1":1}}`: "s@1", `{"prompt":"a","stop_token_ids":[1]}`: "s@1",
	} {
		if got := r.version(completions, "%s", body); got != want || r.version("/tokenize", `{"prompt":"a"}`) != "s@1" {
			t.Errorf("%s goes to %s", body, got)
		}
	}
	r.showCanary("c", 99.999, ready(1, p.GetStatus().GetUrl(), "s@1"))
	if got := r.version(completions, plain); got != "s@1" {
		t.Errorf("while the canary loads: %q", got)
	}
	r.showCanary("d", 0.001, ready(1, p.GetStatus().GetUrl(), "s@2"))
	if got := r.version(completions, plain); got != "" {
		t.Errorf("%s stands in for the version in use", got)
	}
}

func TestAFailingCanaryIsLeftAtOnceAndReportedWhenThereIsALeader(t *testing.T) {
	for name, fail := range map[string]http.HandlerFunc{
		"status": fixed(http.StatusBadRequest, "too long"),
		"crash":  func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"event":  func(w http.ResponseWriter, q *http.Request) { serve.FailStream(w, q, 0, errors.New("NaN")) },
	} {
		ended, calls := make(chan *skeinv1.EndCanaryRequest, 1), 0
		r := newRig(t, Config{EndCanary: func(_ context.Context, q *skeinv1.EndCanaryRequest) error {
			if calls++; calls == 1 {
				return errors.New("no leader")
			}
			ended <- q
			return nil
		}})
		p := r.serving(func(w http.ResponseWriter, q *http.Request) {
			if q.Header.Get(serve.ModelHeader) == "s@2" {
				fail(w, q)
			}
		})
		for i := range 200 {
			r.showCanary("a", 20, p)
			if r.version(completions, `{"prompt":"q%d"}`, i) != "s@1" && i > 100 {
				t.Fatalf("%s: it still gets request %d", name, i)
			}
		}
		if q := <-ended; q.GetId() != "a" || q.GetModel() != "m" || !strings.Contains(q.GetWhy(), "answers failed, against 0 of") {
			t.Errorf("%s: %v", name, q)
		}
	}
}

// A canary has a fifth of 1,500 requests, whose times are log-normal. Of those of the version in use 2% fail.
func TestOnlyCanariesThatAreWorseAreFoundSo(t *testing.T) {
	const runs = 30
	for _, c := range []struct {
		failing, slowdown, slowdownMax float64
		says                           string
	}{{0.02, 1, 2, ""}, {0.02, 1.8, 2, ""}, {0.02, 9, 0, ""}, {0.2, 1, 2, "failed"}, {0.02, 4, 2, "as long"}} {
		for run := range uint64(runs) {
			dice := rand.New(rand.NewPCG(run, 1))
			k := &canary{Canary: &skeinv1.Canary{Version: "new", SlowdownMax: c.slowdownMax}, inUse: "old"}
			for i := range uint64(1500) {
				version, failing, scale := "old", 0.02, 1e9
				if i%5 == 0 {
					version, failing, scale = "new", c.failing, 1e9*c.slowdown
				}
				k.add(version, sample{i, dice.Float64() < failing, time.Duration(scale * math.Exp(dice.NormFloat64()))})
			}
			if why := k.worse(); (why == "") != (c.says == "") || !strings.Contains(why, c.says) {
				t.Errorf("%+v, seed %d: %q", c, run, why)
			}
		}
	}
	k := &canary{Canary: &skeinv1.Canary{Version: "new"}, inUse: "old"}
	for i := range uint64(100) {
		k.add("old", sample{request: i})
		if why := k.add("new", sample{failed: true}); why != "" {
			t.Fatalf("one request that is sent again: %s", why)
		}
	}
}

func FuzzAnyRequestHasAConversation(f *testing.F) {
	f.Add(`{"messages":[{"role":"user","content":[{"text":"a"}]}],"prompt":[]}`)
	f.Add(`{"input":[7,{"role":"user"}],"logit_bias":null}`)
	f.Fuzz(func(t *testing.T, body string) {
		var p prompt
		_ = json.Unmarshal([]byte(body), &p)
		if at := percentile("", "", p.opening()); at < 0 || at >= 100 || p.hasTokenIDs() && !strings.ContainsAny(body, "0123456789") {
			t.Errorf("%q: %v", body, at)
		}
	})
}

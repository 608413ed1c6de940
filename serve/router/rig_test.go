package router

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/internal/vfs"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/replica"
	"github.com/skein-ml/skein/worker/workertest"
)

// rig is a router whose leader is the test.
type rig struct {
	*testing.T
	url    string // without /v1
	tables chan []*skeinv1.Service
	shown  chan struct{}
	refuse chan error
	stop   func()       // as SIGTERM
	wait   func() error // for Run
}

func newRig(t *testing.T, c Config) *rig {
	t.Helper()
	r := &rig{T: t, tables: make(chan []*skeinv1.Service), shown: make(chan struct{}), refuse: make(chan error)}
	ready, ended := make(chan string, 1), make(chan error, 1)
	c.Listen, c.Ready = "127.0.0.1:0", func(url string) { ready <- strings.TrimSuffix(url, "/v1") }
	c.Watch = func(ctx context.Context, show func([]*skeinv1.Service)) error {
		for {
			select {
			case table := <-r.tables:
				show(table)
				r.shown <- struct{}{}
			case err := <-r.refuse:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	r.stop, r.wait = stop, sync.OnceValue(func() error { return <-ended })
	go func() { ended <- Run(ctx, c) }()
	select {
	case r.url = <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.wait() })
	return r
}

// show gives the router a table with the service s, whose first version is in use.
func (r *rig) show(versions string, replicas ...*skeinv1.Replica) {
	r.tables <- []*skeinv1.Service{service(versions, replicas...), {Spec: &skeinv1.ServiceSpec{Name: "session", Kind: "other"}}}
	<-r.shown
}

func service(versions string, replicas ...*skeinv1.Replica) *skeinv1.Service {
	s := &skeinv1.Service{Spec: &skeinv1.ServiceSpec{Name: "s", Kind: skeinv1.KindModel, Replicas: 2}, InUse: strings.Fields(versions)[0], Replicas: replicas}
	for name := range strings.FieldsSeq(versions) {
		s.Versions = append(s.Versions, &skeinv1.ServedVersion{Name: name})
	}
	return s
}

func ready(number uint64, url, loaded string) *skeinv1.Replica {
	return &skeinv1.Replica{Number: number, InTouch: true, Status: &skeinv1.ReplicaStatus{State: skeinv1.ReplicaStatus_STATE_READY, Url: url, Loaded: strings.Fields(loaded)}}
}

var lastNumber atomic.Uint64

// serving is a replica with the versions s@1 and s@2.
func (r *rig) serving(h http.HandlerFunc) *skeinv1.Replica {
	web := httptest.NewServer(h)
	r.Cleanup(web.Close)
	return ready(lastNumber.Add(1), web.URL, "s@1 s@2")
}

// busy makes a replica the second choice.
func busy(p *skeinv1.Replica) *skeinv1.Replica {
	p.Status.Waiting = 100
	return p
}

// tinyModel answers as a replica does, with a tiny model as s@1 and s@2.
func tinyModel(t *testing.T) http.HandlerFunc {
	t.Helper()
	kind := serve.Replicas(func(string) (admit.Env, error) {
		dev, err := cpu.New(cpu.Options{Threads: 1})
		return admit.Env{FS: vfs.OS, Device: dev}, err
	})
	s, err := kind(t.Context(), replica.Config{Order: &skeinv1.ReplicaOrder{Service: "s"}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	j := workertest.New(t)
	j.Edit(t, "model/config.json", `"max_position_embeddings": 64`, `"max_position_embeddings": 128`) // more than a page of the prefix cache
	path := j.Path("model")
	if err := s.Hold(t.Context(), []*skeinv1.ServedVersion{{Name: "s@1", Path: path}, {Name: "s@2", Path: path}}); err != nil {
		t.Fatal(err)
	}
	return s.ServeHTTP
}

// answer is what a client has got.
type answer struct {
	status int
	header http.Header
	text   string
	err    error
}

func (a answer) is(status int, parts ...string) bool {
	for _, p := range parts {
		if !strings.Contains(a.text, p) {
			return false
		}
	}
	return a.status == status && a.err == nil
}

func (a answer) from(p *skeinv1.Replica) bool {
	return a.status == http.StatusOK && a.header.Get(skeinv1.ReplicaHeader) == fmt.Sprint(p.GetNumber())
}

// open sends a request: a GET if it has no body.
func (r *rig) open(path, body, key string) (*http.Response, error) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	q, _ := http.NewRequestWithContext(r.Context(), method, r.url+path, strings.NewReader(body))
	q.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + key}, serve.KeyHeader: {"forged"}, serve.ModelHeader: {"s@9"}}
	return (&http.Transport{DisableKeepAlives: true}).RoundTrip(q)
}

func whole(res *http.Response, err error) answer {
	if err != nil {
		return answer{err: err}
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return answer{res.StatusCode, res.Header, string(text), err}
}

func (r *rig) ask(path, body string) answer { return whole(r.open(path, body, "")) }

// later asks without waiting for the answer.
func (r *rig) later(path, body string) <-chan answer {
	done := make(chan answer, 1)
	go func() { done <- r.ask(path, body) }()
	return done
}

// until waits until a path answers with a text.
func (r *rig) until(path, text string) {
	r.Helper()
	for begin := time.Now(); !strings.Contains(r.ask(path, "").text, text); time.Sleep(5 * time.Millisecond) {
		if time.Since(begin) > time.Minute {
			r.Fatalf("%s never has %s: %v", path, text, r.ask(path, ""))
		}
	}
}

func fixed(status int, text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, text)
	}
}

// stalling streams one token, and the end when told to. Meanwhile it answers probes only if it is alive.
func stalling(end <-chan struct{}, alive bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if _, _ = io.Copy(io.Discard, r.Body); r.Method == http.MethodPost {
			w.Header().Set("Content-Type", eventStream)
			_, _ = clientWriter{w}.Write([]byte("data: {}\n\n"))
		} else if alive {
			return
		}
		select {
		case <-end:
			fmt.Fprint(w, "data: [DONE]\n\n")
		case <-r.Context().Done():
		}
	}
}

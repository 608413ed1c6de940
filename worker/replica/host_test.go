package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// fake answers with the path of a request, that for /slow when release is closed.
type fake struct {
	entered, release, closed chan struct{}

	mu     sync.Mutex
	broken bool
	loaded []string
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/slow" {
		f.entered <- struct{}{}
		select {
		case <-f.release:
		case <-f.closed:
			fmt.Fprint(w, "cut ")
		}
	}
	fmt.Fprint(w, r.URL.Path)
}

func (f *fake) Hold(_ context.Context, versions []*skeinv1.ServedVersion) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.broken {
		return errors.New("its base is gone \xff")
	}
	f.loaded = nil
	for _, v := range versions {
		f.loaded = append(f.loaded, v.GetName())
	}
	return nil
}

func (f *fake) Status() Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return Status{Ready: len(f.loaded) > 0, Loaded: f.loaded}
}

func (f *fake) Close() error {
	close(f.closed)
	return nil
}

func newHost(t *testing.T, drain time.Duration) (*Host, *fake) {
	f := &fake{entered: make(chan struct{}), release: make(chan struct{}), closed: make(chan struct{})}
	h := NewHost(HostConfig{
		Kinds: map[string]Kind{"fake": func(context.Context, Config) (Server, error) { return f, nil }}, RetryMin: time.Millisecond, DrainTimeout: drain,
		Listen: func() (net.Listener, string, error) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return nil, "", err
			}
			return l, "http://" + l.Addr().String(), nil
		},
	})
	t.Cleanup(func() { h.Close(time.Time{}) })
	return h, f
}

func order(drain bool, versions ...string) []*skeinv1.ReplicaOrder {
	o := &skeinv1.ReplicaOrder{Service: "s", Number: 7, Kind: "fake", Drain: drain}
	for _, name := range versions {
		o.Versions = append(o.Versions, &skeinv1.ServedVersion{Name: name})
	}
	return []*skeinv1.ReplicaOrder{o}
}

func await(t *testing.T, h *Host, state skeinv1.ReplicaStatus_State, loaded ...string) *skeinv1.ReplicaStatus {
	t.Helper()
	for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(time.Millisecond) {
		if list := h.Status(); len(list) == 1 && list[0].GetState() == state && (loaded == nil || slices.Equal(list[0].GetLoaded(), loaded)) {
			return list[0]
		}
	}
	t.Fatalf("%v, want %v with %v", h.Status(), state, loaded)
	return nil
}

// get returns the answer's text, or the header of a refusal.
func get(t *testing.T, url string) string {
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	res, err := http.DefaultClient.Do(r)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusServiceUnavailable {
		return res.Header.Get(skeinv1.ReplicaHeader)
	}
	text, _ := io.ReadAll(res.Body)
	return string(text)
}

func TestADrainingReplicaFinishesItsRequestsAndTakesNoOthers(t *testing.T) {
	for want, timeout := range map[string]time.Duration{"/slow": time.Hour, "cut /slow": time.Millisecond} {
		h, f := newHost(t, timeout)
		h.Follow(order(false, "s@1"))
		url := await(t, h, skeinv1.ReplicaStatus_STATE_READY).GetUrl()
		if own, other := get(t, url+"/v1/models"), get(t, url+"0/v1/models"); own != "/v1/models" || other != "unavailable" {
			t.Errorf("it answers %q, and for another replica %q", own, other)
		}
		slow := make(chan string)
		go func() { slow <- get(t, url+"/slow") }()
		<-f.entered
		h.Follow(order(true, "s@1"))
		if got := get(t, url+"/v1/models"); got != "unavailable" {
			t.Errorf("while it drains it answers %q", got)
		}
		if timeout == time.Hour {
			await(t, h, skeinv1.ReplicaStatus_STATE_DRAINING)
			close(f.release)
		}
		if got := <-slow; got != want {
			t.Errorf("the request that it had taken gets %q, want %q", got, want)
		}
		await(t, h, skeinv1.ReplicaStatus_STATE_STOPPED)
		if h.Follow(nil); len(h.Status()) > 0 {
			t.Errorf("it is not forgotten: %v", h.Status())
		}
	}
}

func TestAReplicaSaysWhyItFailsTriesAgainAndFollowsItsVersions(t *testing.T) {
	h, f := newHost(t, 0)
	f.broken = true
	h.Follow(order(false, "s@1"))
	if s := await(t, h, skeinv1.ReplicaStatus_STATE_FAILED); s.GetError() != "its base is gone ?" {
		t.Errorf("it says %q", s.GetError())
	}
	f.mu.Lock()
	f.broken = false
	f.mu.Unlock()
	await(t, h, skeinv1.ReplicaStatus_STATE_READY, "s@1")
	h.Follow(order(false, "s@2", "s@1"))
	await(t, h, skeinv1.ReplicaStatus_STATE_READY, "s@2", "s@1")
}

func TestAReplicaThatIsToDrainBeforeItHasStartedHasStopped(t *testing.T) {
	h, _ := newHost(t, 0)
	h.Follow(order(true, "s@1"))
	if s := await(t, h, skeinv1.ReplicaStatus_STATE_STOPPED); s.GetUrl() != "" {
		t.Errorf("it has opened %s", s.GetUrl())
	}
}

// Package router is one address for all services of a cluster. It follows the leader's table of replicas, keeps the last one while
// there is no leader, and passes each request to a replica that has the version in use. It stores nothing: any number may run.
package router

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

// Config is a router.
type Config struct {
	serve.Front
	// Watch shows all services whenever one has changed, until ctx ends or the cluster refuses.
	Watch func(ctx context.Context, show func([]*skeinv1.Service)) error
	// EndCanary tells the cluster that a canary is worse. It is called until it succeeds.
	EndCanary func(context.Context, *skeinv1.EndCanaryRequest) error
	TLS       *tls.Config   // for replicas; nil: the cluster has no certificates
	Wait      time.Duration // of a request for which there is no replica

	probes probeTimes // zero: the usual ones
}

// Validate names what a router can not be run with, in the words of `skein router`.
func (c Config) Validate() error {
	if c.Wait < 0 {
		return fmt.Errorf("--wait is %v; give a time such as 30s, or 0 to refuse at once", c.Wait)
	}
	return c.Front.Validate()
}

const (
	dialTimeout  = 3 * time.Second
	refusedPause = 5 * time.Second // before a cluster that has refused is asked again
)

type router struct {
	Config
	table     *table
	metrics   *metrics
	transport *http.Transport
	running   context.Context // ends when answers are no longer waited for
	started   time.Time
	judged    chan struct{} // one token: a canary was found to be worse
}

// Run answers requests until ctx ends, and then drains. It fails if the cluster refuses before it has sent a table.
func Run(ctx context.Context, c Config) error {
	if err := c.Validate(); err != nil {
		return err
	}
	if c.Note == nil {
		c.Note = func(string) {}
	}
	if c.probes == (probeTimes{}) {
		c.probes = probeTimes{every: 2 * time.Second, timeout: 5 * time.Second, silence: 30 * time.Second}
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	rt := &router{Config: c, table: newTable(), running: running, started: time.Now(), judged: make(chan struct{}, 1), transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: dialTimeout}).DialContext, TLSClientConfig: c.TLS, TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: serve.QueueMax, IdleConnTimeout: time.Minute, DisableCompression: true}}
	rt.metrics = newMetrics(rt.table)
	ctx, fail := context.WithCancel(ctx)
	defer fail()
	var refused error
	var work sync.WaitGroup
	work.Go(func() {
		refused = rt.follow()
		fail()
	})
	work.Go(rt.probeAll)
	work.Go(rt.reportCanaries)
	err := c.Run(ctx, serve.Backend{Routes: rt.routes(), Metrics: rt.metrics.all, Ready: rt.table.isKnown, Stop: stop})
	stop()
	work.Wait()
	rt.transport.CloseIdleConnections()
	return cmp.Or(err, refused)
}

// follow keeps the table current while the router runs.
func (rt *router) follow() error {
	said := ""
	for {
		err := rt.Watch(rt.running, func(services []*skeinv1.Service) {
			rt.table.replace(services)
			said = ""
		})
		if rt.running.Err() != nil {
			return nil
		}
		if !rt.table.isKnown() {
			return err
		}
		if text := fmt.Sprintf("%v; requests go to the replicas that were known last", err); text != said {
			said = text
			rt.Note(text)
		}
		select {
		case <-rt.running.Done():
			return nil
		case <-time.After(refusedPause):
		}
	}
}

func (rt *router) routes() map[string]func(http.ResponseWriter, *http.Request) error {
	generate := func(w http.ResponseWriter, r *http.Request) error { return rt.forward(w, r, true) }
	ask := func(w http.ResponseWriter, r *http.Request) error { return rt.forward(w, r, false) }
	return map[string]func(http.ResponseWriter, *http.Request) error{
		"POST /v1/chat/completions":      generate,
		"POST /v1/completions":           generate,
		"POST /v1/responses":             generate,
		"POST /v1/messages":              generate,
		"POST /v1/messages/count_tokens": ask,
		"POST /tokenize":                 ask,
		"POST /detokenize":               ask,
		"GET /tokenizer_info":            ask,
		"GET /v1/models":                 rt.models,
		"GET /v1/models/{id...}":         rt.models,
	}
}

type modelInfo struct {
	ID      string `json:"id"`
	Object  string `json:"object"`
	Created int64  `json:"created"`
	Owner   string `json:"owned_by"`
	Root    string `json:"root"` // the version that the name stands for
}

// models lists the names that the caller may use, or shows one.
func (rt *router) models(w http.ResponseWriter, r *http.Request) error {
	now, caller := rt.table.current(), serve.CallerOf(r)
	if !now.known {
		return errNoTable
	}
	info := func(t *target) modelInfo {
		return modelInfo{ID: t.name, Object: "model", Created: rt.started.Unix(), Owner: "skein", Root: t.versions[0]}
	}
	var answer any
	if id := r.PathValue("id"); id != "" {
		t, err := now.find(id, caller)
		if err != nil {
			return err
		}
		answer = info(t)
	} else {
		list := []modelInfo{}
		for _, t := range now.allowed(caller) {
			list = append(list, info(t))
		}
		answer = map[string]any{"object": "list", "data": list, "has_more": false}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(answer) // fails only if the client has gone
	return nil
}

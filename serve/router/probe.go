package router

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"syscall"
	"time"
)

// probeTimes say how replicas are watched. A killed process resets its connections, but a machine that has lost its power or its
// network says nothing, and neither does a replica at work on a long answer. So the router asks.
type probeTimes struct {
	every, timeout time.Duration
	silence        time.Duration // after which a replica is given up although the table has it
}

// probeAll probes the replicas that have requests or have failed, while the router runs.
func (rt *router) probeAll() {
	var probes sync.WaitGroup
	defer probes.Wait()
	tick := time.NewTicker(rt.probes.every)
	defer tick.Stop()
	for {
		select {
		case <-rt.running.Done():
			return
		case <-tick.C:
		}
		for _, e := range rt.table.toProbe() {
			probes.Go(func() {
				began := time.Now()
				rt.table.probed(e, rt.probe(e), began, rt.probes.silence)
			})
		}
	}
}

// probe tells whether the worker of a replica answers. Any status will do: one that drains says 503.
func (rt *router) probe(e *endpoint) error {
	ctx, cancel := context.WithTimeout(rt.running, rt.probes.timeout)
	defer cancel()
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, e.url+"/healthz", nil)
	if err != nil {
		return err
	}
	res, err := rt.transport.RoundTrip(q)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	_, err = io.Copy(io.Discard, res.Body)
	return err
}

func (t *table) toProbe() (list []*endpoint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.endpoints {
		if !e.probing && (e.own > 0 || !e.failed.IsZero()) {
			e.probing, list = true, append(list, e)
		}
	}
	return list
}

// probed notes how a probe has ended, and ends the requests of a replica that is given up. A closed port ends none: its
// connections are closed too, and a slow client may still have a whole answer to read.
func (t *table) probed(e *endpoint, err error, began time.Time, silence time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.probing = false; err == nil {
		e.failed = time.Time{}
		return
	}
	if e.failed.IsZero() {
		e.failed = began
	}
	if !errors.Is(err, syscall.ECONNREFUSED) && (!e.listed || time.Since(e.failed) >= silence) {
		e.cut()
		e.alive, e.cut = context.WithCancel(context.Background())
	}
}

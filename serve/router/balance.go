package router

import (
	"context"
	"slices"
	"time"
)

// lease is a request's place on a replica. Release it.
type lease struct {
	*endpoint
	version string
	warm    bool            // the replica has had the beginning of the prompt
	ctx     context.Context // ends when the replica is given up
}

// acquire chooses a replica that was not tried; nil: there is none. hashes are those of the prompt's beginnings.
func (t *table) acquire(to *target, hashes []uint64, tried map[*endpoint]bool) *lease {
	t.mu.Lock()
	defer t.mu.Unlock()
	version, fit := candidates(to, tried)
	if len(fit) == 0 {
		return nil
	}
	t.turn++
	least := fit[t.turn%len(fit)]
	for _, e := range fit {
		if e.load() < least.load() {
			least = e
		}
	}
	l := &lease{endpoint: least, version: version}
	if number, ok := t.prefixes.longest(hashes); ok {
		if i := slices.IndexFunc(fit, func(e *endpoint) bool { return e.number == number }); i >= 0 && fit[i].load() < loadMax(least.load()) {
			l.endpoint, l.warm = fit[i], true
		}
	}
	t.prefixes.add(hashes, l.number)
	l.own++
	l.ctx = l.alive
	return l
}

// loadMax is the load at which a replica's prefix cache no longer draws requests: else one system prompt would put all of
// them on one replica.
func loadMax(least int) int { return least + max(4, least/4) }

// candidates are the best replicas for a request. One that fails this router is the last resort, and one that only the leader
// has lost is better than an earlier version.
func candidates(to *target, tried map[*endpoint]bool) (version string, fit []*endpoint) {
	for _, failing := range []bool{false, true} {
		for _, version := range to.versions {
			for _, inTouch := range []bool{true, false} {
				for _, e := range to.endpoints {
					if e.failed.IsZero() != failing && e.inTouch == inTouch && !tried[e] && slices.Contains(e.loaded, version) {
						fit = append(fit, e)
					}
				}
				if len(fit) > 0 {
					return version, fit
				}
			}
		}
	}
	return "", nil
}

// release ends a lease. A replica that has failed gets no requests that others can take, until it answers a probe.
func (t *table) release(l *lease, failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if failed && l.failed.IsZero() {
		l.failed = time.Now()
	}
	if l.own--; l.own == 0 && !l.listed {
		delete(t.endpoints, l.url)
	}
}

package router

import (
	"hash/maphash"
	"net/http"
	"slices"
	"sync"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// canary is a version that gets a share of the conversations, with what this router has seen of it. It is safe for concurrent use.
type canary struct {
	*skeinv1.Canary
	model, inUse string

	mu           sync.Mutex
	own, control window // of its version, and of the one in use
	verdict      string // why it is worse; "": it is not known to be
}

func (c *canary) worse() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verdict
}

// add notes an answer of a version, and returns the verdict if that has decided it.
func (c *canary) add(version string, s sample) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.verdict != "":
		return ""
	case version == c.inUse:
		c.control.add(s)
	case version == c.GetVersion() && c.own.add(s):
		c.verdict = judge(c.own.samples, c.control.samples, c.GetSlowdownMax())
	}
	return c.verdict
}

// hasCanary tells whether the request is one that a canary or the version in use may get.
func (x *exchange) hasCanary() bool {
	return x.target.canary != nil && x.generates && !x.prompt.hasTokenIDs()
}

// steered is the target, with the canary's version first if the conversation is one of its share.
func (x *exchange) steered() *target {
	c := x.target.canary
	if !x.hasCanary() || c.worse() != "" || x.losses > 0 { // the canary may be what has killed the replica
		return x.target
	}
	conversation := x.r.Header.Get(conversationHeader)
	if conversation == "" {
		conversation = x.prompt.opening()
	}
	if percentile(c.GetVersion(), x.caller.Name(), conversation) >= c.GetPercent() {
		return x.target
	}
	to := *x.target
	to.versions = slices.Concat([]string{c.GetVersion()}, to.versions)
	return &to
}

// observe counts an answer for a canary or for the version in use. A client that leaves, a full queue and a missing replica say
// nothing about a version.
func (x *exchange) observe(status int) {
	failed := x.broken || status >= http.StatusBadRequest && !slices.Contains([]int{statusLeft, http.StatusTooManyRequests, http.StatusServiceUnavailable}, status)
	if !x.hasCanary() || !failed && !x.ended {
		return
	}
	c := x.target.canary
	if why := c.add(x.lease.version, sample{maphash.Bytes(seed, x.body), failed, time.Since(x.asked)}); why != "" {
		x.Note("the canary " + c.GetVersion() + " gets no more requests: " + why)
		select {
		case x.judged <- struct{}{}:
		default:
		}
	}
}

// reportCanaries has the cluster end the canaries that are worse, until its table no longer has them.
func (rt *router) reportCanaries() {
	for {
		var again <-chan time.Time
		for id, c := range rt.table.current().canaries {
			if why := c.worse(); why != "" && rt.EndCanary(rt.running, &skeinv1.EndCanaryRequest{Model: c.model, Id: id, By: "a router", Why: why}) != nil {
				again = time.After(time.Second)
			}
		}
		select {
		case <-rt.running.Done():
			return
		case <-rt.judged:
		case <-again:
		}
	}
}

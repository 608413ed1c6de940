// Package replica runs the replicas of services in a worker process. A [Host] follows the leader's orders: it starts a [Server] of
// the ordered kind, tries again what fails, drains, and passes requests to its replicas from one port. Losing the leader stops
// nothing.
package replica

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Kind makes the server of a replica. It is called again after an error.
type Kind func(context.Context, Config) (Server, error)

// Config is what a server is made of.
type Config struct {
	Order *skeinv1.ReplicaOrder // read only
	// Trusted says that the host admits the callers, or is told to admit anybody. Otherwise they are programs of this machine.
	Trusted bool
	Log     *slog.Logger
}

// Server is what runs as a replica. Hold and Close are called by one goroutine, the other methods by any.
type Server interface {
	http.Handler
	// Hold loads what is missing and unloads what is not listed, while requests are answered. It is called first, whenever the
	// list changes, and again after an error. It returns soon after ctx has ended.
	Hold(ctx context.Context, versions []*skeinv1.ServedVersion) error
	// Status does not block.
	Status() Status
	// Close ends the requests that are left, and frees everything.
	Close() error
}

// Status is what a server says of itself.
type Status struct {
	Ready            bool
	Loaded           []string // names that it answers for
	Running, Waiting int      // sequences
}

// replica is one replica of a host.
type replica struct {
	host     *Host
	log      *slog.Logger
	ordered  chan struct{} // one token: the versions have changed
	stop     func()        // ends loading, and begins to drain
	requests sync.WaitGroup

	// The host's mutex guards these.
	order             *skeinv1.ReplicaOrder
	listed            bool // in the newest orders
	server            Server
	url               string
	err               error
	draining, stopped bool
}

// run is the life of a replica. ctx ends when it is to drain.
func (r *replica) run(ctx context.Context) {
	for pause := r.host.config.RetryMin; ctx.Err() == nil; {
		err := r.hold(ctx)
		if ctx.Err() != nil {
			break
		}
		r.change(func() { r.err = err })
		var again <-chan time.Time
		if err != nil {
			r.log.Warn("a replica lacks something, and tries again", "err", err, "after", pause)
			again, pause = time.After(pause), min(2*pause, retryMax)
		} else {
			pause = r.host.config.RetryMin
		}
		select {
		case <-ctx.Done():
		case <-r.ordered:
		case <-again:
		}
	}
	r.finish()
}

// hold brings the replica to its order.
func (r *replica) hold(ctx context.Context) error {
	r.host.mu.Lock()
	order, server := r.order, r.server
	r.host.mu.Unlock()
	if server == nil {
		kind := r.host.config.Kinds[order.GetKind()]
		if kind == nil {
			return fmt.Errorf("this worker runs no service of the kind %q; upgrade it", order.GetKind())
		}
		url, err := r.host.open()
		if err != nil {
			return err
		}
		if server, err = kind(ctx, Config{Order: order, Trusted: r.host.config.Trusted, Log: r.log}); err != nil {
			return err
		}
		r.change(func() { r.server, r.url = server, fmt.Sprintf("%s%s%d", url, pathPrefix, order.GetNumber()) })
	}
	return server.Hold(ctx, order.GetVersions())
}

// finish lets the requests that were taken end, and closes the server.
func (r *replica) finish() {
	idle := make(chan struct{})
	go func() {
		r.requests.Wait()
		close(idle)
	}()
	select {
	case <-idle:
	case <-r.host.cut:
	case <-time.After(r.host.config.DrainTimeout):
		r.log.Warn("a replica ends requests that have not finished", "waited", r.host.config.DrainTimeout)
	}
	var server Server
	r.change(func() { server, r.server = r.server, nil })
	if server != nil {
		if err := server.Close(); err != nil {
			r.log.Warn("a replica did not close well", "err", err)
		}
	}
	r.log.Info("replica stopped")
	r.change(func() {
		if r.stopped = true; !r.listed {
			delete(r.host.replicas, r.order.GetNumber())
		}
	})
}

func (r *replica) change(do func()) {
	r.host.mu.Lock()
	do()
	r.host.mu.Unlock()
	r.host.config.Changed()
}

// follow takes a new order. The host's mutex is held.
func (r *replica) follow(o *skeinv1.ReplicaOrder) {
	same := slices.EqualFunc(r.order.GetVersions(), o.GetVersions(), func(a, b *skeinv1.ServedVersion) bool { return proto.Equal(a, b) })
	r.order, r.listed = o, true
	if o.GetDrain() {
		r.drain()
	} else if !same {
		select {
		case r.ordered <- struct{}{}:
		default:
		}
	}
}

// drain lets no more requests in. The host's mutex is held.
func (r *replica) drain() {
	r.draining = true
	r.stop()
}

// status is what the leader is told. The host's mutex is held.
func (r *replica) status() *skeinv1.ReplicaStatus {
	var own Status
	if r.server != nil {
		own = r.server.Status()
	}
	s := &skeinv1.ReplicaStatus{Number: r.order.GetNumber(), Url: r.url, Loaded: own.Loaded, Running: int32(own.Running), Waiting: int32(own.Waiting)}
	if r.err != nil {
		s.Error = strings.ToValidUTF8(fmt.Sprintf("%.1000s", r.err), "?")
	}
	switch {
	case r.stopped:
		s.State = skeinv1.ReplicaStatus_STATE_STOPPED
	case r.draining:
		s.State = skeinv1.ReplicaStatus_STATE_DRAINING
	case own.Ready:
		s.State = skeinv1.ReplicaStatus_STATE_READY
	case r.err != nil:
		s.State = skeinv1.ReplicaStatus_STATE_FAILED
	default:
		s.State = skeinv1.ReplicaStatus_STATE_STARTING
	}
	return s
}

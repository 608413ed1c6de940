package replica

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

const (
	pathPrefix = "/replicas/" // and the number: a request for a replica that is gone reaches no other
	retryMax   = 30 * time.Second
	lastWords  = 3 * time.Second // for clients to hear that their requests are ended
)

// HostConfig is what a host needs. Zero values mean the defaults.
type HostConfig struct {
	Kinds map[string]Kind
	// Listen opens the port when the first replica starts, and returns the URL by which others reach it.
	Listen  func() (l net.Listener, url string, err error)
	Trusted bool   // see [Config.Trusted]
	Changed func() // is called when a replica's state may have changed; it must not block
	Log     *slog.Logger

	DrainTimeout time.Duration // for the requests of a replica that drains; 5 min
	RetryMin     time.Duration // first pause after a failure; 1 s
}

// Host has the replicas of one worker process. It is safe for concurrent use. Close it.
type Host struct {
	config  HostConfig
	running sync.WaitGroup // replicas
	cut     chan struct{}  // closed: requests are not waited for

	mu       sync.Mutex
	replicas map[uint64]*replica
	web      *http.Server // nil: the port is not open
	url      string
	closed   bool
}

// NewHost makes a host without replicas.
func NewHost(c HostConfig) *Host {
	c.DrainTimeout, c.RetryMin = cmp.Or(c.DrainTimeout, 5*time.Minute), cmp.Or(c.RetryMin, time.Second)
	if c.Changed == nil {
		c.Changed = func() {}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Host{config: c, cut: make(chan struct{}), replicas: map[uint64]*replica{}}
}

// Features are those by which a worker offers the host's kinds.
func (h *Host) Features() (list []string) {
	for _, kind := range slices.Sorted(maps.Keys(h.config.Kinds)) {
		list = append(list, skeinv1.KindFeature(kind))
	}
	return list
}

// Follow takes all orders about replicas: one that is not in them drains. It does not block.
func (h *Host) Follow(orders []*skeinv1.ReplicaOrder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return
	}
	for _, r := range h.replicas {
		r.listed = false
	}
	for _, o := range orders {
		if r := h.replicas[o.GetNumber()]; r != nil {
			r.follow(o)
		} else {
			h.start(o)
		}
	}
	for number, r := range h.replicas {
		if r.listed {
			continue
		}
		if r.drain(); r.stopped {
			delete(h.replicas, number)
		}
	}
}

// start starts a replica. h.mu is held.
func (h *Host) start(o *skeinv1.ReplicaOrder) {
	ctx, stop := context.WithCancel(context.Background())
	r := &replica{host: h, order: o, stop: stop, ordered: make(chan struct{}, 1), log: h.config.Log.With("service", o.GetService(), "replica", o.GetNumber())}
	h.replicas[o.GetNumber()] = r
	r.follow(o)
	r.log.Info("replica starts")
	h.running.Go(func() { r.run(ctx) })
}

// Status describes the replicas, by number.
func (h *Host) Status() (list []*skeinv1.ReplicaStatus) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(h.replicas)) {
		list = append(list, h.replicas[number].status())
	}
	return list
}

// open opens the port, if it is not open, and returns its URL.
func (h *Host) open() (string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return "", net.ErrClosed
	}
	if h.web != nil {
		return h.url, nil
	}
	l, url, err := h.config.Listen()
	if err != nil {
		return "", err
	}
	web := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, ErrorLog: slog.NewLogLogger(h.config.Log.Handler(), slog.LevelWarn)}
	h.web, h.url = web, url
	go func() { _ = web.Serve(l) }() // until Close
	return url, nil
}

// ServeHTTP passes a request to the replica that its path names.
func (h *Host) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	rest, _ := strings.CutPrefix(req.URL.Path, pathPrefix)
	digits, _, _ := strings.Cut(rest, "/")
	number, _ := strconv.ParseUint(digits, 10, 64) // no replica has 0
	r, server := h.enter(number)
	if r == nil {
		w.Header().Set(skeinv1.ReplicaHeader, "unavailable")
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, `{"error":{"message":"this replica starts, drains or is gone; ask another one","type":"server_error","param":null,"code":"replica_unavailable"}}`+"\n")
		return
	}
	defer r.requests.Done()
	http.StripPrefix(pathPrefix+digits, server).ServeHTTP(w, req)
}

// enter counts a request of a replica that is ready; nil: there is no such one.
func (h *Host) enter(number uint64) (*replica, Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.replicas[number]
	if r == nil || r.draining || r.server == nil || !r.server.Status().Ready {
		return nil, nil
	}
	r.requests.Add(1)
	return r, r.server
}

// Close drains all replicas, ends the requests that are left at the deadline, and closes the port. A server that hangs is left
// behind.
func (h *Host) Close(deadline time.Time) {
	h.mu.Lock()
	h.closed = true
	for _, r := range h.replicas {
		r.drain()
	}
	web := h.web
	h.mu.Unlock()
	stopped := make(chan struct{})
	go func() {
		h.running.Wait()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-time.After(time.Until(deadline)):
	}
	close(h.cut)
	last, cancel := context.WithTimeout(context.Background(), lastWords)
	defer cancel()
	select {
	case <-stopped:
	case <-last.Done():
	}
	if web != nil {
		_ = web.Shutdown(last) // whoever does not listen is cut off
		_ = web.Close()
	}
}

package router

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skein-ml/skein/serve"
)

const (
	lossesMax     = 3                      // replicas that may die with one request: it may be what kills them
	retryPause    = 250 * time.Millisecond // before replicas that were tried are tried again
	bytesPerToken = 4                      // of a request, until its replica has counted
	statusLeft    = 499                    // the client has gone, as nginx has it
)

var (
	errNoTable  = serve.Refusal(http.StatusServiceUnavailable, "no_cluster", "the router has not heard from the cluster's leader yet: try again")
	errStopping = serve.Refusal(http.StatusServiceUnavailable, "stopping", "the router is stopping: send the request again")
)

// outcome is how one try of a request has ended. All but the first are labels of a metric.
type outcome string

const (
	answered    outcome = ""            // the client has got what it will get
	unreachable outcome = "unreachable" // the replica never had the request
	unavailable outcome = "unavailable" // it starts, drains, or lacks the version
	declined    outcome = "declined"    // its queue is full, or it lacks a response item
	lost        outcome = "lost"        // it had the request, and is gone
)

// exchange is one request on its way to a replica and back.
type exchange struct {
	*router
	w         http.ResponseWriter
	r         *http.Request
	caller    serve.Caller
	body      []byte
	hashes    []uint64 // of the prompt's beginnings
	prompt    prompt
	generates bool
	began     time.Time

	target   *target   // nil: the model is not found yet
	lease    *lease    // the newest
	asked    time.Time // when it was acquired
	refusal  *reply    // of the last replica that declined
	failure  error     // of the last replica that was unreachable or lost
	losses   int       // of replicas that had the request
	status   int       // that the client was sent; 0: none yet
	events   int       // that the client was sent
	reserved int       // tokens that the key was charged; -1: the request does not count
	hasToken bool      // the client was sent one
	ended    bool      // the client was sent the end of a whole answer
	broken   bool      // the answer ended with an error of its replica, or with its loss
}

// forward answers a request with a replica's answer. One that generates counts for the limits of its key.
func (rt *router) forward(w http.ResponseWriter, r *http.Request, generates bool) (err error) {
	x := &exchange{router: rt, w: w, r: r, caller: serve.CallerOf(r), generates: generates, began: time.Now(), reserved: -1}
	if r.Method == http.MethodPost {
		if err := x.read(); err != nil {
			return err
		}
	}
	if generates {
		if err := x.caller.Reserve(len(x.body) / bytesPerToken); err != nil {
			return err
		}
		x.reserved = len(x.body) / bytesPerToken
	}
	defer func() { x.account(err) }()
	return x.run()
}

// read reads what routing needs of a request. All else is for the replica to judge.
func (x *exchange) read() (err error) {
	if x.body, err = serve.ReadBody(x.r); err != nil {
		return err
	}
	q := &x.prompt
	if err := json.Unmarshal(x.body, q); err != nil {
		if _, wrong := errors.AsType[*json.UnmarshalTypeError](err); wrong {
			err = errors.New("it is a JSON object, and its model is a text")
		}
		return serve.Refusal(http.StatusBadRequest, "invalid_json", "the request can not be read: "+err.Error())
	}
	x.hashes = prefixHashes(x.caller.Name()+" "+q.Model, slices.Concat(q.Tools, q.System, q.Instructions, q.Messages, q.Input, q.Prompt))
	return nil
}

// run tries replicas until one answers.
func (x *exchange) run() (err error) {
	var deadline time.Time // of waiting for a replica
	tried := map[*endpoint]bool{}
	for x.r.Context().Err() == nil {
		if x.running.Err() != nil {
			return errStopping
		}
		now := x.table.current()
		var l *lease
		if now.known {
			if x.target, err = now.find(x.prompt.Model, x.caller); err != nil {
				return err
			}
			l = x.table.acquire(x.steered(), x.hashes, tried)
		}
		if l == nil {
			if x.refusal != nil {
				x.send(x.refusal)
				return nil
			}
			if deadline.IsZero() {
				deadline = time.Now().Add(x.Wait)
			}
			if !time.Now().Before(deadline) || now.known && x.target.wanted == 0 {
				return x.noReplica()
			}
			x.pause(now)
			clear(tried)
			continue
		}
		tried[l.endpoint] = true
		how := x.try(l)
		if how == answered {
			return nil
		}
		if how == lost {
			x.observe(http.StatusBadGateway)
			if x.losses, deadline = x.losses+1, (time.Time{}); x.losses == lossesMax {
				return serve.Refusal(http.StatusBadGateway, "replica_lost", fmt.Sprintf("%s has lost its replica %d times with this request; it is not tried again", x.target.name, x.losses))
			}
		}
	}
	return nil
}

// pause waits until there may be another replica.
func (x *exchange) pause(now *snapshot) {
	if x.target != nil {
		waiting := x.metrics.waiting.WithLabelValues(x.target.service)
		waiting.Inc()
		defer waiting.Dec()
	}
	select {
	case <-now.outdated:
	case <-time.After(retryPause):
	case <-x.r.Context().Done():
	}
}

// noReplica is the error of a request that has waited in vain. Its cause names paths and addresses, so only the log has it.
func (x *exchange) noReplica() error {
	if x.target == nil {
		return errNoTable
	}
	state := "has no replica that answers"
	if x.target.wanted == 0 {
		state = "is scaled to 0 replicas"
	} else if x.failure != nil {
		x.caller.Describe(x.failure.Error())
	} else {
		x.caller.Describe(strconv.Quote(cmp.Or(x.target.why, "no replica is ready")))
	}
	return serve.Refusal(http.StatusServiceUnavailable, "no_replica", fmt.Sprintf("%s %s: see `skein deploy describe %s`", x.target.name, state, x.target.service))
}

// try sends the request to one replica, and passes its answer on.
func (x *exchange) try(l *lease) (how outcome) {
	x.lease, x.asked = l, time.Now()
	service, by := x.target.service, "load"
	if l.warm {
		by = "prefix"
	}
	x.metrics.choices.WithLabelValues(service, by).Inc()
	x.metrics.inFlight.WithLabelValues(service).Inc()
	var failure error
	defer func() {
		x.metrics.inFlight.WithLabelValues(service).Dec()
		if x.table.release(l, failure != nil); how != answered && x.running.Err() == nil {
			x.metrics.retries.WithLabelValues(service, string(how)).Inc()
		}
	}()
	ctx, cancel := context.WithCancel(x.r.Context())
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	defer context.AfterFunc(x.running, cancel)()
	how, err := x.ask(ctx)
	switch {
	case err == nil:
		return how
	case errors.Is(err, errClient) || x.r.Context().Err() != nil:
		return answered
	case x.running.Err() != nil && x.status == 0:
		return unavailable
	case x.running.Err() != nil:
		x.cutOff(errStopping)
		return answered
	}
	failure = fmt.Errorf("replica %d: %w", l.number, err)
	if x.failure = failure; x.status == 0 {
		return how
	}
	x.broken = true
	x.metrics.cut.WithLabelValues(service, l.version).Inc()
	x.caller.Describe(fmt.Sprintf("%s, cut by the loss of %v", l.version, failure))
	x.cutOff(serve.Refusal(http.StatusBadGateway, "replica_lost", fmt.Sprintf("replica %d of %s was lost in mid-answer, and the answer is not whole: send the request again", l.number, service)))
	return answered
}

// ask is the round trip of a try. With an error it tells whether the replica may have had the request.
func (x *exchange) ask(ctx context.Context) (outcome, error) {
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) { connected.Store(false) }, GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	q, err := http.NewRequestWithContext(ctx, x.r.Method, x.lease.url+x.r.URL.Path, bytes.NewReader(x.body))
	if err != nil {
		return unreachable, err
	}
	q.Header = http.Header{"Content-Type": {"application/json"}, serve.ModelHeader: {x.lease.version}, serve.KeyHeader: {x.caller.Name()}}
	res, err := x.transport.RoundTrip(q)
	if err != nil && !connected.Load() {
		return unreachable, err
	} else if err != nil {
		return lost, err
	}
	defer res.Body.Close()
	if res.Header.Get("Content-Type") == eventStream {
		return x.relayStream(res)
	}
	return x.relayWhole(res)
}

// settle corrects the key's tokens by the replica's count. It is called before the client has the end of its answer, so that
// the next request meets the right level.
func (x *exchange) settle(res *http.Response) {
	if n, err := strconv.Atoi(res.Trailer.Get(serve.TokensTrailer)); err == nil && x.reserved >= 0 && res.StatusCode == http.StatusOK {
		x.caller.Settle(0, n-x.reserved)
		x.reserved = -1
	}
}

// account counts a request that has ended.
func (x *exchange) account(err error) {
	status := cmp.Or(x.status, statusLeft)
	if err != nil {
		status = serve.StatusOf(err)
	}
	switch {
	case x.reserved < 0:
	case status == http.StatusOK || status == statusLeft: // no count has come: an event stands for a token
		x.caller.Settle(0, x.events)
	default:
		x.caller.Settle(-1, -x.reserved)
	}
	if x.target == nil {
		return
	}
	version := x.target.versions[0]
	if x.lease != nil {
		version = x.lease.version
		x.observe(status)
	}
	x.metrics.requests.WithLabelValues(x.target.service, version, strconv.Itoa(status)).Inc()
}

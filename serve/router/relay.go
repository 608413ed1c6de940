package router

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

const (
	eventStream = "text/event-stream"
	heldMax     = 16 << 20 // bytes of an answer that are held back until it is whole
)

// errClient says that the client takes no more.
var errClient = errors.New("the client has gone")

// passed are the headers of a replica that clients get.
var passed = []string{"Content-Type", "Cache-Control", "Retry-After", "X-Accel-Buffering", "X-Skein-Ignored"}

// reply is an answer of a replica, or its beginning.
type reply struct {
	*http.Response
	from *lease
	text []byte
}

// send begins the client's answer. From here on the request is not tried again.
func (x *exchange) send(r *reply) {
	h := x.w.Header()
	for _, name := range passed {
		if value := r.Header.Get(name); value != "" {
			h.Set(name, value)
		}
	}
	h.Set(serve.ModelHeader, r.from.version)
	h.Set(skeinv1.ReplicaHeader, strconv.FormatUint(r.from.number, 10))
	x.caller.Describe(fmt.Sprintf("%s on replica %d", r.from.version, r.from.number))
	x.status = r.StatusCode
	x.w.WriteHeader(x.status)
	_, _ = x.w.Write(r.text) // a client that has gone is noticed at the next write, if there is one
}

// cutOff ends an answer that has begun, so that no client takes it for a whole one.
func (x *exchange) cutOff(why error) {
	if x.w.Header().Get("Content-Type") != eventStream {
		panic(http.ErrAbortHandler)
	}
	serve.FailStream(x.w, x.r, x.events, why)
}

// relayWhole passes on an answer that is no stream, unless another replica may have a better one.
func (x *exchange) relayWhole(res *http.Response) (outcome, error) {
	text, err := io.ReadAll(io.LimitReader(res.Body, heldMax))
	if err != nil {
		return lost, err
	}
	r := &reply{res, x.lease, text}
	switch code := res.StatusCode; {
	case code == http.StatusServiceUnavailable, code == http.StatusNotFound && has(text, `"model_not_found"`, `there is no model`):
		return unavailable, nil
	case code == http.StatusTooManyRequests, code != http.StatusOK && has(text, `"item_not_found"`):
		x.refusal = r
		return declined, nil
	}
	x.settle(res)
	x.send(r)
	if len(text) == heldMax {
		if _, err := io.Copy(clientWriter{x.w}, res.Body); err != nil {
			return lost, err
		}
		x.settle(res)
	}
	x.ended = true
	return answered, nil
}

// clientWriter fails with errClient.
type clientWriter struct{ http.ResponseWriter }

// Write implements io.Writer. It holds nothing back.
func (c clientWriter) Write(b []byte) (int, error) {
	n, err := c.ResponseWriter.Write(b)
	if err != nil || http.NewResponseController(c.ResponseWriter).Flush() != nil {
		return n, errClient
	}
	return n, nil
}

// relayStream passes on a stream, in whole events. Those before the first token are held back: a replica sends them when it queues
// a request, and a request that only waits in a queue can still go elsewhere.
func (x *exchange) relayStream(res *http.Response) (outcome, error) {
	from := bufio.NewReader(res.Body)
	var held []byte
	events := 0
	for {
		event, err := readEvent(from)
		if err != nil {
			return lost, err
		}
		kind := kindOf(event)
		if kind == eventError && x.status == 0 && has(event, `"stopping"`, `"overloaded_error"`) {
			return unavailable, nil
		}
		if held = append(held, event...); event[0] != ':' {
			events++
		}
		if kind == eventPreamble && x.status == 0 {
			continue
		}
		last := kind == eventEnd || kind == eventError
		if last {
			rest, _ := io.ReadAll(from) // the answer is over, whatever becomes of the replica
			held, x.ended, x.broken = append(held, rest...), kind == eventEnd, kind == eventError
			x.settle(res)
		}
		if x.status == 0 {
			x.send(&reply{Response: res, from: x.lease})
		}
		if kind == eventToken && !x.hasToken {
			x.hasToken = true
			x.metrics.firstToken.WithLabelValues(x.target.service, x.lease.version).Observe(time.Since(x.began).Seconds())
		}
		x.events = events
		if _, err := (clientWriter{x.w}).Write(held); err != nil || last {
			return answered, err
		}
		held = held[:0]
	}
}

// readEvent reads an event with the empty line that ends it. A stream has no end but after its last event.
func readEvent(from *bufio.Reader) (event []byte, err error) {
	for !bytes.HasSuffix(event, []byte("\n\n")) {
		line, err := from.ReadSlice('\n')
		if errors.Is(err, io.EOF) {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return nil, err
		}
		event = append(event, line...)
	}
	return event, nil
}

type eventKind int

const (
	eventToken eventKind = iota
	eventPreamble
	eventPing
	eventEnd
	eventError
)

// kindOf tells the events of all APIs apart, as package serve writes them. No text of a model can pass for one: in JSON its
// quotes and line breaks are escaped.
func kindOf(event []byte) eventKind {
	begins := func(with ...string) bool {
		return slices.ContainsFunc(with, func(w string) bool { return bytes.HasPrefix(event, []byte(w)) })
	}
	switch {
	case begins("data: [DONE]\n", "event: message_stop\n", "event: response.completed\n", "event: response.incomplete\n"):
		return eventEnd
	case begins(`data: {"error":`, "event: error\n"):
		return eventError
	case begins(":", "event: ping\n"):
		return eventPing
	case begins("event: message_start\n", "event: response.created\n", "event: response.in_progress\n"), begins("data: ") && has(event, `"delta":{"role":`):
		return eventPreamble
	}
	return eventToken
}

// has tells whether a text contains one of some others.
func has(text []byte, parts ...string) bool {
	return slices.ContainsFunc(parts, func(one string) bool { return bytes.Contains(text, []byte(one)) })
}

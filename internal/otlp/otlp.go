// Package otlp sends traces to a collector of OpenTelemetry, by OTLP. Who makes a span never waits for the collector.
package otlp

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	common "go.opentelemetry.io/proto/otlp/common/v1"
	resource "go.opentelemetry.io/proto/otlp/resource/v1"
	trace "go.opentelemetry.io/proto/otlp/trace/v1"
)

// Limits of a collector.
const (
	sendEvery  = 2 * time.Second
	retryMost  = 30 * time.Second // between two attempts to reach a collector that is away, at most
	queueMost  = 10_000           // spans that wait for it
	batchMost  = 500              // spans in one request
	endingMost = 2 * time.Second  // that Close waits
)

// Collector gets the spans of a process. A nil Collector takes them and does nothing.
type Collector struct {
	settings
	resource *resource.Resource
	scope    *common.InstrumentationScope
	say      func(text string)
	send     func(*trace.TracesData) error
	hangUp   func()

	wake chan struct{} // one token: there is something to send
	end  chan struct{} // closed when nothing more comes
	done chan struct{} // closed when nothing more is sent

	mu      sync.Mutex
	waiting []*trace.Span
	lost    int
	away    error // why the last attempt failed; nil: it did not
}

// Open begins to send to the collector that the environment names; nil if it names none. say gets a line when the
// collector cannot be reached. Close it at the end of the process.
func Open(getenv func(string) string, version string, say func(text string)) (*Collector, error) {
	s, err := environment(getenv)
	if s == nil || err != nil {
		return nil, err
	}
	c := &Collector{
		settings: *s, say: say, scope: &common.InstrumentationScope{Name: "skein", Version: version}, resource: &resource.Resource{},
		wake: make(chan struct{}, 1), end: make(chan struct{}), done: make(chan struct{}),
	}
	known := map[string]bool{}
	for _, a := range append(s.attributes, [2]string{"service.name", "skein"}, [2]string{"service.version", version}) {
		if !known[a[0]] {
			known[a[0]] = true
			c.resource.Attributes = append(c.resource.Attributes, Text(a[0], a[1]).value())
		}
	}
	if err := c.connect(); err != nil {
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_ENDPOINT: %w", err)
	}
	go c.follow()
	return c, nil
}

// Close sends what is left, for at most two seconds.
func (c *Collector) Close() {
	if c == nil {
		return
	}
	close(c.end)
	select {
	case <-c.done:
	case <-time.After(endingMost):
	}
	c.hangUp()
	<-c.done
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.lost + len(c.waiting); n > 0 {
		c.say(fmt.Sprintf("traces: %d spans did not reach %s: %v", n, c.shown(), c.away))
	}
}

// Attribute is a fact about a span.
type Attribute struct {
	key  string
	data *common.AnyValue
}

func (a Attribute) value() *common.KeyValue { return &common.KeyValue{Key: a.key, Value: a.data} }

// Text is an attribute that is a text.
func Text(key, value string) Attribute {
	return Attribute{key, &common.AnyValue{Value: &common.AnyValue_StringValue{StringValue: value}}}
}

// Int is an attribute that is a whole number.
func Int(key string, value int64) Attribute {
	return Attribute{key, &common.AnyValue{Value: &common.AnyValue_IntValue{IntValue: value}}}
}

// Number is an attribute that is a number.
func Number(key string, value float64) Attribute {
	return Attribute{key, &common.AnyValue{Value: &common.AnyValue_DoubleValue{DoubleValue: value}}}
}

// Texts is an attribute that is a list of texts.
func Texts(key string, values ...string) Attribute {
	list := &common.ArrayValue{}
	for _, v := range values {
		list.Values = append(list.Values, Text("", v).data)
	}
	return Attribute{key, &common.AnyValue{Value: &common.AnyValue_ArrayValue{ArrayValue: list}}}
}

// Span is a phase that has begun. A nil Span does nothing.
type Span struct {
	of   *Collector
	span *trace.Span
}

// Begin begins a span that belongs to no other, in the trace of that id.
func (c *Collector) Begin(id [16]byte, name string, at time.Time, facts ...Attribute) *Span {
	if c == nil {
		return nil
	}
	return begin(c, id[:], nil, name, at, facts)
}

// traceparent is W3C's header: version, trace, parent span and flags. Later versions may add fields.
var traceparent = regexp.MustCompile(`^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$`)

// Serve begins the span of a request to a server, below the caller's span that the header traceparent names. Without a valid header
// it begins a trace. It is nil if the caller does not sample its trace.
func (c *Collector) Serve(header, name string, at time.Time, facts ...Attribute) *Span {
	if c == nil {
		return nil
	}
	id, parent := make([]byte, 16), []byte(nil)
	_, _ = rand.Read(id) // documented never to fail
	zero := func(digits string) bool { return strings.Trim(digits, "0") == "" }
	if m := traceparent.FindStringSubmatch(header); m != nil && m[1] != "ff" && (m[1] != "00" || m[5] == "") && !zero(m[2]) && !zero(m[3]) {
		fields, _ := hex.DecodeString(m[2] + m[3] + m[4]) // the pattern has only such digits
		if fields[24]&1 == 0 {
			return nil
		}
		id, parent = fields[:16], fields[16:24]
	}
	s := begin(c, id, parent, name, at, facts)
	s.span.Kind = trace.Span_SPAN_KIND_SERVER
	return s
}

// Begin begins a span that is a part of this one.
func (s *Span) Begin(name string, at time.Time, facts ...Attribute) *Span {
	if s == nil {
		return nil
	}
	return begin(s.of, s.span.GetTraceId(), s.span.GetSpanId(), name, at, facts)
}

func begin(c *Collector, id, parent []byte, name string, at time.Time, facts []Attribute) *Span {
	own := make([]byte, 8)
	_, _ = rand.Read(own) // documented never to fail
	s := &Span{c, &trace.Span{
		TraceId: id, SpanId: own, ParentSpanId: parent, Name: name, Kind: trace.Span_SPAN_KIND_INTERNAL, StartTimeUnixNano: uint64(at.UnixNano()),
	}}
	s.Add(facts...)
	return s
}

// Add adds facts.
func (s *Span) Add(facts ...Attribute) {
	if s == nil {
		return
	}
	for _, a := range facts {
		s.span.Attributes = append(s.span.Attributes, a.value())
	}
}

// End ends a span and has it sent. err is why the phase failed; nil: it did not.
func (s *Span) End(at time.Time, err error) {
	if s == nil {
		return
	}
	s.span.EndTimeUnixNano = uint64(at.UnixNano())
	if err != nil {
		s.span.Status = &trace.Status{Code: trace.Status_STATUS_CODE_ERROR, Message: err.Error()}
	}
	c := s.of
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) >= queueMost {
		c.lost++
		return
	}
	c.waiting = append(c.waiting, s.span)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

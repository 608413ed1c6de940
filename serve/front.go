package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Front is the side of a server that clients meet, for a [Backend] that has its models elsewhere: the port, keys and their limits,
// probes, the log, and draining. Its fields are those of [Config].
type Front struct {
	Listen          string
	TLSCert, TLSKey string
	Insecure        bool
	Key, KeyFile    string
	ShutdownTimeout time.Duration
	Log             io.Writer
	Note            func(text string)
	Ready           func(url string) // is called once, when the port is open; may be nil
}

// Backend answers the requests that a [Front] has admitted.
type Backend struct {
	// Routes are by patterns of [http.ServeMux]. Each answers, or returns an error before it has written anything.
	Routes  map[string]func(http.ResponseWriter, *http.Request) error
	Metrics []prometheus.Collector
	Ready   func() bool
	Stop    func() // ends the answers that are left after draining
}

func (f Front) config() Config {
	return Config{Options: Options{Key: f.Key, KeyFile: f.KeyFile, Log: f.Log, Note: f.Note},
		Listen: f.Listen, TLSCert: f.TLSCert, TLSKey: f.TLSKey, Insecure: f.Insecure, ShutdownTimeout: f.ShutdownTimeout}
}

// Validate names what a front can not be run with, in the words of `skein serve`.
func (f Front) Validate() error { return f.config().checkPort() }

// Run answers requests until ctx ends. Then it drains.
func (f Front) Run(ctx context.Context, b Backend) error {
	if err := f.Validate(); err != nil {
		return err
	}
	s, err := New(nil, f.config().Options)
	if err != nil {
		return err
	}
	s.registry.MustRegister(b.Metrics...)
	s.mux = http.NewServeMux()
	routes := map[string]route{"/v1/responses/{id}": storedResponse, "/v1/responses/{id}/": storedResponse, "POST /v1/embeddings": embeddings}
	maps.Copy(routes, b.Routes)
	s.handle(routes, func(w http.ResponseWriter, r *http.Request) {
		if !b.Ready() {
			writeStatus(w, http.StatusServiceUnavailable, "loading")
			return
		}
		s.ready(w, r)
	})
	listener, scheme, err := f.config().listen()
	if err != nil {
		return errors.Join(err, s.Close())
	}
	failed, shutDown := answerOn(listener, s)
	if f.Ready != nil {
		f.Ready(fmt.Sprintf("%s://%s/v1", scheme, listener.Addr()))
	}
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	s.drainFor(f.ShutdownTimeout)
	b.Stop()
	shutDown()
	return errors.Join(err, s.Close())
}

// Caller is who has sent a request that a [Front] has admitted.
type Caller struct {
	key    *apiKey
	record *record
}

// CallerOf is the caller of a request.
func CallerOf(r *http.Request) Caller { return Caller{keyOf(r.Context()), recordOf(r.Context())} }

// Name is that of the caller's key; "": it has none.
func (c Caller) Name() string { return c.key.name() }

// Allows tells whether the caller may use a model.
func (c Caller) Allows(model string) bool { return c.key.allows(model) }

// Reserve counts a request with so many tokens, or refuses it because the key is over a limit.
func (c Caller) Reserve(tokens int) error {
	return c.key.admit(time.Now(), tokens, func() error { return nil })
}

// Settle corrects what was reserved. Negative numbers give back.
func (c Caller) Settle(requests, tokens int) {
	if k := c.key; k != nil {
		k.used.mu.Lock()
		defer k.used.mu.Unlock()
		k.leak(time.Now())
		k.add(requests, tokens)
		k.used.requests, k.used.tokens = max(0, k.used.requests), max(0, k.used.tokens)
	}
}

// Describe puts a text into the request's line of the log.
func (c Caller) Describe(text string) { c.record.detail = text }

// Aliases are the names under which a model is looked for, the given one first.
func Aliases(name string) []string { return aliases(name) }

// ReadBody reads a request of JSON, up to the largest size that any route takes.
func ReadBody(r *http.Request) ([]byte, error) { return readBody(r, batchMax) }

// Refusal is an error that clients get with a status and a code, in the format of their API. It must not be wrapped.
func Refusal(status int, code, message string) error {
	p := refuse("", message).withCode(status, code)
	if status >= http.StatusInternalServerError {
		p.Type = "server_error"
	}
	return p
}

// StatusOf is the status with which an error is answered.
func StatusOf(err error) int { return problemOf(err).status }

// FailStream ends a stream that has had so many events with an error, in the format of the request's API.
func FailStream(w http.ResponseWriter, r *http.Request, events int, err error) {
	out, p := newEvents(w), problemOf(err)
	switch { // sending fails only if the client has gone
	case strings.HasPrefix(r.URL.Path, pathMessages):
		_ = out.sendNamed("error", p.anthropic())
	case r.URL.Path == "/v1/responses":
		_ = out.sendNamed("error", object{"code": p.Code, "message": p.Message, "param": p.Param, "error": p, "sequence_number": events})
	default:
		out.close(r.Context(), p)
	}
}

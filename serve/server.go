// Package serve answers OpenAI's and Anthropic's APIs with models of this machine. [Run] is a whole server, [New] its handler.
package serve

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/internal/monitor"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/serve/finetuning"
	"github.com/skein-ml/skein/worker/inference"
)

// Model is a loaded model with the name by which requests ask for it.
type Model struct {
	Name   string
	Parent string    // the name of the model that this adapter is over; the two share their memory
	Base   bool      // [inference.LoadBeside] has loaded it, so adapters can be loaded over it later
	Device io.Closer // is closed after the model; nil: it is the caller's
	*inference.Loaded
}

// Options say how requests are answered.
type Options struct {
	Key         string                                       // admits a request; without it and KeyFile this machine may ask
	Trusted     bool                                         // every request is admitted: whoever passes it on has checked the caller
	KeyFile     string                                       // named keys with their limits
	Engine      engine.Config                                // of each model
	AdapterDir  string                                       // its folders are adapters over the first model, which [inference.LoadBeside] has loaded; "": none
	AdaptersMax int                                          // in memory over one model, of those that are loaded when a request names them
	LoadFrom    string                                       // the folder from which requests may load models and adapters; "": they may not
	Load        func(context.Context, Source) (Model, error) // loads a model for such a request
	FineTuning  *finetuning.Service                          // answers the routes for files and jobs; nil: they are refused. The caller starts and closes it
	Traces      *otlp.Collector                              // gets a span for each request; nil: nobody does
	Fingerprint string                                       // changes with everything that may change an answer
	Note        func(text string)                            // is told what an operator should know; may be nil
	Log         io.Writer                                    // gets a line for each request; nil: none is written
}

func (o Options) note(format string, args ...any) {
	if o.Note != nil {
		o.Note(fmt.Sprintf(format, args...))
	}
}

// servedModel is a model with its engine.
type servedModel struct {
	*inference.Loaded
	Name, Parent string
	engine       *engine.Engine // an adapter has that of its parent
	adapter      *model.Model   // nil: it is the engine's own model
	constraints  *constraintCache
	metrics      *metrics // of the engine
	created      int64
	fingerprint  string
	template     string
	special      map[string]string
	base         *servedModel   // of an adapter
	users        sync.WaitGroup // requests that hold it, or an adapter over it

	// Of a whole model:
	pool     *adapterPool // nil: no adapters can be loaded over it
	device   io.Closer
	registry *prometheus.Registry
	halt     func() // stops its engine, and waits for that
}

// Server answers requests. Close it when done.
type Server struct {
	Options
	mux      *http.ServeMux
	running  context.Context // of all engines
	stop     context.CancelFunc
	work     sync.WaitGroup // the engines
	retiring sync.WaitGroup // models that are unloaded, and wait for their last request
	keys     *keyFile       // nil: there is none
	inFlight inFlight
	items    itemCache
	registry *prometheus.Registry
	logging  sync.Mutex    // one line at a time
	first    string        // the name of the model that AdapterDir is for
	loading  chan struct{} // its one place is held by the request that loads or unloads

	mu     sync.RWMutex
	models []*servedModel // adapters after their base; the slice is replaced, never written to
}

// New makes a server of loaded models, and closes them with itself. The first model answers where a request names none.
func New(models []Model, o Options) (_ *Server, err error) {
	s := &Server{Options: o, mux: http.NewServeMux(), registry: monitor.NewRegistry(), inFlight: inFlight{idle: make(chan struct{})},
		loading: make(chan struct{}, 1)}
	if len(models) > 0 {
		s.first = models[0].Name
	}
	s.running, s.stop = context.WithCancel(context.Background())
	for _, n := range models {
		s.models = append(s.models, s.newModel(n))
	}
	if o.KeyFile != "" {
		if s.keys, err = openKeyFile(o.KeyFile, o.note); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	for _, m := range s.models {
		if err := s.start(m); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	s.routes()
	return s, nil
}

func (s *Server) newModel(n Model) *servedModel {
	m := &servedModel{Loaded: n.Loaded, Name: n.Name, Parent: n.Parent, created: time.Now().Unix(), fingerprint: s.Fingerprint, template: n.Files.Template, device: n.Device}
	if n.Name == s.first && s.AdapterDir != "" {
		m.pool = newAdapterPool(s.AdapterDir, m, s.AdaptersMax)
	} else if n.Base {
		m.pool = newAdapterPool("", m, s.AdaptersMax)
	}
	return m
}

// start starts the engine of a whole model, or has an adapter answer through that of its base.
func (s *Server) start(m *servedModel) (err error) {
	if m.special, err = m.Files.Special(); err != nil {
		return err
	}
	if m.Parent != "" {
		m.over(s.models[indexOf(s.models, m.Parent)])
		return nil
	}
	if m.engine, err = m.NewEngine(s.Engine); err != nil {
		return err
	}
	m.registry = prometheus.NewRegistry()
	m.constraints, m.metrics = newConstraintCache(m.Language), newMetrics(m.registry, m)
	ctx, stop := context.WithCancel(s.running)
	stopped := make(chan struct{})
	m.halt = func() { stop(); <-stopped }
	s.work.Go(func() {
		defer close(stopped)
		m.engine.Run(ctx)
	})
	return nil
}

// over has an adapter answer through the engine of its base.
func (m *servedModel) over(base *servedModel) {
	m.base = base
	m.engine, m.metrics, m.adapter, m.constraints = base.engine, base.metrics, m.Transformer, newConstraintCache(m.Language)
	if m.Language == base.Language {
		m.constraints = base.constraints
	} else if m.Language.Encoder.Info().TokenizerHash == base.Language.Encoder.Info().TokenizerHash {
		m.constraints.vocabulary = base.constraints.vocabulary
	}
}

// free frees a model that has no users. The adapters over it are freed before.
func (m *servedModel) free() (err error) {
	if m.base != nil {
		if m.engine.Do(func() { m.engine.Forget(m.adapter); err = m.Close() }) == nil {
			return err
		}
		m.base.halt()
		return m.Close()
	}
	if m.halt != nil {
		m.halt()
	}
	if m.pool != nil {
		m.pool.close()
	}
	if err = m.Close(); m.device != nil {
		_ = m.device.Close() // nothing was written through it
	}
	return err
}

// Stop ends all answers. Their clients, and those of later requests, are told that the server is stopping.
func (s *Server) Stop() {
	s.mu.Lock() // no engine is started after this
	s.stop()
	s.mu.Unlock()
	s.work.Wait()
}

// Close ends all answers and frees the models, adapters before the one that they are over.
func (s *Server) Close() (err error) {
	s.Stop()
	s.retiring.Wait()
	for _, m := range slices.Backward(s.served()) {
		err = errors.Join(err, m.free())
	}
	return err
}

func (s *Server) routes() {
	routes := map[string]route{
		"POST /v1/load_lora_adapter":             s.administrative(s.loadAdapter),
		"POST /v1/unload_lora_adapter":           s.administrative(s.unloadAdapter),
		"POST /v1/load_model":                    s.administrative(s.loadModel),
		"POST /v1/unload_model":                  s.administrative(s.unloadModel),
		"POST /v1/chat/completions":              s.chat,
		"POST /v1/completions":                   s.completion,
		"POST /v1/responses":                     s.responses,
		"/v1/responses/{id}":                     storedResponse,
		"/v1/responses/{id}/":                    storedResponse,
		"POST " + pathMessages:                   s.messages,
		"POST " + pathMessages + "/count_tokens": s.countTokens,
		"POST /v1/embeddings":                    embeddings,
		"GET /v1/models":                         s.list,
		"GET /v1/models/{id...}":                 s.retrieve,
		"GET /tokenizer_info":                    s.tokenizerInfo,
		"POST /tokenize":                         s.tokenize,
		"POST /detokenize":                       s.detokenize,
	}
	for pattern, answer := range s.FineTuning.Routes() {
		routes[pattern] = s.fineTuning(answer)
	}
	s.handle(routes, s.ready)
}

// handle has the server answer routes, probes and metrics.
func (s *Server) handle(routes map[string]route, ready http.HandlerFunc) {
	for pattern, answer := range routes {
		s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := s.answer(w, r, answer); err != nil && r.Context().Err() == nil {
				problemOf(err).write(w, r)
			}
		})
	}
	s.mux.HandleFunc("GET "+pathMetrics, s.scrape)
	s.mux.HandleFunc("GET "+pathHealth, alive)
	s.mux.HandleFunc("GET "+pathLiveness, alive)
	s.mux.HandleFunc("GET "+pathReadiness, ready)
	s.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		refuse("", fmt.Sprintf("there is no %s %s: the routes are /v1/chat/completions, /v1/responses, /v1/messages, /v1/completions and /v1/models", r.Method, r.URL.Path)).
			withCode(http.StatusNotFound, "unknown_url").write(w, r)
	})
}

// route answers a request, or returns an error before it has written anything.
type route = func(http.ResponseWriter, *http.Request) error

// answer passes a request that is admitted to its route.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, to route) error {
	key, err := s.admit(r)
	if err != nil {
		return err
	}
	recordOf(r.Context()).key = key.name()
	if !s.inFlight.enter() {
		w.Header().Set("Connection", "close") // so that the retry reaches another server
		return engineError(engine.ErrStopped)
	}
	defer s.inFlight.leave()
	return to(w, r.WithContext(context.WithValue(r.Context(), apiKeyKey{}, key)))
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Request-Id", newID("req_"))
	if s.Log != nil || s.Traces != nil {
		s.observed(w, r)
		return
	}
	s.mux.ServeHTTP(w, r)
}

// head is what all answers begin with.
type head struct {
	ID          string `json:"id"`
	Object      string `json:"object"`
	Created     int64  `json:"created"`
	Model       string `json:"model"`
	Fingerprint string `json:"system_fingerprint"`
}

func (m *servedModel) head(object, prefix string) head {
	return head{newID(prefix), object, time.Now().Unix(), m.Name, m.fingerprint}
}

func newID(prefix string) string {
	var id [12]byte
	_, _ = rand.Read(id[:]) // never fails
	return prefix + hex.EncodeToString(id[:])
}

// tooLong refuses a prompt of so many tokens.
func (m *servedModel) tooLong(tokens int) error {
	return refuse("messages", fmt.Sprintf("the prompt has %d tokens, and there is room for %d with the answer: shorten it, or serve with a longer --context", tokens, m.SeqLen)).
		withCode(http.StatusBadRequest, "context_length_exceeded")
}

func embeddings(http.ResponseWriter, *http.Request) error {
	return refuse("", "embeddings are not offered: these models generate text, and their hidden states were not trained to be compared; "+
		"give your client another base URL for embeddings, that of a server with an embedding model").withCode(http.StatusNotFound, "embeddings_not_offered")
}

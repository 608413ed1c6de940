package serve

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skein-ml/skein/eval/engine"
)

const pathMetrics = "/metrics"

// metrics are those of one engine. They have vLLM's names and labels, so that its dashboards and autoscalers read them. As
// there, each choice counts as a request, and an adapter counts under the name of its base.
type metrics struct {
	promptTokens, generationTokens, prefixQueries, prefixHits prometheus.Counter
	finished                                                  *prometheus.CounterVec

	firstToken, interToken, perToken, endToEnd, queue, prefill, decode, inference prometheus.Histogram
	promptLength, answerLength                                                    prometheus.Histogram
}

// finishAbort is the reason for a request whose client has left.
const finishAbort engine.Finish = "abort"

// kvCacheMetrics registers what is known of the pages. vLLM has no names for their bytes.
func kvCacheMetrics(all, vllm prometheus.Registerer, m *servedModel) {
	vllm.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "kv_cache_usage_perc", Help: "Share of the KV cache that running requests hold; 1 is full."},
			func() float64 { s := m.engine.Stats(); return float64(s.KVBytes) / float64(s.KVBytesMax) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "num_preemptions_total", Help: "Times that a request gave up its pages of the KV cache for an earlier one."},
			func() float64 { return float64(m.engine.Stats().Preemptions) }))
	for state, of := range map[string]func(engine.Stats) int64{
		"running": func(s engine.Stats) int64 { return s.KVBytes },
		"cached":  func(s engine.Stats) int64 { return s.PrefixBytes },
		"free":    func(s engine.Stats) int64 { return s.KVBytesMax - s.KVBytes - s.PrefixBytes },
	} {
		all.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "skein_serve_kv_cache_bytes", Help: "The KV cache: held by running requests, kept as prefixes, and not allocated.",
			ConstLabels: prometheus.Labels{"model_name": m.Name, "state": state}}, func() float64 { return float64(of(m.engine.Stats())) }))
	}
}

func newMetrics(all *prometheus.Registry, m *servedModel) *metrics {
	reg := prometheus.WrapRegistererWithPrefix("vllm:", prometheus.WrapRegistererWith(prometheus.Labels{"model_name": m.Name, "engine": "0"}, all))
	gauge := func(name, help string, of func(engine.Stats) float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return of(m.engine.Stats()) }))
	}
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		reg.MustRegister(c)
		return c
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
		reg.MustRegister(h)
		return h
	}
	gauge("num_requests_running", "Requests in the batch.", func(s engine.Stats) float64 { return float64(s.Running) })
	gauge("num_requests_waiting", "Requests that wait for a place in the batch, or for pages of the KV cache.", func(s engine.Stats) float64 { return float64(s.Waiting) })
	kvCacheMetrics(all, reg, m)
	seconds := []float64{0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20, 40, 80, 160, 640}
	tokens := []float64{1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000, 20000, 50000, 100000}
	x := &metrics{
		promptTokens:     counter("prompt_tokens_total", "Tokens of prompts that were prefilled or found in the prefix cache."),
		generationTokens: counter("generation_tokens_total", "Tokens that were generated."),
		prefixQueries:    counter("prefix_cache_queries_total", "Tokens that were looked up in the prefix cache."),
		prefixHits:       counter("prefix_cache_hits_total", "Tokens that were found in the prefix cache."),
		finished:         prometheus.NewCounterVec(prometheus.CounterOpts{Name: "request_success_total", Help: "Requests that have ended."}, []string{"finished_reason"}),
		firstToken:       histogram("time_to_first_token_seconds", "From the queue to the first token.", seconds),
		interToken:       histogram("inter_token_latency_seconds", "Between two tokens of an answer.", seconds),
		perToken:         histogram("request_time_per_output_token_seconds", "Mean time between the tokens of a request.", seconds),
		endToEnd:         histogram("e2e_request_latency_seconds", "From the queue to the last token.", seconds),
		queue:            histogram("request_queue_time_seconds", "Until the prefill begins.", seconds),
		prefill:          histogram("request_prefill_time_seconds", "From the beginning of the prefill to the first token.", seconds),
		decode:           histogram("request_decode_time_seconds", "From the first token to the last.", seconds),
		inference:        histogram("request_inference_time_seconds", "Prefill and decode.", seconds),
		promptLength:     histogram("request_prompt_tokens", "Tokens of a prompt.", tokens),
		answerLength:     histogram("request_generation_tokens", "Tokens of an answer.", tokens),
	}
	reg.MustRegister(x.finished)
	for _, reason := range []engine.Finish{engine.FinishStop, engine.FinishLength, engine.FinishError, finishAbort} {
		x.finished.WithLabelValues(string(reason))
	}
	return x
}

// timeline is when a choice passed the stages of the engine. A zero time: it has not yet.
type timeline struct {
	queued, started, first, last time.Time
}

// started counts the beginning of a prefill.
func (x *metrics) started(at *timeline, prompt, cached int) {
	at.started = time.Now()
	x.queue.Observe(at.started.Sub(at.queued).Seconds())
	x.prefixQueries.Add(float64(prompt))
	x.prefixHits.Add(float64(cached))
}

// generated counts n tokens of an answer: one, or none where only the prompt was asked for.
func (x *metrics) generated(at *timeline, prompt, n int) {
	now := time.Now()
	if at.first.IsZero() {
		at.first = now
		x.promptTokens.Add(float64(prompt))
		x.firstToken.Observe(now.Sub(at.queued).Seconds())
	} else {
		x.interToken.Observe(now.Sub(at.last).Seconds())
	}
	at.last = now
	x.generationTokens.Add(float64(n))
}

// ended counts a choice that is over. Only whole answers go into the histograms.
func (x *metrics) ended(at timeline, reason engine.Finish, prompt, answer int) {
	x.finished.WithLabelValues(string(reason)).Inc()
	if reason != engine.FinishStop && reason != engine.FinishLength {
		return
	}
	x.endToEnd.Observe(at.last.Sub(at.queued).Seconds())
	x.prefill.Observe(at.first.Sub(at.started).Seconds())
	x.decode.Observe(at.last.Sub(at.first).Seconds())
	x.inference.Observe(at.last.Sub(at.started).Seconds())
	if answer > 1 {
		x.perToken.Observe(at.last.Sub(at.first).Seconds() / float64(answer-1))
	}
	x.promptLength.Observe(float64(prompt))
	x.answerLength.Observe(float64(answer))
}

// scrape answers /metrics, also while the server drains.
func (s *Server) scrape(w http.ResponseWriter, r *http.Request) {
	key, err := s.admit(r)
	if key.restricted() {
		err = refuse("", "metrics are about all models, and this key is for some only").withCode(http.StatusForbidden, "other_models")
	}
	if err != nil {
		problemOf(err).write(w, r)
		return
	}
	all := prometheus.Gatherers{s.registry}
	for _, m := range s.served() {
		if m.registry != nil {
			all = append(all, m.registry)
		}
	}
	promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(w, r)
}

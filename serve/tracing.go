package serve

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/internal/otlp"
)

var httpMethods = []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions}

// trace sends the span of a request that was answered, by OpenTelemetry's conventions for HTTP servers and generative AI. It has
// no text that a client wrote: neither prompt nor answer nor path.
func (s *Server) trace(r *http.Request, rec *record, began time.Time) {
	if s.Traces == nil {
		return
	}
	method, route := "_OTHER", r.Pattern[strings.IndexByte(r.Pattern, ' ')+1:]
	if slices.Contains(httpMethods, r.Method) {
		method = r.Method
	}
	name, operation := method+" "+route, "chat"
	if route == "/v1/completions" {
		operation = "text_completion"
	}
	if rec.choices != nil {
		name = operation + " " + rec.choices[0].model.Name
	}
	span := s.Traces.Serve(r.Header.Get("Traceparent"), name, began, otlp.Text("http.request.method", method), otlp.Text("http.route", route),
		otlp.Int("http.response.status_code", int64(rec.status)), otlp.Text("skein.request.id", rec.Header().Get("X-Request-Id")))
	if span == nil {
		return
	}
	if rec.key != "" {
		span.Add(otlp.Text("skein.key", rec.key))
	}
	var failure error
	if rec.status >= http.StatusInternalServerError {
		failure = errors.New(strconv.Itoa(rec.status))
	}
	if rec.choices != nil {
		span.Add(otlp.Text("gen_ai.operation.name", operation))
		if reasons := traceGeneration(span, rec); failure == nil && slices.Contains(reasons, string(engine.FinishError)) {
			failure = errors.New("stream_failed") // after its status was sent
		}
	}
	if failure != nil {
		span.Add(otlp.Text("error.type", failure.Error()))
	}
	span.End(time.Now(), failure)
}

// traceGeneration adds what was asked and generated to a span, and the stages of the first choice below it. It returns why each
// choice has ended.
func traceGeneration(span *otlp.Span, rec *record) (reasons []string) {
	var at timeline
	for _, c := range slices.Backward(rec.choices) {
		c.mu.Lock()
		reasons, at = append(reasons, string(cmp.Or(c.finish, finishAbort))), c.at
		c.mu.Unlock()
	}
	slices.Reverse(reasons)
	u, q, model := usageOf(rec.choices), rec.settings, rec.choices[0].model.Name
	span.Add(otlp.Text("gen_ai.provider.name", "skein"), otlp.Text("gen_ai.request.model", cmp.Or(q.Model, model)), otlp.Text("gen_ai.response.model", model),
		otlp.Int("gen_ai.usage.input_tokens", int64(u.Prompt)), otlp.Int("gen_ai.usage.output_tokens", int64(u.Completion)),
		otlp.Int("gen_ai.usage.cache_read.input_tokens", int64(u.Details.Cached)), otlp.Texts("gen_ai.response.finish_reasons", reasons...))
	if limit := q.limit(); limit != nil {
		span.Add(otlp.Int("gen_ai.request.max_tokens", int64(*limit)))
	}
	if q.Temperature != nil {
		span.Add(otlp.Number("gen_ai.request.temperature", *q.Temperature))
	}
	if q.TopP != nil {
		span.Add(otlp.Number("gen_ai.request.top_p", *q.TopP))
	}
	if q.Seed != nil {
		span.Add(otlp.Int("gen_ai.request.seed", *q.Seed))
	}
	if q.choices() != 1 {
		span.Add(otlp.Int("gen_ai.request.choice.count", int64(q.choices())))
	}
	times := []time.Time{at.queued, at.started, at.first, at.last}
	for i, stage := range []string{"queue", "prefill", "decode"} {
		if !times[i+1].IsZero() {
			span.Begin(stage, times[i]).End(times[i+1], nil)
		}
	}
	return reasons
}

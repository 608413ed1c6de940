package serve

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	trace "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/skein-ml/skein/internal/otlp"
)

func TestARequestIsASpanOfItsCallersTrace(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	spans := map[string]*trace.Span{}
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m trace.TracesData
		if body, err := io.ReadAll(r.Body); err != nil || proto.Unmarshal(body, &m) != nil || strings.Contains(string(body), "private") {
			t.Errorf("%q, %v", body, err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, s := range m.GetResourceSpans()[0].GetScopeSpans()[0].GetSpans() {
			spans[s.GetName()] = s
		}
	}))
	defer collector.Close()
	traces, err := otlp.Open(func(name string) string { return map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": collector.URL}[name] }, "v1", func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	_, web := start(t, Options{Traces: traces})
	const id, parent = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	post(t, web, "/v1/chat/completions", chatBody("private", `,"n":2,"ignore_eos":true`), "traceparent", "00-"+id+"-"+parent+"-01")
	post(t, web, "/v1/completions", `{"prompt":[5],"max_tokens":1}`, "traceparent", "00-"+id+"-"+parent+"-00")
	get(t, web, "/v1/models/private%FF", "traceparent", "00-"+strings.Repeat("0", 32)+"-"+parent+"-01")
	get(t, web, "/healthz")
	web.Close() // it waits for the handlers
	traces.Close()
	mu.Lock()
	defer mu.Unlock()
	chat, other := spans["chat tiny"], spans["GET /v1/models/{id...}"]
	if len(spans) != 5 || chat.GetKind() != trace.Span_SPAN_KIND_SERVER || hex.EncodeToString(chat.GetTraceId()) != id || hex.EncodeToString(chat.GetParentSpanId()) != parent ||
		other == nil || len(other.GetParentSpanId()) > 0 {
		t.Fatalf("%v", spans)
	}
	got := map[string]string{}
	for _, a := range chat.GetAttributes() {
		v := a.GetValue()
		got[a.GetKey()] = fmt.Sprint(v.GetStringValue(), "/", v.GetIntValue(), "/", len(v.GetArrayValue().GetValues()))
	}
	for key, want := range map[string]string{"gen_ai.operation.name": "chat/0/0", "gen_ai.response.model": "tiny/0/0", "gen_ai.usage.output_tokens": "/24/0",
		"gen_ai.request.max_tokens": "/12/0", "gen_ai.response.finish_reasons": "/0/2", "http.response.status_code": "/200/0", "http.route": "/v1/chat/completions/0/0"} {
		if got[key] != want {
			t.Errorf("%s is %s, want %s", key, got[key], want)
		}
	}
	for _, stage := range []string{"queue", "prefill", "decode"} {
		if s := spans[stage]; string(s.GetParentSpanId()) != string(chat.GetSpanId()) || s.GetStartTimeUnixNano() < chat.GetStartTimeUnixNano() {
			t.Errorf("%s: %v", stage, s)
		}
	}
}

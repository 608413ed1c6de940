package serve

import (
	"encoding/json"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestMetricsHaveTheNamesOfVLLM(t *testing.T) {
	t.Parallel()
	s, web := start(t, Options{Key: "secret"})
	key := []string{"Authorization", "Bearer secret"}
	if status, _ := get(t, web, "/metrics"); status != http.StatusUnauthorized {
		t.Errorf("without the key: %d", status)
	}
	has := func(lines ...string) {
		t.Helper()
		for _, line := range lines {
			name, value, _ := strings.Cut(line, " ")
			want := regexp.MustCompile(`(?m)^vllm:` + name + `.*model_name="tiny"} ` + value + `$`)
			for begin := time.Now(); ; time.Sleep(time.Millisecond) {
				_, text := get(t, web, "/metrics", key...)
				if want.MatchString(text) {
					break
				}
				if time.Since(begin) > time.Minute {
					t.Fatalf("no %s in\n%s", line, text)
				}
			}
		}
	}
	post(t, web, "/v1/completions", `{"prompt":[5,6,7],"max_tokens":4,"n":2,"ignore_eos":true}`, key...)
	has("prompt_tokens_total 6", "generation_tokens_total 8", `request_success_total.*"length" 2`, `request_success_total.*"stop" 0`,
		"time_to_first_token_seconds_count 2", "inter_token_latency_seconds_count 6", "e2e_request_latency_seconds_count 2",
		"request_generation_tokens_sum 8", "prefix_cache_queries_total 6", "num_requests_running 0", "kv_cache_usage_perc 0")
	pause(t, s)
	waiting := send(t, web, http.MethodPost, "/v1/chat/completions", chatBody("sea", `,"stream":true,"n":3`), key...)
	has("num_requests_waiting 3", "num_requests_running 1")
	waiting.Body.Close()
	has("num_requests_waiting 0", `request_success_total.*"abort" 3`, "e2e_request_latency_seconds_count 2")
}

func TestTheDashboardAsksForSeriesThatTheServerHas(t *testing.T) {
	t.Parallel()
	_, web := start(t, Options{})
	_, exposed := get(t, web, "/metrics")
	text, err := os.ReadFile("../examples/grafana/serve.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Templating struct{ List []struct{ Definition string } }
		Panels     []struct {
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	queries := []string{board.Templating.List[1].Definition}
	for _, p := range board.Panels {
		for _, q := range p.Targets {
			queries = append(queries, q.Expr+" "+q.LegendFormat)
		}
	}
	selector, label := regexp.MustCompile(`(rate\()?([a-z]+[:_][a-z0-9_]+)\{`), regexp.MustCompile(`(\w+)=~?"|by \((\w+)(?:, (\w+))?\)|\{\{(\w+)\}\}|, (\w+)\)$`)
	for _, q := range queries {
		selectors := selector.FindAllStringSubmatch(q, -1)
		if len(selectors) == 0 {
			t.Errorf("%s asks for nothing", q)
		}
		for _, m := range selectors {
			series := regexp.MustCompile(`(?m)^` + m[2] + `[{ ].*$`).FindString(exposed)
			if gauge := strings.Contains(exposed, "# TYPE "+m[2]+" gauge"); series == "" || gauge == (m[1] != "") {
				t.Errorf("%s: %s is not there, or a rate of a gauge, or a counter without one", q, m[2])
			}
			for _, names := range label.FindAllStringSubmatch(q, -1) {
				for _, name := range names[1:] {
					if name != "" && !strings.Contains(strings.ReplaceAll(series, "{", ","), ","+name+`="`) {
						t.Errorf("%s: %s has no label %s", q, series, name)
					}
				}
			}
		}
	}
	if len(queries) < 15 {
		t.Errorf("the dashboard has %d queries", len(queries))
	}
}

package serve

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/eval/engine"
)

// at is the value at a path of keys and indices in JSON; nil if there is none.
func at(v any, path ...any) any {
	for _, step := range path {
		switch step := step.(type) {
		case string:
			m, _ := v.(map[string]any)
			v = m[step]
		case int:
			list, _ := v.([]any)
			if v = nil; step < len(list) {
				v = list[step]
			}
		}
	}
	return v
}

// namedEvents returns the events of a stream, and their names in a row, where a run of one name stands once.
func namedEvents(t *testing.T, text string) (events []any, names string) {
	t.Helper()
	var kinds []string
	for _, m := range regexp.MustCompile(`event: (.*)\ndata: (.*)\n\n`).FindAllStringSubmatch(text, -1) {
		var event any
		if err := json.Unmarshal([]byte(m[2]), &event); err != nil || at(event, "type") != m[1] {
			t.Fatalf("%s: %v", m[0], err)
		}
		events, kinds = append(events, event), append(kinds, m[1])
	}
	return events, strings.Join(slices.Compact(kinds), " ")
}

// streamOf asks for a stream. body is an object.
func streamOf(t *testing.T, web *httptest.Server, route, body string) (events []any, names string) {
	t.Helper()
	return namedEvents(t, rest(t, send(t, web, http.MethodPost, route, `{"stream":true,`+body[1:])))
}

// The same conversation with a call, as a chat. Other APIs have to give the model the same prompt.
const (
	greetSchema = `{"type":"object","properties":{"who":{"enum":["ana","bo"]},"loud":{"type":"boolean"}},"required":["who","loud"],"additionalProperties":false}`
	chatOfCall  = `{"temperature":0,"max_tokens":9,"tools":[{"type":"function","function":{"name":"greet","parameters":` + greetSchema + `}}],"messages":[
		{"role":"system","content":"be kind"},{"role":"user","content":"hi there"},
		{"role":"assistant","content":"well","tool_calls":[{"id":"c1","type":"function","function":{"name":"greet","arguments":"{\"who\":\"bo\"}"}},
			{"id":"c2","type":"function","function":{"name":"greet","arguments":"{}"}}]},
		{"role":"tool","tool_call_id":"c1","content":"done"},{"role":"tool","tool_call_id":"c2","content":"twice"}]}`
	greetTool = `"tools":[{"type":"function","name":"greet","parameters":` + greetSchema + `}]`
)

func TestAResponseIsTheAnswerOfTheSameChat(t *testing.T) {
	t.Parallel()
	web, _ := startCalling(t)
	_, chat := post(t, web, "/v1/chat/completions", chatOfCall)
	body := `{"temperature":0,"max_output_tokens":9,"instructions":"be kind","top_logprobs":2,` + greetTool + `,"input":[
		{"role":"user","content":[{"type":"input_text","text":"hi "},{"type":"input_text","text":"there"}]},{"type":"reasoning","summary":[]},
		{"type":"message","id":"m","status":"completed","role":"assistant","content":[{"type":"output_text","text":"well","annotations":[]}]},
		{"type":"function_call","call_id":"c1","name":"greet","arguments":"{\"who\":\"bo\"}"},{"type":"function_call","call_id":"c2","name":"greet","arguments":"{}"},
		{"type":"function_call_output","call_id":"c1","output":"done"},{"type":"function_call_output","call_id":"c2","output":[{"type":"input_text","text":"twice"}]}]}`
	_, whole := post(t, web, "/v1/responses", body)
	want, part := content(t, chat), at(whole, "output", 0, "content", 0)
	if at(part, "text") != want || at(whole, "usage", "input_tokens") != at(chat, "usage", "prompt_tokens") || at(part, "logprobs", 0, "top_logprobs", 1) == nil {
		t.Fatalf("%v, as a chat %v", whole, chat)
	}
	if at(whole, "status") != "incomplete" || at(whole, "incomplete_details", "reason") != "max_output_tokens" || at(whole, "output", 0, "status") != "incomplete" {
		t.Errorf("an answer that was cut: %v", whole)
	}
	events, names := streamOf(t, web, "/v1/responses", body)
	if names = strings.ReplaceAll(names, "response.", ""); names != "created in_progress output_item.added content_part.added output_text.delta output_text.done content_part.done output_item.done incomplete" {
		t.Errorf("events: %s", names)
	}
	text := ""
	for i, e := range events {
		if piece, ok := at(e, "delta").(string); ok {
			text += piece
		}
		if at(e, "sequence_number") != float64(i) {
			t.Errorf("event %d: %v", i, e)
		}
	}
	if last := at(events[len(events)-1], "response", "output", 0, "content", 0, "text"); text != want || last != want {
		t.Errorf("streamed %q, at the end %q, want %q", text, last, want)
	}
}

func TestResponsesCallFunctionsAndFollowSchemas(t *testing.T) {
	t.Parallel()
	web, _ := startCalling(t)
	valid := regexp.MustCompile(`^\{"who": ?"(ana|bo)", ?"loud": ?(true|false)\}$`)
	_, a := post(t, web, "/v1/responses", `{"input":"hi","text":{"format":{"type":"json_schema","name":"x","schema":`+greetSchema+`}}}`)
	if !valid.MatchString(fmt.Sprint(at(a, "output", 0, "content", 0, "text"))) || a["status"] != "completed" {
		t.Errorf("with a schema: %v", a)
	}
	for _, choice := range []string{`"required"`, `{"type":"function","name":"greet"}`, `{"type":"allowed_tools","mode":"required","tools":[{"type":"function","name":"greet"}]}`} {
		events, names := streamOf(t, web, "/v1/responses", `{"input":"hi","parallel_tool_calls":false,"tool_choice":`+choice+`,`+greetTool+`}`)
		if names = strings.ReplaceAll(names, "response.", ""); names != "created in_progress output_item.added function_call_arguments.delta function_call_arguments.done output_item.done completed" {
			t.Fatalf("%s: %s", choice, names)
		}
		call := at(events[len(events)-1], "response", "output", 0)
		if at(call, "name") != "greet" || at(call, "call_id") != at(events[2], "item", "call_id") || !valid.MatchString(fmt.Sprint(at(call, "arguments"))) {
			t.Errorf("%s: %v", choice, call)
		}
	}
}

func TestWhatResponsesDoNotOfferIsRefusedByName(t *testing.T) {
	t.Parallel()
	_, web := start(t, Options{})
	for body, want := range map[string]string{
		`{}`:                         "input: input is a text",
		`{"input":[7]}`:              "input: input[0] is no message",
		`{"input":[{"id":"msg_1"}]}`: "input: input refers to the item \"msg_1\", which this server does not have",
		`{"input":"a","previous_response_id":"r"}`:                       "previous_response_id: previous_response_id is not offered",
		`{"input":"a","background":true}`:                                "background: background is not offered",
		`{"input":"a","max_output_tokens":-1}`:                           "max_output_tokens: max_output_tokens must not",
		`{"input":"a","tools":[{"type":"web_search"}]}`:                  `tools: tools of the type "web_search"`,
		`{"input":"a","text":{"format":{"type":"xml"}}}`:                 "text.format: text.format xml is not offered",
		`{"input":[{"role":"user","content":[{"type":"input_image"}]}]}`: `input: content of the type "input_image"`,
	} {
		status, a := post(t, web, "/v1/responses", body)
		if got := fmt.Sprint(at(a, "error", "param"), ": ", at(a, "error", "message")); status != http.StatusBadRequest || !strings.HasPrefix(got, want) {
			t.Errorf("%s: %d %s", body, status, got)
		}
	}
	if status, text := get(t, web, "/v1/responses/resp_1"); status != http.StatusNotFound || !strings.Contains(text, "stores no responses") {
		t.Errorf("%d %s", status, text)
	}
}

func TestAResponseThatIsCutOffFails(t *testing.T) {
	t.Parallel()
	s, web := start(t, Options{})
	resume, stop := pause(t, s), s.stop
	res := send(t, web, http.MethodPost, "/v1/responses", `{"input":"a","stream":true}`)
	stop()
	resume()
	events, names := namedEvents(t, rest(t, res))
	if !strings.HasSuffix(names, "error response.failed") || at(events[len(events)-2], "error", "code") != "stopping" {
		t.Errorf("%s: %v", names, events)
	}
}

// blockLog writes blocks as [text] and name[arguments], with a ! where one is cut.
type blockLog struct{ strings.Builder }

func (l *blockLog) open(b *block) error {
	if b.call != nil {
		l.WriteString(b.call.Function.Name)
	}
	return l.WriteByte('[')
}

func (l *blockLog) add(_ *block, piece string, _ []engine.Token) error {
	l.WriteString(piece)
	return nil
}

func (l *blockLog) close(b *block) error {
	if b.cut {
		l.WriteByte('!')
	}
	return l.WriteByte(']')
}

func TestAnAnswerIsCutIntoTextAndCalls(t *testing.T) {
	call := func(name, arguments string) []callPiece { return []callPiece{{name: name}, {arguments: arguments}} }
	for want, deltas := range map[string][]delta{
		"[]":             {{reason: "stop"}},
		"[ \n]":          {{text: " "}, {text: "\n", reason: "stop"}},
		"[ a b!]":        {{text: " "}, {text: "a"}, {text: " b", reason: "length"}},
		"f[{}]":          {{text: "\n"}, {calls: call("f", "{}"), reason: "tool_calls"}},
		"[so]f[{}]g[{!]": {{text: "so", calls: call("f", "{}")}, {calls: call("g", "{"), reason: "length"}},
	} {
		var log blockLog
		all := blocks{to: &log}
		for _, d := range deltas {
			d.choice = &choice{}
			if err := all.add(d); err != nil {
				t.Fatal(err)
			}
		}
		if log.String() != want {
			t.Errorf("%q, want %q", log.String(), want)
		}
	}
}

package inference

import (
	"encoding/json"
	"testing"

	"github.com/skein-ml/skein/data"
)

func TestARemoteModelGetsToolCallsInOpenAIsForm(t *testing.T) {
	calls := `[{"id":"a","type":"function","function":{"name":"f","arguments":{"x":1}}},{"name":"g"}]`
	got, err := json.Marshal(chatOf(data.Example{Schema: data.SchemaMessages, Messages: []data.Message{
		{Role: "user", Content: "?"}, {Role: "assistant", ToolCalls: json.RawMessage(calls)},
		{Role: "tool", Content: "1", ToolCallID: "a"}, {Role: "tool", Content: "2"}, {Role: "assistant", Content: "3"},
	}}))
	want := `[{"role":"user","content":"?"},{"role":"assistant","content":"","tool_calls":[` +
		`{"function":{"arguments":"{\"x\":1}","name":"f"},"id":"a","type":"function"},` +
		`{"function":{"arguments":"{}","name":"g"},"id":"call_1_1","type":"function"}]},` +
		`{"role":"tool","content":"1","tool_call_id":"a"},{"role":"tool","content":"2","tool_call_id":"call_1_1"}]`
	if err != nil || string(got) != want {
		t.Errorf("%v\n%s, want\n%s", err, got, want)
	}
}

package data

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
)

// standardTurn is a message as OpenAI's API writes it.
type standardTurn struct {
	Role       string          `json:"role"`
	Content    *string         `json:"content"`
	Thoughts   string          `json:"reasoning_content,omitempty"`
	Name       string          `json:"name,omitempty"`
	ToolCalls  json.RawMessage `json:"tool_calls,omitempty"`
	ToolCallID string          `json:"tool_call_id,omitempty"`
	Weight     *int            `json:"weight,omitempty"`
}

func standardTurns(msgs []Message) []standardTurn {
	turns := make([]standardTurn, len(msgs))
	for i, m := range msgs {
		turns[i] = standardTurn{Role: m.Role, Thoughts: m.Thoughts, Name: m.Name, ToolCalls: m.ToolCalls, ToolCallID: m.ToolCallID}
		if !m.NoContent {
			turns[i].Content = &m.Content
		}
		if m.Role == "assistant" && !m.Trained {
			turns[i].Weight = new(int)
		}
	}
	return turns
}

// Standard writes a row with the standard columns of its schema: messages, prompt and completion, or text. The result is read
// as the same example without data.columns and data.roles. Columns that are no part of the example are kept; one that would
// change how the result is read, such as a label, gets "original_" before its name. A row that cannot be read is returned as it is.
func (s *Spec) Standard(row []byte) []byte {
	e, err := s.Row(row)
	if err != nil {
		return row
	}
	read, plain := s.reading(), newReading(nil, nil)
	columns, out := members(nanAsNull(element(row))), standardColumns(e)
	e, _ = s.Row(rowOf(columns))         // with the spacing that its tools have in the rows that it is compared with
	want, _ := plain.example(rowOf(out)) // the standard columns can be read
	for _, name := range slices.Sorted(maps.Keys(columns)) {
		v := columns[name]
		if !read.Uses(name) {
			out[name] = v
			continue
		}
		delete(columns, name)
		without, err := s.Row(rowOf(columns))
		if columns[name] = v; err != nil || !reflect.DeepEqual(without, e) || isNull(v) {
			continue
		}
		if _, taken := out[plainColumn(name)]; !taken {
			out[name] = v
			if with, err := plain.example(rowOf(out)); err == nil && reflect.DeepEqual(with, want) {
				continue
			}
			delete(out, name)
		}
		out["original_"+name] = v
	}
	return rowOf(out)
}

// standardColumns are the columns of an example.
func standardColumns(e Example) map[string]any {
	out := map[string]any{}
	switch e.Schema {
	case SchemaText:
		out["text"] = e.Text
	case SchemaCompletion:
		out["prompt"], out["completion"] = e.Prompt, e.Completion
	case SchemaCompletionMessages:
		at := slices.IndexFunc(e.Messages, func(m Message) bool { return m.Trained })
		if at < 1 {
			at = len(e.Messages) - 1
		}
		out["prompt"], out["completion"] = standardTurns(e.Messages[:at]), standardTurns(e.Messages[at:])
	default:
		out["messages"] = standardTurns(e.Messages)
	}
	if e.Rejected != nil {
		out["chosen"], out["rejected"] = out["completion"], standardColumns(*e.Rejected)["completion"]
		delete(out, "completion")
	} else if Purpose(e.Format) == Ratings {
		out["label"] = !e.Undesirable
	}
	if e.Tools != nil {
		out["tools"] = e.Tools
	}
	return out
}

// rowOf writes columns as a row.
func rowOf[T any](columns map[string]T) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(columns) // they are texts, and JSON that has been read
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

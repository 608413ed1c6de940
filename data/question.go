package data

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
)

// QuestionRow is [Spec.Row] for a row that may have only a question: a chat that ends before the assistant's turn, or a question or a
// prompt without an answer. Such a row gets an empty answer.
func (s *Spec) QuestionRow(raw []byte) (Example, error) {
	e, err := s.Row(raw)
	if n := len(e.Messages); err == nil && n > 0 && e.Messages[n-1].Role != "assistant" {
		e.Messages = append(e.Messages, Message{Role: "assistant", Trained: true})
	}
	line := nanAsNull(element(raw))
	if err == nil || !isObject(line) {
		return e, err
	}
	open := Spec{Columns: maps.Clone(s.Columns), Roles: s.Roles, Template: maps.Clone(s.Template)}
	row, empty := members(line), json.RawMessage(`""`)
	answer := "answer"
	if s.Columns["prompt"]+s.Template["prompt"] != "" {
		answer = "completion"
	} else if isList(row["prompt"]) {
		answer, empty = "completion", json.RawMessage(`[{"role":"assistant","content":""}]`)
	}
	delete(open.Columns, answer)
	delete(open.Template, answer)
	row[answer] = empty
	if asked, failed := open.Row(rowOf(row)); failed == nil {
		return asked, nil
	}
	return e, err
}

// PromptJSON is the question of an example as the column prompt of a row has it: a text, or a list of messages.
func (e Example) PromptJSON() json.RawMessage {
	msgs, prompt, _, _ := e.Question()
	var v any = prompt
	if msgs != nil {
		msgs = slices.Clone(msgs)
		for i := range msgs {
			msgs[i].Trained = true // a prompt has no weights
		}
		v = standardTurns(msgs)
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(v) // texts, and JSON that has been read
	return bytes.TrimSpace(b.Bytes())
}

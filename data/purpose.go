package data

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// Purpose is what a job's loss needs of a row.
type Purpose string

// The purposes. The zero value is that of supervised training: an example.
const (
	Pairs   Purpose = "pairs"   // a prompt with a chosen and a rejected answer
	Ratings Purpose = "ratings" // a prompt with an answer that is rated good or bad
	Prompts Purpose = "prompts" // a prompt for the model to answer; a right answer is optional
)

// Columns that have a prompt: as text in the chat template, as a chat, or as TRL's, which is a chat or plain text.
var (
	questionColumns = []string{"question", "instruction", "problem", "query"}
	chatColumns     = []string{"messages", "conversations", "conversation"}
	answerColumns   = []string{"completion", "answer", "response", "output", "solution", "ground_truth"}
)

// columnOf is the first of some columns that a row has; "" if it has none.
func columnOf(row map[string]json.RawMessage, columns ...string) string {
	if at := slices.IndexFunc(columns, func(c string) bool { return row[c] != nil }); at >= 0 {
		return columns[at]
	}
	return ""
}

// forPurpose reads a row whose columns have the names that they have here.
func (x *reading) forPurpose(row map[string]json.RawMessage, system string) (e Example, err error) {
	if err := refuseMedia(row); err != nil {
		return e, err
	}
	p, err := x.prompt(row)
	if err != nil {
		return e, err
	}
	switch x.purpose {
	case Pairs:
		e, err = x.pair(row, p)
	case Ratings:
		e, err = x.rating(row, p)
	default:
		e, err = x.task(row, p)
	}
	for side := &e; side != nil && err == nil; side = side.Rejected {
		if side.Format = string(x.purpose); side.Schema == SchemaCompletion {
			continue
		}
		if side.Messages, err = withSystem(row, side.Messages); err == nil {
			side.Messages = withDefaultSystem(side.Messages, system)
		}
		if tools, failed := decodeTools(row["tools"]); err == nil {
			side.Tools, err = withoutNulls(tools), failed
		}
	}
	return e, err
}

// prompt is what stands before an answer: a chat, or plain text.
type prompt struct {
	chat  []Message
	text  string
	given bool
}

// prompt reads a row's prompt, if it has one apart from its answers.
func (x *reading) prompt(row map[string]json.RawMessage) (p prompt, err error) {
	if v := row["input"]; isObject(v) { // OpenAI's
		inner := members(v)
		if row["messages"] = inner["messages"]; isNull(row["messages"]) {
			return p, errors.New("input: it has no messages")
		}
		if !isNull(inner["tools"]) {
			row["tools"] = inner["tools"]
		}
	}
	column := columnOf(row, slices.Concat([]string{"prompt"}, chatColumns, questionColumns, []string{"input"})...)
	if chosen := columnOf(x.mappedOf(row), "question", "messages", "prompt"); chosen != "" {
		column = chosen
	}
	switch p.given = column != ""; {
	case !p.given:
	case isList(row[column]) || slices.Contains(chatColumns, column):
		p.chat, err = x.messages(column, row[column])
	case column == "prompt":
		p.text, err = decodeString(column, row[column])
	default:
		var e Example
		asked := map[string]json.RawMessage{"question": row[column], "answer": json.RawMessage(`""`)}
		for _, beside := range []string{"input", "history"} {
			if beside != column && row[beside] != nil {
				asked[beside] = row[beside]
			}
		}
		if e, err = x.turn(shape{ask: "question", answer: "answer", context: "input"}, asked); err == nil {
			p.chat = e.Messages[:len(e.Messages)-1]
		}
	}
	return p, err
}

// mappedOf are the columns of a row to which data.columns has given a meaning.
func (x *reading) mappedOf(row map[string]json.RawMessage) map[string]json.RawMessage {
	mapped := map[string]json.RawMessage{}
	for ours := range x.theirs {
		mapped[ours] = row[ours]
	}
	return mapped
}

// answered is the example of a prompt with an answer in a chat. Loss is computed on the answer alone.
func (p prompt) answered(answer []Message) Example {
	before := slices.Clone(p.chat)
	if before == nil {
		before = []Message{{Role: "user", Content: p.text}}
	}
	for i := range before {
		before[i].Trained = false
	}
	return Example{Schema: SchemaCompletionMessages, Messages: append(before, answer...)}
}

// answer is a text, or turns of a chat.
type answer struct {
	text  string
	turns []Message
}

func (x *reading) answer(column string, v json.RawMessage) (a answer, err error) {
	switch {
	case isObject(v):
		a.turns, err = x.messages(column, slices.Concat([]byte("["), v, []byte("]")))
	case isList(v):
		a.turns, err = x.messages(column, v)
	default:
		a.text, err = decodeString(column, v)
	}
	return a, err
}

// whole tells whether an answer is a whole chat, with its prompt.
func (a answer) whole() bool { return len(a.turns) > 1 && a.turns[0].Role != "assistant" }

// behind is the example of an answer behind a prompt.
func (a answer) behind(p prompt) (Example, error) {
	switch {
	case a.turns != nil && !slices.ContainsFunc(a.turns, func(m Message) bool { return m.Trained }):
		return Example{}, errors.New("an answer has no turn of the assistant")
	case a.turns != nil:
		return p.answered(a.turns), nil
	case p.chat != nil:
		return p.answered([]Message{{Role: "assistant", Content: a.text, Trained: true}}), nil
	}
	return Example{Schema: SchemaCompletion, Prompt: p.text, Completion: a.text}, nil
}

// pair reads a chosen answer with the rejected one. Answers that hold their prompt have it as their common beginning.
func (x *reading) pair(row map[string]json.RawMessage, p prompt) (Example, error) {
	columns := [2]string{columnOf(row, "chosen", "chosen_messages", "preferred_output"), columnOf(row, "rejected", "rejected_messages", "non_preferred_output")}
	if columns[0] == "" || columns[1] == "" {
		return Example{}, fmt.Errorf("train.loss needs a chosen and a rejected answer, and the row has %s; name them with --set data.columns.chosen=NAME --set data.columns.rejected=NAME, or take kind kto for answers with a label", columnList(row))
	}
	c, err := x.answer(columns[0], row[columns[0]])
	r, failed := x.answer(columns[1], row[columns[1]])
	if err := errors.Join(err, failed); err != nil {
		return Example{}, err
	}
	switch {
	case (c.turns == nil) != (r.turns == nil):
		return Example{}, fmt.Errorf("one of %s and %s is a text and the other one a list of messages; write both alike", columns[0], columns[1])
	case c.whole() || r.whole():
		n := 0
		for n < min(len(c.turns), len(r.turns))-1 && reflect.DeepEqual(c.turns[n], r.turns[n]) {
			n++
		}
		if n == 0 || c.turns[n].Role != "assistant" || r.turns[n].Role != "assistant" {
			return Example{}, fmt.Errorf("%s and %s differ before their answers; both have to answer the same prompt", columns[0], columns[1])
		}
		p, c.turns, r.turns = prompt{chat: c.turns[:n]}, c.turns[n:], r.turns[n:]
	case !p.given && c.turns == nil:
		n := commonWords(c.text, r.text)
		p.text, c.text, r.text = c.text[:n], c.text[n:], r.text[n:]
		p.given = n > 0
		fallthrough
	case !p.given:
		if !p.given {
			return Example{}, fmt.Errorf("the row has no prompt, and %s and %s do not begin with one; name it with --set data.columns.question=NAME", columns[0], columns[1])
		}
	}
	e, err := c.behind(p)
	rejected, failed := r.behind(p)
	e.Rejected = &rejected
	return e, errors.Join(err, failed)
}

// commonWords is the length of the common beginning of two texts, up to the space before the word in which they differ.
func commonWords(a, b string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	if space := strings.LastIndexFunc(a[:n], unicode.IsSpace); space >= 0 {
		return space
	}
	return len(strings.ToValidUTF8(a[:n], ""))
}

// lastAnswer takes the last turn off a chat that ends with one of the assistant.
func (p *prompt) lastAnswer() (a answer, ok bool) {
	last := len(p.chat) - 1
	if last < 1 || p.chat[last].Role != "assistant" {
		return a, false
	}
	a.turns, p.chat = p.chat[last:], p.chat[:last]
	return a, true
}

// rating reads an answer with its label.
func (x *reading) rating(row map[string]json.RawMessage, p prompt) (e Example, err error) {
	label, column := columnOf(row, "label", "kto_tag"), columnOf(row, answerColumns...)
	a, found := answer{}, column != ""
	if found {
		a, err = x.answer(column, row[column])
	} else {
		a, found = p.lastAnswer()
	}
	if err != nil {
		return e, err
	}
	if label == "" || !found || !p.given {
		return e, fmt.Errorf("kind kto needs a prompt, a completion and a label, and the row has %s; name them in data.columns, or take kind dpo for pairs", columnList(row))
	}
	word := strings.ToLower(strings.Trim(string(row[label]), `" `))
	bad := slices.Contains([]string{"false", "0", "0.0", "-1", "no", "bad"}, word)
	if !bad && !slices.Contains([]string{"true", "1", "1.0", "yes", "good"}, word) {
		return e, fmt.Errorf("%s is %.40s; it must be true for a good answer, or false for a bad one", label, row[label])
	}
	e, err = a.behind(p)
	e.Undesirable = bad
	return e, err
}

// task reads a prompt for the model to answer, with the right answer if there is one, and keeps the row's other columns.
func (x *reading) task(row map[string]json.RawMessage, p prompt) (e Example, err error) {
	if !p.given {
		return e, fmt.Errorf("train.loss needs a prompt for the model to answer, and the row has %s; name it with --set data.columns.question=NAME", columnList(row))
	}
	a, _ := p.lastAnswer()
	if column := columnOf(row, answerColumns...); column != "" {
		if v := row[column]; v[0] == '"' || isTurns(v) {
			a, err = x.answer(column, v)
		} else { // a number, or what a program is to compare
			a = answer{text: string(v)}
		}
	}
	if n := len(a.turns); n > 0 {
		a = answer{text: a.turns[n-1].Content}
	}
	if err != nil {
		return e, err
	}
	others := map[string]json.RawMessage{}
	for name, v := range row {
		if !slices.Contains(slices.Concat(questionColumns, chatColumns, []string{"prompt", "system", "tools"}), name) {
			others[name] = v
		}
	}
	e, err = a.behind(p)
	e.Columns = rowOf(others)
	return e, err
}

// isTurns tells a list of messages from other lists.
func isTurns(v json.RawMessage) bool {
	if v[0] != '[' {
		return false
	}
	turns, ok := objects(v)
	return ok && len(turns) > 0 && isTurn(turns[0])
}

// fitsPurpose tells whether a table with these columns may have rows of the purpose.
func (x *reading) fitsPurpose(row map[string]json.RawMessage) bool {
	return columnOf(row, slices.Concat([]string{"prompt", "input"}, questionColumns, chatColumns, preference)...) != ""
}

package data

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Columns gives columns of the data one of the meanings that [ColumnNames] lists: meaning → name. Columns whose name is that of
// their meaning need no mention.
type Columns map[string]string

// ColumnNames are the meanings that a column can have, for each kind of row: a chat, a question with its answer, a text that goes
// on, a text.
var ColumnNames = [][]string{{"messages", "tools", "system"}, {"question", "input", "answer", "history", "system"}, {"prompt", "completion", "tools"}, {"text"}}

// Roles gives the speakers in the data a role: role → names. The usual names need no mention.
type Roles map[string][]string

// usualRoles are the names that published data sets use.
var usualRoles = map[string]string{
	"system": "system", "developer": "developer", "user": "user", "human": "user", "assistant": "assistant", "gpt": "assistant", "chatgpt": "assistant",
	"bot": "assistant", "ai": "assistant", "model": "assistant", "tool": "tool", "observation": "tool", "ipython": "tool", "function_call": roleCall,
}

// roleCall is a turn in which the assistant calls a tool and says nothing.
const roleCall = "function_call"

// reading turns rows into examples: it knows the names of columns and roles.
type reading struct {
	theirs  map[string]string // meaning of a column → its name in the data
	roles   map[string]string // name in the data, in lower case → role
	shapes  []shape           // those that Columns leaves possible
	pairs   []shape           // of the pairs, those that the file's columns leave possible
	header  []string          // the columns of the file, where its format says them once for all rows
	found   *foundColumns     // of all files
	wrapped bool              // rows are lines of a text that has paragraphs

	templates templates
	purpose   Purpose

	siblings *siblings
	unmapped bool // the spec has data.columns, which does not apply to this file
}

func newReading(c Columns, r Roles) *reading {
	x := &reading{theirs: map[string]string{}, roles: maps.Clone(usualRoles), pairs: pairs, found: newFoundColumns(c), siblings: &siblings{}}
	maps.Copy(x.theirs, c)
	for role, names := range r {
		for _, n := range names {
			x.roles[strings.ToLower(n)] = role
		}
	}
	for _, s := range shapes {
		own := func(name string) bool {
			return name == s.ask || name == s.answer || name == s.context || s.beside[name]
		}
		fits := len(c) > 0
		for name := range c {
			fits = fits && own(name)
		}
		if fits {
			x.shapes = append(x.shapes, s)
		}
	}
	return x
}

// shape is a kind of row, recognised by its columns.
type shape struct {
	name        string // for people
	schema      Schema
	ask, answer string // the columns that it must have; answer may be ""
	context     string // a column that goes on with the question
	beside      map[string]bool
}

var (
	besideChat = map[string]bool{"tools": true, "system": true}
	besideTurn = map[string]bool{"history": true, "system": true}
)

// shapes are all that are recognised, the first that fits first.
var shapes = []shape{
	{name: "OpenAI messages", schema: SchemaMessages, ask: "messages", beside: besideChat},
	{name: "ShareGPT", schema: SchemaMessages, ask: "conversations", beside: besideChat},
	{name: "ShareGPT", schema: SchemaMessages, ask: "conversation", beside: besideChat},
	{name: "Alpaca", schema: SchemaMessages, ask: "instruction", answer: "output", context: "input", beside: besideTurn},
	{name: "instruction and response", schema: SchemaMessages, ask: "instruction", answer: "response", context: "context", beside: besideTurn},
	{name: "question and answer", schema: SchemaMessages, ask: "question", answer: "answer", context: "input", beside: besideTurn},
	{name: "question and response", schema: SchemaMessages, ask: "question", answer: "response", beside: besideTurn},
	{name: "prompt and completion", schema: SchemaCompletion, ask: "prompt", answer: "completion", beside: besideChat},
	{name: "text", schema: SchemaText, ask: "text"},
}

// preference are columns of data that holds bad answers beside good ones.
var preference = []string{"chosen", "rejected", "chosen_messages", "rejected_messages", "preferred_output", "non_preferred_output", "kto_tag", "completions"}

// known are the columns that mean something, wherever they stand.
var known = func() map[string]bool {
	names := map[string]bool{"label": true, "functions": true, "tools": true, "system": true, "history": true}
	for _, s := range shapes {
		names[s.ask], names[s.answer], names[s.context] = true, true, true
	}
	for _, p := range unclear {
		names[p[0]], names[p[1]] = true, true
	}
	for _, p := range slices.Concat(preference, media) {
		names[p] = true
	}
	delete(names, "")
	return names
}()

// plainColumn is how names are compared: spreadsheets and people write "Question " and "TEXT".
func plainColumn(name string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimSpace(name)), " ", "_")
}

// Uses implements [source.Schema].
func (x *reading) Uses(column string) bool {
	if x.purpose == Prompts && !slices.Contains(media, plainColumn(column)) { // a program that gives rewards gets all
		return true
	}
	if known[plainColumn(column)] || isReference(column) || x.templates.uses(column) {
		return true
	}
	for _, theirs := range x.theirs {
		if plainColumn(theirs) == plainColumn(column) {
			return true
		}
	}
	return false
}

// Fits implements [source.Schema]. Columns of a kind that is recognised and refused fit, too.
func (x *reading) Fits(columns []string) bool {
	if len(x.templates.parts) > 0 && (x.lacking(columns) != "" || x.isSavedTable(columns)) {
		return x.own().Fits(columns)
	}
	row := emptyRow(columns)
	_ = x.fill(row) // its cells are empty
	x.useReference(row)
	if x.purpose != "" {
		return x.fitsPurpose(x.named(row, true))
	}
	_, err := x.recognise(x.named(row, true))
	return !errors.Is(err, errUnknown)
}

// named gives a row without nulls, by the names that columns have here. A column that data.columns gives another name counts
// under its own only with usual, where a header is looked for, and beside texts alone.
func (x *reading) named(row map[string]json.RawMessage, usual bool) map[string]json.RawMessage {
	for name, v := range row {
		if isNull(v) {
			delete(row, name)
			continue
		}
		if plain := plainColumn(name); plain != name && known[plain] {
			if _, there := row[plain]; !there {
				delete(row, name)
				row[plain] = v
			}
		}
	}
	if len(x.theirs) == 0 {
		return row
	}
	out := maps.Clone(row)
	for _, theirs := range x.theirs {
		delete(out, plainColumn(theirs))
		delete(out, theirs)
	}
	for ours, theirs := range x.theirs {
		v, there := row[theirs]
		for name := range row {
			if !there && plainColumn(name) == plainColumn(theirs) {
				v, there = row[name], true
			}
		}
		switch {
		case there:
			out[ours] = v
		case usual, ours == "text" && len(row) == 1: // plain text beside files with columns
		case asked[ours], hasColumn(x.header, theirs):
			delete(out, ours)
		}
	}
	return out
}

// errUnknown is within the error for columns that mean nothing.
var errUnknown = errors.New("no column of the row says what to train on")

// recognise finds the kind of a row by its columns, or the cause for which the row is not taken.
func (x *reading) recognise(row map[string]json.RawMessage) (shape, error) {
	has := func(column string) bool { _, ok := row[column]; return ok }
	fits := func(s shape) bool { return has(s.ask) && (s.answer == "" || has(s.answer)) }
	if err := refuseJudged(row, len(x.theirs) > 0); err != nil {
		return shape{}, err
	}
	if err := refuseMedia(row); err != nil {
		return shape{}, err
	}
	if len(x.theirs) > 0 {
		for _, s := range x.shapes {
			if fits(s) {
				return s, nil
			}
		}
		return shape{}, x.missing(row)
	}
	var found []shape
	for _, s := range shapes {
		if fits(s) {
			found = append(found, s)
		}
	}
	if len(found) > 0 && found[0].schema == SchemaText {
		if err := x.refuseTurn(row); err != nil {
			return shape{}, err
		}
	}
	if len(found) == 0 {
		return x.recognisePair(row)
	}
	// A text beside a chat or an instruction is the same once more, written out; all else may teach something else.
	for _, other := range found[1:] {
		if other.schema != found[0].schema && (other.schema != SchemaText || found[0].schema != SchemaMessages || found[0].ask == "question") {
			return shape{}, fmt.Errorf("the row fits more than one schema: %s, and %s; choose one, such as %s", found[0].name, other.name, found[0].mapping())
		}
	}
	return found[0], nil
}

// mapping is how a user asks for a shape.
func (s shape) mapping() string {
	ask, answer := s.ask, s.answer
	switch {
	case s.schema == SchemaMessages && answer == "":
		return settingOf("messages", ask)
	case s.schema == SchemaMessages:
		return settingOf("question", ask, "answer", answer)
	case answer == "":
		return settingOf("text", ask)
	}
	return settingOf("prompt", ask, "completion", answer)
}

// refuseJudged refuses rows with a column that judges them: some of them are examples of bad answers.
func refuseJudged(row map[string]json.RawMessage, chosen bool) error {
	has := func(column string) bool { _, ok := row[column]; return ok }
	if has("label") && (!chosen || isVerdict(row["label"])) {
		return errors.New("the row has a label: it may be an example of what not to say (unpaired preference), or a class; train on both with --set train.loss.kind=kto, keep the good rows and remove the column, or teach the label, such as with --set data.columns.question=text --set data.columns.answer=label")
	}
	if chosen {
		return nil
	}
	for _, p := range preference {
		if has(p) {
			advice, kind := "", "dpo"
			if p == "kto_tag" {
				kind = "kto"
			}
			if better := betterAnswer(row); better != "" {
				advice = "; to learn the better answer alone, choose " + better
			}
			return fmt.Errorf("the row has %s: this is preference data, which fine-tuning on examples cannot use; train on it with --set train.loss.kind=%s%s", p, kind, advice)
		}
	}
	return nil
}

// betterAnswer is how a user asks for the better answers of preference data, in the chat template; "" if there is no way.
func betterAnswer(row map[string]json.RawMessage) string {
	prompt, chosen := row["prompt"], row["chosen"]
	switch {
	case row["chosen_messages"] != nil:
		return settingOf("messages", "chosen_messages")
	case isList(prompt) && isList(chosen): // the answer alone, behind the turns before it
		return settingOf("prompt", "prompt", "completion", "chosen")
	case isList(chosen):
		return settingOf("messages", "chosen")
	case prompt != nil && chosen != nil:
		return settingOf("question", "prompt", "answer", "chosen")
	}
	return ""
}

// isList tells a list of messages, which tables hold as a text.
func isList(v json.RawMessage) bool {
	return len(v) > 0 && (v[0] == '[' || v[0] == '"' && strings.HasPrefix(strings.TrimSpace(unquote(v)), "[{"))
}

// media are columns with pictures, films and sounds, which a language model does not see.
var media = []string{"image", "images", "video", "videos", "audio", "audios"}

// refuseMedia refuses rows that speak of pictures or sounds: the model would learn to answer without them.
func refuseMedia(row map[string]json.RawMessage) error {
	for _, m := range media {
		if v, ok := row[m]; ok && string(v) != "[]" && string(v) != `""` {
			return fmt.Errorf("the row has %s, which no model here sees; take rows of text alone, or remove the column if the text does not need it", m)
		}
	}
	return nil
}

// isVerdict tells a label that says good or bad.
func isVerdict(v json.RawMessage) bool {
	return slices.Contains([]string{"true", "false", "0", "1", "0.0", "1.0", "-1"}, strings.ToLower(strings.Trim(string(v), `" `)))
}

// missing names the column that data.columns makes a row of and that this row has not.
func (x *reading) missing(row map[string]json.RawMessage) error {
	for _, ours := range slices.Sorted(maps.Keys(x.theirs)) {
		if _, there := row[ours]; !there && asked[ours] {
			return fmt.Errorf("%w: data.columns names %q as %s, and the row has none; its columns are %s", errUnknown, x.theirs[ours], ours, columnList(row))
		}
	}
	return fmt.Errorf("%w: data.columns leaves open what is asked or answered; the row's columns are %s", errUnknown, columnList(row))
}

func columnList(row map[string]json.RawMessage) string {
	return quotedList(slices.Sorted(maps.Keys(row)))
}

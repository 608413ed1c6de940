package data

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/rowtemplate"
)

// Template makes parts of an example from text and columns: part → template. The parts are system, question, answer, prompt,
// completion and text. Package rowtemplate has the syntax.
type Template map[string]string

// Mapping is how rows become examples. A model and a version of a data set keep the one that they were made with.
type Mapping struct {
	Columns  Columns  `json:"columns,omitempty"`
	Roles    Roles    `json:"roles,omitempty"`
	Template Template `json:"template,omitempty"`
}

// IsZero tells whether rows are read by their own column names alone.
func (m Mapping) IsZero() bool { return len(m.Columns)+len(m.Roles)+len(m.Template) == 0 }

// SameColumns tells whether two mappings take the same parts of an example from the same columns. The words of their templates may
// differ, and so may their system messages.
func (m Mapping) SameColumns(o Mapping) bool {
	columns := func(m Mapping) map[string][]string {
		parts := map[string][]string{}
		for part, name := range m.Columns {
			parts[part] = []string{name}
		}
		for part, source := range m.Template {
			if t, err := rowtemplate.Parse(source); err == nil && part != systemPart {
				parts[part] = slices.Sorted(slices.Values(t.Columns()))
			}
		}
		return parts
	}
	return maps.EqualFunc(columns(m), columns(o), slices.Equal) && maps.EqualFunc(m.Roles, o.Roles, slices.Equal)
}

// Validate refuses a template that cannot be read.
func (m Mapping) Validate() error {
	for _, part := range slices.Sorted(maps.Keys(m.Template)) {
		if part != systemPart && (!asked[part] || part == "messages") {
			return fmt.Errorf("data.template has no key %s", printable(part))
		}
		if _, err := rowtemplate.Parse(m.Template[part]); err != nil {
			return fmt.Errorf("data.template.%s: %w", part, err)
		}
	}
	return nil
}

// Mapping is the spec's.
func (s *Spec) Mapping() Mapping { return Mapping{s.Columns, s.Roles, s.Template} }

// Inherit returns the spec with an earlier mapping for the parts of an example that the spec says nothing about. If the spec has no
// columns and templates of its own, files that lack the columns of the mapping are read by their own column names.
func (s Spec) Inherit(m Mapping) Spec {
	if m.IsZero() {
		return s
	}
	own := slices.Concat(slices.Collect(maps.Keys(s.Columns)), slices.Collect(maps.Keys(s.Template)))
	open := func(part string) bool { // the spec leaves it open, and makes the same kind of row
		return !slices.Contains(own, part) && slices.ContainsFunc(ColumnNames, func(kind []string) bool {
			return !slices.ContainsFunc(append(own, part), func(p string) bool { return !slices.Contains(kind, p) })
		})
	}
	inherit := func(mine, earlier map[string]string) map[string]string {
		all := maps.Clone(earlier)
		if all == nil {
			return mine
		}
		maps.DeleteFunc(all, func(part, _ string) bool { return !open(part) })
		maps.Copy(all, mine)
		return all
	}
	s.Columns, s.Template = inherit(s.Columns, m.Columns), inherit(s.Template, m.Template)
	s.Inherited = !slices.ContainsFunc(own, func(part string) bool { return asked[part] })
	if len(s.Roles) == 0 {
		s.Roles = m.Roles
	}
	return s
}

const systemPart = "system"

// templates are the parsed templates of a reading.
type templates struct {
	system *rowtemplate.Template            // nil: there is none
	parts  map[string]*rowtemplate.Template // all others; each makes the column templatedColumn(part)
}

// templatedColumn is the column that a template adds to a row.
func templatedColumn(part string) string { return "data.template." + part }

// reading is the reading of the spec's rows. Templates that [Mapping.Validate] refuses are left out.
func (s *Spec) reading() (x *reading) {
	defer func() { x.purpose = s.Purpose }()
	if len(s.Template) == 0 {
		return newReading(s.Columns, s.Roles)
	}
	columns, all := Columns{}, templates{parts: map[string]*rowtemplate.Template{}}
	maps.Copy(columns, s.Columns)
	var named []string
	for _, part := range slices.Sorted(maps.Keys(s.Template)) {
		t, err := rowtemplate.Parse(s.Template[part])
		if err != nil {
			continue
		}
		if named = append(named, t.Columns()...); part == systemPart {
			all.system = t
		} else {
			all.parts[part], columns[part] = t, templatedColumn(part)
		}
	}
	x = newReading(columns, s.Roles)
	x.templates, x.found.awaited = all, append(x.found.awaited, named...)
	return x
}

// own is the reading of rows by their own column names. They still get the system message.
func (x *reading) own() *reading {
	own := newReading(nil, nil)
	own.roles, own.templates.system, own.purpose = x.roles, x.templates.system, x.purpose
	return own
}

// columns are the columns that the templates of the parts name.
func (t templates) columns() (names []string) {
	for _, part := range slices.Sorted(maps.Keys(t.parts)) {
		names = append(names, t.parts[part].Columns()...)
	}
	return names
}

// uses tells whether a template names a column.
func (t templates) uses(column string) bool {
	return hasColumn(t.columns(), column) || t.system != nil && hasColumn(t.system.Columns(), column)
}

// Templated tells whether a template of the spec names a column.
func (s *Spec) Templated(column string) bool { return s.reading().templates.uses(column) }

// absent is the first column of a template if none of its columns is there; "" otherwise. Rows leave empty cells out, so one column
// is enough.
func absent(t *rowtemplate.Template, columns []string) string {
	names := t.Columns()
	if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return hasColumn(columns, name) }) {
		return ""
	}
	return names[0]
}

// cells finds the cells of a row by the names in a template.
func cells(row map[string]json.RawMessage) func(string) json.RawMessage {
	return func(column string) json.RawMessage {
		if v, ok := row[column]; ok {
			return v
		}
		for _, name := range slices.Sorted(maps.Keys(row)) {
			if plainColumn(name) == plainColumn(column) {
				return row[name]
			}
		}
		return nil
	}
}

// fill adds the columns that the templates make to a row, and removes those that they were made of, which must not be read a second
// time. The error says that all cells of a template are empty; the row is filled all the same.
func (x *reading) fill(row map[string]json.RawMessage) (err error) {
	if len(x.templates.parts) == 0 {
		return nil
	}
	made := map[string]json.RawMessage{}
	for _, part := range slices.Sorted(maps.Keys(x.templates.parts)) {
		t := x.templates.parts[part]
		text, empty := t.Fill(cells(row))
		made[templatedColumn(part)], _ = json.Marshal(text) // a string can be encoded
		if !empty || err != nil {
			continue
		}
		err = emptyCell(t.Columns()[0])
		if columns := slices.Sorted(maps.Keys(row)); x.header == nil && absent(t, columns) != "" {
			err = fmt.Errorf("the row has no column %s", instead(t.Columns()[0], columns))
		}
	}
	used, mapped := x.templates.columns(), slices.Collect(maps.Values(x.theirs))
	if x.templates.parts["question"] != nil {
		used = append(used, "input") // the question is the template, and nothing is appended
	}
	maps.DeleteFunc(row, func(name string, _ json.RawMessage) bool {
		stays := asked[plainColumn(name)] && (x.purpose != "" || !judging[plainColumn(name)])
		return hasColumn(used, name) && !stays && !hasColumn(mapped, name)
	})
	maps.Copy(row, made)
	return err
}

// emptyCells is the kind in [Report].Lost of rows in which a template finds an empty cell, as in the total below a table.
const emptyCells = "cells"

// findsEmpty tells whether a cell that the templates of the parts name is empty.
func (t templates) findsEmpty(row map[string]json.RawMessage) bool {
	return slices.ContainsFunc(t.columns(), func(name string) bool {
		v := cells(row)(name)
		return isNull(v) || string(v) == `""`
	})
}

// systemOf is the system message that the template makes of a row; "" if there is no template, or all its cells are empty.
func (x *reading) systemOf(row map[string]json.RawMessage) string {
	if x.templates.system == nil {
		return ""
	}
	text, empty := x.templates.system.Fill(cells(row))
	if empty {
		return ""
	}
	return text
}

// withDefaultSystem puts a system message before a chat that has none.
func withDefaultSystem(msgs []Message, text string) []Message {
	if text == "" || len(msgs) == 0 || msgs[0].Role == "system" || msgs[0].Role == "developer" {
		return msgs
	}
	return append([]Message{{Role: "system", Content: text}}, msgs...)
}

// Chat returns the messages of a request as training wrote them. A chat without a system message gets the template's, if that names
// no column. The user's messages go through the template of the question, see [Template.Prompt].
func (t Template) Chat(msgs []Message) []Message {
	if len(t) == 0 {
		return msgs
	}
	msgs = slices.Clone(msgs)
	for i, m := range msgs {
		if m.Role == "user" {
			msgs[i].Content = request(t["question"], m.Content)
		}
	}
	system, err := rowtemplate.Parse(t[systemPart])
	if err != nil || len(system.Columns()) > 0 {
		return msgs
	}
	text, _ := system.Fill(nil)
	return withDefaultSystem(msgs, text)
}

// Prompt returns the prompt of a request as training wrote it. A JSON object with the template's columns is a row. Any other text is
// the cell of a template with one column, unless it has the template's words already. All else stays as it is.
func (t Template) Prompt(text string) string { return request(t["prompt"], text) }

func request(source, text string) string {
	t, err := rowtemplate.Parse(source)
	if err != nil || len(t.Columns()) == 0 {
		return text
	}
	if line := []byte(strings.TrimSpace(text)); isObject(line) {
		row := members(line)
		if !slices.ContainsFunc(t.Columns(), func(name string) bool { return cells(row)(name) == nil }) {
			text, _ = t.Fill(cells(row))
			return text
		}
	}
	if len(t.Columns()) == 1 && !t.Matches(text) {
		cell, _ := json.Marshal(text) // a string can be encoded
		text, _ = t.Fill(func(string) json.RawMessage { return cell })
	}
	return text
}

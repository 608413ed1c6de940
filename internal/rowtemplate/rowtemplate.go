// Package rowtemplate fills a text with the cells of a row: "Review of {{product}}: {{text}}".
//
// A template that is a JSON object or array stays valid JSON whatever the cells hold: a field inside a string is escaped, and a
// field in the place of a value becomes a value. There are no filters and no logic, so a template cannot fail on a row.
package rowtemplate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// BytesMax is the length of the longest template.
const BytesMax = 64 << 10

// Template is a parsed template.
type Template struct {
	texts  []string // before, between and after the fields
	fields []field
	json   bool
}

type field struct {
	column   string
	inString bool // of a JSON template
}

// braces is how a template writes two opening braces that begin no field, as in Jinja.
const braces = `{{"{{"}}`

// Parse reads a template.
func Parse(source string) (*Template, error) {
	if len(source) > BytesMax {
		return nil, fmt.Errorf("has %d bytes, and %d are the most", len(source), BytesMax)
	}
	t := &Template{}
	var text strings.Builder
	for rest := source; rest != ""; {
		switch {
		case strings.HasPrefix(rest, braces):
			text.WriteString("{{")
			rest = rest[len(braces):]
		case strings.HasPrefix(rest, "{%"):
			return nil, errors.New("has {% … %}; a template holds text and columns, as {{name}}, and no Jinja statements")
		case strings.HasPrefix(rest, "{{") && !strings.HasPrefix(rest, "{{{"):
			name, after, closed := strings.Cut(rest[2:], "}}")
			if name = strings.TrimSpace(name); !closed || name == "" || strings.ContainsAny(name, "{\"\n") {
				return nil, fmt.Errorf("has %.24q, which is no column; write a column as {{name}}, and two braces as %s", rest, braces)
			}
			if strings.Contains(name, "|") {
				return nil, fmt.Errorf("has {{%.40s}}; a template holds columns as they are, and no Jinja filters", name)
			}
			t.texts, t.fields, rest = append(t.texts, text.String()), append(t.fields, field{column: name}), after
			text.Reset()
		default:
			text.WriteByte(rest[0])
			rest = rest[1:]
		}
	}
	t.texts = append(t.texts, text.String())
	return t, t.detectJSON()
}

// detectJSON finds out whether the template is JSON, by itself or in a code fence, and which fields stand inside strings.
func (t *Template) detectJSON() error {
	var sample strings.Builder
	inString, escaped := false, false
	for i, text := range t.texts {
		for _, c := range []byte(text) {
			inString, escaped = inString != (c == '"' && !escaped), inString && c == '\\' && !escaped
		}
		sample.WriteString(text)
		if i == len(t.fields) {
			break
		}
		// Neither filler continues an escape or a number, so the sample is valid only if every value would be.
		if t.fields[i].inString = inString; inString {
			sample.WriteString(" ")
		} else {
			sample.WriteString("null")
		}
	}
	body := strings.TrimSpace(sample.String())
	if fenced, ok := strings.CutPrefix(body, "```"); ok {
		body = strings.TrimSpace(strings.TrimSuffix(strings.TrimPrefix(fenced, "json"), "```"))
	}
	object := strings.HasPrefix(body, "{") && strings.HasSuffix(body, "}")
	array := strings.HasPrefix(body, "[") && strings.ContainsAny(body, `",`) // [{{tag}}] is a word in brackets
	t.json = (object || array) && json.Valid([]byte(body))
	if !t.json && object && len(t.fields) > 0 && strings.HasPrefix(strings.TrimSpace(body[1:]), `"`) {
		return errors.New(`looks like JSON and is not valid; write it as {"label": "{{name}}", "stars": {{number}}}`)
	}
	return nil
}

// Columns are the columns that the template names, each once, in its order.
func (t *Template) Columns() (names []string) {
	for _, f := range t.fields {
		if !slices.Contains(names, f.column) {
			names = append(names, f.column)
		}
	}
	return names
}

// Fill writes the template with the cells of a row. cell returns a valid JSON value, or nil for an empty cell. empty tells that the
// template has fields, and that all of their cells are empty.
func (t *Template) Fill(cell func(column string) json.RawMessage) (text string, empty bool) {
	var b strings.Builder
	empty = len(t.fields) > 0
	for i, f := range t.fields {
		b.WriteString(t.texts[i])
		value := textOf(cell(f.column))
		blank := strings.TrimSpace(value) == ""
		empty = empty && blank
		switch {
		case !t.json:
			b.WriteString(value)
		case f.inString:
			quoted := quote(value)
			b.WriteString(quoted[1 : len(quoted)-1])
		case blank:
			b.WriteString("null")
		case json.Valid([]byte(value)): // tables hold numbers as texts
			b.WriteString(strings.TrimSpace(value))
		default:
			b.WriteString(quote(value))
		}
	}
	b.WriteString(t.texts[len(t.fields)])
	return b.String(), empty
}

// textOf is a string's content, or any other value as it is written.
func textOf(v json.RawMessage) (text string) {
	if len(v) > 0 && json.Unmarshal(v, &text) != nil {
		return string(v)
	}
	return text
}

func quote(text string) string {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(text) // a string can be encoded
	return strings.TrimSuffix(b.String(), "\n")
}

// Matches tells whether a text has the template's own words, in their order and from its beginning to its end.
func (t *Template) Matches(text string) bool {
	last := len(t.fields)
	rest, ok := strings.CutPrefix(text, t.texts[0])
	if !ok || last == 0 {
		return ok && rest == ""
	}
	for _, between := range t.texts[1:last] {
		if _, rest, ok = strings.Cut(rest, between); !ok {
			return false
		}
	}
	return strings.HasSuffix(strings.TrimRight(rest, " \n"), strings.TrimRight(t.texts[last], " \n"))
}

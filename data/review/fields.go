package review

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
)

// Field is a value in a row, as people read it.
type Field struct {
	Name  string `json:"name"` // where it stands, such as answer or messages.2.tool_calls; in a chat who speaks
	Text  string `json:"text"`
	Fixed bool   `json:"fixed,omitempty"` // a number or a truth value, which is shown and stays

	from, to int  // its bytes in the row
	scalar   bool // it is no string in the row, and stays none if its new text is JSON
}

// written is the name of the only field of a row that is no JSON.
const written = "as it is written"

// fieldsOf takes a row apart. A row that is no JSON is one field.
func fieldsOf(row []byte) []Field {
	s := splitter{row: row, in: json.NewDecoder(bytes.NewReader(row))}
	if !json.Valid(row) || s.value("") != nil {
		return []Field{{Name: written, Text: strings.ToValidUTF8(string(row), "\uFFFD"), to: len(row)}}
	}
	return s.fields
}

var errFields = errors.New("the row has other fields by now: look at it again")

// changed is a row with other texts, one for each field; nil leaves a field as it is. All else keeps its bytes.
func changed(row []byte, texts []*string) ([]byte, error) { return replaced(row, fieldsOf(row), texts) }

// replaced is changed for a row whose fields are known.
func replaced(row []byte, fields []Field, texts []*string) ([]byte, error) {
	if len(texts) != len(fields) {
		return nil, errFields
	}
	var out bytes.Buffer
	at := 0
	for i, f := range fields {
		if texts[i] == nil || f.Fixed || *texts[i] == f.Text {
			continue
		}
		out.Write(row[at:f.from])
		at = f.to
		if f.Name == written || f.scalar && json.Valid([]byte(*texts[i])) {
			out.WriteString(*texts[i])
			continue
		}
		to := json.NewEncoder(&out)
		to.SetEscapeHTML(false)
		if err := to.Encode(*texts[i]); err != nil {
			return nil, err
		}
		out.Truncate(out.Len() - 1) // the end of the line
	}
	out.Write(row[at:])
	return out.Bytes(), nil
}

// splitter finds the values of a row and their places.
type splitter struct {
	row    []byte
	in     *json.Decoder
	fields []Field
}

func (s *splitter) token() (t json.Token, from, to int, err error) {
	from = int(s.in.InputOffset())
	t, err = s.in.Token()
	to = int(s.in.InputOffset())
	for from < to && strings.IndexByte(" \t\r\n,:", s.row[from]) >= 0 {
		from++
	}
	return t, from, to, err
}

func (s *splitter) value(name string) error {
	t, from, to, err := s.token()
	if err != nil {
		return err
	}
	switch t := t.(type) {
	case json.Delim:
		if t == '{' {
			return s.object(name)
		}
		for i := 1; s.in.More(); i++ {
			if err := s.value(below(name, strconv.Itoa(i))); err != nil {
				return err
			}
		}
		_, _, _, err = s.token()
		return err
	case string:
		s.fields = append(s.fields, Field{Name: name, Text: t, from: from, to: to})
	case nil:
	default:
		s.fields = append(s.fields, Field{Name: name, Text: string(s.row[from:to]), Fixed: true, from: from, to: to})
	}
	return nil
}

func (s *splitter) object(name string) error {
	first := len(s.fields)
	for s.in.More() {
		key, _, _, err := s.token()
		if err != nil {
			return err
		}
		word, _ := key.(string) // a key is a string, or the decoder has failed
		if err := s.value(below(name, word)); err != nil {
			return err
		}
	}
	s.spoken(first, name)
	_, _, _, err := s.token()
	return err
}

// spoken names what is said in a turn of a chat by who says it.
func (s *splitter) spoken(first int, name string) {
	for _, keys := range [][2]string{{"role", "content"}, {"from", "value"}} {
		who, what := -1, -1
		for i := first; i < len(s.fields); i++ {
			switch s.fields[i].Name {
			case below(name, keys[0]):
				who = i
			case below(name, keys[1]):
				what = i
			}
		}
		if who >= 0 && what >= 0 && s.fields[who].Text != "" {
			s.fields[what].Name = s.fields[who].Text
			s.fields = append(s.fields[:who], s.fields[who+1:]...)
			return
		}
	}
}

func below(name, key string) string {
	if name == "" {
		return key
	}
	return name + "." + key
}

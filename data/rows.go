package data

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxMessages bounds the turns of one chat.
const maxMessages = 1 << 16

// example reads a row of JSON. Columns without a meaning are ignored, because data sets carry ids and sources along; inside a
// message every key may change the text that the model sees, so an unknown key is refused.
func (x *reading) example(line []byte) (Example, error) {
	if err := checkBytes(line); err != nil {
		return Example{}, err
	}
	line = element(line)
	if !json.Valid(line) {
		line = nanAsNull(line)
	}
	if !isObject(line) {
		var row map[string]json.RawMessage
		if err := json.Unmarshal(line, &row); err != nil {
			return Example{}, explainJSON(line, err)
		}
		return Example{}, errors.New("the row is null, expected a JSON object")
	}
	row := members(line)
	if len(x.templates.parts) > 0 && x.isSavedTable(slices.Collect(maps.Keys(row))) {
		return x.own().example(line)
	}
	x.found.add(maps.Keys(row))
	system, notices := x.systemOf(row), x.notices(row)
	if x.templates.findsEmpty(row) {
		notices = append(notices, emptyCells)
	}
	if err := x.fill(row); err != nil {
		return Example{}, err
	}
	evaluated := x.useReference(row)
	row = x.named(row, false)
	if x.purpose != "" {
		e, err := x.forPurpose(row, system)
		e.Unused = append(e.Unused, notices...)
		return e, err
	}
	if evaluated && row["answer"] == nil {
		return Example{}, emptyCell(ReferenceColumn)
	}
	s, err := x.recognise(row)
	if err != nil {
		return Example{}, x.explain(members(line), err)
	}
	var e Example
	switch {
	case s.schema == SchemaText:
		e.Schema = SchemaText
		e.Text, err = decodeString("text", row["text"])
	case s.schema == SchemaCompletion:
		e, err = x.completion(row)
	case s.answer != "":
		e, err = x.turn(s, row)
	default:
		e, err = x.chat(s, row)
	}
	e.Format, e.Unused = s.name, append(e.Unused, notices...)
	if e.Messages = withDefaultSystem(e.Messages, system); system != "" && e.Schema == SchemaCompletion && !slices.Contains(e.Unused, "beside") {
		e.Unused = append(e.Unused, "beside")
	}
	if x.wrapped {
		e.Unused = append(e.Unused, "paragraphs")
	}
	if x.unmapped {
		e.Unused = append(e.Unused, ownColumns)
	}
	if evaluated {
		e.Format, e.Unused = "question and "+ReferenceColumn, append(e.Unused, modelAnswers)
	}
	return e, err
}

// nanAsNull replaces NaN outside strings, which Python writes for a cell without a value, and which JSON does not have.
func nanAsNull(line []byte) []byte {
	if !bytes.Contains(line, []byte("NaN")) {
		return line
	}
	out := make([]byte, 0, len(line)+16)
	inString := false
	for i := 0; i < len(line); i++ {
		switch {
		case inString && line[i] == '\\' && i+1 < len(line):
			out = append(out, line[i])
			i++
		case line[i] == '"':
			inString = !inString
		case !inString && bytes.HasPrefix(line[i:], []byte("NaN")):
			out = append(out, "null"...)
			i += 2
			continue
		}
		out = append(out, line[i])
	}
	return out
}

// checkBytes refuses damage that the JSON decoder would repair silently.
func checkBytes(line []byte) error {
	if i := bytes.IndexByte(line, 0); i >= 0 {
		return fmt.Errorf("NUL byte at column %d: the file is binary, damaged or UTF-16; save it as UTF-8", i+1)
	}
	if !utf8.Valid(line) {
		i := 0
		for i < len(line) {
			r, n := utf8.DecodeRune(line[i:])
			if r == utf8.RuneError && n <= 1 {
				break
			}
			i += n
		}
		return fmt.Errorf("invalid UTF-8 at column %d; save the file as UTF-8, or say what it was saved in, such as --set data.encoding=windows-1252", i+1)
	}
	if i := loneSurrogate(line); i >= 0 {
		return fmt.Errorf("half a surrogate pair (%s) at column %d; write the character itself or both halves", line[i:i+6], i+1)
	}
	return nil
}

// loneSurrogate finds an escape \ud800…\udfff that is not one of a pair: encoding/json turns it into U+FFFD. −1: none.
func loneSurrogate(line []byte) int {
	for i := 0; i+1 < len(line); i++ {
		if line[i] != '\\' {
			continue
		}
		switch r := escapedUnit(line[i:]); {
		case r >= 0xd800 && r < 0xdc00:
			if low := escapedUnit(line[i+6:]); low < 0xdc00 || low > 0xdfff {
				return i
			}
			i += 11
		case r >= 0xdc00 && r <= 0xdfff:
			return i
		default:
			i++ // the escaped character, so that \\u is not taken for \u
		}
	}
	return -1
}

// escapedUnit is the UTF-16 unit that an escape at the start of b stands for, which is \u and four
// hexadecimal digits; −1 if there is none.
func escapedUnit(b []byte) int {
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return -1
	}
	v := 0
	for _, c := range b[2:6] {
		d := strings.IndexByte("0123456789abcdef", c|0x20)
		if d < 0 || (c|0x20 < 'a' && (c < '0' || c > '9')) {
			return -1
		}
		v = v<<4 | d
	}
	return v
}

func explainJSON(line []byte, err error) error {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		if bytes.HasPrefix(line, []byte("{'")) {
			return errors.New("not JSON but Python's notation, with single quotes; write rows with json.dumps")
		}
		return fmt.Errorf("not valid JSON at column %d: %w", syntax.Offset, err)
	case errors.As(err, &kind):
		return fmt.Errorf("expected a row, which is a JSON object, found %s", kind.Value)
	}
	return err
}

func isNull(v json.RawMessage) bool { return len(v) == 0 || string(v) == "null" }

// decodeString reads a string.
func decodeString(key string, v json.RawMessage) (string, error) {
	if bytes.HasPrefix(v, []byte(`{"0":`)) {
		return "", fmt.Errorf("%s: found all rows of the column in one object, as pandas writes them; write the file with to_json(orient=\"records\", lines=True)", key)
	}
	if len(v) < 2 || v[0] != '"' {
		return "", fmt.Errorf("%s: expected a string, found %s", key, jsonKind(v))
	}
	return unquote(v), nil
}

// jsonKind names the kind of a value that was found in the wrong place.
func jsonKind(v json.RawMessage) string {
	if len(v) == 0 {
		return "nothing"
	}
	switch v[0] {
	case '"':
		return "a string"
	case '[':
		return "an array"
	case '{':
		return "an object"
	case 't', 'f':
		return "a boolean"
	case 'n':
		return "null"
	}
	return "a number"
}

// element is a line without the comma that it has as an element of an array.
func element(line []byte) []byte {
	line = bytes.Trim(line, " \t\r\n")
	if bytes.HasSuffix(line, []byte("},")) {
		line = line[:len(line)-1]
	}
	return line
}

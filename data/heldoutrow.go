package data

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
)

// Corrections and preferences are made of rows on which a model was evaluated. A model that is trained on them can no longer be
// evaluated on those rows, so each says where it comes from.

// OriginColumn is the column in which a row names the evaluated row that it was made of, as [Origin] writes it.
const OriginColumn = "held_out_row"

// fromHeldOut is the kind in [Report].Lost of rows with that column.
const fromHeldOut = "heldOut"

// Origin names a row by its place and by the hash of its bytes: "heldout.jsonl:12#5b1c9e0a7f3d2c41".
func Origin(raw []byte, file string, line int) string {
	return fmt.Sprintf("%s:%d#%s", file, line, RowHash(raw))
}

// RowHash is the hash that [Origin] has of a row. The spacing of its JSON does not count.
func RowHash(raw []byte) string {
	if line := nanAsNull(element(raw)); isObject(line) {
		raw = rowOf(members(line))
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(raw))
}

// WithOrigin adds OriginColumn to a row that is a JSON object.
func WithOrigin(raw []byte, origin string) []byte {
	line := nanAsNull(element(raw))
	if !isObject(line) || len(members(line)) == 0 || members(line)[OriginColumn] != nil {
		return raw
	}
	column := rowOf(map[string]string{OriginColumn: origin})
	return append(append(line[:len(line)-1:len(line)-1], ','), column[1:]...)
}

// CutOrigin returns a row without OriginColumn, and the hash in that column; "" if the row has none.
func CutOrigin(raw []byte) (_ []byte, hash string) {
	line := nanAsNull(element(raw))
	if !isObject(line) {
		return raw, ""
	}
	row := members(line)
	var origin string
	if json.Unmarshal(row[OriginColumn], &origin) != nil || origin == "" {
		return raw, ""
	}
	delete(row, OriginColumn)
	return rowOf(row), origin[strings.LastIndexByte(origin, '#')+1:]
}

// Key identifies a part of an example, whatever its case and spacing.
type Key [16]byte

// Keys are the keys of an example's question, and of the question with its answer. The system message and the tools do not count, as
// all rows may share them. A text is its own question.
func (e Example) Keys() (question, whole Key) {
	h := sha256.New()
	plain := func(text string) string { return strings.Join(strings.Fields(strings.ToLower(text)), " ") }
	put(h, plain(e.Prompt), plain(e.Text))
	answer := e.Completion
	for i, m := range e.Messages {
		switch {
		case m.Role == "system" || m.Role == "developer":
		case m.Role == "assistant" && i == len(e.Messages)-1:
			answer = m.Content + string(m.ToolCalls)
		default:
			put(h, m.Role, plain(m.Content), string(m.ToolCalls))
		}
	}
	question = Key(h.Sum(nil))
	put(h, strings.TrimSpace(answer)) // a correction may be one of case
	return question, Key(h.Sum(nil))
}

// Package check finds what is wrong with training data before it is trained on: rows that repeat, contradict each other or
// were damaged, classes out of balance, answers that break off, personal data, and questions of the validation data
// among those of the training. It reads rows one by one, and keeps some 300 bytes of each.
package check

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/skein-ml/skein/data"
)

// Row is a training row as a question and its answer. Plain text is an answer without a question.
type Row struct {
	File     string
	Line     int
	Question string // all turns before the answer, without the system's
	Answer   string
	Earlier  []string // the turns within Question on which loss is computed, too
	Free     bool     // there is no question, as in plain text

	// Rows for a job with train.loss have more.
	Rejected  string // the other answer of a pair
	Ranked    bool   // the answer is ranked or rated, so other rows may well have other answers to its question
	Untrained bool   // the model is not to imitate the answer: it is rated bad, or only what a reward compares with
}

// RowOf makes a Row of an example. It leaves out what all rows may share: the system's message and the tools.
func RowOf(e data.Example) Row {
	r := Row{File: e.File, Line: e.Line}
	switch e.Schema {
	case data.SchemaText:
		r.Answer = e.Text
	case data.SchemaCompletion:
		r.Question, r.Answer = e.Prompt, e.Completion
	default:
		r.Question, r.Answer = turns(e)
		for _, m := range e.Messages[:max(0, len(e.Messages)-1)] {
			if m.Trained {
				r.Earlier = append(r.Earlier, m.Content)
			}
		}
	}
	r.Free = strings.TrimSpace(r.Question) == ""
	if e.Rejected != nil {
		r.Rejected = RowOf(*e.Rejected).Answer
	}
	purpose := data.Purpose(e.Format)
	r.Ranked, r.Untrained = purpose == data.Pairs || purpose == data.Ratings, e.Undesirable || purpose == data.Prompts
	return r
}

// Class is a short answer as it is written; "" if the answer can be no class.
func (r Row) Class() string {
	text := strings.TrimSpace(r.Answer)
	if r.Free || r.Untrained || len(text) > classBytes || len(strings.Fields(text)) > 3 {
		return ""
	}
	return text
}

// turns are the question and the answer of a chat.
func turns(e data.Example) (question, answer string) {
	last := len(e.Messages) - 1
	var b strings.Builder
	for i, m := range e.Messages {
		switch {
		case m.Role == "system" || m.Role == "developer":
			continue
		case i == last && m.Role == "assistant":
			answer = m.Content + string(m.ToolCalls)
		default:
			if b.Len() > 0 {
				b.WriteString("\n")
			}
			b.WriteString(m.Content)
		}
	}
	return b.String(), answer
}

// plain is a text as rows are compared: letters in lower case, single spaces, each character written in one way.
func plain(dst []byte, s string) []byte {
	if !norm.NFC.IsNormalString(s) {
		s = norm.NFC.String(s)
	}
	space := true
	for i := 0; i < len(s); {
		c := s[i]
		if c < utf8.RuneSelf {
			i++
			switch {
			case c <= ' ':
				if !space {
					dst, space = append(dst, ' '), true
				}
				continue
			case c >= 'A' && c <= 'Z':
				c += 'a' - 'A'
			}
			dst, space = append(dst, c), false
			continue
		}
		r, n := utf8.DecodeRuneInString(s[i:])
		i += n
		if unicode.IsSpace(r) {
			if !space {
				dst, space = append(dst, ' '), true
			}
			continue
		}
		dst, space = utf8.AppendRune(dst, unicode.ToLower(r)), false
	}
	if space && len(dst) > 0 && dst[len(dst)-1] == ' ' {
		dst = dst[:len(dst)-1]
	}
	return dst
}

// excerptBytes is the most bytes of a row that are shown.
const excerptBytes = 72

// excerpt is the beginning of a row on one line.
func (r *Row) excerpt() string {
	s := r.Question
	if r.Free {
		s = r.Answer
	} else if len(s) < excerptBytes {
		s += " → " + r.Answer
	}
	s = s[:min(len(s), 3*excerptBytes)]
	s = oneLine(s)
	if len(s) <= excerptBytes {
		return s
	}
	end := excerptBytes
	for end > 0 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

// oneLine is a text without ends of lines and other control characters.
func oneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(c rune) bool { return unicode.IsSpace(c) || unicode.IsControl(c) }), " ")
}

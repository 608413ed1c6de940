package review

import (
	"reflect"

	"github.com/skein-ml/skein/data"
)

// triesMax is how many texts of a row are tried, from its end: the answer stands there.
const triesMax = 64

// answerOf is the number of the text from which a row's answer is read, or else of the last one that means something;
// −1 if there is none. It is found by changing one text after the other and reading the row again, so it is right for
// all kinds of rows.
func answerOf(spec *data.Spec, row []byte, fields []Field) int {
	was, err := spec.Row(row)
	if err != nil {
		return -1
	}
	answer, used := targetText(was), -1
	texts := make([]*string, len(fields))
	for i := len(fields) - 1; i >= max(0, len(fields)-triesMax); i-- {
		if fields[i].Fixed {
			continue
		}
		other := fields[i].Text + "x"
		texts[i] = &other
		tried, err := replaced(row, fields, texts)
		texts[i] = nil
		if err != nil {
			return -1
		}
		e, err := spec.Row(tried)
		if err == nil && targetText(e) != answer {
			return i
		}
		if used < 0 && (err != nil || !reflect.DeepEqual(e, was)) {
			used = i
		}
	}
	return used
}

// targetText is the answer of a row, or its whole text.
func targetText(e data.Example) string {
	if _, _, answer, ok := e.Question(); ok {
		return answer
	}
	return e.Text
}

// Reanswered is a row with another answer; all else keeps its bytes. ok is false where the answer is no text of its own.
func Reanswered(spec *data.Spec, row []byte, to func(answer string) string) (_ []byte, ok bool) {
	fields := fieldsOf(row)
	at := answerOf(spec, row, fields)
	if at < 0 {
		return nil, false
	}
	text := to(fields[at].Text)
	texts := make([]*string, len(fields))
	texts[at] = &text
	out, err := changed(row, texts)
	if err != nil {
		return nil, false
	}
	e, err := spec.Row(out)
	was, _ := spec.Row(row) // answerOf has read it
	return out, err == nil && targetText(e) == to(targetText(was))
}

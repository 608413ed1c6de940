package inference

import (
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/worker/pretrained"
)

// FewShot is the question of a row as a model takes it, after examples with their answers. All rows have to be questions. A
// system message that is not empty stands in place of the row's own.
func FewShot(l *pretrained.Language, system string, examples []data.Example, row data.Example) ([]int32, error) {
	if row.Schema == data.SchemaCompletion {
		var text strings.Builder
		if system != "" {
			text.WriteString(system + "\n\n")
		}
		for _, e := range examples {
			text.WriteString(e.Prompt + e.Completion + "\n\n")
		}
		ids, _, err := l.Completion(text.String()+row.Prompt, row.Completion)
		return ids, err
	}
	own, _, _, _ := row.Question()
	var turns []data.Message
	if own[0].Role == "system" {
		turns, own = own[:1:1], own[1:]
	}
	if system != "" {
		turns = []data.Message{{Role: "system", Content: system}}
	}
	for _, e := range examples {
		question, _, answer, _ := e.Question()
		if len(question) > 0 && question[0].Role == "system" {
			question = question[1:]
		}
		turns = append(append(turns, question...), data.Message{Role: "assistant", Content: answer})
	}
	return l.Ask(append(turns, own...), row.Tools)
}

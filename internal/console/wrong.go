package console

import "fmt"

// Wrong is a kind of mistake in the answers of a model, with the first answer that has it.
type Wrong struct {
	Kind    string `json:"kind"`
	Answers int    `json:"answers"` // that have it
	Of      int    `json:"of"`
	Prompt  string `json:"prompt"`
	Answer  string `json:"answer"`
	Want    string `json:"want"`
}

// Name implements Event.
func (Wrong) Name() string { return "wrong" }

// Line implements Event.
func (w Wrong) Line() string {
	short := func(text string) string { return Clip(oneLine(text), 40) }
	return fmt.Sprintf("%d of %d: %s · %s → %s   (is: %s)", w.Answers, w.Of, oneLine(w.Kind), short(w.Prompt), short(w.Answer), short(w.Want))
}

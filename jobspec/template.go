package jobspec

import (
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-ml/skein/internal/rowtemplate"
)

// Template makes parts of an example from text and columns. A part stands in the place of the column of the same name in
// [Columns].
type Template struct {
	System     string `json:"system,omitempty" doc:"system message of chats that have none; exported with the model, like all of data.template"`
	Question   string `json:"question,omitempty" doc:"the user's message, made of text and columns, such as 'Review of {{product}}: {{text}}'"`
	Answer     string `json:"answer,omitempty" doc:"the assistant's answer, such as '{\"label\": \"{{stars}}\"}'; JSON stays valid whatever the cells hold"`
	Prompt     string `json:"prompt,omitempty" doc:"a prompt made of text and columns, without a chat template"`
	Completion string `json:"completion,omitempty" doc:"its completion"`
	Text       string `json:"text,omitempty" doc:"plain text made of text and columns"`
}

// Parts are the templates that are set, by their keys.
func (t Template) Parts() map[string]string {
	parts := map[string]string{"system": t.System, "question": t.Question, "answer": t.Answer, "prompt": t.Prompt, "completion": t.Completion, "text": t.Text}
	maps.DeleteFunc(parts, func(_, source string) bool { return source == "" })
	return parts
}

const templateKey = "data.template"

// template refuses templates that cannot be read, or that contradict each other or data.columns.
func (c *checker) template(t Template, d Columns) {
	parts := t.Parts()
	columns := map[string]string{"system": d.System, "question": d.Question, "answer": d.Answer, "prompt": d.Prompt, "completion": d.Completion, "text": d.Text}
	for _, part := range slices.Sorted(maps.Keys(parts)) {
		_, err := rowtemplate.Parse(parts[part])
		c.that(err == nil, join(templateKey, part), "%v", err)
		c.that(columns[part] == "", join(templateKey, part), "is given, and so is data.columns.%s; remove one", part)
	}
	if len(parts) == 0 {
		return
	}
	c.that(t.Question == "" || d.Input == "", "data.columns.input", "has no place beside data.template.question; write the column into the template")
	turn, plain := d.Question+d.Input+d.Answer+d.History+t.Question+t.Answer, d.Prompt+d.Completion+t.Prompt+t.Completion
	kinds := slices.DeleteFunc([]string{d.Messages, turn, plain, d.Text + t.Text}, func(names string) bool { return names == "" })
	c.that(len(kinds) <= 1, templateKey, "makes two things of a row; with data.columns, give messages, or question and answer, or prompt and completion, or text")
	c.that(t.System == "" || t.Prompt+t.Completion+t.Text == "", join(templateKey, "system"), "has no place in plain text; write it into the prompt or the text")
}

// templateValue is the value of a setting if it is a template: that is taken as it is typed, because braces and colons would
// make YAML of it. A value in YAML's quotes is still read as YAML, so "a\nb" has two lines. Otherwise it is nil.
func templateValue(path, value string) *yaml.Node {
	if !strings.HasPrefix(path, templateKey+".") || strings.TrimSpace(value) == "" {
		return nil
	}
	var doc yaml.Node
	if len(value) > 1 && strings.Contains(`"'`, value[:1]) && value[len(value)-1] == value[0] && decodeNode(yaml.NewDecoder(strings.NewReader(value)), &doc) == nil {
		return nil
	}
	n := &yaml.Node{}
	n.SetString(value)
	return n
}

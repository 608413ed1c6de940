package pretrained

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/model/hf"
)

// Form is how a question is put to a model.
type Form string

// The forms.
const (
	FormTrained Form = ""     // the form of the model's last training, as far as its folder says
	FormChat    Form = "chat" // through the chat template
	FormText    Form = "text" // as a row of prompt and completion is trained: the completion goes on from the prompt
	FormRaw     Form = "raw"  // as plain text, to the letter
)

// training is what a model's folder says about its last training, in the file hf.TrainingFile.
type training struct {
	Format  string `json:"format"` // trainingFormat
	Version int    `json:"version"`
	Form    Form   `json:"form"` // of the questions in the training data
	// Space tells whether a space at the end of a prompt was a token of its own in training. Otherwise the space
	// belongs to the first token of the completion, and prompts are given without it.
	Space bool `json:"space,omitempty"`
	// Rows is how rows were read, if the job has data.template.
	Rows data.Mapping `json:"rows,omitzero"`
}

const (
	trainingFormat  = "skein training"
	trainingVersion = 1
)

// RecordForm notes in which form the rows of a training put questions, judged by the first row, and the templates that
// made them. Measurements of the job use both, and the side files tell them to all who ask the exported model. Plain text
// has no questions, so it leaves the form as it was.
func (m *Model) RecordForm(l *Language, first data.Example, rows data.Mapping) (err error) {
	t := training{Format: trainingFormat, Version: trainingVersion, Form: FormChat}
	if len(rows.Template) > 0 {
		t.Rows = rows
	}
	switch first.Schema {
	case data.SchemaText:
		if t.Rows.IsZero() {
			return nil
		}
		t.Form, t.Space = l.trained.Form, l.trained.Space
	case data.SchemaCompletion:
		t.Form = FormText
		if t.Space, err = l.endsInSpace(first); err != nil {
			return err
		}
	}
	if t.Form == FormChat && t.Rows.IsZero() { // the chat template says all
		delete(m.Side, hf.TrainingFile)
	} else if m.Side[hf.TrainingFile], err = json.Marshal(t); err != nil {
		return err
	}
	l.trained, err = m.training()
	return err
}

// Mapping is how the rows of the model's last training were read, if that had templates.
func (m *Model) Mapping() (data.Mapping, error) {
	t, err := m.training()
	return t.Rows, err
}

// Of returns the language with what the folder of another model, which has the same tokenizer and chat template, says about
// its training.
func (l *Language) Of(m *Model) (_ *Language, err error) {
	c := l.Clone()
	c.trained, err = m.training()
	return c, err
}

// WithoutTemplates returns the language for questions that are not of the model's task: they are asked as they are.
func (l *Language) WithoutTemplates() *Language {
	c := l.Clone()
	c.trained.Rows = data.Mapping{}
	return c
}

// Prompt is the text of a request as a prompt: through the template of the model's training, if that had one.
func (l *Language) Prompt(text string) ([]int32, error) {
	if l.trained.Rows.Template["prompt"] == "" {
		return l.Text(text)
	}
	return l.Question(FormText, []data.Message{{Role: "user", Content: text}})
}

// training is how the model was last trained, according to its folder. A model that says nothing was trained on chats
// if it has a template.
func (m *Model) training() (t training, err error) {
	t.Form = FormChat
	if m.Template == "" {
		t.Form = FormText
	}
	if file, ok := m.Side[hf.TrainingFile]; ok {
		if err := json.Unmarshal(file, &t); err != nil || t.Format != trainingFormat || t.Rows.Validate() != nil {
			return t, fmt.Errorf("model %s: %s is damaged; without it the model is asked through its chat template", m.path, hf.TrainingFile)
		}
	}
	return t, nil
}

// TrainedForm is the form in which the model's last training put questions.
func (l *Language) TrainedForm() Form { return l.trained.Form }

// Unusual says what the model does not know about the form in which rows put questions; "": it knows the form.
func (l *Language) Unusual(row data.Example) string {
	switch text := row.Schema == data.SchemaCompletion; {
	case row.Schema == data.SchemaText:
	case text && l.trained.Form == FormChat:
		return "the rows are prompts and completions, and are measured as such: without the chat template that the model knows questions by"
	case !text && l.trained.Form == FormText && l.dialogues != nil:
		return "the rows are chats, and are measured as such: the model was last trained on prompts and completions"
	}
	return ""
}

// endsInSpace tells whether the prompt of a row ends in a space that is a token of its own.
func (l *Language) endsInSpace(e data.Example) (bool, error) {
	all, _, _, err := l.Encoder.Text(e.Prompt+e.Completion, 0)
	if err != nil || !strings.HasSuffix(e.Prompt, " ") {
		return false, err
	}
	prompt, _, _, err := l.Encoder.Text(e.Prompt, 0)
	return err == nil && len(prompt) <= len(all) && slices.Equal(prompt, all[:len(prompt)]), err
}

// Question is the tokens with which the model is asked to continue a dialogue. Plain text has no turns, so there the
// last message alone is the question. Except in FormRaw, the templates of the model's training are applied.
func (l *Language) Question(form Form, said []data.Message) ([]int32, error) {
	if form == FormTrained {
		form = l.trained.Form
	}
	last := said[len(said)-1].Content
	switch form {
	case FormRaw:
		return l.Text(last)
	case FormText:
		if last = l.trained.Rows.Template.Prompt(last); !l.trained.Space {
			last = strings.TrimRight(last, " ")
		}
		return l.Text(last)
	}
	ids, _, err := l.AskWith(said, nil, "")
	return ids, err
}

// Completion returns the tokens of a row's prompt as in training, up to the first token that is trained on, and the
// tokens from there on as text.
func (l *Language) Completion(prompt, completion string) (ids []int32, want string, err error) {
	info := l.Encoder.Info()
	all, mask, _, err := l.Encoder.Text(prompt+completion, len(prompt))
	if err != nil {
		return nil, "", err
	}
	first := 0
	for first < len(all) && !mask[first] {
		first++
	}
	if info.AddBOS && (len(all) == 0 || all[0] != info.BOS) {
		ids = append(ids, info.BOS)
	}
	ids = append(ids, all[:first]...)
	if len(ids) == 0 {
		return nil, "", errors.New("an empty prompt: give at least one token")
	}
	return ids, strings.TrimSpace(l.Tokenizer.Decode(all[first:], true)), nil
}

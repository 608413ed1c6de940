package jobspec

import (
	"strings"
	"testing"
)

func TestATemplateIsSetAsItIsTyped(t *testing.T) {
	for value, want := range map[string]string{
		`{"label": "{{stars}}"}`: `{"label": "{{stars}}"}`, `{{a}}: {{b}} # c`: `{{a}}: {{b}} # c`, `"a\n{{b}}"`: "a\n{{b}}", `"{{a}}" or b`: `"{{a}}" or b`, ` {{a}}`: ` {{a}}`,
	} {
		setting := "data.template.answer=" + value
		job, err := Read("job.yaml", strings.NewReader(minimal), setting)
		if err != nil || job.Data.Template.Answer != want {
			t.Fatalf("%s: %+v, %v", value, job, err)
		}
		if got := read(t, withSettings(minimal, []string{setting})).Data.Template.Answer; got != want {
			t.Errorf("%s is written into a job file as %s", value, got)
		}
	}
}

func TestTemplatesThatContradictAreRefused(t *testing.T) {
	for want, settings := range map[string][]string{
		"and so is data.columns.answer": {"data.template.answer={{a}}", "data.columns.answer=a"},
		"makes two things of a row":     {"data.template.answer={{a}}", "data.columns.text=a"},
		"has no place in plain text":    {"data.template.system=a", "data.template.prompt={{a}}"},
		"which is no column":            {"data.template.question={{a"},
		"text in single quotes":         {`data.template={answer: {"label": "{{stars}}"}}`},
	} {
		if got := problems(t, minimal, settings...); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%q: %q, want %q", settings, got, want)
		}
	}
}

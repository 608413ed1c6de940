package rowtemplate

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestCellsAreWrittenAsTextOrAsJSON(t *testing.T) {
	row := map[string]json.RawMessage{
		"said": json.RawMessage(`"a \"b\" \\ <c>\n"`), "n": json.RawMessage(`4`), "cell": json.RawMessage(`"4.5"`), "zip": json.RawMessage(`"007"`),
		"tags": json.RawMessage(`["x", "y"]`), "none": json.RawMessage(`null`), "two words": json.RawMessage(`"{{n}}"`),
	}
	for source, want := range map[string]string{
		`{{ said }}!`:                         "a \"b\" \\ <c>\n!",
		`{"label": "{{said}}"}`:               `{"label": "a \"b\" \\ <c>\n"}`,
		`{"label": {{said}}}`:                 `{"label": "a \"b\" \\ <c>\n"}`,
		`{"a": {"n": {{n}}, "s": "{{n}}"}}`:   `{"a": {"n": 4, "s": "4"}}`,
		`[{{cell}}, {{zip}}, {{none}}]`:       `[4.5, "007", null]`,
		`{"t": {{tags}}, "q\"": "{{tags}}"}`:  `{"t": ["x", "y"], "q\"": "[\"x\", \"y\"]"}`,
		"```json\n{\"a\": \"{{said}}\"}\n```": "```json\n{\"a\": \"a \\\"b\\\" \\\\ <c>\\n\"}\n```",
		`[{{zip}}]`:                           `[007]`,
		`{{{n}}}`:                             `{4}`,
		`{{"{{"}}n}} {{two words}}{{gone}}`:   `{{n}} {{n}}`,
		`Answer as {"a": 1}: {{n}}`:           `Answer as {"a": 1}: 4`,
	} {
		template, err := Parse(source)
		if err != nil {
			t.Errorf("%s: %v", source, err)
			continue
		}
		got, empty := template.Fill(func(column string) json.RawMessage { return row[column] })
		if got != want || empty || !template.Matches(got) {
			t.Errorf("%s gives %s (empty: %t), want %s", source, got, empty, want)
		}
	}
}

func TestAFaultyTemplateIsRefusedWithItsCause(t *testing.T) {
	for source, want := range map[string]string{
		`{{text`: "is no column", `{{}}`: "is no column", `{{a {{b}}`: "is no column", `{{a | upper}}`: "no Jinja filters", `{% if a %}`: "no Jinja statements",
		`{"a": "{{b}}",}`: "looks like JSON", `{"a": -{{b}}}`: "looks like JSON", `{"a": "\{{b}}"}`: "looks like JSON", strings.Repeat("a", BytesMax+1): "are the most",
	} {
		if _, err := Parse(source); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want %q", source, err, want)
		}
	}
}

func FuzzAJSONTemplateGivesJSON(f *testing.F) {
	f.Add(`{"a": "x{{b}}", "c": [{{b}}, {{d}}]}`, "\"\\\x00}")
	f.Add(`["\\{{b}}", {{b}}]`, " 1e5 ")
	f.Add(`{"{{b}}": "\u00e9{{b}}"}`, `{"a":`)
	f.Fuzz(func(t *testing.T, source, cell string) {
		template, err := Parse(source)
		if err != nil || !utf8.ValidString(cell) {
			return
		}
		got, _ := template.Fill(func(string) json.RawMessage { return json.RawMessage(quote(cell)) })
		if !template.Matches(got) && strings.TrimSpace(got) == got && !strings.Contains(source, " ") && !strings.Contains(source, "\n") {
			t.Errorf("%q does not match %q", got, source)
		}
		if template.json && !strings.Contains(source, "```") && !json.Valid([]byte(strings.TrimSpace(got))) {
			t.Errorf("%q with %q gives %q", source, cell, got)
		}
	})
}

package recipe

import (
	"slices"
	"testing"
)

func TestAChatTemplateIsTakenOverOrTold(t *testing.T) {
	const axolotl = "base_model: m\nlearning_rate: 1e-4\n"
	const set = "datasets: [{path: d, type: chat_template}]\n"
	const factory = "model_name_or_path: m\nstage: sft\ndataset: d\ndataset_dir: ONLINE\nlearning_rate: 1e-4\n"
	const trl = "model_name_or_path: m\ndataset_name: d\n"
	for _, x := range []struct {
		recipe string
		want   any
		told   string // the key of the note that says that the result changes
	}{
		{axolotl + set + "chat_template: chatml", "chatml", ""},
		{axolotl + set + "chat_template: tokenizer_default", nil, ""},
		{axolotl + set + "chat_template: tokenizer_default_fallback_chatml", nil, ""},
		{axolotl + set + "chat_template: llama3", nil, "chat_template"},
		{axolotl + set + "chat_template: jinja\nchat_template_jinja: own.jinja", "own.jinja", ""},
		{axolotl + set + "chat_template_jinja: own", "./own", ""},
		{axolotl + set + `chat_template_jinja: "{{ messages }}"`, nil, "chat_template_jinja"},
		{axolotl + "chat_template: llama3\ndatasets: [{path: d, type: chat_template, chat_template: chatml}]", "chatml", ""},
		{axolotl + "datasets: [{path: d, type: chat_template, chat_template: gemma}]", nil, "datasets.chat_template"},
		{axolotl + "datasets: [{path: d, type: chat_template, chat_template: chatml}, {path: e, type: chat_template}]", nil, "datasets.chat_template"},
		{factory + "template: chatml", "chatml", ""},
		{factory + "template: qwen3", nil, "template"},
		{trl + "chat_template_path: templates/own.jinja", "templates/own.jinja", ""},
		{trl + "chat_template_path: models/other", "models/other/chat_template.jinja", ""},
		{trl + "chat_template_path: HuggingFaceTB/SmolLM3-3B", nil, "chat_template_path"},
	} {
		job := convert(t, "r.yaml", x.recipe, func(o *Options) {
			o.Place = func(path string) (string, bool) { return path, path == "models/other/chat_template.jinja" }
		})
		var got any
		if i := slices.IndexFunc(job.Settings, func(s Setting) bool { return s.Key == "data.chatTemplate" }); i >= 0 {
			got = job.Settings[i].Value
		}
		told := ""
		for _, n := range job.Notes {
			if n.Group != Harmless && slices.Contains([]string{"chat_template", "chat_template_jinja", "datasets.chat_template", "template", "chat_template_path"}, n.Key) {
				told = n.Key
			}
		}
		if got != x.want || told != x.told {
			t.Errorf("%s\ndata.chatTemplate is %v, with a note on %q; want %v and %q", x.recipe, got, told, x.want, x.told)
		}
	}
}

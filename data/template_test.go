package data

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
)

// rowsRead writes files, given as name and text in turns, and returns their rows as one line each, or the error.
func rowsRead(t *testing.T, spec Spec, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for pair := range slices.Chunk(files, 2) {
		path := filepath.Join(dir, pair[0])
		if err := os.WriteFile(path, []byte(pair[1]), 0o644); err != nil {
			t.Fatal(err)
		}
		spec.Train = append(spec.Train, path)
	}
	var rows []string
	err := Examples(t.Context(), vfs.OS, spec, false, func(e Example) bool {
		rows = append(rows, strings.Trim(spoken(e.Messages)+e.Prompt+"|"+e.Completion+e.Text+"|"+strings.Join(e.Unused, ","), "|"))
		return true
	})
	if err != nil {
		return strings.ReplaceAll(err.Error(), dir+string(filepath.Separator), "")
	}
	return strings.Join(rows, "\n")
}

func spoken(msgs []Message) string {
	var turns []string
	for _, m := range msgs {
		turns = append(turns, m.Role[:1]+":"+m.Content)
	}
	return strings.Join(turns, " ")
}

var ratings = Template{"system": "Rate.", "question": "{{Product name}}: {{text}}", "answer": `{"label": "{{label}}"}`}

func TestTemplatesMakeExamplesOfColumns(t *testing.T) {
	const chat = `{"messages":[{"role":"user","content":"q"},{"role":"assistant","content":"a"}]}`
	const table, saved = "product name,text,label\nmug,fine,1\n", "question,answer,right answer,part\nq,wrong,right,\n"
	const row = `s:Rate. u:mug: fine a:{"label": "1"}`
	for name, c := range map[string]struct {
		spec  Spec
		files []string
		want  string
	}{
		"a table below a title": {Spec{Template: ratings}, []string{"a.csv", "Reviews;;;;x\nProduct Name;Text;Label;input\nmug;fine;1;x\n;\"a \"\"b\"\"\";c\\;\n"},
			row + "\n" + `s:Rate. u:: a "b" a:{"label": "c\\"}||cells`},
		"numbers of JSON":      {Spec{Template: ratings}, []string{"a.jsonl", `{"product_name":"mug","text":"fine","label":1}`}, row},
		"beside data.columns":  {Spec{Template: Template{"answer": "{{n}} for {{q}}"}, Columns: Columns{"question": "q"}}, []string{"a.csv", "q,n\nx,2\n"}, "u:x a:2 for x"},
		"around a known name":  {Spec{Template: Template{"question": "Q: {{question}}"}}, []string{"a.csv", "question,answer\nx,y\n"}, "u:Q: x a:y"},
		"a prompt":             {Spec{Template: Template{"prompt": "{{a}} =", "completion": " {{b}}"}}, []string{"a.csv", "a,b\nx,y\n"}, "x =| y"},
		"a text":               {Spec{Template: Template{"text": "# {{title}} {{text}}"}}, []string{"a.csv", "title,text\nx,y\n"}, "# x y"},
		"a system of its own":  {Spec{Template: Template{"system": "Rate."}}, []string{"a.csv", "question,answer,system\nq,a,\nq,a,Mine.\n"}, "s:Rate. u:q a:a\ns:Mine. u:q a:a"},
		"a system of columns":  {Spec{Template: Template{"system": "In {{to}}."}}, []string{"a.csv", "question,answer,to\nq,a,French\n"}, "s:In French. u:q a:a"},
		"a file of chats":      {Spec{Template: ratings}, []string{"a.csv", table, "b.jsonl", chat}, row + "\ns:Rate. u:q a:a||columns"},
		"inherited, and chats": {Spec{}.Inherit(Mapping{Template: ratings}), []string{"b.jsonl", chat}, "s:Rate. u:q a:a"},
		"inherited in part": {Spec{Template: Template{"system": "Other."}}.Inherit(Mapping{Template: ratings}), []string{"a.csv", table},
			strings.Replace(row, "Rate.", "Other.", 1)},
		"inherited, and another kind": {Spec{Columns: Columns{"text": "label"}}.Inherit(Mapping{Template: ratings}), []string{"a.csv", table}, "1"},
		"a mistyped column": {Spec{Template: ratings}, []string{"a.csv", "product name,txet,label\nmug,fine,1\n"},
			`data.template: a.csv has no column text; `},
		"an empty answer":  {Spec{Template: ratings}, []string{"a.csv", table + "cup,bad,\n"}, "a.csv:3: label is empty; fill it in"},
		"no answer":        {Spec{Template: Template{"question": "{{a}}?"}}, []string{"a.csv", "a,b\nx,y\n"}, "a.csv:2: data.template makes the question and not the answer"},
		"saved answers":    {Spec{Template: Template{"question": "Q: {{question}}", "answer": "{{answer}}!"}}, []string{"a.csv", saved}, "u:q a:right||answers"},
		"saved, as JSONL":  {Spec{Template: Template{"answer": "{{answer}}!"}}, []string{"a.jsonl", `{"question":"q","answer":"wrong","right answer":"right"}`}, "u:q a:right||answers"},
		"saved and chosen": {Spec{Columns: Columns{"answer": "answer"}}, []string{"a.csv", saved}, "u:q a:wrong||modelAnswers"},
		"saved, beside the file that is meant": {Spec{Columns: Columns{"answer": "answer"}}, []string{"a.csv", "question,answer\nq,a\n", "b.csv", saved},
			`b.csv has a model's own answers in its column "answer"`},
		"a verdict of people": {Spec{Purpose: Pairs}, []string{"a.jsonl", `{"prompt":[{"role":"user","content":"q"}],"chosen":[{"role":"assistant","content":"a"}],` +
			`"rejected":[{"role":"assistant","content":"b"}],"chosen_model":"v2","votes":2,"judges":3,"held_out_row":"b.jsonl:1#00"}`}, "u:q a:a||heldOut"},
		"a correction": {Spec{}, []string{"a.jsonl", string(WithOrigin([]byte(chat), "b.jsonl:1#00"))}, "u:q a:a||heldOut"},
	} {
		got := rowsRead(t, c.spec, c.files...)
		if refusal := strings.Contains(c.want, ".csv"); got != c.want && (!refusal || !strings.HasPrefix(got, c.want)) {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestARequestGoesThroughTheTemplatesOfTheTraining(t *testing.T) {
	one := Template{"system": "Rate.", "question": "Review: {{text}}\nStars?"}
	for _, c := range []struct {
		template   Template
		said, want string
	}{
		{one, "fine", "s:Rate. u:Review: fine\nStars?"},
		{one, "Review: fine\nStars?", "s:Rate. u:Review: fine\nStars?"},
		{one, `{"text": "fine"}`, "s:Rate. u:Review: fine\nStars?"},
		{one, `{"other": 1}`, "s:Rate. u:Review: {\"other\": 1}\nStars?"},
		{ratings, `{"product name": "mug", "text": "fine"}`, "s:Rate. u:mug: fine"},
		{ratings, "mug: fine", "s:Rate. u:mug: fine"},
		{Template{"system": "In {{to}}."}, "q", "u:q"},
		{nil, "q", "u:q"},
	} {
		msgs := []Message{{Role: "user", Content: c.said}}
		if got := spoken(c.template.Chat(msgs)); got != c.want || msgs[0].Content != c.said {
			t.Errorf("%q becomes %q, want %q", c.said, got, c.want)
		}
	}
	if got := spoken(one.Chat([]Message{{Role: "developer", Content: "Mine."}})); got != "d:Mine." {
		t.Errorf("a request's own system message: %q", got)
	}
}

func TestARowKeepsItsOriginUntilItIsCut(t *testing.T) {
	raw := []byte(`{"question": "q", "answer": "<a>"}`)
	marked := WithOrigin(raw, Origin(raw, "a#b.jsonl", 3))
	bare, hash := CutOrigin(marked)
	if !strings.Contains(string(marked), `"held_out_row":"a#b.jsonl:3#`) || len(hash) != 16 || hash != RowHash(raw) || RowHash(bare) != hash {
		t.Errorf("%s, then %s with %q", marked, bare, hash)
	}
	if same, hash := CutOrigin(raw); string(same) != string(raw) || hash != "" {
		t.Errorf("a row without an origin: %s, %q", same, hash)
	}
}

package data

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// brief writes an example in a line: turns by their first letters, and what is trained on in brackets.
func brief(e Example) string {
	text := e.Prompt + "[" + e.Completion + "]"
	if e.Schema != SchemaCompletion {
		text = ""
	}
	for _, m := range e.Messages {
		if m.Trained {
			text += fmt.Sprintf("%c:[%s] ", m.Role[0], m.Content)
		} else {
			text += fmt.Sprintf("%c:%s ", m.Role[0], m.Content)
		}
	}
	if text = strings.TrimSpace(text); e.Rejected != nil {
		text += " > " + brief(*e.Rejected)
	}
	if e.Undesirable {
		text += " bad"
	}
	return text
}

func TestRowsOfPreferencesAreReadAsPeopleWriteThem(t *testing.T) {
	const user, yes, no = `{"role":"user","content":"Q"}`, `{"role":"assistant","content":"Y"}`, `{"role":"assistant","content":"N"}`
	const chats = "u:Q a:[Y] > u:Q a:[N]"
	for _, c := range []struct {
		purpose   Purpose
		row, want string
		columns   Columns
	}{
		{Pairs, `{"prompt":"Q","chosen":" Y","rejected":" N"}`, "Q[ Y] > Q[ N]", nil},
		{Pairs, `{"chosen":"The sky is blue","rejected":"The sky is black"}`, "The sky is[ blue] > The sky is[ black]", nil},
		{Pairs, `{"prompt":[` + user + `],"chosen":[` + yes + `],"rejected":[` + no + `]}`, chats, nil},
		{Pairs, `{"chosen":[` + user + `,` + yes + `],"rejected":[` + user + `,` + no + `]}`, chats, nil},
		{Pairs, `{"prompt":"Q","chosen":[` + user + `,` + yes + `],"rejected":[` + user + `,` + no + `],"messages":[` + user + `,` + yes + `]}`, chats, nil},
		{Pairs, `{"prompt":"Q","chosen":[` + yes + `],"rejected":[` + no + `]}`, chats, nil},
		{Pairs, `{"input":{"messages":[` + user + `],"tools":[]},"preferred_output":[` + yes + `],"non_preferred_output":[` + no + `]}`, chats, nil},
		{Pairs, `{"conversations":[{"from":"human","value":"Q"}],"chosen":{"from":"gpt","value":"Y"},"rejected":{"from":"gpt","value":"N"}}`, chats, nil},
		{Pairs, `{"System":"S","question":"Q","Chosen":"Y","rejected":"N"}`, "s:S u:Q a:[Y] > s:S u:Q a:[N]", nil},
		{Pairs, `{"prompt":"Q","good":"Y","bad":"N"}`, chats, Columns{"question": "prompt", "chosen": "good", "rejected": "bad"}},
		{Pairs, `{"prompt":[` + user + `,` + no + `,` + user + `],"chosen":"Y","rejected":"N"}`, "u:Q a:N u:Q a:[Y] > u:Q a:N u:Q a:[N]", nil},
		{Pairs, `{"question":"Q","answer":"Y"}`, "needs a chosen and a rejected", nil},
		{Pairs, `{"chosen":"Y","rejected":"N"}`, "has no prompt", nil},
		{Pairs, `{"prompt":"Q","chosen":"Y","rejected":[` + no + `]}`, "write both alike", nil},
		{Pairs, `{"chosen":[` + user + `,` + yes + `],"rejected":[{"role":"user","content":"R"},` + no + `]}`, "the same prompt", nil},
		{Ratings, `{"prompt":"Q","completion":" Y","label":true}`, "Q[ Y]", nil},
		{Ratings, `{"messages":[` + user + `,` + no + `],"kto_tag":"False"}`, "u:Q a:[N] bad", nil},
		{Ratings, `{"question":"Q","answer":"N","label":3}`, "label is 3", nil},
		{Prompts, `{"prompt":[` + user + `],"solution":42}`, "u:Q a:[42]", nil},
		{Prompts, `{"messages":[` + user + `,` + yes + `]}`, "u:Q a:[Y]", nil},
		{Prompts, `{"problem":"Q"}`, "u:Q a:[]", nil},
		{Prompts, `{"text":"Q"}`, "needs a prompt", nil},
	} {
		spec := Spec{Purpose: c.purpose, Columns: c.columns}
		e, err := spec.Row([]byte(c.row))
		if err != nil && !strings.Contains(err.Error(), c.want) || err == nil && brief(e) != c.want {
			t.Errorf("%s\nis read as %q, %v; want %q", c.row, brief(e), err, c.want)
		}
		row, plain := spec.Standard([]byte(c.row)), Spec{Purpose: c.purpose}
		if again, failed := plain.Row(row); err == nil && (failed != nil || brief(again) != c.want) {
			t.Errorf("%s\nis written as %s, which is read as %q, %v", c.row, row, brief(again), failed)
		}
	}
}

func FuzzRowsWithAPurpose(f *testing.F) {
	f.Add(`{"prompt":[{"role":"user","content":"Q"}],"chosen":[{"role":"assistant","content":"Y"}],"rejected":{"role":"assistant","content":"N"},"label":0}`)
	f.Add(`{"chosen":"é a","rejected":"è b","completion":"c","prompt":"p","label":true}`)
	f.Fuzz(func(t *testing.T, row string) {
		for _, purpose := range []Purpose{Pairs, Ratings, Prompts} {
			spec := Spec{Purpose: purpose}
			if e, err := spec.Row([]byte(row)); err == nil {
				if docs, err := newEncoder(byteEncoder{}, "").unit(e, e, purpose); err == nil && len(docs) == 0 {
					t.Errorf("%s: no documents", purpose)
				}
			}
		}
	})
}

// unitsOf prepares a table, and returns the lengths of each pack's documents.
func unitsOf(t *testing.T, spec Spec, table string) (packs [][]int32, p *Prepared, tasks *Tasks) {
	t.Helper()
	fsys := memWith(t, map[string]string{"rows.csv": table})
	spec.Train, spec.CacheDir = []string{"rows.csv"}, "cache"
	p, err := Prepare(t.Context(), fsys, spec, byteEncoder{})
	must(t, err)
	for _, b := range readAll(t, fsys, p.Train) {
		var lengths []int32
		for i := 1; i < len(b.CuDocs); i++ {
			lengths = append(lengths, b.CuDocs[i]-b.CuDocs[i-1])
		}
		packs = append(packs, lengths)
	}
	if spec.Purpose == Prompts {
		tasks, err = OpenTasks(fsys, p.Train, int64(len(packs)))
		must(t, err)
		t.Cleanup(func() { closing(t, tasks) })
	}
	return packs, p, tasks
}

func TestAPairStaysInOnePackOrIsLeftOutByName(t *testing.T) {
	const table = "prompt,chosen,rejected\nQ,aa,b\nQ,same,same\nQ,aaa,bb\nQ,a,bbb\nQ,aaaaaaaaaaaaaaaaaa,b\nQQQQQQQQQQQQ,a,b\n"
	packs, p, _ := unitsOf(t, Spec{Purpose: Pairs, SequenceLength: 18, Packing: true, TooLong: Drop}, table)
	if got := fmt.Sprint(packs); got != "[[4 3 5 4 2] [3 5 10]]" || p.TrainManifest.Report.Dropped != 2 {
		t.Errorf("packs %s of %s", got, p.TrainManifest.Report)
	}
	packs, p, _ = unitsOf(t, Spec{Purpose: Pairs, SequenceLength: 18, Packing: true, TooLong: Truncate}, table)
	notices := strings.Join(p.TrainManifest.Report.Notices(), "\n")
	if got := fmt.Sprint(packs[2:]); got != "[[15 3]]" || !strings.Contains(notices, "1 of 6 examples are pairs whose answers are equal") || !strings.Contains(notices, "1 of 6 examples have a prompt that fills") {
		t.Errorf("packs %s, with the notices\n%s", got, notices)
	}
}

func TestARatingComesWithAnotherRowsAnswer(t *testing.T) {
	packs, _, _ := unitsOf(t, Spec{Purpose: Ratings, SequenceLength: 32, Packing: true, TooLong: Drop}, "prompt,completion,label\nQ,a,true\nQ,bb,false\nR,cccc,true\n")
	if want := []int32{3, 6, 1, 4, 6, 6, 4, 2}; len(packs) != 1 || !slices.Equal(packs[0], want) {
		t.Errorf("packs %v, want %v", packs, want)
	}
}

func TestPromptsAreKeptWithTheirColumns(t *testing.T) {
	_, p, tasks := unitsOf(t, Spec{Purpose: Prompts, SequenceLength: 24, AnswerTokens: 8, TooLong: Drop}, "question,answer,level\nfirst,1,easy\nfar too long a question,2,hard\n\"la\nst\",3,odd\n")
	task, err := tasks.At(1)
	must(t, err)
	chat, _, err := task.Question()
	if err != nil || tasks.Len() != 2 || p.TrainManifest.Report.Dropped != 1 || chat[0].Content != "la\nst" || task.Answer != "3" || string(task.Columns) != `{"answer":"3","level":"odd"}` {
		t.Errorf("%d prompts, the last %v, %v, with %s and %s", tasks.Len(), chat, err, task.Answer, task.Columns)
	}
}

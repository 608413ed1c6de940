package version

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

func write(t *testing.T, name, text string) []string {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return []string{name}
}

func add(t *testing.T, c Config) Record {
	t.Helper()
	c.FS, c.Set, c.Time = vfs.OS, "set", time.Unix(1e9, 0)
	r, err := Add(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// rowsOf reads a side of a version as a job does: by its folder.
func rowsOf(t *testing.T, r Record, held bool) string {
	t.Helper()
	dir := []string{filepath.Join("set", r.Name)}
	var rows []string
	spec := data.Spec{Train: dir, Validation: dir, Columns: r.Rows.Columns, Template: r.Rows.Template}
	err := data.Examples(t.Context(), vfs.OS, spec, held, func(e data.Example) bool {
		msgs, _, answer, _ := e.Question()
		rows = append(rows, msgs[len(msgs)-1].Content+"="+answer)
		return !slices.Contains(e.Unused, "heldOut")
	})
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(rows)
	return strings.Join(rows, " ")
}

var asked = data.Template{"question": "{{word}}?", "answer": "{{n}}"}

func first(t *testing.T) Record {
	t.Chdir(t.TempDir())
	return add(t, Config{By: "me", From: "the export", Spec: data.Spec{
		Template: asked, Train: write(t, "a.csv", "word,n\na,1\nb,2\nb,2\nc,3\n"), Validation: write(t, "held.csv", "word,n\nc,9\nx,7\ny,8\nz,9\n"),
	}})
}

func correction(original, now string) string {
	return string(data.WithOrigin([]byte(now), data.Origin([]byte(original), "held.csv", 2))) + "\n"
}

func TestAVersionHasTheRowsOfTheLastAndTheNewOnes(t *testing.T) {
	v1 := first(t)
	if want := (Changes{Train: 3, Validation: 3, Duplicates: 1, Leaked: 1}); v1.Changes != want {
		t.Errorf("%+v", v1.Changes)
	}
	for _, c := range []struct {
		name        string
		config      Config
		changes     Changes
		train, held string
	}{
		{"the export again, with new rows and answers", Config{Spec: data.Spec{Train: write(t, "b.csv", "word,n\nA,1\nb,5\nd,4\nx,7\nz,0\n")}},
			Changes{Train: 2, Validation: 1, Replaced: 2, Duplicates: 2}, "a?=1 b?=5 c?=3 d?=4", "x?=7 y?=8 z?=0"},
		{"corrections, one with another question", Config{Spec: data.Spec{Train: write(t, "c.jsonl",
			correction(`{"word":"x","n":"7"}`, `{"word":"x","n":"6"}`)+correction(`{"n": "8", "word": "y"}`, `{"word":"why","n":"8"}`))}},
			Changes{Train: 2, Moved: 2}, "a?=1 b?=5 c?=3 d?=4 why?=8 x?=6", "z?=0"},
		{"other columns", Config{Spec: data.Spec{Columns: data.Columns{"question": "Frage", "answer": "n"}, Train: write(t, "d.csv", "Frage,n\ne?,5\n")}},
			Changes{Train: 1}, "a?=1 b?=5 c?=3 d?=4 e?=5 why?=8 x?=6", "z?=0"},
		{"in place of all", Config{Replace: true, Spec: data.Spec{Train: write(t, "e.csv", "word,n\na,1\nb,6\n")}},
			Changes{Train: 1, Replaced: 1, Removed: 5, Duplicates: 1}, "a?=1 b?=6", "z?=0"},
	} {
		r := add(t, c.config)
		if train, held := rowsOf(t, r, false), rowsOf(t, r, true); r.Changes != c.changes || train != c.train || held != c.held {
			t.Errorf("%s: %+v\n%s\n%s", c.name, r.Changes, train, held)
		}
	}
	log, err := Log(vfs.OS, "set")
	if err != nil || len(log) != 5 || log[0].By != "me" || log[0].From != "the export" || log[1].Sources[0].Name != "b.csv" || log[1].Sources[0].Rows != 5 {
		t.Fatalf("%+v, %v", log, err)
	}
	if got := rowsOf(t, log[0], false); got != "a?=1 b?=2 c?=3" {
		t.Errorf("the first version has become %s", got)
	}
	d, err := Diff(t.Context(), vfs.OS, [2]data.Spec{log[0].Spec("set/v1"), log[4].Spec("set/v5")}, false)
	if want := (Difference{Rows: [2]int{3, 2}, Removed: 1, Changed: 1}); err != nil || d != want {
		t.Errorf("%+v, %v", d, err)
	}
	if _, err := data.Training(vfs.OS, []string{"set"}); err == nil || !strings.Contains(err.Error(), "name one, such as set/v5") {
		t.Errorf("all versions at once: %v", err)
	}
}

func TestAShareOfTheQuestionsIsHeldOutWithAllTheirAnswers(t *testing.T) {
	t.Chdir(t.TempDir())
	text := "question,answer\n"
	for i := range 800 {
		text += fmt.Sprintf("q%d,%d\n", i/2, i)
	}
	r := add(t, Config{HoldOut: 0.25, Spec: data.Spec{Train: write(t, "a.csv", text)}})
	if held := Rows(r.Validation); held < 140 || held > 260 || held+Rows(r.Train) != 800 {
		t.Errorf("%d rows are held out", held)
	}
	train := " " + rowsOf(t, r, false)
	for row := range strings.FieldsSeq(rowsOf(t, r, true)) {
		if question, _, _ := strings.Cut(row, "="); strings.Contains(train, " "+question+"=") {
			t.Fatalf("%s is on both sides", question)
		}
	}
}

func TestAQuestionThatRowsShareReplacesNone(t *testing.T) {
	t.Chdir(t.TempDir())
	add(t, Config{Spec: data.Spec{Train: write(t, "a.csv", "question,answer\npoem,a\npoem,b\n"), Validation: write(t, "held.csv", "question,answer\npoem,c\n")}})
	r := add(t, Config{Spec: data.Spec{Train: write(t, "b.csv", "question,answer\npoem,c\npoem,d\n")}})
	if train, held := rowsOf(t, r, false), rowsOf(t, r, true); train != "poem=a poem=b poem=d" || held != "poem=c" {
		t.Errorf("%s | %s", train, held)
	}
}

func TestRowsThatAreAlmostHeldOutAreCounted(t *testing.T) {
	t.Chdir(t.TempDir())
	const long = "The parcel arrived two weeks late with a torn lid, and nobody at the shop has answered any of my letters about it since"
	r := add(t, Config{Spec: data.Spec{Train: write(t, "a.jsonl", `{"question":"`+long+`","answer":"1"}`), Validation: write(t, "b.jsonl", `{"question":"`+long+` May","answer":"1"}`)}})
	if r.Changes.Similar != 1 {
		t.Errorf("%+v", r.Changes)
	}
}

func TestARefusedAdditionLeavesNothing(t *testing.T) {
	first(t)
	try := func(set, file, text, want string) {
		t.Helper()
		_, err := Add(t.Context(), Config{FS: vfs.OS, Set: set, Spec: data.Spec{Train: write(t, file, text)}})
		if names, _ := vfs.OS.ReadDir("set"); err == nil || !strings.Contains(err.Error(), want) || len(names) != 1 {
			t.Errorf("%v, want %q; left %q", err, want, names)
		}
	}
	try("set", "b.csv", "word,n\na,1\n", "has all of these rows")
	try("set", "b.csv", "word,n\nd,4\ne,\n", "b.csv:3: n is empty")
	try("set", "b.jsonl", `{"text":"a"}`, "a job trains on one kind")
	try("set/v1", "b.csv", "word,n\nd,4\n", "is a version")
	try("a.csv", "b.csv", "word,n\nd,4\n", "is a file")
	try(".", "b.csv", "word,n\nd,4\n", "has other files")
	write(t, "set/v1/train-more.jsonl", `{"word":"a","n":"2"}`)
	try("set", "b.csv", "word,n\nd,4\n", "train-more.jsonl was put there later")
	write(t, "set/v1/train-v1-1.jsonl", `{"word":"a","n":"2"}`)
	try("set", "b.csv", "word,n\nd,4\n", "train-v1-1.jsonl was changed")
	write(t, "set/v1/"+data.VersionFile, `{"format":"skein data version","version":2}`)
	try("set", "b.csv", "word,n\nd,4\n", "newer release")
}

func TestAVersionAppearsWholeOrNotAtAll(t *testing.T) {
	for nth := 1; ; nth++ {
		mem := vfs.NewMem()
		if err := vfs.WriteFile(mem, "a.csv", []byte("question,answer\na,1\nb,2\n")); err != nil {
			t.Fatal(err)
		}
		c := Config{FS: vfs.NewFault(mem, vfs.CrashAt(nth)), Set: "set", Spec: data.Spec{Train: []string{"a.csv"}}}
		if _, err := Add(t.Context(), c); err == nil {
			if nth < 5 {
				t.Errorf("only %d changes", nth)
			}
			return
		}
		c.FS = mem
		if _, err := Add(t.Context(), c); err != nil && !errors.Is(err, ErrNothingNew) {
			t.Fatalf("after a crash at change %d: %v", nth, err)
		}
		if log, err := Log(mem, "set"); err != nil || len(log) != 1 || log[0].Verify(mem, "set/v1") != nil || Rows(log[0].Train) != 2 {
			t.Fatalf("after a crash at change %d: %+v, %v", nth, log, err)
		}
	}
}

func TestATemplateAndAColumnForTheSamePartAreCompared(t *testing.T) {
	t.Chdir(t.TempDir())
	rows := write(t, "a.csv", "Frage,Antwort\na?,1\nb?,2\n")
	specs := [2]data.Spec{
		{Train: rows, Template: data.Template{"question": "Q: {{Frage}}", "answer": "{{Antwort}}"}},
		{Train: rows, Columns: data.Columns{"question": "Frage", "answer": "Antwort"}},
	}
	if d, err := Diff(t.Context(), vfs.OS, specs, false); err != nil || d != (Difference{Rows: [2]int{2, 2}}) {
		t.Errorf("%+v, %v", d, err)
	}
}

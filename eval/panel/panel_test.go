package panel

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/internal/vfs"
)

// study has pairs in which the second model is right, and at its end one with equal answers.
func study(t *testing.T, pairs int) *vfs.Mem {
	t.Helper()
	s := Study{Models: [2]string{"old-model", "new-model"}, Seed: "seed"}
	for i := range pairs {
		good := fmt.Sprintf("good <b>%d</b>", i)
		s.Pairs = append(s.Pairs, Pair{Origin: fmt.Sprintf("a.jsonl:%d#00", i+1), Prompt: fmt.Appendf(nil, `[{"role":"user","content":"q%d"}]`, i),
			Answers: [2]string{"poor", good}, Want: [2]string{good, good}})
	}
	s.Pairs = append(s.Pairs, Pair{Prompt: []byte(`"q"`), Answers: [2]string{"x", "x"}, Want: [2]string{"x", "x"}})
	mem := vfs.NewMem()
	if err := WriteStudy(mem, "study", s); err != nil {
		t.Fatal(err)
	}
	return mem
}

func open(t *testing.T, fsys vfs.FS) *Panel {
	t.Helper()
	p, err := Open(Config{FS: fsys, Dir: "study", Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// prefer is the choice of the answer that begins with a word.
func prefer(word string) func(Ballot) Choice {
	return func(b Ballot) Choice {
		if strings.HasPrefix(b.Answers[0], word) {
			return first
		}
		return second
	}
}

// judgeAll has a judge go through all pairs, and returns them as they were shown.
func judgeAll(t *testing.T, p *Panel, name string, choose func(Ballot) Choice) (shown []Ballot) {
	t.Helper()
	for {
		b, err := p.Ballot(name, -1)
		if err != nil {
			t.Fatal(err)
		}
		if b.At == b.Of {
			return shown
		}
		if err := p.Vote(name, b.At, choose(b), ""); err != nil {
			t.Fatal(err)
		}
		if again, _ := p.Ballot(strings.ToUpper(name)+" ", b.At); again.Choice != choose(b) || again.Answers != b.Answers {
			t.Fatalf("%+v has become %+v", b, again)
		}
		shown = append(shown, b)
	}
}

func preferences(t *testing.T, p *Panel) string {
	t.Helper()
	if err := p.SavePreferences(); err != nil {
		t.Fatal(err)
	}
	text, err := vfs.ReadFile(p.cfg.FS, "study/"+PreferencesName, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestEachJudgeHasARandomOrderAndVerdictsReachTheRightModel(t *testing.T) {
	p := open(t, study(t, 60))
	one, other := judgeAll(t, p, "one", prefer("good")), judgeAll(t, p, "other", prefer("good"))
	poorFirst, samePlace := 0, 0
	for i, b := range one {
		if b.Answers[0] == "poor" {
			poorFirst++
		}
		if string(b.Prompt) == string(other[i].Prompt) {
			samePlace++
		}
	}
	if len(one) != 60 || poorFirst < 18 || poorFirst > 42 || samePlace > 6 {
		t.Errorf("%d pairs, %d with the first model first, %d at the same place for both", len(one), poorFirst, samePlace)
	}
	r := p.Results()
	people, metric := r.Scores[0], r.Scores[3]
	if people.Questions != 60 || people.Of != [2]float64{0, 100} || people.Verdict != compare.Better || r.Agreement.Share != 100 || r.Same != 1 || len(r.Notes) > 0 {
		t.Errorf("%+v", r)
	}
	if metric.By != "match" || metric.Questions != 61 || metric.Verdict != compare.Better {
		t.Errorf("%+v", metric)
	}
	const want = `{"prompt":[{"role":"user","content":"q0"}],"chosen":[{"role":"assistant","content":"good <b>0</b>"}],"rejected":[{"role":"assistant","content":"poor"}],` +
		`"chosen_model":"new-model","votes":2,"judges":2,"held_out_row":"a.jsonl:1#00"}` + "\n"
	if got := preferences(t, p); !strings.HasPrefix(got, want) || strings.Count(got, "\n") != 60 || r.Preferences != 60 {
		t.Errorf("%.400s", got)
	}
}

func TestJudgesWhoDisagreeDecideNothing(t *testing.T) {
	p := open(t, study(t, 40))
	judgeAll(t, p, "one", prefer("good"))
	judgeAll(t, p, "other", prefer("poor"))
	r := p.Results()
	if s := r.Scores[0]; s.Verdict != compare.Unclear || s.Tied != 40 || *r.Agreement.Alpha > -0.9 || len(r.Remarks) != 40 || !strings.Contains(r.Notes[0], "disagree") || preferences(t, p) != "" {
		t.Errorf("%+v %+v %q", s, r.Agreement, r.Notes)
	}
	judgeAll(t, p, "hasty", func(Ballot) Choice { return first })
	if notes := p.Results().Notes; !slices.Contains(notes, "hasty chose answer 1 40 times and answer 2 0 times, although their order is random") {
		t.Errorf("%q", notes)
	}
}

func TestThreePairsShowNothing(t *testing.T) {
	p := open(t, study(t, 3))
	for _, name := range []string{"a", "b", "c", "d"} { // twelve verdicts, and still three pairs
		judgeAll(t, p, name, prefer("good"))
	}
	r := p.Results()
	if s := r.Scores[0]; s.Verdict != compare.Unclear || s.Within.Low > 0 || !strings.Contains(r.Notes[0], "only 3 pairs") {
		t.Errorf("%+v %q", s, r.Notes)
	}
}

func TestTiesAndCommentsAreKeptAndAVerdictCanBeChanged(t *testing.T) {
	mem := study(t, 2)
	p := open(t, mem)
	for _, v := range []struct {
		at      int
		choice  Choice
		comment string
	}{{0, first, "a long comment that is replaced"}, {0, Tie, "two\nlines"}, {1, BothBad, ""}} {
		if err := p.Vote("one", v.at, v.choice, v.comment); err != nil {
			t.Fatal(err)
		}
	}
	for want, err := range map[string]error{
		"give a name": p.Vote(" ", 0, Tie, ""), "no pair 3": p.Vote("one", 2, Tie, ""), "is no verdict": p.Vote("one", 0, A, ""),
		"2000 are the most": p.Vote("one", 0, Tie, strings.Repeat("é", commentMax+1)),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	r := open(t, mem).Results()
	if r.Scores[0].Tied != 2 || len(r.Remarks) != 1 || r.Remarks[0].Verdicts[0].Comment != "two\nlines" || !slices.Contains(r.Notes, "both answers are bad in 1 of 2 verdicts") {
		t.Errorf("%+v", r)
	}
}

func TestNoVerdictThatWasConfirmedIsLost(t *testing.T) {
	for nth := 1; nth <= 8; nth++ {
		for _, rule := range []vfs.Rule{vfs.CrashAt(nth), vfs.TearWrite(nth, 70)} {
			mem := study(t, 8)
			p, confirmed := open(t, vfs.NewFault(mem, rule)), 0
			for confirmed < 8 && p.Vote("one", confirmed, Tie, strings.Repeat("x", 50)) == nil {
				confirmed++
			}
			mem.Crash()
			p = open(t, mem)
			if b, _ := p.Ballot("one", -1); b.At < confirmed || confirmed == 8 {
				t.Fatalf("%+v: %d verdicts were confirmed, %d are there", rule, confirmed, b.At)
			}
			judgeAll(t, p, "one", prefer("good"))
			if got := open(t, mem).Results().Scores[0].Questions; got != 8 {
				t.Fatalf("%+v: %d verdicts in the end", rule, got)
			}
		}
	}
}

func TestAJudgingModelStandsBesidePeople(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked, _ := io.ReadAll(r.Body)
		verdict := map[bool]string{true: "A", false: "B"}[strings.Contains(string(asked), `Answer A\ngood`)]
		fmt.Fprintf(w, `{"choices":[{"message":{"content":"Verdict: %s"}}]}`, verdict)
	}))
	defer server.Close()
	mem := study(t, 8)
	p := open(t, mem)
	j := &judge.Judge{Client: judge.Client{URL: server.URL, Model: "wise"}, Known: func(string) (string, bool) { return "", false }, Keep: func(_, _ string) error { return nil }}
	if missing, err := p.AskModel(t.Context(), j); err != nil || len(missing) > 0 {
		t.Fatal(missing, err)
	}
	if preferences(t, p) != "" {
		t.Error("a model's verdicts are taken for those of people")
	}
	judgeAll(t, p, "wise", prefer("poor"))
	p = open(t, mem)
	if left, _ := p.ModelPairs("wise"); len(left) > 0 {
		t.Errorf("%d pairs would be asked again", len(left))
	}
	if s := p.Results().Scores; s[0].Verdict != compare.Worse || s[1].Kind != "model" || s[1].Verdict != compare.Better || *s[1].Agrees != 0 {
		t.Errorf("%+v", s)
	}
}

func TestThePageNeedsAKeyAndJudgesLearnNoModel(t *testing.T) {
	page := Keys{Judge: "judges", Owner: "mine"}.Locked("/api/results", open(t, study(t, 3)).Handler())
	ask := func(method, target, body string, cookies ...*http.Cookie) *httptest.ResponseRecorder {
		r, w := httptest.NewRequest(method, target, strings.NewReader(body)), httptest.NewRecorder()
		for _, c := range cookies {
			r.AddCookie(c)
		}
		page.ServeHTTP(w, r)
		return w
	}
	opened := ask("GET", "/api/ballot?judge=one&key=judges", "")
	cookies := opened.Result().Cookies()
	voted := ask("POST", "/api/ballot", `{"judge":"one","at":0,"choice":"second"}`, cookies...)
	var b Ballot
	if err := json.Unmarshal(voted.Body.Bytes(), &b); err != nil || b.At != 1 || b.Done != 1 {
		t.Errorf("%v: %s", err, voted.Body)
	}
	for _, w := range []*httptest.ResponseRecorder{opened, voted, ask("GET", "/api/ballot?judge=one&at=0", "", cookies...)} {
		if text := w.Body.String(); w.Code != http.StatusOK || strings.Contains(text, "-model") || strings.Contains(text, "seed") || strings.Contains(text, `"choice":"b"`) || strings.Contains(text, `"choice":"a"`) {
			t.Errorf("%d %s", w.Code, text)
		}
	}
	for name, w := range map[string]*httptest.ResponseRecorder{
		"no key": ask("GET", "/", ""), "an empty key": ask("GET", "/api/ballot?judge=one&key=", ""), "another key": ask("GET", "/?key=judge", ""),
		"a verdict": ask("POST", "/api/ballot", `{"judge":"one","choice":"tie"}`), "a judge at the results": ask("GET", "/api/results", "", cookies...),
		"a judge at their page": ask("GET", ResultsPath+"?key=judges", ""),
	} {
		if w.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
	if w := ask("GET", ResultsPath+"?key=mine", ""); !strings.Contains(w.Body.String(), "new-model") {
		t.Errorf("the owner: %d %s", w.Code, w.Body)
	}
}

func FuzzALogIsReadToItsLastWholeLine(f *testing.F) {
	f.Add(`{"pair":0,"judge":"a","choice":"tie"}` + "\n" + `{"pair":1,"ju`)
	f.Add(`{"pair":7,"judge":"a","choice":"a"}` + "\n")
	f.Fuzz(func(t *testing.T, text string) {
		p := &Panel{Study: Study{Pairs: make([]Pair, 2)}}
		end, err := readVerdicts(strings.NewReader(text), 2, p.note)
		if p.Results(); err == nil && int(end) != strings.LastIndexByte(text, '\n')+1 {
			t.Errorf("%q ends at %d", text, end)
		}
	})
}

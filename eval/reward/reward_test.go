package reward

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-ml/skein/internal/vfs"
)

func TestRulesScoreAnswers(t *testing.T) {
	for _, c := range []struct {
		rule, answer, right string
		want                float64
	}{
		{"exact", " Paris\n", "Paris", 1}, {"exact", "paris", "Paris", 0}, {"contains", "It is paris.", "Paris", 1},
		{"number", "3 + 4 makes 1,200.0.", "#### 1200", 1}, {"number", "x = -5", "-5", 1}, {"number", "7-5", "5", 1}, {"number", "1,2,3", "3", 1}, {"number", "none", "none", 0},
		{"0.5*regex=^\\d{1,2}$", "42", "", 0.5}, {"-2 * words=3..", "a b c", "", -2}, {"brevity=4", "a", "", 0.75}, {"json", "{}", "", 1},
		{`schema={"type":"integer"}`, "1.5", "", 0}, {`schema={"type":"integer"}`, "15", "", 1}, {"f1", "red apple", "apple pie", 0.5},
	} {
		r, err := ParseRule(c.rule)
		if err != nil {
			t.Errorf("%s: %v", c.rule, err)
		} else if got := r.Score(c.answer, c.right); got != c.want {
			t.Errorf("%s of %q is %g, want %g", c.rule, c.answer, got, c.want)
		}
	}
	for _, bad := range []string{"", "exactly", "regex=(", "brevity", "1e9*exact", "schema={", "classes", "acc"} {
		if _, err := ParseRule(bad); err == nil || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzParseRule(f *testing.F) {
	for _, seed := range []string{"number", "0.2*words=..20", "regex=a+", "brevity=9", `schema={"type":"string"}`} {
		f.Add(seed, "-1,234.5 x")
	}
	f.Fuzz(func(t *testing.T, text, answer string) {
		if r, err := ParseRule(text); err == nil {
			if x := r.Score(answer, answer); !(math.Abs(x) <= 1.000001e6) {
				t.Errorf("%q of %q is %g", text, answer, x)
			}
		}
	})
}

// served is a scorer whose program is a handler, with the notes that it makes.
func served(t *testing.T, fsys vfs.FS, handler http.HandlerFunc) (*Scorer, *[]string) {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	var notes []string
	remote := &Remote{Journal: Journal{fsys, "rewards"}, Timeout: time.Minute, Key: func(string) string { return "secret" },
		Note: func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }}
	return &Scorer{Remote: remote, URL: server.URL}, &notes
}

func groups(prompts ...string) (list []Group) {
	for _, p := range prompts {
		list = append(list, Group{Prompt: json.RawMessage(`"` + p + `"`), Question: p, Completions: []string{"a", "b"}, Answer: "a"})
	}
	return list
}

func TestNothingIsAskedTwiceAndAllWorkersGetTheFirstAnswer(t *testing.T) {
	var asked atomic.Int64
	fsys := vfs.NewMem()
	fickle := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer secret" {
			fmt.Fprintf(w, `{"rewards": [%d, NaN]}`, asked.Add(1))
		}
	}
	got := make([]string, 3)
	var all sync.WaitGroup
	for i := range got {
		s, _ := served(t, fsys, fickle)
		all.Go(func() { got[i] = fmt.Sprint(s.Score(t.Context(), groups("p", "q", "p"))) })
	}
	all.Wait()
	before := asked.Load()
	later, _ := served(t, fsys, fickle)
	if again := fmt.Sprint(later.Score(t.Context(), groups("p", "q", "p"))); again != got[0] || got[1] != got[0] || got[2] != got[0] || asked.Load() != before || !strings.HasSuffix(again, "NaN]] <nil>") {
		t.Errorf("workers got %q, a later run %q with %d more requests", got, again, asked.Load()-before)
	}
}

func TestARequestThatFailsCostsItsAnswersAndAServerThatIsDownStopsTheJob(t *testing.T) {
	s, notes := served(t, vfs.NewMem(), func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); {
		case strings.Contains(string(body), "hang"):
			<-r.Context().Done()
		case strings.Contains(string(body), "fail"):
			http.Error(w, "broken", http.StatusInternalServerError)
		case strings.Contains(string(body), "short"):
			fmt.Fprint(w, "[1]")
		default:
			fmt.Fprint(w, "[1, 0.5]")
		}
	})
	if got := fmt.Sprint(s.Score(t.Context(), groups("good"))); got != "[[1 0.5]] <nil>" {
		t.Fatal(got)
	}
	if _, err := s.Score(t.Context(), groups("short")); !errors.Is(err, ErrServer) || !strings.Contains(err.Error(), "each of the 2 completions") {
		t.Errorf("too few rewards: %v", err)
	}
	s.Timeout = 200 * time.Millisecond
	for _, prompt := range []string{"hang", "fail"} {
		if got := fmt.Sprint(s.Score(t.Context(), groups("good", prompt))); got != "[[1 0.5] [NaN NaN]] <nil>" {
			t.Errorf("%s: %s", prompt, got)
		}
	}
	if len(*notes) != 2 || !strings.Contains((*notes)[0], "no answer in 200ms") {
		t.Errorf("notes %q", *notes)
	}
	if _, err := s.Score(t.Context(), groups("fail again")); !errors.Is(err, ErrServer) {
		t.Errorf("the third round without an answer: %v", err)
	}
	closed := httptest.NewServer(nil)
	closed.Close()
	address := s.URL
	s.URL = closed.URL
	if _, err := s.Score(t.Context(), groups("new")); !errors.Is(err, ErrServer) {
		t.Errorf("no server: %v", err)
	}
	s.URL, s.Timeout = address, time.Minute
	if got := fmt.Sprint(s.Score(t.Context(), groups("new"))); got != "[[1 0.5]] <nil>" {
		t.Errorf("when it is back: %s", got)
	}
}

func TestAJudgesScoreIsAddedToTheRules(t *testing.T) {
	s, notes := served(t, vfs.NewMem(), func(w http.ResponseWriter, r *http.Request) {
		reply := "Fine. **Score:** 7"
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), `grade\n\nb`) || !strings.Contains(string(body), "politeness") {
			reply = "I would rather not."
		}
		fmt.Fprintf(w, `{"choices": [{"message": {"content": %q}}]}`, reply)
	})
	exact, _ := ParseRule("exact")
	s.Judge, s.JudgeModel, s.Criteria, s.URL, s.Rules = s.URL, "large", "politeness", "", []Rule{exact}
	if got := fmt.Sprint(s.Score(t.Context(), groups("p"))); got != "[[1.7 NaN]] <nil>" || len(*notes) != 1 {
		t.Errorf("%s, with the notes %q", got, *notes)
	}
}

func TestATeacherWithAnotherTokenizerIsRefused(t *testing.T) {
	s, _ := served(t, vfs.NewMem(), func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"choices": [{"logprobs": {"tokens": ["Q", " the", "re", "<|end|>", "x"], "token_logprobs": [null, -1, -2, -3, -4]}}]}`)
	})
	teacher := Teacher{Remote: s.Remote, URL: s.URL, Model: "large"}
	if got := fmt.Sprint(teacher.LogProbs(t.Context(), []Text{{[]int32{1, 2, 3, 4}, 1, "there"}})); got != "[[-1 -2 -3]] <nil>" {
		t.Error(got)
	}
	if _, err := teacher.LogProbs(t.Context(), []Text{{[]int32{1, 2, 3, 5}, 1, "yonder"}}); err == nil || !strings.Contains(err.Error(), "another tokenizer") {
		t.Error(err)
	}
}

package registry

import (
	"slices"
	"strings"
	"testing"
)

// right is an evaluation in which the first n of 100 answers are right.
func right(questions string, n int) Evaluation {
	return NewEvaluation("exact", "d", questions, append(slices.Repeat([]float64{100}, n), make([]float64, 100-n)...))
}

func TestTheGateRefusesWhatIsWorseOrNotComparable(t *testing.T) {
	graded := func(less float64) []Evaluation {
		scores := make([]float64, 30)
		for i := range scores {
			scores[i] = 10 + 3*float64(i) - less
		}
		return []Evaluation{NewEvaluation("chrf", "d", "q", scores)}
	}
	type list = []Evaluation
	for _, c := range []struct {
		current, candidate list
		pass               bool
		says               string
	}{
		{list{right("q", 60)}, list{right("q", 80)}, true, "better than m@1 by exact on d: 80.0 against 60.0"},
		{list{right("q", 60)}, list{right("q", 55)}, true, "not significantly different"}, // 2 × 2^-5 > 0.05
		{list{right("q", 60)}, list{right("q", 54)}, false, "worse than m@1"},             // 2 × 2^-6 < 0.05
		{graded(0), graded(1), false, "-1.0 to -1.0"},
		{list{right("q", 60), right("r", 60)}, list{right("q", 99), right("r", 40)}, false, "worse"},
		{list{right("q", 60), right("r", 60)}, list{right("q", 60)}, true, "not evaluated by exact"},
		{list{right("q", 60)}, list{right("r", 99)}, false, "not comparable"},
		{list{right("q", 60)}, nil, false, "not comparable"},
		{nil, nil, true, "not compared"},
	} {
		m := &Model{Name: "m", InUse: 1, Versions: []Version{{Number: 1, Evaluations: c.current}, {Number: 2, Evaluations: c.candidate}}}
		if m.Summary(0); len(c.current) > 0 && c.current[0].Validate() != nil {
			t.Errorf("the evaluation is not valid, or a summary has changed it: %+v", c.current[0])
		}
		if v := Gate(m, 2); v.Pass != c.pass || !strings.Contains(v.Text, c.says) {
			t.Errorf("%v against %v: %+v, want %t and %q", c.candidate, c.current, v, c.pass, c.says)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"support@7", "support", "a@0", "a@-1", "a@4294967297", "<b>@1", "..", "a@1@2", "a\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, title string) {
		name, number, err := Parse(title)
		if err == nil && (strings.ContainsAny(name, "<>@/'\n ") || name[0] == '.' || int(int32(number)) != number || (number > 0) != strings.Contains(title, "@")) {
			t.Errorf("%q is read as %q and %d", title, name, number)
		}
	})
}

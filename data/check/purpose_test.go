package check

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/data"
)

func TestRowsForALossAreNoFaultyExamples(t *testing.T) {
	long := `"question":"` + strings.Join(strings.Fields(vocabulary), " ") + `"`
	for _, c := range []struct {
		purpose data.Purpose
		rows    []string
		found   string
	}{
		{data.Prompts, []string{`"question":"a"`, `"question":"b"`, `"question":"a"`}, "duplicates[2]"},
		{data.Prompts, []string{`"question":"a","answer":"1"`, `"question":"a","answer":"2"`}, "contradictions[1]"},
		{data.Pairs, []string{long + `,"chosen":"x","rejected":"y"`, long + `,"chosen":"x","rejected":"z"`, long + `,"chosen":"y","rejected":"z"`, long + `,"chosen":"x","rejected":"y"`}, "duplicates[3]"},
		{data.Ratings, []string{`"question":"a","answer":"x","label":true`, `"question":"a","answer":"I cannot say.","label":false`, `"question":"b","answer":"","label":false`, `"question":"c","answer":"","label":true`}, "empty[3]"},
	} {
		w, s, spec := &writer{}, NewSet(), data.Spec{Purpose: c.purpose}
		for _, row := range c.rows {
			e, err := spec.Row([]byte("{" + row + "}"))
			if err != nil {
				t.Fatal(err)
			}
			w.rows = append(w.rows, e)
		}
		w.read(t, s, false)
		var found []string
		for _, f := range s.Examine().Findings {
			if slices.Contains(Droppable, f.Kind) {
				found = append(found, fmt.Sprint(f.Kind, f.drop))
			}
		}
		if got := strings.Join(found, " "); got != c.found {
			t.Errorf("%s: found is %q, want %q", c.purpose, got, c.found)
		}
	}
}

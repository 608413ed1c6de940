package client

import (
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/curve"
)

func TestAVerdictNamesWhatTheCurvesShow(t *testing.T) {
	series := func(name string, every int64, values ...float32) Series {
		s := Series{Name: name, Means: values}
		for i := range values {
			s.Steps = append(s.Steps, int64(i)*every)
		}
		return s
	}
	falls := series(curve.Loss, 1, 7, 6, 5, 4, 3, 3, 2, 2, 1.5, 1.4, 1.2, 1.1, 1, .9, .8, .7, .6)
	for _, c := range []struct {
		series     []Series
		tone, text string
	}{
		{nil, toneOpen, "Too early"},
		{[]Series{series(curve.Loss, 1, 7, 6)}, toneOpen, "Too early"},
		{[]Series{falls}, toneGood, "learns its data: training loss 6.000 → 0.700"},
		{[]Series{series(curve.Loss, 1, 5, 5, 5, 5, 5, 5, 5)}, toneFlat, "hardly"},
		{[]Series{series(curve.Loss, 1, 5, 5, 5, 6, 7, 8, 9)}, toneBad, "lower learning rate"},
		{[]Series{falls, series(curve.HeldOut, 8, 7, 3, 2)}, toneGood, "held-out loss 7.000 → 2.000"},
		{[]Series{falls, series(curve.HeldOut, 8, 7, 7)}, toneFlat, "hardly"},
		{[]Series{falls, series(curve.HeldOut, 8, 7, 9)}, toneBad, "worse"},
		{[]Series{falls, series(curve.HeldOut, 5, 7, 3, 3.2, 4)}, toneBad, "over-fits since step 5"},
		{[]Series{series(curve.HeldOut, 5, 7, 3, 4)}, toneFlat, "until step 5"},
		{[]Series{series(curve.Loss, 1, 10.7, 40.9, 51.6, 72.2, 9, 4, 3.8), series(curve.HeldOut, 6, 11.8, 4)}, toneBad, "diverged: its loss rose from 10.7 to 72.2 by step 3"},
		{[]Series{falls, series(curve.HeldOut, 8, 7, 2), series(curve.ExactMatch, 8, .5, .1)}, toneBad, "worse: 2 of 20 are right, and 10 were before"},
		{[]Series{falls, series(curve.HeldOut, 8, 7, 2), series(curve.ExactMatch, 8, .1, .05)}, toneGood, "held-out loss 7.000 → 2.000"},
	} {
		if v := (&Job{Spec: []byte(`{"eval": {"exactMatch": 20}}`)}).Verdict(History{Series: c.series}); v.Tone != c.tone || !strings.Contains(v.Text, c.text) {
			t.Errorf("%+v, want %s: … %s …", v, c.tone, c.text)
		}
	}
	for want, went := range map[string]Series{
		"It hardly learns: held-out reward 0.800 → 0.800.":   series(curve.HeldOut, 8, -.8, -.8),
		"It hardly learns: held-out reward 0.000 → 0.000.":   series(curve.HeldOut, 8, 0, 0),
		"It learns: held-out reward 0.200 → 0.900.":          series(curve.HeldOut, 8, -.2, -.9),
		"It gets worse: held-out reward 0.900 → 0.200.":      series(curve.HeldOut, 8, -.9, -.2),
		"It learns its data: training reward 3.000 → 7.000.": series(curve.Loss, 1, -5, -2, -2, -2, -7, -7, -7),
	} {
		if v := (&Job{Spec: []byte(`{"train": {"loss": {"kind": "grpo"}}}`)}).Verdict(History{Series: []Series{went}}); !strings.HasPrefix(v.Text, want) {
			t.Errorf("%+v, want %s", v, want)
		}
	}
	told := Job{Progress: &Progress{Overfitting: "over-fitting since step 9"}}
	if v := told.Verdict(History{}); v.Tone != toneBad || !strings.Contains(v.Text, "since step 9") {
		t.Errorf("%+v", v)
	}
}

package compare

import (
	"math"
	"math/rand/v2"
	"testing"
)

func TestTheIntervalOfWinsHoldsTheTruthEvenOfThreeQuestions(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, of := range []int{3, 20, 200} {
		for _, p := range [][2]float64{{0.5, 0.5}, {0.7, 0.1}, {0.1, 0.05}, {0.3, 0.3}} {
			const trials = 2000
			held, decided := 0, 0
			for range trials {
				won, lost := 0, 0
				for range of {
					if x := rng.Float64(); x < p[0] {
						won++
					} else if x < p[0]+p[1] {
						lost++
					}
				}
				d, truth := Wins(won, lost, of), 100*(p[0]-p[1])
				if d.Within.Low <= truth && truth <= d.Within.High {
					held++
				}
				if d.Verdict != Unclear {
					decided++
				}
			}
			if held < trials*93/100 || of == 200 && held > trials*98/100 || p[0] == p[1] && decided > trials*6/100 {
				t.Errorf("%d questions, %v: the interval holds %d times of %d, and %d are decided", of, p, held, trials, decided)
			}
		}
	}
	if few, many := Wins(3, 0, 3), Wins(9, 1, 12); few.Verdict != Unclear || math.Abs(few.Chance-0.25) > 1e-12 || many.Verdict != Better {
		t.Errorf("%+v, %+v", few, many)
	}
}

// The data are the example with missing values of Krippendorff's "Computing Krippendorff's Alpha-Reliability", whose nominal α is 0.743.
func TestAgreementIsKrippendorffsAlpha(t *testing.T) {
	counts := make([][]int, 12)
	for _, judge := range []string{"123321412...", "1233224125.3", ".3332342251.", "12332441251."} {
		for item, verdict := range judge {
			if counts[item] == nil {
				counts[item] = make([]int, 5)
			}
			if verdict != '.' {
				counts[item][verdict-'1']++
			}
		}
	}
	if a := Agree(counts); a.Items != 11 || a.Alpha == nil || math.Abs(*a.Alpha-0.743) > 0.0005 || math.Abs(a.Share-80) > 1e-9 {
		t.Errorf("%+v", a)
	}
	if a := Agree([][]int{{2, 0}, {3, 0}, {0, 1}}); a.Items != 2 || a.Share != 100 || a.Alpha != nil {
		t.Errorf("all verdicts the same: %+v", a)
	}
}

package loss

import (
	"encoding/json"
	"math"
	"os"
	"slices"
	"testing"
)

// golden is what scripts/oracle/losses_golden.py has written.
type golden struct {
	Policy, Reference [][]float64
	Mismatched        struct{ Policy, Reference []float64 }
	Rewards           []float64
	Longest           int
	Losses            map[string]struct {
		Loss      float64
		Gradients [][]float64
	}
}

func readGolden(t *testing.T) (g golden) {
	t.Helper()
	b, err := os.ReadFile("testdata/trl.json")
	if err == nil {
		err = json.Unmarshal(b, &g)
	}
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func (g golden) answers() (docs []Document) {
	for i, p := range g.Policy {
		docs = append(docs, Document{LogProbs: p, Given: Document{LogProbs: g.Reference[i]}.sum(), Weights: make([]float64, len(p))})
	}
	return docs
}

func (g golden) expectGradients(t *testing.T, name string, docs []Document, s Sums) {
	t.Helper()
	for i, want := range g.Losses[name].Gradients {
		for j := range want {
			if got := -docs[i].Weights[j] / s[Units]; math.Abs(got-want[j]) > 1e-7 {
				t.Errorf("%s: the gradient at token %d of answer %d is %.9f, TRL's %.9f", name, j, i, got, want[j])
			}
		}
	}
	if len(g.Losses[name].Gradients) != len(docs) {
		t.Errorf("%s has no golden numbers", name)
	}
}

func TestLossesOnPreferencesAreThoseOfTRL(t *testing.T) {
	g := readGolden(t)
	for name, l := range map[string]Loss{"dpo": DPO{Beta: 0.1}, "cdpo": DPO{Beta: 0.1, Smoothing: 0.1}, "ipo": IPO{Beta: 0.1}, "orpo": ORPO{Beta: 0.1},
		"simpo": SimPO{Beta: 0.1, Gamma: 0.5}, "kto": KTO{Beta: 0.1, Desirable: 1, Undesirable: 1.5}} {
		answers := g.answers()
		docs := answers
		if name == "kto" {
			docs = nil
			for i, a := range answers {
				if i%2 == 1 {
					docs = append(docs, Document{})
				}
				docs = append(docs, a, Document{LogProbs: g.Mismatched.Policy[i : i+1], Given: g.Mismatched.Reference[i], Weights: make([]float64, 1)})
			}
		}
		var s Sums
		l.Weigh(docs, &s)
		if want := g.Losses[name].Loss; math.Abs(s.Mean()-want) > 1e-7 {
			t.Errorf("%s: the loss is %.9f, TRL's %.9f", name, s.Mean(), want)
		}
		g.expectGradients(t, name, answers, s)
	}
}

func TestPolicyGradientsAreThoseOfTRL(t *testing.T) {
	g := readGolden(t)
	for name, l := range map[string]GRPO{"grpo": {ByAnswers, true, false, 0}, "gspo": {ByAnswers, true, false, 0}, "dapo": {ByTokens, true, false, 0},
		"cispo": {ByTokens, true, false, 0}, "drgrpo": {ByConstant, false, false, g.Longest}} {
		docs := g.answers()
		var group []Answer
		for i, d := range docs {
			group = append(group, Answer{Tokens: len(d.LogProbs), Reward: g.Rewards[i]})
		}
		var s Sums
		for i, given := range l.Group(group, 0, &s) {
			docs[i].Given = given
		}
		l.Weigh(docs, &s)
		g.expectGradients(t, name, docs, s)
		if got := l.Figures(s); got[FigureReward] != 0.375 || got[FigureLength] != 2.75 || got[FigureEqual] != 0 {
			t.Errorf("%s: figures %v", name, got)
		}
	}
}

func TestAnswersWithoutARewardOrAnEndAreLeftOutOfTheirGroup(t *testing.T) {
	l, none := GRPO{Normalizer: ByTokens, MaskCut: true}, math.NaN()
	var s Sums
	if got := l.Group([]Answer{{2, false, 1}, {2, false, none}, {5, true, 0}, {2, false, 2}}, 1, &s); !slices.Equal(got, []float64{0, 0, 0, 1}) || s[Units] != 6 {
		t.Errorf("the answers are given %v, over %g tokens", got, s[Units])
	}
	if got := l.Group([]Answer{{2, false, none}, {2, false, 3}, {2, false, 3}}, 0, &s); !slices.Equal(got, []float64{0, 0, 0}) {
		t.Errorf("equal rewards give %v", got)
	}
	if got := l.Figures(s); got[FigureEqual] != 0.5 || got[FigureUnscored] != 2 || got[FigureRedrawn] != 1 || got[FigureReward] != 1.8 {
		t.Errorf("figures %v", got)
	}
}

func TestTheFirstLossOfDPOIsLn2AndExtremesStayFinite(t *testing.T) {
	doc := func(p, reference float64) Document { return Document{[]float64{p}, reference, nil, []float64{0}} }
	var s Sums
	if (DPO{Beta: 0.1}).Weigh([]Document{doc(-3.3, -3.3), doc(-7.1, -7.1)}, &s); s.Mean() != math.Ln2 {
		t.Errorf("the loss is %v", s.Mean())
	}
	for _, l := range []Loss{DPO{Beta: 100}, ORPO{Beta: 1}, SimPO{Beta: 100}, KTO{1, 1, 1}} {
		docs, s := []Document{doc(-1e5, 0), doc(0, -1e5), doc(0, -1e5), doc(-1e5, 0)}, Sums{}
		l.Weigh(docs, &s)
		for _, d := range docs {
			if x := d.Weights[0] + s.Mean(); math.IsNaN(x) || math.IsInf(x, 0) {
				t.Errorf("%T: loss %g, weight %g", l, s.Mean(), d.Weights[0])
			}
		}
	}
}

func TestRowsGetTheWeightsOfTheirDocuments(t *testing.T) {
	// Two sequences of six rows: documents of 3 and 2 rows with padding, and one of 6.
	b := Batch{SeqLen: 6, Targets: []int32{-1, 5, 5, 5, -1, -1, -1, -1, 5, -1, 5, -1}, CuDocs: []int32{0, 3, 5, 6, 12}, Padding: []int32{1, 0},
		Teacher: []float32{0, -1, -2, -3, 0, 0, 0, 0, -4, 0, -5, 0}}
	losses := []float32{0, 2, 2, 2, 0, 0, 0, 0, 2, 0, 2, 0}
	w, want := Weigher{Loss: Distill{}}, []float32{0, 1, 0, -1, 0, 0, 0, 0, -2, 0, -3, 0}
	var whole, apart Sums
	got := slices.Repeat([]float32{9}, 12)
	if w.Rows(b, 0, losses, got, &whole); !slices.Equal(got, want) || whole.Mean() != 1 {
		t.Errorf("weights %v, loss %g", got, whole.Mean())
	}
	w.Rows(b, 0, losses[:6], got[:6], &apart)
	if w.Rows(b, 1, losses[6:], got[6:], &apart); !slices.Equal(got, want) || apart != whole {
		t.Errorf("one by one: weights %v, sums %v", got, apart)
	}
}

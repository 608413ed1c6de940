package sweep

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/jobspec"
)

func specOf(t *testing.T, sweep string) *jobspec.Sweep {
	t.Helper()
	job, err := jobspec.Read("job.yaml", strings.NewReader("name: a\nmodel: {base: m}\ndata: {train: t, validation: 5%}\nmethod: lora\ntrain: {steps: 90}\nsweep: "+sweep))
	if err != nil {
		t.Fatal(err)
	}
	return job.Sweep
}

// objective is the score of a trial at a rung, or why it fails.
type objective func(x []float64, rung int) (Score, string)

func numbers(values []string) (x []float64) {
	for _, v := range values {
		f, _ := strconv.ParseFloat(v, 64)
		x = append(x, f)
	}
	return x
}

// play runs a sweep with room for so many trials, which end in a random order.
func play(t *testing.T, spec *jobspec.Sweep, room int, f objective, seen func(State)) (s State) {
	t.Helper()
	rng := rand.New(rand.NewPCG(uint64(room), 0))
	for !s.Over() {
		var due []int
		for i, trial := range s.Trials {
			if trial.Due() {
				due = append(due, i+1)
			}
		}
		var err error
		switch d := Decide(spec, s, room); {
		case len(due) > room:
			t.Fatalf("%d trials are due, with room for %d", len(due), room)
		case d.Reason != "":
			if s, err = s.Apply(d); err != nil {
				t.Fatal(err)
			}
		case s.Winner != 0:
			s.Export = "out"
		case len(due) == 0:
			t.Fatalf("it stands still at %+v", s)
		default:
			n := due[rng.IntN(len(due))]
			if score, failure := f(numbers(s.Trials[n-1].Values), s.Trials[n-1].Rung); failure != "" {
				s = s.Failed(n, strings.ReplaceAll(failure, "NAME", spec.TrialName(n)))
			} else {
				s = s.Scored(n, score)
			}
		}
		if err := s.Check(len(spec.Keys)); err != nil {
			t.Fatal(err)
		}
		if seen != nil {
			seen(s)
		}
	}
	return s
}

const twoKeys = "keys: {train.optimizer.learningRate: {min: 1e-5, max: 1e-2}, adapter.rank: [4, 8, 16]}"

// bowl is best at a rate of 1e-3, and fails at the highest.
func bowl(x []float64, rung int) (Score, string) {
	if x[0] > 7e-3 {
		return Score{Loss: math.NaN()}, ""
	}
	return Score{Step: int64(rung + 1), Loss: math.Pow(math.Log10(x[0])+3, 2) + 0.01/x[1] + 1/float64(rung+1), Weights: fmt.Sprint(x, rung)}, ""
}

func TestTrialsAndWinnerDoNotDependOnRoomOrOrder(t *testing.T) {
	for _, search := range []string{"random", "bayes"} {
		spec := specOf(t, "{search: "+search+", trials: 27, halving: 3, "+twoKeys+"}")
		want := play(t, spec, 1, bowl, nil)
		for _, room := range []int{2, 5, 100} {
			if got := play(t, spec, room, bowl, nil); !reflect.DeepEqual(got, want) {
				t.Errorf("%s with room for %d:\n%+v\nalone:\n%+v", search, room, got, want)
			}
		}
		reached, least := map[int]int{}, math.Inf(1)
		for _, trial := range want.Trials {
			for rung, score := range trial.Scores {
				reached[rung]++
				least = min(least, score.Loss-1/float64(rung+1))
			}
		}
		if winner := want.Trials[want.Winner-1]; reached[1] != 9 || reached[2] != 3 || math.Abs(winner.last().Loss-1./3-least) > 1e-12 {
			t.Errorf("%s: trials by rung %v, winner %+v, least %g", search, reached, winner, least)
		}
	}
}

func TestEachCombinationIsTriedOnce(t *testing.T) {
	for _, how := range []string{"search: grid", "search: random, trials: 99", "search: bayes, trials: 99"} {
		seed := "{min: 1, max: 5}"
		if how == "search: grid" {
			seed = "[1, 2, 3, 4, 5]"
		}
		s := play(t, specOf(t, "{"+how+", keys: {adapter.rank: [4, 8, 16], train.seed: "+seed+"}}"), 3, func(x []float64, _ int) (Score, string) { return Score{Loss: x[0] + x[1]}, "" }, nil)
		seen := map[string]bool{}
		for _, trial := range s.Trials {
			seen[fmt.Sprint(trial.Values)] = true
		}
		if len(s.Trials) != 15 || len(seen) != 15 {
			t.Errorf("%s: %d trials, %d different", how, len(s.Trials), len(seen))
		}
	}
}

func TestBayesBeatsRandomSearchOnKnownFunctions(t *testing.T) {
	unit := jobspec.SweepKey{Max: 1}
	hartmannA := [4][3]float64{{3, 10, 30}, {0.1, 10, 35}, {3, 10, 30}, {0.1, 10, 35}}
	hartmannP := [4][3]float64{{0.3689, 0.1170, 0.2673}, {0.4699, 0.4387, 0.7470}, {0.1091, 0.8732, 0.5547}, {0.0381, 0.5743, 0.8828}}
	for _, c := range []struct {
		name   string
		keys   []jobspec.SweepKey
		regret func(x []float64) float64 // above the minimum
	}{
		{"Branin", []jobspec.SweepKey{{Min: -5, Max: 10}, {Max: 15}}, func(x []float64) float64 {
			valley := x[1] - 5.1/(4*math.Pi*math.Pi)*x[0]*x[0] + 5/math.Pi*x[0] - 6
			return valley*valley + 10*(1-1/(8*math.Pi))*math.Cos(x[0]) + 10 - 0.397887
		}},
		{"Hartmann 3", []jobspec.SweepKey{unit, unit, unit}, func(x []float64) float64 {
			y := 3.86278
			for i, alpha := range []float64{1, 1.2, 3, 3.2} {
				var e float64
				for j := range 3 {
					d := x[j] - hartmannP[i][j]
					e += hartmannA[i][j] * (d * d)
				}
				y -= alpha * math.Exp(-e)
			}
			return y
		}},
		{"sphere in 6, one key without order", []jobspec.SweepKey{unit, unit, unit, unit, unit, {Values: []string{"0.9", "0.3", "0", "0.6"}}}, func(x []float64) (y float64) {
			for _, v := range x {
				y += (v - 0.3) * (v - 0.3)
			}
			return y
		}},
	} {
		median := func(search string) float64 {
			var regrets []float64
			for seed := range short.Or(31, 101) {
				spec := &jobspec.Sweep{Search: search, Trials: 48, Rungs: 1, Parallel: 4, Seed: uint64(seed), Keys: c.keys}
				s := play(t, spec, 4, func(x []float64, _ int) (Score, string) { return Score{Loss: c.regret(x)}, "" }, nil)
				regrets = append(regrets, s.Trials[s.Winner-1].last().Loss)
			}
			slices.Sort(regrets)
			return regrets[len(regrets)/2]
		}
		bayes, random := median(jobspec.SearchBayes), median(jobspec.SearchRandom)
		t.Logf("%s: median regret %.4f, of random search %.4f", c.name, bayes, random)
		if bayes > 0.6*random {
			t.Errorf("%s: median regret %g, of random search %g", c.name, bayes, random)
		}
	}
}

func TestOneReasonForAllFailuresIsSaidOnceAndEndsTheSweep(t *testing.T) {
	spec := specOf(t, "{search: random, trials: 500, "+twoKeys+"}")
	var told strings.Builder
	story := &Story{Spec: spec, Emit: func(e console.Event) { told.WriteString(e.Line()) }}
	s := play(t, spec, 1, func([]float64, int) (Score, string) { return Score{}, "store/NAME: no room" }, story.Show)
	if len(s.Trials) > 20 || strings.Count(told.String()+s.Failure, "no room") != 1 || !strings.Contains(s.Failure, "of 500 trials all failed") {
		t.Errorf("after %d trials: %s\n%s", len(s.Trials), s.Failure, &told)
	}
}

func TestFailuresOfTheFirstValuesDoNotEndAGrid(t *testing.T) {
	spec := specOf(t, "{keys: {adapter.rank: [4096, 8], train.seed: [1, 2, 3, 4, 5, 6]}}")
	var told strings.Builder
	story := &Story{Spec: spec, Emit: func(e console.Event) { told.WriteString(e.Line()) }}
	s := play(t, spec, 1, func(x []float64, _ int) (Score, string) {
		if x[0] > 8 {
			return Score{}, "does not fit"
		}
		return Score{Loss: x[1]}, ""
	}, story.Show)
	if text := NewReport("a", spec, s).Text(); s.Winner != 7 || strings.Count(text, "does not fit") != 1 || strings.Count(told.String(), "does not fit") != 1 {
		t.Errorf("winner %d\n%s\n%s", s.Winner, text, &told)
	}
}

// measured is a score whose parts are about a loss. Parts differ much among themselves and little between trials.
func measured(loss float64, noise uint64, weights string) Score {
	s, own, shared := Score{Weights: weights}, rand.New(rand.NewPCG(noise, 1)), rand.New(rand.NewPCG(0, 2))
	var sum float64
	for range 40 {
		p := Part{Loss: 10 * (loss + 0.5*shared.NormFloat64() + 0.05*own.NormFloat64()), Targets: 10}
		s.Parts, sum = append(s.Parts, p), sum+p.Loss
	}
	s.Loss = sum / 400
	return s
}

func TestTheReportTellsApartWhatDiffersAndNamesTheKeysThatDid(t *testing.T) {
	spec := specOf(t, "{keys: {train.optimizer.learningRate: [1e-4, 2e-4, 3e-4], train.seed: [1, 2, 3]}}")
	r := NewReport("a", spec, play(t, spec, 9, func(x []float64, _ int) (Score, string) {
		return measured(3-1000*x[0], uint64(x[0]*1e5+x[1]), fmt.Sprint(x)), ""
	}, nil))
	for i, row := range r.Trials[1:] {
		// The intervals overlap; the paired test sees the difference.
		if want := map[bool]compare.Verdict{true: compare.Unclear, false: compare.Worse}[i < 2]; row.Behind.Verdict != want || row.Within.Low > r.Trials[0].Within.High {
			t.Errorf("row %d: %+v, want %s", i+2, row.Behind, want)
		}
	}
	rate, seed := r.Keys[0], r.Keys[1]
	if !strings.HasPrefix(r.Verdict, "these 3 cannot be told apart") || rate.Share < 0.9 || rate.Best != "3e-4" || seed.Share > 0.02 || seed.Inert ||
		len(r.Notes) != 1 || !strings.Contains(r.Notes[0], "at the edge") {
		t.Error(r.Text())
	}
	r = NewReport("a", spec, play(t, spec, 9, func(x []float64, _ int) (Score, string) { return measured(3-1000*x[0], 0, fmt.Sprint(x[0])), "" }, nil))
	if r.Keys[0].Inert || !strings.Contains(r.Text(), "train.seed changed nothing") {
		t.Error(r.Text())
	}
}

func TestInARandomSearchOnlyTheKeyThatMattersExplainsMuch(t *testing.T) {
	spec := specOf(t, "{search: random, trials: 30, keys: {adapter.alpha: {min: 1, max: 9}, train.optimizer.learningRate: {min: 1e-5, max: 1e-2}, adapter.rank: [4, 8, 16]}}")
	keys := effects(spec, play(t, spec, 4, func(x []float64, rung int) (Score, string) { return bowl(x[1:], rung) }, nil))
	if keys[1].Share < 0.7 || keys[0].Share > 0.05 || keys[2].Share > 0.05 {
		t.Errorf("%+v", keys)
	}
}

// A Bayesian search crowds around its best trial, so a key that does nothing goes together with the one that matters.
func TestAKeyIsNotCreditedWithTheEffectOfAnother(t *testing.T) {
	spec := specOf(t, "{keys: {adapter.rank: [2, 8, 16], train.optimizer.learningRate: {min: 1e-4, max: 3e-2}}}")
	var s State
	for _, row := range []string{"16 1.47e-3 5.11", "16 9.7e-3 3.82", "2 1.5e-4 5.91", "8 0.0102 4.01", "16 7.7e-3 3.92", "16 8.3e-3 3.88", "16 0.012 3.76"} {
		words := strings.Fields(row)
		s.Trials = append(s.Trials, Trial{Values: words[:2], Scores: []Score{{Loss: numbers(words)[2], Weights: row}}})
	}
	if keys := effects(spec, s); keys[1].Share < 0.9 || keys[1].Best != "0.012" || keys[0].Share > 0.05 {
		t.Errorf("%+v", keys)
	}
}

func TestLossesOfAnotherScaleAreNotCalledWorse(t *testing.T) {
	spec := specOf(t, "{keys: {train.loss.kind: [dpo, ipo], train.seed: [1, 2]}}")
	var notes []string
	story := &Story{Spec: spec, Emit: func(e console.Event) {
		if note, ok := e.(console.Note); ok {
			notes = append(notes, note.Text)
		}
	}}
	loss := 0.0
	r := NewReport("a", spec, play(t, spec, 1, func([]float64, int) (Score, string) { loss++; return measured(loss, 1, fmt.Sprint(loss)), "" }, story.Show))
	if len(notes) != 1 || !strings.Contains(notes[0], "another train.loss.kind") || !slices.Contains(r.Notes, notes[0]) {
		t.Errorf("at the start %q, at the end %q", notes, r.Notes)
	}
	if !strings.Contains(r.Verdict, "need not be the best") || r.Trials[1].Behind == nil || r.Trials[2].Behind != nil || r.Trials[3].Behind != nil {
		t.Error(r.Text())
	}
	if changesScale(jobspec.SweepKey{Path: "train.loss.group"}) {
		t.Error("the held-out reward does not depend on the group")
	}
}

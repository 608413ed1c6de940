package jobspec

import (
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const sweepable = "name: a\nmodel: {base: m}\ndata: {train: t.jsonl, validation: 5%}\nmethod: lora\ntrain: {epochs: 2} # two passes\n"

const sweepFile = sweepable + `sweep:
  halving: 3
  keys:
    train.optimizer.learningRate: {min: 1e-5, max: 1e-3}
    adapter:
      rank: [4, 8]
      targets:
        - [q_proj, v_proj]
        - null
`

func TestATrialIsTheJobOfItsFile(t *testing.T) {
	s := read(t, sweepFile, "train.steps=9", "sweep.trials=18").Sweep
	if s.Search != SearchBayes || s.Trials != 18 || s.Rungs != 3 || s.Kept(1) != 6 || s.Kept(2) != 2 || s.Until(0) != 1./9 || !s.Keys[0].Log {
		t.Fatalf("%+v", s)
	}
	values := []string{"3e-4", "4", s.Keys[2].Values[0]}
	trial, err := s.Trial(7, values)
	if err != nil {
		t.Fatal(err)
	}
	// Defaults that follow from a swept key are those of the trial.
	if a := trial.Adapter; trial.Name != "a-t07" || a.Alpha != 8 || !slices.Equal(a.Targets, Names{"q_proj", "v_proj"}) || trial.Train.Steps != 9 || trial.Train.Epochs != 0 {
		t.Errorf("%+v", trial)
	}
	text, err := s.JobFile(values)
	if err != nil {
		t.Fatal(err)
	}
	best := read(t, text)
	facts := Facts{Sequences: 100, MicroBatch: 1}
	a, _ := trial.Resolve(facts)
	b, _ := best.Resolve(facts)
	if best.Sweep != nil || best.Output.Export != "./a-best" || a.ArithmeticHash() != b.ArithmeticHash() {
		t.Errorf("%v of\n%s", a.Differences(b), text)
	}
	if trial, err = s.Trial(1, []string{"3e-4", "8", "null"}); err != nil || trial.Adapter.Targets != nil {
		t.Errorf("null leaves %v, %v", trial, err)
	}
}

func TestASettingFixesASweptKeyOrReplacesItsValues(t *testing.T) {
	job := read(t, sweepFile, "train.optimizer.learningRate=2e-5", "sweep.keys.adapter.rank={min: 4, max: 64, points: 5}")
	s := job.Sweep
	if len(s.Keys) != 2 || job.Train.Optimizer.LearningRate != 2e-5 || s.Search != SearchGrid || s.Trials != 10 || strings.Join(s.Keys[1].Values, " ") != "4 8 16 32 64" {
		t.Errorf("%+v", s)
	}
}

func TestValuesOfARangeAreShortAndInsideIt(t *testing.T) {
	for _, k := range []SweepKey{{Min: 1e-5, Max: 1e-3, Log: true}, {Min: 0.99, Max: 0.9999}, {Max: 0.3}, {Min: 1, Max: 64, Log: true, Whole: true}} {
		for i := range 101 {
			v := k.At(float64(i) / 100)
			x, err := parseFloat(v)
			if err != nil || x < k.Min || x > k.Max || len(v) > 8 || !k.Whole && math.Abs(k.Position(v)-float64(i)/100) > 0.002 {
				t.Fatalf("%+v at %d %%: %s", k, i, v)
			}
		}
	}
}

func TestABadSweepIsRefusedWithItsLineAndWhatToDo(t *testing.T) {
	for sweep, want := range map[string]string{
		"{keys: {checkpoint.keep: [1, 2]}}":                        "sweep.keys.checkpoint.keep: does not change the trained weights",
		"{keys: {train.microBatch: [1, 2]}}":                       "does not change the trained weights",
		"{keys: {train.schedule.floor: [0, 0.1]}}":                 "has no meaning with kind constant",
		"{keys: {train.optimizer.learningRate: [1e-3, 0.001]}}":    "1e-3 and 0.001 make the same job",
		"{keys: {adapter.rank: [16, null]}}":                       "16 and null make the same job",
		"{keys: {adapter.rank: [8]}}":                              "has one value",
		"{keys: {data.validation: [2%, 5%]}}":                      "is what trials are compared on",
		"{keys: {lr: [1, 2]}}":                                     "did you mean train.optimizer.learningRate?",
		"{keys: {train.steps: [8, many]}}":                         "sweep.keys.train.steps: must be a whole number",
		"{keys: {adapter.dropout: {min: 0, max: 1}}}":              "sweep.keys.adapter.dropout: is 1; it must be",
		"{keys: {adapter.alpha: {min: 8, max: 4}}}":                "min must be below max",
		"{keys: {adapter.alpha: {min: 0, max: 4, scale: log}}}":    "min must be more than 0",
		"{keys: {method: {min: 0, max: 4}}}":                       "is no number",
		"{search: grid, keys: {adapter.alpha: {min: 1, max: 4}}}":  "a grid needs a list",
		"{trials: 10000, keys: {adapter.alpha: {min: 1, max: 4}}}": "sweep.trials: is 10000; a sweep has 2 to 500",
		"{adapter.rank: [4, 8]}":                                   "below which the keys to sweep go",
		"{trials: 3}":                                              "sweep.keys: is missing",
		"{keys: {adapter.rank: &a [4, 8]}}":                        "anchor",
		"[1]":                                                      "must be a section",

		"{keys: {train.seed: {min: 1, max: 100, points: 100, scale: linear}, adapter.rank: {min: 1, max: 100, points: 100, scale: linear}}}": "a grid of 10000 trials, and a sweep has at most 500",
	} {
		if got := problems(t, sweepable+"sweep: "+sweep); len(got) != 1 || !strings.HasPrefix(got[0], "job.yaml:6: ") || !strings.Contains(got[0], want) {
			t.Errorf("%s: %q, want %q", sweep, got, want)
		}
	}
	for setting, want := range map[string]string{"adapters=[{name: x}]": "give one of them", "method=full": "trains none", "sweeps.trials=3": "did you mean sweep?"} {
		if got := problems(t, sweepFile, setting); !strings.Contains(got[0], want) {
			t.Errorf("%s: %q, want %q", setting, got, want)
		}
	}
	if got := problems(t, minimal+"sweep: {keys: {train.seed: [1, 2]}}"); !strings.Contains(got[0], "data.validation is missing") {
		t.Errorf("%q", got)
	}
}

func TestAMovedSweepHasPathsForOtherMachinesAndShowsItsOwn(t *testing.T) {
	job := read(t, sweepable+"sweep: {keys: {data.train: [x.jsonl, y.jsonl], train.seed: [1, 2]}}").In("/home")
	s, err := job.MoveSweep(func(j *Job) (*Job, error) {
		j.Model.Base, j.Data.Train = j.Path(j.Model.Base), Paths{filepath.Join("/depot", j.Data.Train[0])}
		return j, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	trial, err := s.Trial(1, []string{"y.jsonl", "2"})
	if err != nil || trial.Model.Base != "/home/m" || trial.Data.Train[0] != "/depot/y.jsonl" || trial.Train.Seed != 2 {
		t.Errorf("%+v, %v", trial, err)
	}
}

func TestATemplateThatIsSetReachesTheTrialsAsItIsTyped(t *testing.T) {
	settings := []string{"data.template.system=Sort it # briefly", "data.template.question=Ticket: {{text}}", `data.template.answer={"queue": "{{queue}}"}`}
	trial, err := read(t, sweepFile, settings...).Sweep.Trial(1, []string{"3e-4", "8", "null"})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := string(mustJSON(trial.Data.Template)), string(mustJSON(read(t, sweepable, settings...).Data.Template)); got != want {
		t.Errorf("a trial has %s, the job alone %s", got, want)
	}
}

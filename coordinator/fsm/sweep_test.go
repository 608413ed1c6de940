package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-ml/skein/sweep"
)

// sweepKinds have their files in testdata/v1-sweep.
var sweepKinds = map[string]bool{"sweep": true, "advance": true, "score": true}

var (
	sweepID          = New().newID("search", "sweep")
	trial1, trial2   = New().newID("pronounce", "t1"), New().newID("pronounce", "t2")
	trial3           = New().newID("pronounce", "t3")
	firstRungEntries = 16
)

// sweepHistory is a sweep of four trials in two rungs, as version 1 has it. One trial is invalid, and one fails.
func sweepHistory() []Decision {
	score := func(job string, generation uint64, step int64, loss float64) *Score {
		return &Score{job, generation, sweep.Score{Step: step, Steps: 10, Weights: "ab", Tokens: 7, Loss: loss, Parts: []sweep.Part{{Loss: 3 * loss, Targets: 3}}}}
	}
	return []Decision{
		register("w1"), register("w2"),
		&SubmitSweep{Request: "sweep", Name: "search", Spec: []byte("{}"), Planned: 4, Keys: 1, Rungs: []float64{0.4, 1}, Export: "/out"},
		&Advance{sweepID, 3, sweep.Decision{Start: [][]string{{"1"}, {"2"}, {"3"}, {"4"}}}, []TrialJob{{Submit: submit("t1")}, {Submit: submit("t2")}, {Submit: submit("t3")}, {Failure: "invalid"}}},
		prepare(trial1, 1, "w1"), resolve(trial1, 1), generate(trial1, 1, 0, "w1", "w2"), publish(trial1, 1, 4), score(trial1, 1, 4, 2.5),
		prepare(trial2, 1, "w1"), resolve(trial2, 1), generate(trial2, 1, 0, "w1"), publish(trial2, 1, 4), score(trial2, 1, 4, 1.5),
		prepare(trial3, 1, "w1"), &Fail{Job: trial3, Preparation: 1},
		&Advance{Sweep: sweepID, Revision: 16, Decision: sweep.Decision{Stop: []sweep.Stop{{Trial: 1, Reason: "second"}}, Promote: []int{2}}},
		generate(trial2, 3, 4, "w2"), publish(trial2, 3, 10), score(trial2, 3, 10, 1.25),
		&Advance{Sweep: sweepID, Revision: 20, Decision: sweep.Decision{Winner: 2}},
		generate(trial2, 5, 10, "w1"), &Complete{Job: trial2, Generation: 5, Result: []byte("{}")},
	}
}

func afterSweepEntries(t *testing.T, n int) *State {
	t.Helper()
	s := New()
	for i, d := range sweepHistory()[:n] {
		if r := s.Apply(uint64(i+1), Entry{At: int64(i), Reason: "w1: why", Decision: d}); r.Err != nil {
			t.Fatalf("entry %d: %v", i+1, r.Err)
		}
	}
	return s
}

func TestTheEntriesOfASweepAreStillRead(t *testing.T) {
	dir, s := filepath.Join("testdata", "v1-sweep"), New()
	file := func(name string, now []byte) []byte {
		if *rewrite {
			if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name), now, 0o644)); err != nil {
				t.Fatal(err)
			}
		}
		raw, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	for i, d := range sweepHistory() {
		e := Entry{At: int64(i), Reason: "w1: why", Decision: d}
		if now, err := e.Encode(); err == nil && sweepKinds[d.Kind()] {
			if e, err = Decode(file(fmt.Sprintf("entry-%02d.bin", i+1), now)); err != nil {
				t.Fatal(err)
			}
		}
		if r := s.Apply(uint64(i+1), e); r.Err != nil {
			t.Fatalf("entry %d: %v", i+1, r.Err)
		}
	}
	restored, err := Restore(bytes.NewReader(file("snapshot.bin", bytesOf(t, s))))
	if err != nil || !bytes.Equal(bytesOf(t, restored), bytesOf(t, s)) {
		t.Fatalf("the entries and the snapshot give different states: %v", err)
	}
	got := restored.Restored(1).Sweeps[sweepID].State
	if got.Export != "/out" || got.Winner != 2 || len(got.Trials[1].Scores) != 2 || got.Trials[2].Failure != "why" || s.Jobs[trial1].Phase != Canceled || got.Trials[0].Failure != "" {
		t.Errorf("%+v", got)
	}
}

func TestWhatComesTooLateOrDoesNotFitChangesNoSweep(t *testing.T) {
	s := afterSweepEntries(t, firstRungEntries)
	if j := s.Jobs[trial1]; !s.AtRung(j) || !j.Paused || len(s.Busy()) > 0 {
		t.Fatalf("a trial at its rung: %+v", j)
	}
	for _, c := range []struct {
		d    Decision
		want error
	}{
		{&Advance{Sweep: sweepID, Revision: 14, Decision: sweep.Decision{Promote: []int{2}}}, ErrFenced},
		{&Advance{Sweep: sweepID, Revision: 16, Decision: sweep.Decision{Promote: []int{3}}}, ErrConflict},
		{&Advance{sweepID, 16, sweep.Decision{Start: [][]string{{"5"}}}, []TrialJob{{Submit: submit("t5")}}}, ErrConflict},
		{&Score{Job: trial1, Generation: 1}, ErrFenced},
		{&SubmitSweep{Request: "other", Name: "search", Rungs: []float64{1}, Export: "/out"}, ErrConflict},
		{sweepHistory()[2], nil},
	} {
		before := s.Clone()
		r := s.Apply(s.Index+1, Entry{Decision: c.d})
		if before.Index = s.Index; !errors.Is(r.Err, c.want) || !bytes.Equal(bytesOf(t, before), bytesOf(t, s)) {
			t.Errorf("%+v: %v, want %v and no change", c.d, r.Err, c.want)
		}
	}
}

func TestACanceledSweepEndsItsTrialsAndKeepsItsResults(t *testing.T) {
	s := afterSweepEntries(t, 12)
	for range 2 {
		if r := s.Apply(s.Index+1, Entry{Reason: "canceled: enough", Decision: &Cancel{sweepID}}); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if got := s.Sweeps[sweepID].State; got.Phase() != sweep.Canceled || len(got.Trials[0].Scores) != 1 || s.JobRoom() != jobsActiveMax {
		t.Errorf("%+v, with room for %d jobs", got, s.JobRoom())
	}
}

func TestSweepsAreNotTakenBeyondTheRoomForTheirTrials(t *testing.T) {
	s := New()
	offer := func(name string, trials int) Result {
		return s.Apply(s.Index+1, Entry{Decision: &SubmitSweep{Request: name, Name: name, Planned: trials, Keys: 1, Rungs: []float64{1}, Export: "/" + name}})
	}
	first := offer("a", 500)
	if fits, full := offer("b", 300), offer("c", 2); first.Err != nil || fits.Err != nil || !errors.Is(full.Err, ErrFull) {
		t.Fatal(first, fits, full)
	}
	s.Apply(s.Index+1, Entry{Decision: &Cancel{Job: first.Job}})
	if r := offer("c", 500); r.Err != nil {
		t.Errorf("a sweep that is over keeps its room: %v", r.Err)
	}
}

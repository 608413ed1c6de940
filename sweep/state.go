// Package sweep decides the course of a search over the keys of a job: from the results so far, which trials come next,
// which go on, which end, and why. It does no I/O. A process that trains and a leader of a cluster ask the same
// function, [Decide], and keep the same [State].
//
// The trials of a sweep and its winner depend on the job file alone, not on how many trials ran at a time or in which
// order they ended: a rung is decided when all its trials have a result, and so is each round of proposals.
package sweep

import (
	"fmt"
	"math"
	"slices"
)

// State is all that has happened in a sweep. Its methods return changed copies.
type State struct {
	Trials  []Trial `json:"trials,omitempty"`  // trial n is at n-1
	Winner  int     `json:"winner,omitempty"`  // its number; 0: there is none yet
	Export  string  `json:"export,omitempty"`  // folder of the winner's model, once it is written
	Failure string  `json:"failure,omitempty"` // why the sweep has no result
}

// Trial is one job of a sweep.
type Trial struct {
	Values  []string `json:"values"`            // one for each key of the sweep
	Rung    int      `json:"rung"`              // the rung up to which it may train
	Scores  []Score  `json:"scores,omitempty"`  // one for each rung that it has reached
	Stopped string   `json:"stopped,omitempty"` // why it was ended before its last rung
	Failure string   `json:"failure,omitempty"`
	Job     string   `json:"job,omitempty"` // id of its job in a cluster
}

// Score is what a trial measured on held-out data at a rung.
type Score struct {
	Step    int64  `json:"step"` // that was measured: the rung's, or at the end the best if the job exports that
	Steps   int64  `json:"steps"`
	Weights string `json:"weights"` // hash
	Tokens  int64  `json:"tokens"`  // that the trial has trained on so far
	// Loss is the mean over the target tokens. It is 0 if Diverged, because JSON has no NaN.
	Loss     float64 `json:"loss"`
	Diverged bool    `json:"diverged,omitempty"`
	// Parts divide the held-out data between documents. Only a trial's newest score keeps them.
	Parts []Part `json:"parts,omitempty"`
}

// Part is the summed loss of some held-out documents.
type Part struct {
	Loss    float64 `json:"loss"`
	Targets int64   `json:"targets"`
}

// Over tells whether the sweep has come to its end.
func (s State) Over() bool { return s.Export != "" || s.Failure != "" }

// Ended tells whether the trial is out of the sweep.
func (t Trial) Ended() bool { return t.Stopped != "" || t.Failure != "" }

// Due tells whether the trial has yet to reach its rung.
func (t Trial) Due() bool { return !t.Ended() && len(t.Scores) <= t.Rung }

// last is the newest score of a trial that has one.
func (t Trial) last() Score { return t.Scores[len(t.Scores)-1] }

// with returns the state with a change to one trial.
func (s State) with(number int, change func(*Trial)) State {
	s.Trials = slices.Clone(s.Trials)
	change(&s.Trials[number-1])
	return s
}

// Scored notes that a trial has reached its rung. A score that is not due changes nothing.
func (s State) Scored(number int, score Score) State {
	if !s.Trials[number-1].Due() {
		return s
	}
	if score.Diverged || math.IsNaN(score.Loss) || math.IsInf(score.Loss, 0) {
		return s.Failed(number, "diverged: the held-out loss is not finite; lower the learning rate")
	}
	return s.with(number, func(t *Trial) {
		t.Scores = append(slices.Clone(t.Scores), score)
		for i := range len(t.Scores) - 1 {
			t.Scores[i].Parts = nil
		}
	})
}

// Failed notes that a trial cannot go on. The winner's failure is that of the sweep.
func (s State) Failed(number int, reason string) State {
	if s.Over() || s.Trials[number-1].Ended() || s.Winner != 0 && number != s.Winner {
		return s
	}
	if number == s.Winner {
		s.Failure = "the winner was not exported: " + reason
		return s
	}
	return s.with(number, func(t *Trial) { t.Failure = reason })
}

// Apply carries out a decision that was made on this state.
func (s State) Apply(d Decision) (State, error) {
	numbers := slices.Clone(d.Promote)
	for _, stop := range d.Stop {
		numbers = append(numbers, stop.Trial)
	}
	if d.Winner != 0 {
		numbers = append(numbers, d.Winner)
	}
	for _, n := range numbers {
		if n < 1 || n > len(s.Trials) || s.Trials[n-1].Ended() || s.Trials[n-1].Due() {
			return s, fmt.Errorf("trial %d is not waiting at a rung", n)
		}
	}
	s.Trials = slices.Clone(s.Trials)
	for _, values := range d.Start {
		s.Trials = append(s.Trials, Trial{Values: values})
	}
	for _, n := range d.Promote {
		s.Trials[n-1].Rung++
	}
	for _, stop := range d.Stop {
		s.Trials[stop.Trial-1].Stopped = stop.Reason
	}
	s.Winner, s.Failure = max(s.Winner, d.Winner), d.Failure
	return s, nil
}

// Check refuses a state that cannot be that of a sweep over so many keys.
func (s State) Check(keys int) error {
	if s.Winner < 0 || s.Winner > len(s.Trials) || s.Winner > 0 && len(s.Trials[s.Winner-1].Scores) == 0 {
		return fmt.Errorf("the winner is trial %d of %d", s.Winner, len(s.Trials))
	}
	for i, t := range s.Trials {
		if len(t.Values) != keys || t.Rung < 0 || len(t.Scores) < t.Rung || len(t.Scores) > t.Rung+1 {
			return fmt.Errorf("trial %d has %d values, and %d scores at rung %d", i+1, len(t.Values), len(t.Scores), t.Rung)
		}
	}
	return nil
}

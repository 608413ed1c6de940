package sweep

import (
	"fmt"
	"strings"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
)

// Event says that a trial has started, reached a rung, or ended.
type Event struct {
	Trial  string            `json:"trial"`
	State  string            `json:"state"` // started, scored, stopped or failed
	Values map[string]string `json:"values,omitempty"`
	Step   int64             `json:"step,omitempty"`
	Loss   *float64          `json:"loss,omitempty"`
	Why    string            `json:"why,omitempty"`

	text string
}

// Name implements console.Event.
func (Event) Name() string { return "trial" }

// Line implements console.Event.
func (e Event) Line() string { return e.Trial + " " + e.text }

// Story tells the course of a sweep as events, from the states that it is shown.
type Story struct {
	Spec *jobspec.Sweep
	Emit func(console.Event)

	told   State
	failed map[int]bool // trials whose failure was told
}

// Show tells what is new in a state. Failures are held back until some trial has a result: if all fail, the sweep's own
// error gives the reason, once.
func (s *Story) Show(now State) {
	if warning := scaleWarning(s.Spec); warning != "" && len(s.told.Trials) == 0 && len(now.Trials) > 0 {
		s.Emit(console.Note{Text: warning})
	}
	scored := false
	for i, t := range now.Trials {
		name, was := s.Spec.TrialName(i+1), Trial{}
		if i < len(s.told.Trials) {
			was = s.told.Trials[i]
		} else {
			s.Emit(s.started(name, t))
		}
		for _, score := range t.Scores[min(len(was.Scores), len(t.Scores)):] {
			s.Emit(Event{Trial: name, State: "scored", Step: score.Step, Loss: &score.Loss, text: fmt.Sprintf("has a held-out loss of %.4f at step %d of %d", score.Loss, score.Step, score.Steps)})
		}
		if t.Stopped != "" && was.Stopped == "" {
			s.Emit(Event{Trial: name, State: "stopped", Why: t.Stopped, text: "stops: " + t.Stopped})
		}
		scored = scored || len(t.Scores) > 0
	}
	if s.told = now; scored && !now.Over() {
		s.failures(now)
	}
}

func (s *Story) started(name string, t Trial) Event {
	e := Event{Trial: name, State: "started", Values: map[string]string{}}
	var words []string
	for i, k := range s.Spec.Keys {
		e.Values[k.Path], words = t.Values[i], append(words, label(s.Spec.Keys, k.Path)+" "+console.Clip(t.Values[i], 40))
	}
	e.text = "starts: " + strings.Join(words, " · ")
	return e
}

func (s *Story) failures(now State) {
	if s.failed == nil {
		s.failed = map[int]bool{}
	}
	for _, f := range Failures(s.Spec, now) {
		text := "failed: " + f.Reason
		for _, n := range f.Trials {
			if !s.failed[n] {
				s.Emit(Event{Trial: s.Spec.TrialName(n), State: Failed, Why: f.Reason, text: text})
			}
			s.failed[n], text = true, "failed, as "+s.Spec.TrialName(f.Trials[0])+" did"
		}
	}
}

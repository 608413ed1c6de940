package sweep

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
)

// Decision is the next thing to do in a sweep. The zero value says: wait for the trials that are due.
type Decision struct {
	Start   [][]string `json:"start,omitempty"`   // values of new trials, which get the next numbers
	Promote []int      `json:"promote,omitempty"` // trials that go on to their next rung
	Stop    []Stop     `json:"stop,omitempty"`
	Winner  int        `json:"winner,omitempty"`  // the trial to export
	Failure string     `json:"failure,omitempty"` // why the sweep ends without a winner
	Reason  string     `json:"reason"`            // one line for people; empty: there is nothing to do
}

// Stop ends a trial at its rung.
type Stop struct {
	Trial  int    `json:"trial"`
	Reason string `json:"reason"`
}

// Decide says what comes next. room is how many trials may be due at a time; it changes when things happen, not what
// happens.
func Decide(spec *jobspec.Sweep, s State, room int) Decision {
	if s.Over() || s.Winner != 0 {
		return Decision{}
	}
	if spec.Parallel > 0 {
		room = min(room, spec.Parallel)
	}
	var alive []int
	rung, due := spec.Rungs, 0
	for i, t := range s.Trials {
		if !t.Ended() {
			alive, rung = append(alive, i+1), min(rung, t.Rung)
		}
		if t.Due() {
			due++
		}
	}
	complete := len(s.Trials) >= spec.Trials
	switch {
	case len(alive) == 0 && (complete || hopeless(spec, s)):
		return Decision{Failure: failure(spec, s), Reason: "no trial is left"}
	case !complete:
		return start(spec, s, room-due)
	}
	waiting := slices.DeleteFunc(slices.Clone(alive), func(n int) bool { return s.Trials[n-1].Rung > rung })
	if slices.ContainsFunc(waiting, func(n int) bool { return s.Trials[n-1].Due() }) {
		return Decision{}
	}
	slices.SortStableFunc(waiting, func(a, b int) int { return cmp.Compare(s.Trials[a-1].last().Loss, s.Trials[b-1].last().Loss) })
	switch {
	case rung == spec.Rungs-1:
		best := waiting[0]
		return Decision{Winner: best, Reason: fmt.Sprintf("%s has the lowest held-out loss, %.4f, and is exported", spec.TrialName(best), s.Trials[best-1].last().Loss)}
	case len(alive) > spec.Kept(rung+1):
		return cut(spec, s, waiting, rung)
	case due >= room:
		return Decision{}
	}
	d := Decision{Promote: waiting[:min(len(waiting), room-due)]}
	d.Reason = fmt.Sprintf("on to rung %d of %d: %s", rung+2, spec.Rungs, names(spec, d.Promote))
	return d
}

// start proposes up to so many trials. With bayes, a round waits for all results of the rounds before.
func start(spec *jobspec.Sweep, s State, most int) (d Decision) {
	trials := slices.Clone(s.Trials)
	var numbers []int
	for len(d.Start) < most && len(trials) < spec.Trials && !slices.ContainsFunc(trials[:informing(spec, len(trials))], Trial.Due) {
		values := propose(spec, trials)
		trials = append(trials, Trial{Values: values})
		d.Start, numbers = append(d.Start, values), append(numbers, len(trials))
	}
	if len(numbers) > 0 {
		d.Reason = fmt.Sprintf("%s of %d: %s", spec.Search, spec.Trials, names(spec, numbers))
	}
	return d
}

// cut stops all but the best trials of a rung. ranked has the best first.
func cut(spec *jobspec.Sweep, s State, ranked []int, rung int) (d Decision) {
	kept := spec.Kept(rung + 1)
	for i, n := range ranked[kept:] {
		d.Stop = append(d.Stop, Stop{n, fmt.Sprintf("number %d of %d after step %d; the best %d went on", kept+i+1, len(ranked), s.Trials[n-1].last().Step, kept)})
	}
	d.Reason = fmt.Sprintf("rung %d of %d: the best %d of %d go on, with a held-out loss of %.4f or less", rung+1, spec.Rungs, kept, len(ranked), s.Trials[ranked[kept-1]-1].last().Loss)
	return d
}

// failuresLeast is how many trials have to fail alike before the others are not tried.
const failuresLeast = 4

// hopeless tells whether the trials so far have all failed for one reason that no swept key changes: each value of
// each list was among them.
func hopeless(spec *jobspec.Sweep, s State) bool {
	if len(s.Trials) < failuresLeast || len(Failures(spec, s)) != 1 {
		return false
	}
	for i, k := range spec.Keys {
		for _, value := range k.Values {
			if !slices.ContainsFunc(s.Trials, func(t Trial) bool { return t.Values[i] == value }) {
				return false
			}
		}
	}
	return true
}

// Failure is a reason with the trials that have failed for it.
type Failure struct {
	Reason string `json:"reason"`
	Trials []int  `json:"trials"`
}

// Failures lists each reason once, the most frequent first. Reasons that differ only in the name of their trial are one.
func Failures(spec *jobspec.Sweep, s State) (list []Failure) {
	var kinds []string
	for i, t := range s.Trials {
		if t.Failure == "" {
			continue
		}
		kind := t.Failure
		if t.Job != "" {
			kind = strings.ReplaceAll(kind, t.Job, "")
		}
		kind = strings.ReplaceAll(kind, spec.TrialName(i+1), "")
		at := slices.Index(kinds, kind)
		if at < 0 {
			at, kinds, list = len(kinds), append(kinds, kind), append(list, Failure{Reason: t.Failure})
		}
		list[at].Trials = append(list[at].Trials, i+1)
	}
	slices.SortStableFunc(list, func(a, b Failure) int { return len(b.Trials) - len(a.Trials) })
	return list
}

// failure says why a sweep has no trial left.
func failure(spec *jobspec.Sweep, s State) string {
	list := Failures(spec, s)
	who := fmt.Sprintf("all %d trials failed", len(s.Trials))
	switch {
	case slices.ContainsFunc(s.Trials, func(t Trial) bool { return t.Stopped != "" }):
		who = "all trials that went on failed"
	case len(s.Trials) < spec.Trials:
		who = fmt.Sprintf("the first %d of %d trials all failed", len(s.Trials), spec.Trials)
	}
	if len(list) > 1 {
		who += fmt.Sprintf(", for %s; %s", console.Plural(len(list), "reason"), names(spec, list[0].Trials))
	}
	return who + ": " + list[0].Reason
}

// namesMax is how many trials a line names.
const namesMax = 8

func names(spec *jobspec.Sweep, numbers []int) string {
	var list []string
	for _, n := range numbers[:min(len(numbers), namesMax)] {
		list = append(list, spec.TrialName(n))
	}
	if more := len(numbers) - len(list); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list, ", "), more)
	}
	return strings.Join(list, ", ")
}

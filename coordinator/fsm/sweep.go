package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/sweep"
)

// Limits on the sweeps that the state holds.
const (
	sweepsActiveMax   = 20
	sweepsFinishedMax = 20 // the oldest make way
	// trialsActiveMax bounds the trials of all sweeps that are not over. A trial's job is not over before its sweep has started all
	// the others, so sweeps that had filled jobsActiveMax would wait for each other for ever.
	trialsActiveMax = jobsActiveMax * 4 / 5
)

// Sweep is a search whose trials are jobs. It has each result from the entry that brings it, so it does not need its jobs
// once they are over. It is read only.
type Sweep struct {
	SubmitSweep
	ID        string `json:"id"`
	Sequence  uint64 `json:"sequence"`  // index of its submission
	Submitted int64  `json:"submitted"` // Unix milliseconds
	// Revision is the index of the entry that changed it last, and the fence of decisions about it.
	Revision uint64      `json:"revision"`
	State    sweep.State `json:"state"`
}

// Trial is the place of a job in a sweep.
type Trial struct {
	Sweep  string `json:"sweep"` // id
	Number int    `json:"number"`
	// Until is the share of its steps at which the job is scored and paused; 0: it has won, and goes to its end.
	Until float64 `json:"until,omitempty"`
}

// SubmitSweep admits a sweep.
type SubmitSweep struct {
	Request string `json:"request"` // id that the client chose
	Name    string `json:"name"`
	Spec    []byte `json:"spec"` // jobspec.Sweep as JSON

	// From the spec, so that the log need not read it.
	Planned int       `json:"planned"` // number of trials
	Keys    int       `json:"keys"`
	Rungs   []float64 `json:"rungs"` // shares of a trial's steps
	Export  string    `json:"export"`
}

// Advance carries out what [sweep.Decide] has said: it submits, resumes and cancels the jobs of trials.
type Advance struct {
	Sweep    string         `json:"sweep"`
	Revision uint64         `json:"revision"` // on which it was decided
	Decision sweep.Decision `json:"decision"`
	Jobs     []TrialJob     `json:"jobs,omitempty"` // one for each trial that starts
}

// TrialJob is the job of a new trial, or why its values make none.
type TrialJob struct {
	Submit  *Submit `json:"submit,omitempty"`
	Failure string  `json:"failure,omitempty"`
}

// Score keeps what a trial has measured at its rung, whose step is published, and pauses its job.
type Score struct {
	Job        string      `json:"job"`
	Generation uint64      `json:"generation"`
	Score      sweep.Score `json:"score"`
}

// Kind implements Decision.
func (*SubmitSweep) Kind() string { return "sweep" }

// Kind implements Decision.
func (*Advance) Kind() string { return "advance" }

// Kind implements Decision.
func (*Score) Kind() string { return "score" }

// SweepsInOrder lists the sweeps in order of submission.
func (s *State) SweepsInOrder() []*Sweep {
	return slices.SortedFunc(maps.Values(s.Sweeps), func(a, b *Sweep) int { return cmp.Compare(a.Sequence, b.Sequence) })
}

// AtRung tells whether a job is a trial that has its score and waits for the sweep's decision.
func (s *State) AtRung(j *Job) bool {
	w := s.Sweeps[j.Trial.Sweep]
	return w != nil && j.Trial.Until > 0 && !w.State.Trials[j.Trial.Number-1].Due()
}

// JobRoom is how many more jobs the state takes before some are over.
func (s *State) JobRoom() int {
	room := jobsActiveMax
	for _, j := range s.Jobs {
		if !j.Phase.Final() {
			room--
		}
	}
	return room
}

// putSweep replaces the state of a sweep.
func (s *State) putSweep(id string, index uint64, state sweep.State) {
	w := *s.Sweeps[id]
	w.Revision, w.State = index, state
	s.Sweeps[id] = &w
}

func (d *SubmitSweep) apply(s *State, index uint64, e Entry) (string, error) {
	var finished []*Sweep
	planned := 0
	for _, w := range s.SweepsInOrder() {
		switch {
		case w.Request == d.Request && bytes.Equal(w.Spec, d.Spec):
			return w.ID, nil // a retry: the first one counted
		case w.Request == d.Request:
			return w.ID, fmt.Errorf("%w: request %q was used for %s, which has another spec", ErrConflict, d.Request, w.ID)
		case w.State.Over():
			finished = append(finished, w)
		default:
			planned += w.Planned
		}
	}
	for _, w := range s.SweepsInOrder() {
		if !w.State.Over() && w.Export == d.Export {
			return "", fmt.Errorf("%w: output.export: %s is what sweep %s will write; choose another folder, or `skein cancel %[3]s` first", ErrConflict, d.Export, w.ID)
		}
	}
	if j := s.Writer(d.Export); j != nil {
		return "", fmt.Errorf("%w: output.export: %s is what job %s will write; choose another folder, or `skein cancel %[3]s` first", ErrConflict, d.Export, j.ID)
	}
	if d.Request == "" || d.Name == "" || len(d.Rungs) == 0 || slices.Min(d.Rungs) <= 0 {
		return "", fmt.Errorf("%w: sweep %q with the rungs %v", ErrConflict, d.Name, d.Rungs)
	}
	if active := len(s.Sweeps) - len(finished); active >= sweepsActiveMax {
		return "", fmt.Errorf("%w: %d sweeps are not over yet; cancel some or wait", ErrFull, active)
	}
	if planned+d.Planned > trialsActiveMax {
		return "", fmt.Errorf("%w: the sweeps that are not over have %d trials, and %d are the most; cancel some, wait, or lower sweep.trials", ErrFull, planned, trialsActiveMax)
	}
	for ; len(finished) >= sweepsFinishedMax; finished = finished[1:] {
		delete(s.Sweeps, finished[0].ID)
	}
	if s.Sweeps == nil {
		s.Sweeps = map[string]*Sweep{}
	}
	id := s.newID(d.Name, d.Request)
	s.Sweeps[id] = &Sweep{SubmitSweep: *d, ID: id, Sequence: index, Submitted: e.At, Revision: index}
	return id, nil
}

func (d *Advance) apply(s *State, index uint64, e Entry) (string, error) {
	w := s.Sweeps[d.Sweep]
	if w == nil {
		return d.Sweep, fmt.Errorf("%w: there is no sweep %q", ErrUnknown, d.Sweep)
	}
	if d.Revision != w.Revision || w.State.Over() {
		return d.Sweep, fmt.Errorf("%w: sweep %s has changed since entry %d", ErrFenced, w.ID, d.Revision)
	}
	state, err := w.State.Apply(d.Decision)
	if err == nil {
		err = state.Check(w.Keys)
	}
	beyond := func(t sweep.Trial) bool { return t.Rung >= len(w.Rungs) }
	if err != nil || len(d.Jobs) != len(d.Decision.Start) || len(state.Trials) > w.Planned || slices.ContainsFunc(state.Trials, beyond) {
		return d.Sweep, fmt.Errorf("%w: the decision does not fit sweep %s: %w", ErrConflict, w.ID, cmp.Or(err, ErrIllegal))
	}
	next := s.Clone() // so that a job that is refused leaves nothing behind
	for i, job := range d.Jobs {
		number := len(w.State.Trials) + i + 1
		if job.Submit == nil {
			state = state.Failed(number, cmp.Or(job.Failure, "it has no job"))
			continue
		}
		id, err := job.Submit.apply(next, index, Entry{At: e.At, Reason: fmt.Sprintf("submitted: trial %d of sweep %s", number, w.ID)})
		if err != nil {
			return d.Sweep, err
		}
		j := *next.Jobs[id]
		j.Trial, state.Trials[number-1].Job = Trial{Sweep: w.ID, Number: number, Until: w.Rungs[0]}, id
		next.put(j)
	}
	next.putSweep(w.ID, index, state)
	for _, number := range d.Decision.Promote {
		next.release(state.Trials[number-1].Job, w.Rungs[state.Trials[number-1].Rung], index, e)
	}
	if number := d.Decision.Winner; number != 0 {
		next.release(state.Trials[number-1].Job, 0, index, e)
	}
	next.endTrials(w.ID, index, e.At)
	*s = *next
	return d.Sweep, nil
}

// release lets the job of a trial go on, until a share of its steps.
func (s *State) release(job string, until float64, index uint64, e Entry) {
	if j, err := s.job(job); err == nil && !j.Phase.Final() {
		if j.Phase == Running { // somebody has resumed it, and its workers have the order of the rung before
			j.hold(index, e)
		}
		j.Trial.Until, j.Paused, j.PausedIndex = until, false, 0
		j.tell(index, e, "resumed")
		s.put(j)
	}
}

// hold ends the generation of a running trial and pauses it. Its workers keep nothing: the step is published.
func (j *Job) hold(index uint64, e Entry) {
	j.Ledger.Wait(e.At, j.spent(e))
	j.Phase, j.Reason, j.Changed = Queued, e.Reason, e.At
	j.Generation, j.Placement, j.Live, j.Paused, j.PausedIndex = j.Generation+1, nil, nil, true, index
	j.tell(index, e, "suspended")
}

// endTrials cancels the jobs that a sweep has no use for any more.
func (s *State) endTrials(id string, index uint64, at int64) {
	state := s.Sweeps[id].State
	for i, t := range state.Trials {
		reason := cmp.Or(t.Stopped, t.Failure)
		switch {
		case reason != "":
		case state.Failure != "":
			reason = "sweep " + id + " is " + state.Phase()
		case state.Winner != 0 && state.Winner != i+1:
			reason = fmt.Sprintf("it has finished, and trial %d is exported", state.Winner)
		default:
			continue
		}
		if j := s.Jobs[t.Job]; j != nil && !j.Phase.Final() {
			_ = s.end(*j, Canceled, index, Entry{At: at, Reason: "canceled: " + reason}) // any job that is not over may be canceled
		}
	}
}

func (d *Score) apply(s *State, index uint64, e Entry) (string, error) {
	j, err := s.job(d.Job)
	if err != nil {
		return d.Job, err
	}
	if d.Generation != j.Generation || j.Phase != Running {
		return d.Job, fmt.Errorf("%w: generation %d of %s is over, it is at %d", ErrFenced, d.Generation, d.Job, j.Generation)
	}
	w := s.Sweeps[j.Trial.Sweep]
	if newest, _ := j.Newest(); w == nil || j.Trial.Until == 0 || d.Score.Step > newest.Step {
		return d.Job, fmt.Errorf("%w: %s is at no rung with step %d published", ErrConflict, d.Job, d.Score.Step)
	}
	j.hold(index, e)
	s.put(j)
	s.putSweep(w.ID, index, w.State.Scored(j.Trial.Number, d.Score))
	s.endTrials(w.ID, index, e.At) // it may have diverged
	return d.Job, nil
}

// trialEnded tells a sweep that the job of one of its trials is over.
func (s *State) trialEnded(j *Job, index uint64) {
	w := s.Sweeps[j.Trial.Sweep]
	if w == nil || w.State.Over() {
		return
	}
	state := w.State
	if j.Phase == Done && j.Trial.Number == state.Winner {
		state.Export = w.Export
	} else {
		state = state.Failed(j.Trial.Number, s.withoutWorker(j.Reason))
	}
	s.putSweep(w.ID, index, state)
}

// withoutWorker is the reason of a failure without the worker that met it, so that equal causes have equal texts.
func (s *State) withoutWorker(reason string) string {
	if worker, cause, _ := strings.Cut(reason, ": "); s.Workers[worker] != nil {
		return cause
	}
	if _, cause, ok := strings.Cut(reason, " gave up: "); ok {
		return cause
	}
	return reason
}

// cancelSweep ends a sweep and the jobs of its trials.
func (s *State) cancelSweep(w *Sweep, index uint64, e Entry) error {
	switch phase := w.State.Phase(); phase {
	case sweep.Canceled:
		return nil // a retry
	case sweep.Done, sweep.Failed:
		return fmt.Errorf("%w: the sweep is %s", ErrIllegal, phase)
	}
	state := w.State
	state.Failure = sweep.Canceled + strings.TrimPrefix(e.Reason, sweep.Canceled)
	s.putSweep(w.ID, index, state)
	s.endTrials(w.ID, index, e.At)
	return nil
}

// checkSweeps refuses sweeps and trials that Apply cannot have made.
func (s *State) checkSweeps() error {
	for id, w := range s.Sweeps {
		if w == nil || w.ID != id || len(w.Rungs) == 0 || w.State.Check(w.Keys) != nil {
			return fmt.Errorf("sweep %q is not whole", id)
		}
	}
	for id, j := range s.Jobs {
		if w := s.Sweeps[j.Trial.Sweep]; w != nil && (j.Trial.Number < 1 || j.Trial.Number > len(w.State.Trials)) {
			return fmt.Errorf("job %q is trial %d of %d", id, j.Trial.Number, len(w.State.Trials))
		}
	}
	return nil
}

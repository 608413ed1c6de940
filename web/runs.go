package web

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/sweep"
)

// Runs is a source for the jobs that one process trains together: one, or one for each of several adapters or trials.
type Runs struct {
	mu       sync.Mutex
	runs     []*Run
	adapters []string    // of the runs; "": there are no adapters
	sweep    *localSweep // nil: the runs are no trials
}

// Add adds the run of an adapter or trial, unless it has one, or the only run, whose adapter is "". It is called before
// the run has events.
func (r *Runs) Add(adapter string, run *Run) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.adapters, adapter) {
		r.runs, r.adapters = append(r.runs, run), append(r.adapters, adapter)
	}
}

// all are the runs so far, and their adapters.
func (r *Runs) all() ([]*Run, []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.runs, r.adapters
}

// each calls do for the run of an adapter; for "", for all.
func (r *Runs) each(adapter string, do func(*Run)) {
	runs, adapters := r.all()
	for i, run := range runs {
		if adapter == "" || adapter == adapters[i] {
			do(run)
		}
	}
}

// Past notes how a job went before.
func (r *Runs) Past(adapter string, s *curve.Set) { r.each(adapter, func(run *Run) { run.Past(s) }) }

// Note takes an event.
func (r *Runs) Note(now time.Time, e console.Event) {
	adapter := ""
	if of, ok := e.(console.Of); ok {
		adapter, e = of.Adapter, of.Event
	}
	r.each(adapter, func(run *Run) { run.Note(now, e) })
}

// End notes how those ended of which no event has told it.
func (r *Runs) End(now time.Time, interrupted bool, err error) {
	r.each("", func(run *Run) { run.End(now, interrupted, err) })
}

// Watched waits until pages that are open have heard how the runs ended, for a moment at most.
func (r *Runs) Watched(most time.Duration) {
	until := time.Now().Add(most)
	r.sweepWatched(most)
	r.each("", func(run *Run) { run.Watched(time.Until(until)) })
}

// Overview implements [Source].
func (r *Runs) Overview(ctx context.Context) (Overview, error) {
	all := Overview{Jobs: []client.Job{}, Actions: []string{}}
	r.mu.Lock()
	runs := r.runs
	if s := r.sweep; s != nil {
		all.Sweeps = []sweep.Summary{sweep.NewSummary(s.id, s.spec.Name, s.spec.Trials, s.state)}
	}
	r.mu.Unlock()
	for _, run := range runs {
		o, err := run.Overview(ctx)
		if err != nil {
			return o, err
		}
		all.Jobs = append(all.Jobs, o.Jobs...)
	}
	return all, nil
}

func of[T any](r *Runs, id string, ask func(*Run) (T, error)) (v T, err error) {
	runs, _ := r.all()
	for _, run := range runs {
		if run.job.ID == id { // it never changes
			return ask(run)
		}
	}
	return v, &client.AnsweredError{Code: codes.NotFound, Reason: "there is no job " + id + " in this run"}
}

// Job implements [Source].
func (r *Runs) Job(ctx context.Context, id string) (client.Job, error) {
	return of(r, id, func(run *Run) (client.Job, error) { return run.Job(ctx, id) })
}

// History implements [Source].
func (r *Runs) History(ctx context.Context, id string) (client.History, error) {
	return of(r, id, func(run *Run) (client.History, error) { return run.History(ctx, id) })
}

// Lines implements [Source].
func (r *Runs) Lines(ctx context.Context, id string) ([]Line, error) {
	return of(r, id, func(run *Run) ([]Line, error) { return run.Lines(ctx, id) })
}

// Act implements [Source]: the terminal of the run stops it.
func (*Runs) Act(context.Context, string, string, int32, string) error { return errNoAction }

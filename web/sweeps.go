package web

import (
	"context"
	"net/http"
	"reflect"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
)

// SweepSource is a [Source] that has sweeps.
type SweepSource interface {
	// Sweep is one of those of the overview, by its id.
	Sweep(ctx context.Context, id string) (*jobspec.Sweep, sweep.State, error)
}

// reports keeps the report that was made last: its intervals take up to a second, and pages ask again and again.
type reports struct {
	mu     sync.Mutex
	state  sweep.State
	report sweep.Report
}

func (c *reports) of(id string, spec *jobspec.Sweep, s sweep.State) sweep.Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.report.ID != id || !reflect.DeepEqual(c.state, s) {
		c.state, c.report = s, sweep.NewReport(id, spec, s)
	}
	return c.report
}

func noSweep(id string) error {
	return &client.AnsweredError{Code: codes.NotFound, Reason: "there is no sweep " + id + " here"}
}

// sweep answers with the report of a sweep.
func (a api) sweep(cache *reports) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		a.answer(w, r, func(ctx context.Context) (any, error) {
			id := r.PathValue("id")
			source, ok := a.Source.(SweepSource)
			if !ok {
				return nil, noSweep(id)
			}
			spec, state, err := source.Sweep(ctx, id)
			if err != nil {
				return nil, err
			}
			return cache.of(id, spec, state), nil
		})
	}
}

// localSweep is the sweep whose trials the runs of a process are.
type localSweep struct {
	id    string
	spec  *jobspec.Sweep
	state sweep.State
	asked time.Time     // when the page last asked for it
	seen  chan struct{} // closed once the page has been told that it is over
}

// SetSweep notes the state of the sweep, and with it where the runs of its trials are.
func (r *Runs) SetSweep(now time.Time, id string, spec *jobspec.Sweep, s sweep.State) {
	r.mu.Lock()
	if r.sweep == nil {
		r.sweep = &localSweep{id: id, spec: spec, seen: make(chan struct{})}
	}
	r.sweep.state = s
	r.mu.Unlock()
	for i, t := range s.Trials {
		phase, why := "paused", "waits for the other trials of its rung"
		switch {
		case t.Due() || i+1 == s.Winner:
			continue // its own events tell
		case t.Failure != "":
			phase, why = failed, t.Failure
		case t.Stopped != "":
			phase, why = canceled, t.Stopped
		case len(t.Scores) == spec.Rungs:
			phase, why = done, "has reached the last rung"
		}
		r.each(spec.TrialName(i+1), func(run *Run) {
			run.mu.Lock()
			defer run.mu.Unlock()
			if run.job.Phase != phase {
				run.turn(now, phase, why)
			}
		})
	}
}

// Sweep implements [SweepSource].
func (r *Runs) Sweep(_ context.Context, id string) (*jobspec.Sweep, sweep.State, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.sweep
	if s == nil || s.id != id {
		return nil, sweep.State{}, noSweep(id)
	}
	select {
	case <-s.seen:
	default:
		if s.asked = time.Now(); s.state.Over() {
			close(s.seen)
		}
	}
	return s.spec, s.state, nil
}

// sweepWatched waits until a page that shows the sweep has heard of its end, for a moment at most.
func (r *Runs) sweepWatched(most time.Duration) {
	r.mu.Lock()
	s := r.sweep
	open := s != nil && time.Since(s.asked) < 2*most
	r.mu.Unlock()
	if open {
		select {
		case <-s.seen:
		case <-time.After(most):
		}
	}
}

package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/sweep"
)

// SubmitSweep is [Client.Submit] for a sweep whose paths are absolute, see [jobspec.Job.MoveSweep]. Of the submission only
// the request counts. The leader runs the sweep to its end: this client may go.
func (c *Client) SubmitSweep(ctx context.Context, s *Submission, spec *jobspec.Sweep) (id, leader string, err error) {
	raw, err := json.Marshal(spec)
	if err != nil {
		return "", "", fmt.Errorf("sweep %s: %w", spec.Name, err)
	}
	if err := ctx.Err(); err != nil {
		return "", "", err // nothing was sent
	}
	var got *skeinv1.SubmitSweepResponse
	var reached peer.Peer
	err = c.call(ctx, func(ctx context.Context) error {
		got, err = c.sweeps.SubmitSweep(ctx, &skeinv1.SubmitSweepRequest{RequestId: s.Request, Spec: raw}, grpc.Peer(&reached))
		return err
	})
	if unimplemented(err) {
		return "", "", &AnsweredError{codes.Unimplemented, fmt.Sprintf("this cluster takes no sweep: coordinator %s is of a release without them; upgrade coordinators and workers (docs/UPGRADING.md), or run the sweep with `skein train`", c.Leader())}
	}
	return got.GetSweep(), got.GetLeader(), s.uncertain(err, reached)
}

func unimplemented(err error) bool {
	answered, ok := errors.AsType[*AnsweredError](err)
	return ok && answered.Code == codes.Unimplemented
}

// Sweeps returns the sweeps in order of submission. A cluster of an older release has none.
func (c *Client) Sweeps(ctx context.Context) (list []sweep.Summary, err error) {
	var got *skeinv1.ListSweepsResponse
	err = c.call(ctx, func(ctx context.Context) (err error) {
		got, err = c.sweeps.ListSweeps(ctx, &skeinv1.ListSweepsRequest{})
		return err
	})
	if unimplemented(err) {
		return nil, nil
	}
	for _, s := range got.GetSweeps() {
		list = append(list, sweep.Summary{ID: s.GetId(), Name: s.GetName(), Phase: s.GetPhase(), Started: int(s.GetStarted()), Planned: int(s.GetPlanned())})
	}
	return list, err
}

// FindSweep returns the sweep that a user means: by its id, or by a name that only one running sweep has, or else the newest
// of that name. Its ID is empty if there is none.
func (c *Client) FindSweep(ctx context.Context, word string) (found sweep.Summary, err error) {
	list, err := c.Sweeps(ctx)
	var running []string
	for _, s := range list {
		switch {
		case s.ID == word:
			return s, nil
		case s.Name != word:
		case s.Phase == sweep.Running:
			found, running = s, append(running, s.ID)
		case len(running) == 0:
			found = s
		}
	}
	if len(running) > 1 {
		return sweep.Summary{}, &AmbiguousError{Word: word, Jobs: running}
	}
	return found, err
}

// Sweep returns a sweep with all its results so far, by its id.
func (c *Client) Sweep(ctx context.Context, id string) (spec *jobspec.Sweep, state sweep.State, err error) {
	var got *skeinv1.GetSweepResponse
	err = c.call(ctx, func(ctx context.Context) (err error) {
		got, err = c.sweeps.GetSweep(ctx, &skeinv1.GetSweepRequest{Sweep: id})
		return err
	})
	if err != nil {
		return nil, state, err
	}
	spec = &jobspec.Sweep{}
	if err = errors.Join(json.Unmarshal(got.GetSpec(), spec), json.Unmarshal(got.GetState(), &state)); err == nil {
		err = state.Check(len(spec.Keys))
	}
	if err != nil {
		return nil, state, fmt.Errorf("sweep %s cannot be read: %w; are client and coordinator of the same version?", id, err)
	}
	return spec, state, nil
}

// sweepPoll is how often a watcher asks for a sweep.
const sweepPoll = 500 * time.Millisecond

// WatchSweep shows a sweep again and again until it is over, with the jobs of the trials that are due, and returns how it
// ended. Coordinators may come and go meanwhile.
func (c *Client) WatchSweep(ctx context.Context, id string, show func(spec *jobspec.Sweep, s sweep.State, due map[int]Job)) (*jobspec.Sweep, sweep.State, error) {
	for heard := time.Now(); ; {
		spec, state, err := c.Sweep(ctx, id)
		var active []*skeinv1.Job
		if err == nil && !state.Over() {
			active, err = c.List(ctx, true)
		}
		if _, away := errors.AsType[*UnreachableError](err); err != nil && (!away || time.Since(heard) > c.config.WatchPatience) {
			return nil, state, err
		}
		if err == nil {
			heard = time.Now()
			due := map[int]Job{}
			for _, j := range active {
				if i := slices.IndexFunc(state.Trials, func(t sweep.Trial) bool { return t.Job == j.GetId() && t.Due() }); i >= 0 {
					due[i+1] = View(j)
				}
			}
			if show(spec, state, due); state.Over() {
				return spec, state, nil
			}
		}
		select {
		case <-ctx.Done():
			return nil, state, ctx.Err()
		case <-time.After(sweepPoll):
		}
	}
}

// SweepEnded is nil for a sweep that is done, else an [EndedError] as that of a job.
func SweepEnded(id string, s sweep.State) error {
	phase := map[string]skeinv1.Phase{sweep.Failed: skeinv1.Phase_PHASE_FAILED, sweep.Canceled: skeinv1.Phase_PHASE_CANCELED}[s.Phase()]
	if phase == skeinv1.Phase_PHASE_UNSPECIFIED {
		return nil
	}
	return &EndedError{&skeinv1.Job{Id: id, Phase: phase, Reason: s.Failure}}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// tuningCluster runs the fine-tuning jobs of skein serve as jobs of a cluster.
type tuningCluster struct {
	client *client.Client
	note   func(string)
}

// unreachablePause is how long a job waits before it looks for the cluster again.
const unreachablePause = 2 * time.Second

// Train implements finetuning.Cluster. A cluster that does not answer is waited for.
func (c tuningCluster) Train(ctx context.Context, job *jobspec.Job, emit func(console.Event)) error {
	for said := false; ; said = true {
		err := c.follow(ctx, job, emit)
		_, away := errors.AsType[*client.UnreachableError](err)
		if _, unsure := errors.AsType[*client.UncertainError](err); !away && !unsure {
			return err
		}
		if !said {
			c.note(fmt.Sprintf("job %s waits for the cluster: %v", job.Name, err))
			emit(console.Note{Text: "The job waits: the cluster that trains it does not answer"})
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(unreachablePause):
		}
	}
}

func (c tuningCluster) follow(ctx context.Context, job *jobspec.Job, emit func(console.Event)) error {
	id, err := c.start(ctx, job)
	if err != nil {
		return err
	}
	end, err := c.client.Watch(ctx, id, client.Watching{Lines: true, Before: -1}, func(m *skeinv1.WatchResponse) {
		if l := m.GetLine(); l != nil {
			emit(console.Unmarshal(l.GetName(), l.GetJson()))
		}
	})
	if err == nil && end.GetPhase() != skeinv1.Phase_PHASE_DONE {
		err = fmt.Errorf("the cluster's job %s is %s: %s", id, client.Word(end.GetPhase()), end.GetReason())
	}
	return err
}

// start returns the id of the job in the cluster, which may run.
func (c tuningCluster) start(ctx context.Context, job *jobspec.Job) (string, error) {
	known, err := c.find(ctx, job.Name)
	if err != nil {
		return "", err
	}
	if known != nil {
		if known.GetPaused() && !client.Over(known.GetPhase()) {
			err = c.client.Resume(ctx, known.GetId())
		}
		return known.GetId(), err
	}
	s, err := client.NewSubmission(job)
	if err == nil {
		err = s.Repeat(job.Name) // whichever server submits it, it is one job
	}
	if err != nil {
		return "", err
	}
	id, _, err := c.client.Submit(ctx, s)
	if err == nil {
		c.note(fmt.Sprintf("job %s is %s in the cluster", job.Name, id))
	}
	return id, err
}

// find returns the cluster's job of a name; nil if it has none.
func (c tuningCluster) find(ctx context.Context, name string) (*skeinv1.Job, error) {
	jobs, err := c.client.List(ctx, false)
	if i := slices.IndexFunc(jobs, func(j *skeinv1.Job) bool { return j.GetName() == name }); i >= 0 {
		return jobs[i], nil
	}
	return nil, err
}

// Pause implements finetuning.Cluster.
func (c tuningCluster) Pause(ctx context.Context, name string) error {
	return c.halt(ctx, name, c.client.Pause)
}

// Cancel implements finetuning.Cluster.
func (c tuningCluster) Cancel(ctx context.Context, name string) error {
	return c.halt(ctx, name, c.client.Cancel)
}

func (c tuningCluster) halt(ctx context.Context, name string, how func(ctx context.Context, id, reason string) error) error {
	job, err := c.find(ctx, name)
	if job == nil || client.Over(job.GetPhase()) {
		return err
	}
	return how(ctx, job.GetId(), "through the fine-tuning API")
}

package web

import (
	"context"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/sweep"
)

// Source is what the page shows. Its methods are called from any goroutine.
type Source interface {
	// Overview is what the first page shows.
	Overview(context.Context) (Overview, error)
	// Job is all that is known of a job, by its id.
	Job(ctx context.Context, id string) (client.Job, error)
	// History is how it went.
	History(ctx context.Context, id string) (client.History, error)
	// Lines are what its workers said, the newest last.
	Lines(ctx context.Context, id string) ([]Line, error)
	// Act does one of the actions of the overview. Workers is for scaling; who and why may be empty.
	Act(ctx context.Context, id, action string, workers int32, who string) error
}

// Overview is what the first page shows.
type Overview struct {
	Jobs    []client.Job  `json:"jobs"`            // in order of submission
	Nodes   *client.Nodes `json:"nodes,omitempty"` // nil: one process is all there is
	Actions []string      `json:"actions"`         // what the page may ask for: pause, resume, scale, cancel

	Sweeps []sweep.Summary `json:"sweeps,omitempty"` // in order of submission
}

// Line is an event of a job, as its worker saw it.
type Line struct {
	Worker string    `json:"worker,omitempty"`
	At     time.Time `json:"at"`
	Name   string    `json:"name"`
	Text   string    `json:"text"`
}

// actions are what users may do with the jobs of a cluster.
var actions = []string{"pause", "resume", "scale", "cancel"}

// Cluster is a source that asks a cluster, with the role of the client.
type Cluster struct{ *client.Client }

// Overview implements [Source].
func (c Cluster) Overview(ctx context.Context) (Overview, error) {
	list, err := c.List(ctx, false)
	if err != nil {
		return Overview{}, err
	}
	o := Overview{Jobs: []client.Job{}, Actions: actions}
	for _, j := range list {
		o.Jobs = append(o.Jobs, client.View(j))
	}
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return Overview{}, err
	}
	v := client.ViewNodes(nodes)
	o.Nodes = &v
	o.Sweeps, err = c.Sweeps(ctx)
	return o, err
}

// Job implements [Source].
func (c Cluster) Job(ctx context.Context, id string) (client.Job, error) {
	got, err := c.Get(ctx, id)
	if err != nil {
		return client.Job{}, err
	}
	return client.Describe(got), nil
}

// Lines implements [Source].
func (c Cluster) Lines(ctx context.Context, id string) ([]Line, error) {
	list, err := c.Client.Lines(ctx, id)
	lines := []Line{}
	for _, l := range list {
		e := console.Unmarshal(l.GetName(), l.GetJson())
		lines = append(lines, Line{Worker: l.GetWorker(), At: time.UnixMilli(l.GetAtUnixMs()).UTC(), Name: e.Name(), Text: e.Line()})
	}
	return lines, err
}

// Act implements [Source].
func (c Cluster) Act(ctx context.Context, id, action string, workers int32, who string) error {
	reason := "asked for on the page"
	if who != "" {
		reason += " by " + who
	}
	switch action {
	case "pause":
		return c.Pause(ctx, id, reason)
	case "resume":
		return c.Resume(ctx, id)
	case "cancel":
		return c.Cancel(ctx, id, reason)
	case "scale":
		_, err := c.Scale(ctx, id, workers)
		return err
	}
	return errNoAction
}

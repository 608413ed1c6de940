// Package client is the user's side of a cluster: it submits jobs and watches them
// through any coordinator, leader or not. An error says in one line what the user can do.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/skein-ml/skein/internal/reach"
	"github.com/skein-ml/skein/proto/leader"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Config says how the cluster is reached. Zero values mean the defaults.
type Config struct {
	Coordinators []string    // host:port of some of them
	TLS          *tls.Config // nil: plain
	Insecure     bool        // plain to other machines too
	Build        string      // version of this program

	// Dial reaches a coordinator's address; nil: over TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	// DialTime is how long Dial may take without anything being wrong. The client waits so much longer before it
	// takes a coordinator for silent.
	DialTime time.Duration

	// Advice is the user's next step where no coordinator is reached; "": start one.
	Advice string

	// Resolve turns a name that the caller gives to a job into the job's id, and leaves any other
	// word as it is. Nil: the caller has no names of its own.
	Resolve func(ctx context.Context, word string) (string, error)

	// Patience is how long a coordinator that leads is looked for; 10 s. A watcher that
	// has found one looks for the next for WatchPatience; 5 min.
	Patience      time.Duration
	WatchPatience time.Duration

	// Warn is called once with each warning that the user need not act on; may be nil.
	Warn func(text string)

	// Waiting is called once with a line that says what a call waits for, if no coordinator has answered
	// after a second; may be nil.
	Waiting func(text string)
}

// EnsureDefaults fills in the fields that are zero.
func (c *Config) EnsureDefaults() {
	if c.Patience == 0 {
		c.Patience = 10 * time.Second
	}
	if c.WatchPatience == 0 {
		c.WatchPatience = 5 * time.Minute
	}
	if c.Advice == "" {
		c.Advice = "start one with `skein coordinator`, or name others with --coordinator"
	}
	if c.Resolve == nil {
		c.Resolve = func(_ context.Context, word string) (string, error) { return word, nil }
	}
	if c.Warn == nil {
		c.Warn = func(string) {}
	}
	if c.Waiting == nil {
		c.Waiting = func(string) {}
	}
}

// Validate names every conflict.
func (c *Config) Validate() error {
	if len(c.Coordinators) == 0 {
		return errors.New("which cluster? give --coordinator host:port,…, or set SKEIN_COORDINATOR")
	}
	var errs []error
	for _, a := range c.Coordinators {
		host, port, err := net.SplitHostPort(a)
		if err != nil || host == "" || port == "" {
			errs = append(errs, fmt.Errorf("--coordinator: %q is not host:port, such as 10.0.0.1:7401", a))
		} else if c.TLS == nil && !c.Insecure && !reach.Loopback(host) {
			errs = append(errs, fmt.Errorf("--coordinator: %s is another machine, which is spoken to with certificates; give --tls DIR (`skein certs issue client NAME` makes one), or --insecure for plain text", a))
		}
	}
	return errors.Join(errs...)
}

// Local tells whether all coordinators are on this machine: plain clusters are.
func (c *Config) Local() bool {
	for _, a := range c.Coordinators {
		if !reach.HereOnly(a) {
			return false
		}
	}
	return true
}

// Client talks to a cluster. It is safe for concurrent use. Close it.
type Client struct {
	config    Config
	conn      *leader.Conn
	jobs      skeinv1.JobsClient
	histories skeinv1.HistoriesClient
	sweeps    skeinv1.SweepsClient
	ops       skeinv1.ClusterClient
	waits     sync.Once // for Config.Waiting
}

// New makes a client. It connects when it is first used.
func New(c Config) (*Client, error) {
	c.EnsureDefaults()
	if err := c.Validate(); err != nil {
		return nil, err
	}
	warned := false
	conn, err := leader.New(leader.Config{Addresses: c.Coordinators, TLS: c.TLS, Build: c.Build, Dial: c.Dial, OtherBuild: func(address, build string) {
		if !warned { // one line, however many coordinators
			c.Warn(fmt.Sprintf("coordinator %s is of build %s, this is %s; the same version on all machines is safer", address, build, c.Build))
		}
		warned = true
	}})
	if err != nil {
		return nil, err
	}
	return &Client{config: c, conn: conn, jobs: skeinv1.NewJobsClient(conn), histories: skeinv1.NewHistoriesClient(conn), ops: skeinv1.NewClusterClient(conn),
		sweeps: skeinv1.NewSweepsClient(conn)}, nil
}

// Close ends all connections.
func (c *Client) Close() error { return c.conn.Close() }

// Leader is the address of the coordinator that answered last.
func (c *Client) Leader() string { return c.conn.Address() }

// quiet is how long a call may take before the client looks for the cause.
const quiet = time.Second

// call runs a call within the client's patience. While no answer comes, the client looks for the
// cause, and gives up on a cluster that will never answer.
func (c *Client) call(ctx context.Context, do func(context.Context) error) error {
	return c.callFor(ctx, c.config.Patience, do)
}

func (c *Client) callFor(ctx context.Context, patience time.Duration, do func(context.Context) error) error {
	within, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	done := make(chan error, 1) // do always returns
	go func() { done <- do(within) }()
	var tries []Try
	select {
	case err := <-done:
		return c.explain(ctx, err, nil)
	case <-time.After(quiet + c.config.DialTime):
		tries = c.lookAloud(within, patience)
		if hopeless(tries) {
			cancel()
		}
	}
	return c.explain(ctx, <-done, tries)
}

// lookAloud is look for a call that has waited, and tells the user what it waits for.
func (c *Client) lookAloud(ctx context.Context, patience time.Duration) []Try {
	looked := make(chan []Try, 1)
	go func() { looked <- c.look(ctx) }()
	say := func(what string) {
		c.waits.Do(func() { c.config.Waiting(fmt.Sprintf("%s; waiting up to %s for one", what, patience)) })
	}
	var tries []Try
	select {
	case tries = <-looked:
	case <-time.After(quiet / 2): // whoever refuses does it at once
		say("no coordinator has answered yet: " + strings.Join(c.config.Coordinators, ", "))
		tries = <-looked
	}
	if silent, ok := errors.AsType[*UnreachableError](leaderless(tries)); ok && !hopeless(tries) && ctx.Err() == nil {
		say(silent.Faults())
	}
	return tries
}

// Nodes lists coordinators and workers.
func (c *Client) Nodes(ctx context.Context) (nodes *skeinv1.NodesResponse, err error) {
	err = c.call(ctx, func(ctx context.Context) error {
		nodes, err = c.ops.Nodes(ctx, &skeinv1.NodesRequest{})
		return err
	})
	return nodes, err
}

// Get returns all that is known of a job, by its id.
func (c *Client) Get(ctx context.Context, id string) (got *skeinv1.GetResponse, err error) {
	err = c.call(ctx, func(ctx context.Context) error {
		got, err = c.jobs.Get(ctx, &skeinv1.GetRequest{Job: id})
		return err
	})
	return got, err
}

// List returns the jobs in order of submission.
func (c *Client) List(ctx context.Context, activeOnly bool) ([]*skeinv1.Job, error) {
	var got *skeinv1.ListResponse
	err := c.call(ctx, func(ctx context.Context) (err error) {
		got, err = c.jobs.List(ctx, &skeinv1.ListRequest{ActiveOnly: activeOnly})
		return err
	})
	return got.GetJobs(), err
}

// Cancel ends a job that is not over, by its id.
func (c *Client) Cancel(ctx context.Context, id, reason string) error {
	return c.call(ctx, func(ctx context.Context) error {
		_, err := c.jobs.Cancel(ctx, &skeinv1.CancelRequest{Job: id, Reason: reason})
		return err
	})
}

// Scale changes the most workers that a job uses, and returns how many of them shorten a
// step.
func (c *Client) Scale(ctx context.Context, id string, workers int32) (useful int32, err error) {
	err = c.call(ctx, func(ctx context.Context) error {
		out, err := c.jobs.Scale(ctx, &skeinv1.ScaleRequest{Job: id, Workers: workers})
		useful = out.GetUseful()
		return err
	})
	return useful, err
}

// Pause has a job stop at a step boundary, with a checkpoint, and give its workers back.
func (c *Client) Pause(ctx context.Context, id, reason string) error {
	return c.call(ctx, func(ctx context.Context) error {
		_, err := c.jobs.Pause(ctx, &skeinv1.PauseRequest{Job: id, Reason: reason})
		return err
	})
}

// Resume lets a paused job go on.
func (c *Client) Resume(ctx context.Context, id string) error {
	return c.call(ctx, func(ctx context.Context) error {
		_, err := c.jobs.Resume(ctx, &skeinv1.ResumeRequest{Job: id})
		return err
	})
}

// Find returns the job that a user means: by its id, by the beginning of an id that no
// other job's has, or by a name that only one job has, or only one active job.
func (c *Client) Find(ctx context.Context, word string) (*skeinv1.Job, error) {
	word, err := c.config.Resolve(ctx, word)
	if err != nil {
		return nil, err
	}
	jobs, err := c.List(ctx, false)
	if err != nil {
		return nil, err
	}
	return choose(jobs, word)
}

func choose(jobs []*skeinv1.Job, word string) (*skeinv1.Job, error) {
	var begin, named, active []*skeinv1.Job
	for _, j := range jobs {
		if j.GetId() == word {
			return j, nil
		}
		if word != "" && strings.HasPrefix(j.GetId(), word) {
			begin = append(begin, j)
		}
		if j.GetName() == word {
			named = append(named, j)
			if !Over(j.GetPhase()) {
				active = append(active, j)
			}
		}
	}
	switch {
	case len(active) == 1:
		return active[0], nil
	case len(named) == 1:
		return named[0], nil
	case len(begin) == 1:
		return begin[0], nil
	case len(begin) == 0:
		return nil, &NotFoundError{word}
	}
	e := &AmbiguousError{Word: word}
	for _, j := range begin {
		e.Jobs = append(e.Jobs, j.GetId())
	}
	return nil, e
}

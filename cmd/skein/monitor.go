package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/monitor"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/web"
)

// monitored is a run of skein train with a page.
type monitored struct {
	server *monitor.Server
	run    *web.Runs // nil: worker processes train, and the page asks their coordinator
	print  func(console.Event)
}

// farewell is how long an open page has to hear how a run ended.
const farewell = 2500 * time.Millisecond

// monitorRun serves the page of a run on this machine, and has the run tell it what it needs.
func monitorRun(address string, cfg *trainConfig, emit func(console.Event)) (*monitored, error) {
	if err := checkPageAddress("monitor", address); err != nil {
		return nil, err
	}
	m := &monitored{print: emit}
	registry := monitor.NewRegistry()
	var source web.Source
	if cfg.Workers > 0 {
		later := &web.Later{}
		source, cfg.Registry = later, registry
		cfg.Opened = func(c *client.Client) { later.Set(web.Cluster{Client: c}) }
	} else {
		m.run = &web.Runs{}
		jobs := []*jobspec.Job{cfg.Job}
		if len(cfg.Job.Adapters) > 0 {
			jobs = cfg.Job.Each()
		} else if cfg.Job.Sweep != nil {
			jobs = nil // see begins
		}
		for i, job := range jobs {
			spec, err := json.Marshal(job)
			if err != nil {
				return nil, err
			}
			adapter := ""
			if len(cfg.Job.Adapters) > 0 {
				adapter = cfg.Job.Adapters[i].Name
			}
			m.run.Add(adapter, web.NewRun(job.Name, spec, time.Now()))
		}
		source, cfg.Past = m.run, m.run.Past
		registry.MustRegister(m.run) // a new registry has nothing of these names
	}
	var err error
	m.server, err = monitor.Serve(address, registry, func() error { return nil }, web.New(web.Config{Source: source, Build: version}), nil)
	if err != nil {
		return nil, usageError{err}
	}
	emit(console.Note{Text: "the page of this run: http://" + m.server.Addr() + "/"})
	return m, nil
}

// show prints an event and tells the page.
func (m *monitored) show(e console.Event) {
	if m.run != nil {
		m.run.Note(time.Now().UTC(), e)
	}
	m.print(e)
}

// begins adds a trial of a sweep to the page, if there is one.
func (m *monitored) begins(trial string, job *jobspec.Job) {
	if spec, err := json.Marshal(job); m != nil && err == nil {
		m.run.Add(trial, web.NewRun(job.Name, spec, time.Now()))
	}
}

// changed tells the page, if there is one, the state of a sweep.
func (m *monitored) changed(id string, spec *jobspec.Sweep, s sweep.State) {
	if m != nil {
		m.run.SetSweep(time.Now().UTC(), id, spec, s)
	}
}

// end tells an open page how the run ended, and closes it.
func (m *monitored) end(ctx context.Context, err error) {
	if m.run != nil {
		m.run.End(time.Now().UTC(), ctx.Err() != nil, err)
		if ctx.Err() == nil {
			m.run.Watched(farewell)
		}
	}
	_ = m.server.Close() // browsers ask again, and say that nobody answers
}

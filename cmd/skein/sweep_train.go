package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/worker"
)

// trainSweep is skein train for a job file with a sweep.
func trainSweep(ctx context.Context, std streams, eng engine, cfg trainConfig, output, monitor string) (err error) {
	if cfg.Workers > 0 {
		return usageError{errors.New("--workers: a sweep runs in one process here; leave it out, or spread the trials over a cluster with `skein submit`")}
	}
	printer := std.events(output, "sweeping")
	defer printer.Close()
	show := trialEvents(printer, output)
	var page *monitored
	if monitor != "" {
		if page, err = monitorRun(monitor, &cfg, show); err != nil {
			return err
		}
		show = page.show
		defer func() { page.end(ctx, err) }()
	}
	var dir string
	var state sweep.State
	story := &sweep.Story{Spec: cfg.Job.Sweep, Emit: printer.Emit}
	cfg.Begins = page.begins
	cfg.Changed = func(in string, s sweep.State) {
		dir, state = in, s
		story.Show(s)
		for i, t := range s.Trials {
			if !t.Due() {
				printer.Forget(cfg.Job.Sweep.TrialName(i + 1))
			}
		}
		page.changed(filepath.Base(dir), cfg.Job.Sweep, s)
	}
	if err := reading(cfg.Job, func() error { return eng.Train(ctx, cfg, show) }); err != nil {
		return err
	}
	printer.Close()
	result := sweepResult{Event: "sweep", Report: sweep.NewReport(filepath.Base(dir), cfg.Job.Sweep, state), Store: dir}
	if w := result.Winner; w != nil && w.JobFile != "" {
		if result.JobFile, err = keepJobFile(cfg.Job.Dir(), cfg.Job.Name+"-best", w.JobFile); err != nil {
			result.Notes = append(result.Notes, fmt.Sprintf("the winner's job file is not written: %v; `skein sweep %s --job-file` prints it", err, console.ShellWord(fromHere(dir))))
		}
	}
	return result.print(std, output, "")
}

// trialEvents prints the events of trials. A note that several make is printed once, and people see no more than steps
// and measurements.
func trialEvents(printer *console.Printer, output string) func(console.Event) {
	var noted sync.Map
	return func(e console.Event) {
		inner := e
		if of, ok := e.(console.Of); ok {
			inner = of.Event
		}
		switch inner := inner.(type) {
		case console.Note:
			if _, again := noted.LoadOrStore(inner.Text, true); again {
				return
			}
		case console.Prepared, console.Started, console.Evaluated, console.Answered, console.Published, console.Done:
			if output != outputJSON {
				return
			}
		}
		printer.Emit(e)
	}
}

// keepJobFile writes NAME.yaml into a folder, or NAME-2.yaml and so on where that has another text, and returns its path.
func keepJobFile(dir, name, text string) (string, error) {
	path := func(name string) string { return filepath.Join(dir, name+".yaml") }
	name = jobspec.Free(name, func(name string) bool {
		was, err := vfs.ReadFile(vfs.OS, path(name), int64(len(text)))
		return errors.Is(err, vfs.ErrTooLarge) || errors.Is(err, fs.ErrPermission) && exists(path(name)) || err == nil && string(was) != text
	})
	if err := vfs.ReplaceFile(vfs.OS, path(name), []byte(text)); err != nil {
		return "", err
	}
	return path(name), nil
}

func exists(path string) bool {
	there, err := vfs.Exists(vfs.OS, path)
	return err == nil && there
}

// sweep runs the trials of a job's sweep in this process.
func (l localEngine) sweep(ctx context.Context, c trainConfig, emit func(console.Event)) error {
	collector := traces(func(text string) { emit(console.Note{Text: text}) })
	defer collector.Close()
	return worker.Sweep(ctx, worker.SweepConfig{Job: c.Job, FS: vfs.OS, Begins: c.Begins, Changed: c.Changed,
		Open: func(job *jobspec.Job) (worker.Env, func(), error) {
			env, dev, err := l.jobEnv(job, c.Cache, emit)
			env.Past, env.Traces = c.Past, collector
			return env, func() { _ = dev.Close() }, err // nothing that was written depends on it
		},
	})
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/sweep"
)

// submitSweep is skein submit for a job file with a sweep. A priority that is given is that of all its trials.
func submitSweep(ctx context.Context, std streams, cfg submitConfig) (err error) {
	lifeline(std, cfg.until)
	if cfg.priority != nil {
		if cfg.Job.Sweep, err = cfg.Job.Sweep.With(fmt.Sprint("cluster.priority=", *cfg.priority)); err != nil {
			return err
		}
	}
	if cfg.cluster.kube.on {
		return usageError{errors.New("--kube: a FineTuneJob is one job, and this is a sweep; submit it to the coordinators with --coordinator, through `skein port-forward`")}
	}
	config, err := cfg.cluster.config(ctx, std)
	if err != nil {
		return err
	}
	var s *client.Submission
	spec, err := cfg.Job.MoveSweep(func(job *jobspec.Job) (*jobspec.Job, error) {
		one := cfg
		one.Job = job
		if s, err = submissionOf(ctx, std, one, config); err != nil {
			return nil, err
		}
		return s.Job, nil
	})
	if err != nil {
		return err
	}
	c, err := client.New(config)
	if err != nil {
		return err
	}
	defer c.Close()
	id, leader, err := c.SubmitSweep(ctx, s, spec)
	if err := announce(ctx, std, cfg, submitted{"submitted", id, c.Leader(), leader}, err); err != nil {
		return err
	}
	if cfg.Watch {
		return watchSweep(ctx, std, c, watchConfig{cluster: cfg.cluster, Job: id, output: strings.Replace(cfg.output, outputName, outputText, 1)})
	}
	if cfg.output == outputText {
		_, err = fmt.Fprintf(std.out, "a sweep of %d trials; `skein sweep %s%s` shows them\n", spec.Trials, id, cfg.cluster.again())
	}
	return err
}

// sweepMeant is the id of the sweep that a word means, given what was found of it among the jobs; "": it means none. The
// beginning of a trial's id, and the name of a job that is over, give way to a sweep.
func sweepMeant(ctx context.Context, c *client.Client, word string, job *skeinv1.Job, err error) string {
	_, absent := errors.AsType[*client.NotFoundError](err)
	_, several := errors.AsType[*client.AmbiguousError](err)
	named := job.GetName() == word
	if err != nil && !absent && !several || job.GetId() == word || named && !client.Over(job.GetPhase()) {
		return ""
	}
	found, err := c.FindSweep(ctx, word)
	if err != nil || named && found.Phase != sweep.Running {
		return ""
	}
	return found.ID
}

// clusterSweep asks a cluster for the report of a sweep.
func clusterSweep(ctx context.Context, c *client.Client, id string) (sweepResult, error) {
	spec, state, err := c.Sweep(ctx, id)
	if err != nil {
		return sweepResult{}, err
	}
	return sweepResult{Event: "sweep", Report: sweep.NewReport(id, spec, state)}, nil
}

// waitingSaid is how long all trials wait before that is worth a line.
const waitingSaid = 5 * time.Second

// watchSweep shows a sweep until it is over, and then its report.
func watchSweep(ctx context.Context, std streams, c *client.Client, cfg watchConfig) error {
	printer := std.printer(cfg.output)
	defer printer.Close()
	story, steps := &sweep.Story{Emit: printer.Emit}, map[int]int64{}
	busy, said := time.Now(), ""
	spec, state, err := c.WatchSweep(ctx, cfg.Job, func(spec *jobspec.Sweep, s sweep.State, due map[int]client.Job) {
		story.Spec = spec
		story.Show(s)
		waiting := ""
		for _, n := range slices.Sorted(maps.Keys(due)) {
			j := due[n]
			if waiting = cmp.Or(waiting, j.WaitingFor); j.WaitingFor == "" {
				busy = time.Now()
			}
			if p := j.Progress; p != nil && steps[n] != j.Step {
				steps[n] = j.Step
				printer.Emit(console.Of{Adapter: spec.TrialName(n), Trial: true, Event: console.Step{
					Step: j.Step, Steps: j.Steps, Loss: p.Loss, LearningRate: p.LearningRate, GradientNorm: p.GradientNorm, TokensPerSecond: p.TokensPerSecond, ETASeconds: p.ETASeconds,
				}})
			}
		}
		for n := range steps {
			if !s.Trials[n-1].Due() {
				printer.Forget(spec.TrialName(n))
			}
		}
		if waiting != "" && waiting != said && time.Since(busy) > waitingSaid {
			said = waiting
			printer.Emit(console.Note{Text: "the next trial " + cfg.cluster.advice(waiting)})
		}
	})
	printer.Close()
	if err != nil && ctx.Err() != nil {
		return stoppedError{fmt.Sprintf("stopped watching; the sweep goes on; watch it again with: skein watch %s%s", cfg.Job, cfg.cluster.again()), ctx.Err()}
	}
	if err == nil {
		err = client.SweepEnded(cfg.Job, state)
	}
	if err != nil {
		return err
	}
	return sweepResult{Event: "sweep", Report: sweep.NewReport(cfg.Job, spec, state)}.print(std, cfg.output, cfg.cluster.again())
}

// waitSweep is skein wait for a sweep. within ends with the time that it is waited for.
func waitSweep(ctx, within context.Context, std streams, c *client.Client, id string, cfg waitConfig) error {
	if !slices.Contains([]string{"over", sweep.Done, sweep.Failed, sweep.Canceled}, cfg.For) {
		return usageError{fmt.Errorf("--for %s: %s is a sweep, which is waited for until it is done, failed, canceled or over", cfg.For, id)}
	}
	spec, state, err := c.WatchSweep(within, id, func(*jobspec.Sweep, sweep.State, map[int]client.Job) {})
	switch {
	case ctx.Err() != nil:
		return stoppedError{fmt.Sprintf("stopped waiting; the sweep goes on; wait again with: skein wait %s%s", id, cfg.cluster.again()), ctx.Err()}
	case err != nil && within.Err() != nil:
		return timeoutError{fmt.Errorf("sweep %s is not %s after %s; `skein sweep %[1]s` says where it is", id, cfg.For, cfg.Timeout)}
	case err != nil:
		return err
	case cfg.For != "over" && cfg.For != state.Phase():
		return cmp.Or(client.SweepEnded(id, state), fmt.Errorf("sweep %s is done", id))
	}
	return one(std, cfg.output, sweep.NewSummary(id, spec.Name, spec.Trials, state), func() string { return id + "  " + state.Phase() + "\n" })
}

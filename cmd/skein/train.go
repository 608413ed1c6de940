package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/fleet"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/vfs"
)

func newTrain(std streams, eng engine) *cobra.Command {
	var job jobFlags
	var output, cache, monitor string
	var workers int
	c := &cobra.Command{
		Use:   "train -f job.yaml",
		Short: "Run a job here: prepare, train, evaluate, export",
		Long: `Run a job on this machine. Ctrl-C stops after a step, and the same command resumes.
Checkpoints go to ./checkpoints/NAME unless the job file says otherwise; a changed job
gets a new folder. A job file with a sweep section trains all its trials and exports
the best; see docs/SWEEPS.md.

With --workers the job runs as on a cluster, with the same result: a coordinator in
this process, and worker processes that exit with it.

docs/JOBFILE.md lists every key of the job file. A small one:

  kind: FineTune
  name: pronounce
  model: {base: ./SmolLM2-135M-Instruct}
  data: {train: train.jsonl, validation: 2%}
  train: {steps: 24, globalBatch: 4, optimizer: {learningRate: 3e-4}}`,
		Example: `  skein train -f job.yaml
  skein train -f job.yaml --set train.steps=8 -o json
  skein train -f job.yaml --workers 4
  skein train -f job.yaml --monitor 127.0.0.1:7480`,
		Args: args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if c.Flags().Changed("workers") && workers < 1 {
				return usageError{fmt.Errorf("--workers is %d; give 1 or more, or leave it out to train in this process", workers)}
			}
			return runTrain(c.Context(), std, eng, job, trainConfig{Cache: cache, Workers: workers}, output, monitor)
		},
	}
	job.add(c)
	outputFlag(c, &output)
	cacheFlag(c, &cache)
	c.Flags().IntVar(&workers, "workers", 0, "worker processes; left out: this process trains")
	c.Flags().StringVar(&monitor, "monitor", "", "local host:port for the web UI and /metrics; none if left out")
	return c
}

func runTrain(ctx context.Context, std streams, eng engine, flags jobFlags, cfg trainConfig, output, monitor string) (err error) {
	if err := oneOf("output", output, outputText, outputJSON); err != nil {
		return err
	}
	if cfg.Job, err = flags.read(std); err != nil {
		return err
	}
	if cfg.Job.Sweep != nil {
		return trainSweep(ctx, std, eng, cfg, output, monitor)
	}
	if cfg.Workers > 0 && len(cfg.Job.Adapters) > 0 {
		return usageError{errors.New("--workers: several adapters are trained together by one process; leave it out")}
	}
	printer := std.events(output, "training")
	defer printer.Close()
	show := printer.Emit
	if monitor != "" {
		m, failed := monitorRun(monitor, &cfg, printer.Emit)
		if failed != nil {
			return failed
		}
		show = m.show
		defer func() { m.end(ctx, err) }()
	}
	drawn, saved := &curves{printer: printer}, &saving{every: cfg.Job.Checkpoint.Every.Interval()}
	page := cfg.Past
	cfg.Past = func(adapter string, went *curve.Set) {
		if adapter == "" {
			drawn.past(went)
		}
		if page != nil {
			page(adapter, went)
		}
	}
	return reading(cfg.Job, func() error {
		return eng.Train(ctx, cfg, func(e console.Event) {
			drawn.take(e)
			if text := saved.take(e); text != "" {
				show(console.Note{Text: text})
			}
			of, _ := e.(console.Of)
			if done, ok := e.(console.Done); ok {
				e = concluded(done)
			} else if done, ok := of.Event.(console.Done); ok {
				of.Event = concluded(done)
				e = of
			}
			show(e)
		})
	})
}

// concluded adds to the last event of a job the size of its checkpoints on this machine, and the next command.
func concluded(done console.Done) console.Done {
	if done.Lineage != "" { // it lies beside the checkpoints
		done.Store = vfs.Address(filepath.Dir(done.Lineage))
		if bytes, whole, err := checkpoint.Contents(vfs.OS, done.Store); err == nil {
			done.StoreBytes, done.Removable = bytes, console.ShellWord(fromHere(done.Store))
			if !whole { // files of others stay
				done.Removable += "/step-*"
			} else if own := fleet.FolderOf(done.Store); own != "" {
				done.Removable = console.ShellWord(fromHere(own))
			}
		}
	}
	if done.Exported != "" {
		done.Next = fmt.Sprintf(`skein generate %s "…"`, console.ShellWord(fromHere(done.Exported)))
	}
	return done
}

// fromHere is a path as one would type it: ./NAME for what lies below the working folder.
func fromHere(path string) string {
	if vfs.Scheme(path) != "" {
		return vfs.Address(path)
	}
	if here, err := os.Getwd(); err == nil && filepath.IsAbs(path) {
		if rel, err := filepath.Rel(here, path); err == nil && filepath.IsLocal(rel) {
			path = rel
		}
	}
	if filepath.IsLocal(path) {
		return "./" + filepath.Clean(path)
	}
	return path
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/sweep/journal"
)

// sweepConfig is skein sweep.
type sweepConfig struct {
	cluster clusterFlags
	Sweep   string
	JobFile bool
	output  string
}

func newSweep(std streams) *cobra.Command {
	var cfg sweepConfig
	c := &cobra.Command{
		Use:   "sweep SWEEP",
		Short: "Show the trials of a sweep, best first",
		Long: `Show a sweep's trials with their intervals, which keys mattered, and the winner. A job
file with a sweep section starts one, by skein train or skein submit; docs/SWEEPS.md
has more. SWEEP is the job's name, the sweep's folder, or its id in a cluster.`,
		Example: `  skein sweep pronounce
  skein sweep ./checkpoints/pronounce-sweep --job-file`,
		Args: args("SWEEP"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Sweep = args[0]
			return runSweep(c.Context(), std, cfg)
		},
	}
	cfg.cluster.add(c)
	c.Flags().BoolVar(&cfg.JobFile, "job-file", false, "print the winner's job file instead")
	outputFlag(c, &cfg.output)
	return c
}

func runSweep(ctx context.Context, std streams, cfg sweepConfig) error {
	if err := oneOf("output", cfg.output, outputText, outputJSON); err != nil {
		return err
	}
	result, err := findSweep(ctx, std, cfg)
	switch {
	case err != nil:
		return err
	case !cfg.JobFile:
		return result.print(std, cfg.output, cfg.cluster.again())
	case result.Winner == nil:
		return fmt.Errorf("sweep %s has no winner: it is %s", result.ID, result.Phase)
	}
	_, err = fmt.Fprint(std.out, result.Winner.JobFile)
	return err
}

// findSweep reads the sweep that a word means: one of the cluster, if that is named; a folder; or the newest of that name
// in the default store.
func findSweep(ctx context.Context, std streams, cfg sweepConfig) (result sweepResult, err error) {
	if cfg.cluster.named() && !strings.ContainsAny(cfg.Sweep, `/\`) {
		err := cfg.cluster.with(ctx, std, func(ctx context.Context, c *client.Client) error {
			found, err := c.FindSweep(ctx, cfg.Sweep)
			if found.ID != "" {
				result, err = clusterSweep(ctx, c, found.ID)
			}
			return err
		})
		if err != nil || result.ID != "" {
			return result, err
		}
	}
	dirs := []string{cfg.Sweep}
	if !strings.ContainsAny(cfg.Sweep, `/\`) {
		dirs = append(append(dirs, filepath.Join(defaultStore, cfg.Sweep)), sweepsNamed(cfg.Sweep)...)
	}
	for _, dir := range dirs {
		if !exists(filepath.Join(dir, journal.FileName)) {
			continue
		}
		j, err := journal.Read(vfs.OS, dir)
		if err == nil {
			return sweepResult{Event: "sweep", Report: sweep.NewReport(filepath.Base(dir), j.Spec, j.State), Store: j.Dir}, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return sweepResult{}, err
		}
	}
	if cfg.cluster.named() {
		return sweepResult{}, ambiguousError{fmt.Errorf("there is no sweep %q in the cluster or in ./%s", cfg.Sweep, defaultStore)}
	}
	return sweepResult{}, ambiguousError{fmt.Errorf("there is no sweep %q in ./%s; name its folder, or its cluster with --coordinator", cfg.Sweep, defaultStore)}
}

// sweepsNamed lists the folders of a job's sweeps in the default store, the newest first.
func sweepsNamed(name string) []string {
	dirs, _, _ := checkpoint.StoresOf(vfs.OS, defaultStore, name+"-sweep") // none, if the store cannot be read
	slices.Reverse(dirs)
	return slices.DeleteFunc(dirs, func(dir string) bool { return !exists(filepath.Join(dir, journal.FileName)) })
}

// winnerStore is the store of the winner of the sweep in a folder; "" if there is no such sweep, or no winner.
func winnerStore(dir string) string {
	if j, err := journal.Read(vfs.OS, dir); err == nil && j.State.Winner != 0 {
		return j.TrialDir(j.State.Winner)
	}
	return ""
}

// sweepResult is a sweep's report, with what this machine has of it.
type sweepResult struct {
	Event string `json:"event"`
	sweep.Report
	Store   string `json:"store,omitempty"`   // the sweep's folder
	JobFile string `json:"jobFile,omitempty"` // path of the winner's
}

// print writes the result. again are the flags that name the sweep's cluster.
func (r sweepResult) print(std streams, output, again string) error {
	if output == outputJSON {
		return std.object(r)
	}
	_, err := fmt.Fprint(std.out, "\n"+r.text(again))
	return err
}

func (r sweepResult) text(again string) string {
	var b strings.Builder
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-11s %s\n", name, fmt.Sprintf(format, args...))
	}
	b.WriteString(r.Text())
	if r.Phase != sweep.Done {
		line(r.Phase, "%d of %d trials have started", len(r.Trials), r.Planned)
	}
	name := r.ID + again
	if r.Store != "" {
		name = console.ShellWord(fromHere(r.Store))
	}
	if w := r.Winner; w != nil && w.Export != "" {
		line("winner", "%s · weights %s · exported %s", w.Name, console.Short(w.Weights), fromHere(w.Export))
		if r.JobFile != "" {
			line("job file", "%s trains the same weights: skein train -f %[1]s", console.ShellWord(fromHere(r.JobFile)))
		} else {
			line("job file", "skein sweep %s --job-file", name)
		}
	}
	if r.Store != "" && r.Phase == sweep.Done {
		line("store", "%s has each trial's checkpoint, and may be deleted once the result is kept", name)
	}
	return b.String()
}

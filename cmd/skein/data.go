package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
)

// prepareConfig is skein data prepare.
type prepareConfig struct {
	Job *jobspec.Job
	Dir string
}

// preparedReport is the result of skein data prepare.
type preparedReport struct {
	Train          string       `json:"train"` // folder
	TrainHash      string       `json:"trainHash"`
	TrainCounts    data.Report  `json:"trainCounts"`
	Validation     string       `json:"validation,omitempty"`
	ValidationHash string       `json:"validationHash,omitempty"`
	Held           *data.Report `json:"validationCounts,omitempty"`
	Cached         bool         `json:"cached"` // it was there already
}

func newData(std streams, eng engine) *cobra.Command {
	c := &cobra.Command{
		Use:     "data",
		Short:   "Inspect, clean, version and prepare training data",
		Example: "  skein data show -f job.yaml\n  skein data prepare -f job.yaml",
		Args:    args(),
		RunE:    func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(newShow(std), newCheck(std, eng), newReview(std, eng), newFix(std, eng), newAdd(std), newDataLog(std), newAnswer(std), newPrepare(std))
	return c
}

func newPrepare(std streams) *cobra.Command {
	var job jobFlags
	var output, dir string
	c := &cobra.Command{
		Use:   "prepare -f job.yaml",
		Short: "Render, tokenize and pack a job's data into Arrow files",
		Long: `Run only the data preparation of skein train: apply the chat template, tokenize, pack,
and cache the result as Arrow IPC files with a manifest and a content hash. Training
reuses it. Malformed rows are reported by file and line.`,
		Example: `  skein data prepare -f job.yaml
  skein data prepare -f job.yaml --cache ./prepared -o json`,
		Args: args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := oneOf("output", output, outputText, outputJSON); err != nil {
				return err
			}
			read, err := job.read(std)
			if err != nil {
				return err
			}
			return runPrepare(c.Context(), std, prepareConfig{Job: read, Dir: dir}, output)
		},
	}
	job.add(c)
	outputFlag(c, &output)
	cacheFlag(c, &dir)
	return c
}

func runPrepare(ctx context.Context, std streams, cfg prepareConfig, output string) error {
	progress := std.progress("preparing the data")
	defer progress.Close()
	env := admit.Env{FS: vfs.OS, Program: version, Emit: progress.Emit}
	var err error
	if cfg.Job, err = admit.Fetch(ctx, env, cfg.Job); err != nil {
		return err
	}
	if cfg.Job.Data.Replay.Writes() {
		return admit.ErrReplayLater
	}
	base, _, err := admit.OpenModel(vfs.OS, cfg.Job)
	if err != nil {
		return err
	}
	defer base.Close()
	language, err := base.Language()
	if err != nil {
		return err
	}
	spec := admit.DataSpec(cfg.Job, cfg.Dir)
	spec.Begun = admit.BegunWith(vfs.OS, cfg.Job)
	p, err := admit.PrepareData(ctx, env, spec, language.Encoder)
	if err != nil {
		return err
	}
	progress.Close()
	r := preparedReport{Train: p.Train, TrainHash: p.TrainManifest.ContentHash, TrainCounts: p.TrainManifest.Report, Cached: p.Cached}
	if v := p.ValidationManifest; v != nil {
		r.Validation, r.ValidationHash, r.Held = p.Validation, v.ContentHash, &v.Report
	}
	for _, counts := range []*data.Report{&r.TrainCounts, r.Held} {
		if counts != nil {
			for _, notice := range counts.Notices() {
				fmt.Fprintf(std.err, "skein: %s\n", notice)
			}
		}
	}
	return std.report(output, r, r.text())
}

func (r preparedReport) text() string {
	var b strings.Builder
	side := func(name, folder, hash string, counts data.Report) {
		fmt.Fprintf(&b, "%-11s %s\n%-11s %s\n%-11s sha256 %s\n", name, counts, "", folder, "", hash)
		for _, bad := range counts.BadLineErrors {
			fmt.Fprintf(&b, "%-11s skipped %s\n", "", bad)
		}
	}
	side("train", r.Train, r.TrainHash, r.TrainCounts)
	if r.Held != nil {
		side("validation", r.Validation, r.ValidationHash, *r.Held)
	}
	return b.String()
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/registry"
	"github.com/skein-ml/skein/registry/folder"
	"github.com/skein-ml/skein/worker"
)

// verifyConfig is skein verify.
type verifyConfig struct {
	modelFlags
	worker.VerifyConfig
	base, cache      string
	data, validation []string
}

// verified is what skein verify has found.
type verified struct {
	Version  string  `json:"version"`
	From     int64   `json:"from"`
	To       int64   `json:"to"`
	Compared []int64 `json:"compared"` // steps whose weights are as recorded
	Exported bool    `json:"exported"` // the export has the recorded weight files
	Folder   bool    `json:"folder"`   // the version's folder was read, and has the recorded files
}

func newVerify(std streams) *cobra.Command {
	var cfg verifyConfig
	c := &cobra.Command{
		Use:   "verify NAME@N",
		Short: "Train a stretch of a version's job again, and compare",
		Long: `Train steps of the job that made a version again, in this process, and compare the hashes
of the weights with the registry's record. A stretch that ends at the version's step is
also exported, and compared with the version's weight files. The status is 1 if any differs.

It begins at step 0 or at a checkpoint that the store still has, by default the newest
before --to. It needs the base model, the data and the job's numeric class, but not its
workers. From step 0 to the end it does not need the store either.`,
		Example: "  skein verify pronounce@1\n  skein verify pronounce@1 --from 0",
		Args:    args("NAME@N"),
		RunE: func(c *cobra.Command, args []string) error {
			return cfg.with(c.Context(), std, args[0], true, func(ctx context.Context, _ *client.Client, m *registry.Model, v *registry.Version) error {
				return cfg.run(ctx, std, m.Title(v.Number), v)
			})
		},
	}
	cfg.add(c)
	f := c.Flags()
	f.Int64Var(&cfg.From, "from", -1, "step to begin at: 0, or that of a checkpoint; -1 is the newest before --to")
	f.Int64Var(&cfg.To, "to", 0, "step to end at, one that the job published; 0 is the version's")
	f.StringVar(&cfg.Store, "store", "", "where the job's checkpoints are on this machine, if elsewhere")
	f.StringVar(&cfg.base, "base", "", "where its base model is, if elsewhere")
	f.StringArrayVar(&cfg.data, "data", nil, "where its data.train is, if elsewhere; may be repeated")
	f.StringArrayVar(&cfg.validation, "validation", nil, "where its data.validation is, if elsewhere; may be repeated")
	cacheFlag(c, &cfg.cache)
	return c
}

// stretch finds the weights that the record claims, and the steps to train.
func (c *verifyConfig) stretch(t *registry.Training) error {
	named := c.Store != ""
	c.Store, c.To = cmp.Or(c.Store, t.Store), cmp.Or(c.To, t.Step)
	begins := []int64{0}
	l, err := checkpoint.ReadLineage(vfs.OS, filepath.Join(c.Store, checkpoint.LineageName))
	last := slices.IndexFunc(l.Chain, func(link checkpoint.Link) bool {
		return link.Chain.String() == t.Chain && link.Weights.String() == t.Weights
	})
	switch {
	case err == nil && last >= 0:
		c.Links = l.Chain[:last+1]
		kept, _, err := checkpoint.Published(vfs.OS, c.Store)
		if err != nil {
			return err
		}
		for _, link := range c.Links {
			if link.Step > 0 && link.Step < c.To && slices.Contains(kept, link.Step) {
				begins = append(begins, link.Step)
			}
		}
	case named:
		return fmt.Errorf("--store: %w", cmp.Or(err, fmt.Errorf("%s is not the store of this version's job", c.Store)))
	default: // the store is gone, or another job's by now
		c.Links = []checkpoint.Link{{Step: t.Step}}
		if err := c.Links[0].Weights.UnmarshalText([]byte(t.Weights)); err != nil {
			return err
		}
	}
	var ends []int64
	for _, link := range c.Links {
		if link.Step > 0 {
			ends = append(ends, link.Step)
		}
	}
	if c.From == -1 {
		c.From = slices.Max(begins)
	}
	if !slices.Contains(ends, c.To) {
		return usageError{fmt.Errorf("--to is %d; weights are recorded for the steps %v", c.To, ends)}
	}
	if !slices.Contains(begins, c.From) {
		return usageError{fmt.Errorf("--from is %d; with the checkpoints in %s a stretch to step %d begins at one of %v", c.From, c.Store, c.To, begins)}
	}
	return nil
}

// job reads the recorded job, and gives it the paths of this machine.
func (c *verifyConfig) job(t *registry.Training) (err error) {
	if c.Spec, err = jobspec.ParseResolved([]byte(t.Spec)); err != nil {
		return err
	}
	here := func(paths ...string) (out []string) {
		for _, path := range paths {
			path, failed := workersPath(path)
			out, err = append(out, path), cmp.Or(err, failed)
		}
		return out
	}
	j := c.Spec.Job.In(t.Folder)
	j.Model.Base = cmp.Or(here(c.base)[0], j.Model.Base)
	if len(c.data) > 0 {
		j.Data.Train = here(c.data...)
	}
	if len(c.validation) > 0 {
		j.Data.Validation.Paths = here(c.validation...)
	}
	j.Checkpoint.Store, j.Resources = c.Scratch, jobspec.Resources{} // the limits were those of other machines
	c.Job = j
	return err
}

func (c *verifyConfig) run(ctx context.Context, std streams, title string, v *registry.Version) (err error) {
	t := v.Training
	if t == nil {
		return fmt.Errorf("%s was added without a job, so there is nothing to train again; `skein models add --job` records one", title)
	}
	if c.Scratch, err = os.MkdirTemp("", "skein-verify-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(c.Scratch)) }()
	if err := cmp.Or(c.stretch(t), c.job(t)); err != nil {
		return err
	}
	out := verified{Version: title, From: c.From, To: c.To, Exported: c.To == t.Step}
	if out.Folder, _ = vfs.Exists(vfs.OS, v.Path); out.Folder {
		if err := folder.Check(ctx, vfs.OS, v.Path, v.Files); err != nil {
			return fmt.Errorf("%s is not what the record claims: %w", title, err)
		}
	}
	if out.Exported {
		c.Export = filepath.Join(c.Scratch, "export")
	}
	if out.Compared, err = c.train(ctx, std); err != nil {
		if _, differs := errors.AsType[*worker.MismatchError](err); differs {
			return fmt.Errorf("%s is not what the record claims: %w", title, err)
		}
		return fmt.Errorf("%s cannot be trained again: %w", title, err)
	}
	text := fmt.Sprintf("%s  verified: training from step %d to %d gives the recorded weights", title, c.From, c.To)
	if out.Exported {
		again, err := folder.List(ctx, vfs.OS, c.Export)
		if err != nil {
			return err
		}
		if how := folder.Differ(weightFiles(again), weightFiles(v.Files)); how != "" {
			return fmt.Errorf("%s is not the export of its job: the training is as recorded, but in the version %s", title, how)
		}
		text += ", and the version's weight files"
	}
	return std.report(c.output, out, text+"\n")
}

func (c *verifyConfig) train(ctx context.Context, std streams) ([]int64, error) {
	progress := std.progress("training again")
	defer progress.Close()
	class := c.Job.Train.NumericClass
	if onGPU(class) { // a GPU is opened without the revision of its kernels
		class, _, _ = strings.Cut(class, " ")
	}
	env, dev, err := localEngine{}.env(class, 0, c.cache, func(e console.Event) {
		switch e.(type) {
		case console.Step, console.Working:
			progress.Emit(e)
		}
	})
	if err != nil {
		return nil, err
	}
	defer dev.Close()
	return worker.Verify(ctx, env, c.VerifyConfig)
}

func weightFiles(list []registry.File) []registry.File {
	return slices.DeleteFunc(slices.Clone(list), func(f registry.File) bool { return !strings.HasSuffix(f.Name, ".safetensors") })
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/mlflow"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/registry"
)

// modelFlags are the flags of every command about a model of the registry.
type modelFlags struct {
	cluster clusterFlags
	output  string
}

func (f *modelFlags) add(c *cobra.Command) {
	f.cluster.add(c)
	outputFlag(c, &f.output)
}

// modelAction is given a model, and the version that the command line names; nil if it names none.
type modelAction func(ctx context.Context, c *client.Client, m *registry.Model, v *registry.Version) error

// with reads the model of NAME or NAME@N. numbered says that N is needed.
func (f *modelFlags) with(ctx context.Context, std streams, title string, numbered bool, do modelAction) error {
	name, number, err := registry.Parse(title)
	if err == nil && numbered && number == 0 {
		err = fmt.Errorf("which version of %s? write it as %[1]s@7; `skein models show %[1]s` lists them", name)
	}
	if err != nil {
		return usageError{err}
	}
	if err := oneOf("output", f.output, outputText, outputJSON); err != nil {
		return err
	}
	return f.cluster.with(ctx, std, func(ctx context.Context, c *client.Client) error {
		m, err := c.Model(ctx, name, number)
		if err != nil {
			return err
		}
		return do(ctx, c, m, m.Version(number))
	})
}

func newModels(std streams, eng engine) *cobra.Command {
	var f modelFlags
	c := &cobra.Command{
		Use:   "models",
		Short: "List, add and evaluate the versions of a cluster's models",
		Long: `List the models of the cluster's registry. A model has numbered versions, such as
support@7, of which one is in use: skein deploy support serves it, and skein promote
and skein rollback change it. See docs/REGISTRY.md.`,
		Example: `  skein models`,
		Args:    args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := oneOf("output", f.output, outputText, outputJSON); err != nil {
				return err
			}
			return f.cluster.with(c.Context(), std, func(ctx context.Context, c *client.Client) error {
				all, err := c.Models(ctx)
				if err != nil {
					return err
				}
				return list(std, f.output, all, func() string { return modelTable(all) })
			})
		},
	}
	f.add(c)
	c.AddCommand(newModelsAdd(std, eng), newModelsShow(std), newModelsEval(std, eng), newModelsRemove(std), newModelsSync(std), newModelsKey(std), newModelsCard(std), newModelsCheck(std))
	return c
}

func modelTable(all []client.ModelOutline) string {
	if len(all) == 0 {
		return "no models; add one with `skein models add NAME FOLDER`\n"
	}
	var rows [][]string
	for _, m := range all {
		inUse := "none"
		if m.InUse > 0 {
			inUse = fmt.Sprint(m.InUse)
		}
		rows = append(rows, []string{m.Name, inUse, fmt.Sprint(m.Newest), fmt.Sprint(m.Versions)})
	}
	return console.Table([]string{"MODEL", "IN USE", "NEWEST", "VERSIONS"}, rows)
}

func newModelsShow(std streams) *cobra.Command {
	var f modelFlags
	c := &cobra.Command{
		Use:   "show NAME[@N]",
		Short: "Show a model's versions and history, or one version",
		Long: `Show the versions of a model with their scores, and who promoted which and why.
NAME@N shows one version: its files, job, hashes and evaluations. With -o json it has
the whole resolved job.`,
		Example: "  skein models show pronounce\n  skein models show pronounce@1 -o json",
		Args:    args("NAME[@N]"),
		RunE: func(c *cobra.Command, args []string) error {
			return f.with(c.Context(), std, args[0], false, func(_ context.Context, _ *client.Client, m *registry.Model, v *registry.Version) error {
				if v != nil {
					return std.report(f.output, v, describeVersion(m, v))
				}
				return std.report(f.output, m, describeModel(m))
			})
		},
	}
	f.add(c)
	return c
}

func describeModel(m *registry.Model) string {
	var rows, changes [][]string
	for _, v := range m.Versions {
		var scores []string
		for _, e := range v.Evaluations {
			scores = append(scores, fmt.Sprintf("%s %.1f (%.1f to %.1f)", e.Metric, e.Score, e.Within.Low, e.Within.High))
		}
		t := cmp.Or(v.Training, &registry.Training{})
		rows = append(rows, []string{m.Title(v.Number), map[int]string{m.InUse: "yes"}[v.Number], v.Added.Local().Format(time.DateTime), t.Job, fmt.Sprintf("%.12s", t.DataHash), strings.Join(scores, ", "), v.Note})
	}
	text := console.Table([]string{"VERSION", "IN USE", "ADDED", "JOB", "DATA", "SCORES", "NOTE"}, rows)
	for _, c := range m.History {
		changes = append(changes, []string{c.At.Local().Format(time.DateTime), c.Kind + " to " + m.Title(c.To), c.By, c.Why, c.Gated()})
	}
	if len(changes) > 0 {
		text += "\n" + console.Table([]string{"TIME", "CHANGE", "BY", "WHY", "GATE"}, changes)
	}
	return text
}

func describeVersion(m *registry.Model, v *registry.Version) (text string) {
	line := func(name, value string) {
		if value != "" {
			text += fmt.Sprintf("%-11s %s\n", name, value)
		}
	}
	line("version", m.Title(v.Number)+map[int]string{m.InUse: ", in use"}[v.Number])
	line("added", v.Added.Local().Format(time.DateTime)+" by "+v.By)
	line("note", v.Note)
	line("path", vfs.Address(v.Path))
	line("base", vfs.Address(v.Base))
	line("files", fmt.Sprintf("%d, hash %s", len(v.Files), v.Hash))
	if t := v.Training; t != nil {
		line("job", fmt.Sprintf("%s, step %d, from %s, in %s", t.Job, t.Step, t.Model, vfs.Address(t.Store)))
		line("data", t.DataHash)
		line("weights", t.Weights)
		if t.Loss != nil {
			line("held-out", fmt.Sprintf("loss %.4f", *t.Loss))
		}
	}
	for _, e := range v.Evaluations {
		line("evaluation", e.String())
	}
	return text
}

func newModelsRemove(std streams) *cobra.Command {
	var f modelFlags
	c := &cobra.Command{
		Use:     "remove NAME@N",
		Short:   "Remove a version from the registry; its files stay",
		Long:    `Remove a version that no replica holds. The one in use can only go last, and the model goes with it. No file is deleted.`,
		Example: `  skein models remove pronounce@2`,
		Args:    args("NAME@N"),
		RunE: func(c *cobra.Command, args []string) error {
			return f.with(c.Context(), std, args[0], true, func(ctx context.Context, c *client.Client, m *registry.Model, v *registry.Version) error {
				if err := c.RemoveVersion(ctx, m.Name, v.Number); err != nil {
					return err
				}
				return std.report(f.output, v, fmt.Sprintf("%s  removed; its files stay in %s\n", m.Title(v.Number), vfs.Address(v.Path)))
			})
		},
	}
	f.add(c)
	return c
}

func newModelsSync(std streams) *cobra.Command {
	var f modelFlags
	var server string
	c := &cobra.Command{
		Use:   "sync NAME",
		Short: "Bring MLflow's model registry up to date",
		Long: `Give MLflow's registry the versions that it lacks, and the alias champion to the one in
use. Add, promote and rollback do so by themselves if a version names a server; this is
for when it was down, and after a change on the page.`,
		Example: `  skein models sync pronounce --mlflow http://127.0.0.1:5000`,
		Args:    args("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return f.with(c.Context(), std, args[0], false, func(ctx context.Context, _ *client.Client, m *registry.Model, _ *registry.Version) error {
				if server = cmp.Or(server, mlflowOf(m)); server == "" {
					return usageError{fmt.Errorf("no version of %s names an MLflow server; give --mlflow URL", m.Name)}
				}
				if err := feedMLflow(ctx, server, m); err != nil {
					return fmt.Errorf("MLflow: %w", err)
				}
				return std.report(f.output, m, m.Name+"  is up to date in MLflow\n")
			})
		},
	}
	f.add(c)
	c.Flags().StringVar(&server, "mlflow", "", "URL of an MLflow server, or environment; default: the one that a version names")
	return c
}

// mlflowOf is the server of the newest version that names one.
func mlflowOf(m *registry.Model) (server string) {
	for _, v := range m.Versions {
		server = cmp.Or(v.MLflow, server)
	}
	return server
}

func feedMLflow(ctx context.Context, named string, m *registry.Model) (err error) {
	var server mlflow.Server
	if named == jobspec.Environment {
		server, _, err = mlflow.Environment(os.Getenv)
	} else {
		server.Address, err = mlflow.Address(named)
	}
	if err != nil {
		return err
	}
	var versions []mlflow.Version
	for _, v := range m.Versions {
		source := vfs.Address(v.Path)
		tags := []mlflow.Param{{Key: "skein.version", Value: m.Title(v.Number)}, {Key: "skein.path", Value: source}, {Key: "skein.files", Value: v.Hash}}
		if t := v.Training; t != nil {
			tags = append(tags, mlflow.Param{Key: "skein.job", Value: t.Job}, mlflow.Param{Key: "skein.data", Value: t.DataHash}, mlflow.Param{Key: "skein.weights", Value: t.Weights})
		}
		if vfs.Scheme(v.Path) == "" { // MLflow refuses local paths outside the artifacts of a run
			source = fmt.Sprintf("skein://%s/%d", m.Name, v.Number)
		}
		versions = append(versions, mlflow.Version{Key: v.Request, Source: source, Description: v.Note, Tags: tags, InUse: v.Number == m.InUse})
	}
	return server.Register(ctx, m.Name, versions)
}

// tellMLflow feeds the server that a model names, if any. The change is in the log already, so a failure is a warning.
func tellMLflow(ctx context.Context, std streams, c *client.Client, name string) {
	m, err := c.Model(ctx, name, 0)
	if err != nil || mlflowOf(m) == "" {
		return
	}
	if err := feedMLflow(ctx, mlflowOf(m), m); err != nil {
		fmt.Fprintf(std.err, "skein: warning: MLflow is not up to date: %v; `skein models sync %s` tries again\n", err, name)
	}
}

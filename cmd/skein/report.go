package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/delta"
	"github.com/skein-ml/skein/internal/machine"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/report"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/publish"
)

func newReport(std streams) *cobra.Command {
	var cluster clusterFlags
	var file string
	c := &cobra.Command{
		Use:   "report JOB|STORE",
		Short: "Write a job's report as one HTML file",
		Long: `Write a self-contained HTML report: whether the job learned, curves, answers before
and after, how far each layer has moved, data, settings, cost and weight hashes. JOB
and STORE are as in skein export; a running job is reported up to its current step.`,
		Example: `  skein report pronounce
  skein report pronounce-7f3a --out pronounce.html --coordinator 10.0.0.1:7401`,
		Args: args("JOB|STORE"),
		RunE: func(c *cobra.Command, args []string) error {
			return runReport(c.Context(), std, cluster, args[0], file)
		},
	}
	cluster.add(c)
	c.Flags().StringVar(&file, "out", "", "the file to write; if left out, NAME.html in this folder, or NAME-2.html and so on where that is there; - is standard output")
	return c
}

func runReport(ctx context.Context, std streams, cluster clusterFlags, word, file string) error {
	r, err := findReport(ctx, std, cluster, word)
	if err != nil {
		return err
	}
	r.Build, r.Made = version, time.Now()
	if file == "-" {
		return r.Write(std.out)
	}
	if file == "" {
		file = jobspec.Free(r.Job.ID, func(name string) bool {
			there, err := vfs.Exists(vfs.OS, name+".html")
			return err == nil && there
		}) + ".html"
	}
	d, err := vfs.OS.Create(file)
	if err != nil {
		return fmt.Errorf("--out: %w", err)
	}
	err = r.Write(d)
	if err == nil && vfs.Scheme(file) != "" { // that sends it; a device such as /dev/stdout cannot be synced
		err = d.Sync()
	}
	if err := errors.Join(err, d.Close()); err != nil {
		return fmt.Errorf("--out: %w", err)
	}
	_, err = fmt.Fprintf(std.out, "%s  %s\n", file, r.Job.Verdict(r.History).Text)
	return err
}

// findReport asks the cluster about a job, or reads the store of one.
func findReport(ctx context.Context, std streams, cluster clusterFlags, word string) (*report.Report, error) {
	if cluster.named() && !strings.ContainsAny(word, `/\`) {
		var r *report.Report
		err := cluster.with(ctx, std, func(ctx context.Context, c *client.Client) (err error) {
			r, err = clusterReport(ctx, c, word)
			return err
		})
		if _, absent := errors.AsType[*client.NotFoundError](err); !absent {
			return r, err
		}
	}
	store, err := findStore(ctx, std, cluster, word)
	if err != nil {
		return nil, err
	}
	r, err := storeReport(store)
	if err == nil {
		r.Delta = storeDelta(ctx, std, store)
	}
	return r, cmp.Or(whichStore(err), ctx.Err())
}

// storeDelta measures how far the exported step of a store, or else the newest, is from the base model. Without the base
// the report does without.
func storeDelta(ctx context.Context, std streams, store string) *delta.Report {
	l, err := checkpoint.ReadLineage(vfs.OS, filepath.Join(store, checkpoint.LineageName))
	if err != nil || lastStep(l) == 0 {
		return nil
	}
	step := int64(-1)
	for _, r := range l.Results {
		if r.Name == checkpoint.ExportedName && r.Step == lastStep(l) {
			step = int64(r.Value)
		}
	}
	progress := std.progress("reading the weights")
	defer progress.Close()
	env := admit.Env{FS: vfs.OS, Emit: progress.Emit, OpenProcessor: processor(machine.Look(".").Threads())}
	d, err := publish.DeltaIn(ctx, env, store, step)
	if err != nil && ctx.Err() == nil {
		env.Note("the report does not say how far the weights have moved: %v", err)
	}
	return d
}

func clusterReport(ctx context.Context, c *client.Client, word string) (*report.Report, error) {
	job, err := c.Find(ctx, word)
	if err != nil {
		return nil, err
	}
	got, err := c.Get(ctx, job.GetId())
	if err != nil {
		return nil, err
	}
	r := &report.Report{Job: client.Describe(got)}
	if r.History, err = c.History(ctx, job.GetId()); err != nil {
		return nil, err
	}
	made, err := c.Lineage(ctx, job.GetId())
	if err != nil {
		return nil, err
	}
	r.Data = made.GetDataHash()
	for _, p := range made.GetPublished() {
		r.Chain = append(r.Chain, report.Link{Step: p.GetStep(), Weights: p.GetWeights()})
	}
	if end, ok := client.Result(got.GetJob()); ok {
		r.Tokens, r.Seconds, r.Delta = end.Tokens, end.Seconds, end.Delta
	} else if p := r.Job.Progress; p != nil {
		r.Tokens = p.Tokens
	}
	return r, nil
}

// storeReport tells of a job by its store alone.
func storeReport(dir string) (*report.Report, error) {
	l, went, err := publish.HistoryIn(vfs.OS, dir)
	if err != nil {
		return nil, err
	}
	spec, err := jobspec.ParseResolved(l.Spec)
	if err != nil {
		return nil, err
	}
	settings, err := json.Marshal(&spec.Job)
	if err != nil {
		return nil, err
	}
	taken := publish.CountsOf(l.Results)
	r := &report.Report{
		Job: client.Job{
			ID: l.Job, Name: l.Job, Phase: "done", Step: lastStep(l), Steps: int64(spec.Job.Train.Steps), SpecHash: spec.Hash(), NumericClass: l.NumericClass, Spec: settings,
		},
		History: client.ViewHistory(skeinv1.HistoryOf(went, 0)), Tokens: taken.Tokens, Seconds: taken.Seconds, Data: l.DataHash.String(),
	}
	if r.Job.Step < r.Job.Steps && publish.RuleOf(&spec.Job).Ends(publish.MeasuredOf(l.Results)) == "" {
		r.Job.Phase = fmt.Sprintf("not at its end: step %s is published", console.Count(r.Job.Step))
	}
	for _, c := range l.Chain {
		r.Chain = append(r.Chain, report.Link{Step: c.Step, Weights: c.Weights.String()})
	}
	return r, nil
}

func lastStep(l checkpoint.Lineage) int64 {
	if n := len(l.Chain); n > 0 {
		return l.Chain[n-1].Step
	}
	return 0
}

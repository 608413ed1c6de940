package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
)

// submitConfig is skein submit.
type submitConfig struct {
	cluster clusterFlags
	file    string // that the job was read from
	Job     *jobspec.Job
	Watch   bool
	Upload  *bool  // nil: unless all coordinators are on this machine
	Request string // of an earlier try; empty: a new one
	until   bool   // standard input ends
	output  string

	priority *int // nil: that of the job file
}

const outputName = "name"

func newSubmit(std streams) *cobra.Command {
	var cfg submitConfig
	var job jobFlags
	var upload, noUpload bool
	var priority int
	c := &cobra.Command{
		Use:   "submit -f job.yaml",
		Short: "Submit a job to a cluster",
		Long: `Submit a job. It is accepted once a majority of the coordinators has it on disk.
Retries never create a second job: if no answer came, the error names a --request id
to repeat the command with.

Model and data are copied into checkpoint.store, which all workers must reach, unless
they are there already or the whole cluster is on this machine; --upload and
--no-upload override that. Without a copy, paths must lead to the same files on every
worker. Names on the hub are fetched by a worker, or with --upload by this machine,
with its token.

--watch follows the job to its end. Ctrl-C stops watching, never the job. A job file
with a sweep section becomes a sweep, whose trials the leader submits as jobs; see
docs/SWEEPS.md.

With --kube the job becomes a FineTuneJob, whose name must be unused, on a
SkeinCluster in your kubeconfig's cluster. Nothing is uploaded: relative paths start
from the workers' shared storage.`,
		Example: `  skein submit -f job.yaml --watch --coordinator 10.0.0.1:7401,10.0.0.2:7401 --tls ./me
  skein submit -f job.yaml --set train.steps=8 -o name
  skein submit -f job.yaml --kube --namespace team --watch`,
		Args: args(),
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if err := oneOf("output", cfg.output, outputText, outputJSON, outputName); err != nil {
				return err
			}
			if upload && noUpload {
				return usageError{fmt.Errorf("--upload and --no-upload exclude each other")}
			}
			if upload || noUpload {
				cfg.Upload = &upload
			}
			if cfg.Job, err = job.read(std); err != nil {
				return err
			}
			cfg.file = job.file
			if c.Flags().Changed("priority") {
				cfg.priority = &priority
			}
			if cfg.Job.Sweep != nil {
				return submitSweep(c.Context(), std, cfg)
			}
			return submitEach(c.Context(), std, cfg)
		},
	}
	cfg.cluster.add(c)
	job.add(c)
	c.Flags().BoolVarP(&cfg.Watch, "watch", "w", false, "show the job until it is over; the exit status is its own")
	c.Flags().BoolVar(&upload, "upload", false, "copy model and data into the store")
	c.Flags().BoolVar(&noUpload, "no-upload", false, "leave model and data where they are")
	c.Flags().IntVar(&priority, "priority", 0, "-100 to 100; higher goes first; that of the job file if left out")
	c.Flags().StringVarP(&cfg.output, "output", "o", outputText, "text, name for the id alone, or json for machines")
	c.Flags().StringVar(&cfg.Request, "request", "", "retry an earlier submit, by the request id that it printed")
	addLifeline(c, &cfg.until)
	return c
}

// submitted is the result of skein submit.
type submitted struct {
	Event  string `json:"event"`
	Job    string `json:"job"`
	At     string `json:"coordinator"`
	Leader string `json:"leader"`
}

// submitEach submits the jobs of one file: of several adapters, each is a job of its own.
func submitEach(ctx context.Context, std streams, cfg submitConfig) error {
	jobs := cfg.Job.Each()
	for _, one := range jobs {
		if cfg.priority != nil {
			one.Cluster.Priority = *cfg.priority
			if err := one.Validate(); err != nil {
				return err
			}
		}
	}
	if len(jobs) > 1 && (cfg.Watch || cfg.Request != "") {
		return usageError{fmt.Errorf("--watch and --request are for one job, and %s has %d: one for each adapter", cfg.file, len(jobs))}
	}
	for _, cfg.Job = range jobs {
		if err := runSubmit(ctx, std, cfg); err != nil {
			return err
		}
	}
	return nil
}

func runSubmit(ctx context.Context, std streams, cfg submitConfig) error {
	lifeline(std, cfg.until)
	if err := admit.CheckAdapter(cfg.Job); err != nil {
		return inFile(err, cfg.file)
	}
	if cfg.cluster.kube.on {
		return submitKube(ctx, std, cfg)
	}
	config, err := cfg.cluster.config(ctx, std)
	if err != nil {
		return err
	}
	s, err := submissionOf(ctx, std, cfg, config)
	if err != nil {
		return err
	}
	c, err := client.New(config)
	if err != nil {
		return err
	}
	defer c.Close()
	id, leader, err := c.Submit(ctx, s)
	if err := announce(ctx, std, cfg, submitted{"submitted", id, c.Leader(), leader}, err); err != nil || !cfg.Watch {
		return err
	}
	return watch(ctx, std, c, watchConfig{cluster: cfg.cluster, Job: id, Lines: -1, output: strings.Replace(cfg.output, outputName, outputText, 1)})
}

// submissionOf makes the job's paths those of the cluster, to which it copies model and data if need be.
func submissionOf(ctx context.Context, std streams, cfg submitConfig, config client.Config) (_ *client.Submission, err error) {
	if cfg.Upload != nil && *cfg.Upload {
		if cfg.Job, err = fetched(ctx, std, cfg.Job); err != nil {
			return nil, unsent(ctx, err)
		}
	}
	s, err := client.NewSubmission(cfg.Job)
	if err != nil {
		return nil, err
	}
	if cfg.Request != "" {
		if err := s.Repeat(cfg.Request); err != nil {
			return nil, usageError{fmt.Errorf("--request: %w", err)}
		}
	}
	copies := !config.Local()
	if cfg.Upload != nil {
		copies = *cfg.Upload
	}
	if config.Local() { // its workers are on this machine, too, and find only files that are here
		if err := s.Check(vfs.OS); err != nil {
			return nil, inFile(err, cfg.file)
		}
	}
	if copies {
		if err := upload(ctx, std, s); err != nil {
			return nil, unsent(ctx, err)
		}
	}
	return s, nil
}

// announce prints what was submitted, or words the error of the submission.
func announce(ctx context.Context, std streams, cfg submitConfig, s submitted, err error) error {
	if unsure, ok := errors.AsType[*client.UncertainError](err); ok {
		return fmt.Errorf("%w: `skein jobs` shows it; the same command with --request %s asks again and makes no second one", err, unsure.Request)
	}
	if err != nil {
		return unsent(ctx, err)
	}
	switch cfg.output {
	case outputName:
		fmt.Fprintln(std.out, s.Job)
	case outputJSON:
		err = std.object(s)
	default:
		_, err = fmt.Fprintf(std.out, "%s  submitted to %s (leader %s)\n", s.Job, s.At, s.Leader)
	}
	return err
}

// uploading is the event of a file that is copied into a job's store.
type uploading struct{ what, store string }

// Name implements console.Event.
func (uploading) Name() string { return "uploading" }

// Line implements console.Event.
func (e uploading) Line() string { return e.what + " → " + e.store }

// upload copies model and data of a job into its store.
func upload(ctx context.Context, std streams, s *client.Submission) error {
	progress := std.progress("uploading")
	defer progress.Close()
	return s.Upload(ctx, vfs.OS, func(text string) { progress.Emit(uploading{text, s.Job.Checkpoint.Store}) })
}

// fetched is a job whose models and data sets of a hub are in the cache of this machine.
func fetched(ctx context.Context, std streams, job *jobspec.Job) (*jobspec.Job, error) {
	progress := std.progress("fetching the model and the data")
	defer progress.Close()
	return admit.Fetch(ctx, admit.Env{FS: vfs.OS, Program: version, Emit: progress.Emit}, job)
}

// inFile names the job file in the problems of a job.
func inFile(err error, file string) error {
	if invalid, ok := errors.AsType[*jobspec.Invalid](err); ok && file != "-" {
		for i := range invalid.Problems {
			invalid.Problems[i].Source = file
		}
	}
	return err
}

// unsent says of an interruption that came before the job was sent that nothing was.
func unsent(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return stoppedError{"interrupted; nothing was submitted", ctx.Err()}
	}
	return err
}

// watch shows a job until it is over.
func watch(ctx context.Context, std streams, c *client.Client, cfg watchConfig) error {
	printer := std.printer(cfg.output)
	defer printer.Close()
	drawn := &curves{printer: printer}
	if printer.Columns() > 0 {
		if went, err := c.History(ctx, cfg.Job); err == nil { // a leader of an older release does not know it
			drawn.past(heard(went))
			drawn.draw()
		}
	}
	emit := func(e console.Event) {
		drawn.take(e)
		if said, ok := e.(client.Said); ok {
			said.Text = cfg.cluster.advice(said.Text)
			e = said
		}
		printer.Emit(e)
	}
	story := &client.Story{Emit: emit, Machine: cfg.output == outputJSON, Job: cfg.Job}
	defer story.Close()
	ctx, stop := std.whileRead(ctx)
	defer stop()
	job, err := c.Watch(ctx, cfg.Job, client.Watching{After: cfg.after, Lines: true, Before: cfg.Lines}, story.Show)
	if err != nil {
		if ctx.Err() == nil {
			return err
		}
		if errors.Is(context.Cause(ctx), errUnread) {
			return errUnread
		}
		printer.Close()
		return stoppedError{fmt.Sprintf("stopped watching; the job goes on; watch it again with: %s %s%s", cmp.Or(cfg.again, "skein watch"), cfg.Job, cfg.cluster.again()), ctx.Err()}
	}
	story.End(job)
	printer.Close()
	return client.Ended(job)
}

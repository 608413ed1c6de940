package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/serve"
	"github.com/skein-ml/skein/serve/finetuning"
	"github.com/skein-ml/skein/worker/admit"
)

// serveFlags are the flags of skein serve that are not a field of its configuration as they stand.
type serveFlags struct {
	adapters             []string
	kvCache, promptCache string
	quiet                bool
	precision            string
	weights              string // see weightsFlag
	numericClass         string
	threads              int
	train                bool
	training             finetuning.Config
	cluster              clusterFlags // that trains
}

func newServe(std streams, eng engine) *cobra.Command {
	var cfg serve.Config
	var flags serveFlags
	c := &cobra.Command{
		Use:   "serve MODEL…",
		Short: "Serve models through OpenAI's and Anthropic's APIs",
		Long: `Load models and serve OpenAI's API (/v1/chat/completions, /v1/responses, /v1/completions,
/v1/models) and Anthropic's (/v1/messages). MODEL is a Hugging Face folder, a GGUF
file, an adapter or a name of the hub; NAME=MODEL gives it another name in requests.

With --adapter or --adapter-dir, one model is loaded once for many adapters, which requests
choose by name. Requests are batched, and each gets the text that it would get alone. Only this
machine is answered, unless there is a key in ` + serve.KeyVariable + ` or a file of --api-keys; then
--listen may name an address that others reach, with a certificate.

With --train, it also takes OpenAI's fine-tuning jobs (/v1/files, /v1/fine_tuning/jobs),
trains a LoRA adapter for each, and serves it under its ft: name.`,
		Example: `  skein serve ./pronounce
  skein serve ./SmolLM2-135M-Instruct --adapter a=./pronounce-lora --adapter b=./polite-lora
  skein serve tuned=./pronounce base=./SmolLM2-135M-Instruct --listen 127.0.0.1:8080 --at-once 4
  skein serve gpt-4o-mini=./SmolLM2-135M-Instruct --train`,
		Args: args("MODEL…"),
		RunE: func(c *cobra.Command, args []string) error {
			if !flags.train && (c.Flags().Changed("train-dir") || c.Flags().Changed("train-set")) {
				return usageError{errors.New("--train-dir and --train-set are for the jobs of --train; add it")}
			}
			if remote := len(flags.cluster.coordinators) > 0; remote && !flags.train || !remote && flags.cluster.tls != "" {
				return usageError{errors.New("--train-coordinator is for the jobs of --train, and --train-tls for that cluster; add what is missing")}
			}
			if err := flags.complete(&cfg, args); err != nil {
				return err
			}
			return flags.run(c.Context(), std, eng, cfg)
		},
	}
	f := c.Flags()
	f.StringVar(&cfg.Listen, "listen", "127.0.0.1:8000", "host:port for requests")
	f.StringArrayVar(&flags.adapters, "adapter", nil, "NAME=PATH of an adapter for MODEL; may be repeated")
	f.StringVar(&cfg.AdapterDir, "adapter-dir", "", "folder with a folder for each adapter over MODEL; each is loaded when a request names it")
	f.IntVar(&cfg.AdaptersMax, "max-adapters", 32, "adapters of --adapter-dir, --load-from and --train that are in memory at once, over each model")
	f.StringVar(&cfg.LoadFrom, "load-from", "", "folder from which admin keys may load models and adapters while the server runs")
	f.BoolVar(&flags.train, "train", false, "take fine-tuning jobs through OpenAI's API, and serve their results")
	f.StringVar(&flags.training.Dir, "train-dir", "./finetuning", "folder for the uploads, jobs and results of --train")
	f.StringArrayVar(&flags.training.Settings, "train-set", nil, "KEY=VALUE of the job file for all jobs of --train, as adapter.rank=32; may be repeated")
	f.StringSliceVar(&flags.cluster.coordinators, "train-coordinator", nil, "host:port,… of a cluster that trains the jobs of --train; its workers need MODEL and --train-dir under the same paths")
	f.StringVar(&flags.cluster.tls, "train-tls", "", "folder of a client's certificates for that cluster; default $"+tlsVariable)
	f.IntVar(&cfg.Context, "context", 0, "most tokens of prompt plus answer; 0 is the model's context length, at most 4096")
	f.IntVar(&cfg.Engine.Batch, "at-once", serve.AtOnceDefault, "most concurrent sequences per model; further requests wait")
	f.IntVar(&cfg.Engine.PrefillChunk, "prefill-chunk", serve.PrefillChunkDefault, "tokens of a prompt that are prefilled between two tokens of running answers; 0 is every prompt whole")
	f.StringVar(&flags.kvCache, "kv-cache", "0", "most memory for each model's keys and values, with the prefix cache; requests wait when it is full; 0 is nine tenths of the free memory")
	f.StringVar(&flags.promptCache, "prompt-cache", "512MiB", "size of each model's prefix cache; 0 turns it off")
	f.StringVar(&cfg.KeyFile, "api-keys", "", "JSON file of named keys with their models and rate limits; it is read again when it changes")
	f.StringVar(&cfg.TLSCert, "tls-cert", "", "certificate, a PEM file")
	f.StringVar(&cfg.TLSKey, "tls-key", "", "its key, a PEM file")
	f.BoolVar(&cfg.Insecure, "insecure", false, "serve other machines without TLS, behind a proxy that encrypts")
	f.DurationVar(&cfg.ShutdownTimeout, "shutdown-timeout", 25*time.Second, "how long requests may take to finish after SIGTERM or Ctrl-C; a second signal ends them at once")
	f.BoolVar(&flags.quiet, "quiet", false, "do not log requests")
	weightsFlag(c, &flags.weights)
	computeFlags(c, &flags.precision, &flags.numericClass, &flags.threads)
	return c
}

// run serves until ctx ends.
func (f *serveFlags) run(ctx context.Context, std streams, eng engine, cfg serve.Config) error {
	printer := streams{out: std.err}.printer(outputText)
	defer printer.Close()
	if !f.quiet {
		cfg.Log = std.err
	}
	cfg.Env = func() (admit.Env, error) {
		env, _, err := localEngine{}.env(f.numericClass, f.threads, "", printer.Emit)
		env.Weights = inBits[f.weights]
		return env, err
	}
	cfg.Note = func(text string) { printer.Emit(console.Note{Text: text}) }
	cfg.Ready = func(url string, models []string) {
		fmt.Fprintf(std.out, "serving %s on %s, Ctrl-C ends it\n", strings.Join(models, ", "), url)
	}
	cfg.Traces = traces(cfg.Note)
	defer cfg.Traces.Close()
	f.training.Note = cfg.Note
	f.training.Train = func(ctx context.Context, job *jobspec.Job, cache string, emit func(console.Event)) error {
		return eng.Train(ctx, trainConfig{Job: job, Cache: cache}, emit)
	}
	if len(f.cluster.coordinators) > 0 {
		f.cluster.patience = 10 * time.Second
		c, err := f.cluster.open(ctx, std)
		if err != nil {
			return err
		}
		defer c.Close()
		f.training.Cluster = tuningCluster{c, cfg.Note}
	}
	return serve.Run(ctx, cfg)
}

// complete checks the command line, and puts what it says into a configuration.
func (f *serveFlags) complete(cfg *serve.Config, models []string) (err error) {
	if cfg.Adapters, err = parseAdapters(f.adapters); err != nil {
		return err
	}
	var cache, kv jobspec.ByteSize
	if err := kv.UnmarshalText([]byte(f.kvCache)); err != nil || kv < 0 {
		return usageError{fmt.Errorf("--kv-cache is %q; give a size such as 4GiB, or 0 for what is free", f.kvCache)}
	}
	if err := cache.UnmarshalText([]byte(f.promptCache)); err != nil || cache < 0 {
		return usageError{fmt.Errorf("--prompt-cache is %q; give a size such as 512MiB, or 0 for none", f.promptCache)}
	}
	if err := checkHostPort("listen", cfg.Listen, "127.0.0.1:8000"); err != nil {
		return err
	}
	for _, arg := range models {
		name, path, err := named(arg)
		if err != nil {
			return err
		}
		cfg.Models = append(cfg.Models, serve.Source{Name: name, Path: path})
	}
	if f.train {
		cfg.Train = &f.training
	}
	precision := jobspec.Precision(f.precision)
	cfg.Key, cfg.Precision = os.Getenv(serve.KeyVariable), dtype(precision)
	cfg.Engine.Queue, cfg.Engine.PrefixCacheBytes = serve.QueueMax, int64(cache)
	cfg.Engine.KVCacheBytes = cmp.Or(int64(kv), math.MaxInt64)
	if err := cfg.Validate(); err != nil {
		return usageError{err}
	}
	return errors.Join(checkWeights(f.weights, precision), checkCompute(precision, f.threads))
}

// named splits MODEL into the name that it has in requests and its path. A path may have an equals sign itself.
func named(arg string) (name, path string, err error) {
	there, err := vfs.Exists(vfs.OS, arg)
	if err != nil {
		return "", "", err
	}
	if name, path, ok := strings.Cut(arg, "="); ok && !there {
		return name, path, nil
	}
	if ofHub(arg) {
		return arg, arg, nil
	}
	whole, err := filepath.Abs(arg) // "." has no name of its own
	return strings.TrimSuffix(filepath.Base(whole), ".gguf"), arg, err
}

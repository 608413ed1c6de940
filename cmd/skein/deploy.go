package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
)

// deployConfig is skein deploy.
type deployConfig struct {
	cluster         clusterFlags
	spec            *skeinv1.ServiceSpec
	settings        serve.ReplicaSettings
	memory, kvCache string
	word            string // MODEL, if it may name a model of the registry
	keepReplicas    bool   // --replicas is left out
	wait            time.Duration
	output          string
}

func newDeploy(std streams) *cobra.Command {
	cfg := deployConfig{spec: &skeinv1.ServiceSpec{Kind: skeinv1.KindModel}}
	c := &cobra.Command{
		Use:   "deploy MODEL",
		Short: "Serve a model from replicas on a cluster's workers",
		Long: `Make a service, or change the one of that name, and wait until its replicas answer.
MODEL is a model of the cluster's registry, whose versions the replicas then follow, or
NAME=PATH, or a PATH alone: a Hugging Face folder, a GGUF file, an adapter or a name of
the hub. Nothing is copied: PATH must lead to the same files on every worker.

Each replica has a worker to itself, which it takes from jobs of lower priority, unless
--shared puts it beside training. Replicas of a lost worker are placed again. Other
settings, or another PATH, replace the replicas one by one. See docs/DEPLOY.md.`,
		Example: `  skein deploy support=./pronounce --replicas 2
  skein deploy support=./pronounce-lora --base ./SmolLM2-135M-Instruct --shared
  skein deploy list`,
		Args: args("MODEL"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.keepReplicas = !c.Flags().Changed("replicas")
			if err := cfg.complete(args[0]); err != nil {
				return err
			}
			return runDeploy(c.Context(), std, cfg)
		},
	}
	cfg.cluster.add(c)
	f := c.Flags()
	f.Int32Var(&cfg.spec.Replicas, "replicas", 1, "number of replicas; a service that exists keeps its own if left out")
	f.Int32Var(&cfg.spec.Priority, "priority", skeinv1.ServicePriority, "-100 to 100, on the scale of jobs, whose default is 0")
	f.BoolVar(&cfg.spec.Shared, "shared", false, "run beside training, on the same threads and memory")
	f.StringVar(&cfg.spec.NumericClass, "numeric-class", jobspec.Auto, "kernels that a worker must have; skein nodes lists them")
	f.StringVar(&cfg.memory, "memory", "0", "memory that a worker must have, such as 16GiB; 0 is any")
	f.StringVar(&cfg.settings.Base, "base", "", "the model that an adapter is over; the one that it names if left out")
	f.IntVar(&cfg.settings.Context, "context-length", 0, "most tokens of prompt plus answer; 0 is the model's context length, at most 4096")
	f.IntVar(&cfg.settings.AtOnce, "at-once", serve.AtOnceDefault, "most concurrent sequences per replica; further requests wait")
	f.StringVar(&cfg.kvCache, "kv-cache", "0", "most memory for a replica's keys and values; 0 is nine tenths of the free memory")
	f.StringVar(&cfg.settings.Precision, "precision", string(jobspec.PrecisionBF16), "bf16 or fp32")
	weightsFlag(c, &cfg.settings.Weights)
	deployWaitFlag(c, &cfg.wait)
	listFlag(c, &cfg.output)
	c.AddCommand(newDeployList(std), newDeployDescribe(std), newDeployScale(std), newDeployRemove(std))
	return c
}

func deployWaitFlag(c *cobra.Command, wait *time.Duration) {
	c.Flags().DurationVar(wait, "wait", 10*time.Minute, "how long to wait for the replicas; 0 returns once the cluster has the change")
}

// complete checks the command line, and makes the service's spec of it.
func (c *deployConfig) complete(model string) error {
	var memory, kv jobspec.ByteSize
	if err := memory.UnmarshalText([]byte(c.memory)); err != nil || memory < 0 {
		return usageError{fmt.Errorf("--memory is %q; give a size such as 16GiB, or 0 for any", c.memory)}
	}
	if err := kv.UnmarshalText([]byte(c.kvCache)); err != nil || kv < 0 {
		return usageError{fmt.Errorf("--kv-cache is %q; give a size such as 4GiB, or 0 for what is free", c.kvCache)}
	}
	s, precision := &c.settings, jobspec.Precision(c.settings.Precision)
	if err := errors.Join(checkList(c.output), checkWeights(s.Weights, precision), checkCompute(precision, 0)); err != nil {
		return err
	}
	if s.Weights == s.Precision {
		s.Weights = ""
	}
	if c.spec.GetNumericClass() == jobspec.Auto {
		c.spec.NumericClass = ""
	}
	c.spec.MemoryBytes, s.KVCache = int64(memory), int64(kv)
	if err := s.Validate(); err != nil {
		return usageError{err}
	}
	return c.source(model)
}

// source reads MODEL. A word that is no path is a model of the registry.
func (c *deployConfig) source(model string) error {
	there, err := vfs.Exists(vfs.OS, model)
	if err != nil {
		return err
	}
	if !strings.ContainsAny(model, "=/:") {
		if c.word = model; !there {
			return c.fromRegistry()
		}
	}
	name, path, err := named(model)
	if err != nil {
		return err
	}
	if path == "" {
		return usageError{fmt.Errorf("%q names no model; give NAME=PATH", model)}
	}
	c.spec.Name = name
	if name == model { // of the hub
		c.spec.Name = filepath.Base(name)
	}
	if c.settings.Path, err = workersPath(path); err != nil {
		return err
	}
	c.settings.Base, err = workersPath(c.settings.Base)
	return err
}

// fromRegistry makes the service one that follows the registry's model.
func (c *deployConfig) fromRegistry() error {
	if c.settings.Base != "" {
		return usageError{fmt.Errorf("--base is for a path, and %s stands for a model of the registry, whose versions name their bases", c.word)}
	}
	c.spec.Name, c.spec.Model, c.settings.Path = c.word, c.word, ""
	return nil
}

// workersPath is a model's path as workers get it.
func workersPath(path string) (string, error) {
	if path == "" || ofHub(path) || hub.Named(path) || vfs.Scheme(path) != "" {
		return path, nil
	}
	return filepath.Abs(path)
}

func runDeploy(ctx context.Context, std streams, cfg deployConfig) error {
	return cfg.cluster.with(ctx, std, func(ctx context.Context, c *client.Client) (err error) {
		if cfg.word != "" && cfg.spec.GetModel() == "" { // the registry comes before a folder of the same name, which a job may have exported
			if _, err = c.Model(ctx, cfg.word, 0); err == nil {
				err = cfg.fromRegistry()
			}
			if err != nil && !client.NotFound(err) {
				return err
			}
		}
		if cfg.spec.Settings, err = json.Marshal(cfg.settings); err != nil {
			return err
		}
		if cfg.keepReplicas {
			if old, err := c.Service(ctx, cfg.spec.GetName()); err == nil && !old.GetRemoved() {
				cfg.spec.Replicas = old.GetSpec().GetReplicas()
			} else if err != nil && !client.NotFound(err) {
				return err
			}
		}
		if err := c.Deploy(ctx, cfg.spec); err != nil {
			return err
		}
		return showSettled(ctx, std, c, cfg.spec.GetName(), cfg.wait, cfg.output)
	})
}

// How a service is waited for.
const (
	serviceLook  = 100 * time.Millisecond
	failedLooks  = 10 // in a row that find the same replica failed: the leader has not moved it
	waitingLooks = 10 // in a row that find the same reason, before it is said
)

// showSettled waits until a service has the replicas that it asks for and no others, and shows it.
func showSettled(ctx context.Context, std streams, c *client.Client, name string, wait time.Duration, output string) error {
	deadline, last, same := time.Now().Add(wait), "", 0
	for {
		s, err := c.Service(ctx, name)
		if err != nil {
			return err
		}
		if wait <= 0 || s.Settled() {
			v := client.ViewService(s)
			return one(std, output, v, func() string { return v.Name + "  " + v.Summary() + "\n" + replicaTable(v) })
		}
		lack, failed := serviceLack(s)
		if same++; lack != last {
			last, same = lack, 0
		}
		switch {
		case failed && same >= failedLooks:
			return fmt.Errorf("%s: %s; it is tried again until you deploy something else, or `skein deploy remove %s`", name, lack, name)
		case time.Now().After(deadline):
			return fmt.Errorf("%s is not ready after %s: %s; the cluster goes on trying, see `skein deploy describe %s`", name, wait, lack, name)
		case same == waitingLooks:
			fmt.Fprintf(std.err, "%s  %s\n", name, lack)
		}
		select {
		case <-ctx.Done():
			return stoppedError{"stopped waiting; the cluster goes on with " + name, ctx.Err()}
		case <-time.After(serviceLook):
		}
	}
}

// serviceLack says what a service that is not settled waits for, and whether that is a replica that has failed.
func serviceLack(s *skeinv1.Service) (text string, failed bool) {
	for _, r := range s.GetReplicas() {
		if r.GetStatus().GetState() == skeinv1.ReplicaStatus_STATE_FAILED && !r.GetOutdated() {
			return fmt.Sprintf("replica %d on %s: %s", r.GetNumber(), r.GetWorker(), r.GetStatus().GetError()), true
		}
	}
	if s.GetWaiting() != "" {
		return s.GetWaiting(), false
	}
	return fmt.Sprintf("%d of %s ready, %d placed", s.Ready(), console.Plural(int(s.GetSpec().GetReplicas()), "replica"), len(s.GetReplicas())), false
}

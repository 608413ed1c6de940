package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/internal/machine"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/agent"
)

// workerConfig is skein worker.
type workerConfig struct {
	agent.Config
	memory    jobspec.ByteSize
	class     string
	gpu       int
	gpus      string
	release   func()          // gives the GPU back, see claimGPU
	traces    *otlp.Collector // nil: none
	tls       string
	gossip    gossipFlags
	log       logFlags
	untilStop bool
}

func newWorker(std streams) *cobra.Command {
	var cfg workerConfig
	var memory string
	c := &cobra.Command{
		Use:   "worker",
		Short: "Run a worker of a cluster",
		Long: `Run a worker: it registers with the coordinators, trains the ranks that they assign,
and serves prepared data to other workers. It needs two ports that other workers
reach, for gradients and data, and the jobs' stores under the same paths.

SIGTERM drains it: it hands over its ranks without losing a step, then exits. A second
SIGTERM exits at once.`,
		Example: `  skein worker --name w1 --coordinator 10.0.0.1:7401,10.0.0.2:7401 --ring-listen 10.0.0.4:7411 --stream-listen 10.0.0.4:7412 --tls /etc/skein
  skein worker --name w1 --coordinator 127.0.0.1:7401 --threads 2
  skein worker --name w1 --coordinator 127.0.0.1:7401 --gpus all`,
		Args: args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if memory != "" {
				if err := cfg.memory.UnmarshalText([]byte(memory)); err != nil || cfg.memory <= 0 {
					return usageError{fmt.Errorf("--memory is %q; give a size such as 8GiB", memory)}
				}
			}
			if cfg.gpus != "" {
				return runWorkers(c, std, cfg)
			}
			return runWorker(c.Context(), std, cfg)
		},
	}
	f := c.Flags()
	f.StringVar(&cfg.Name, "name", "", "unique in the cluster")
	f.StringVar(&cfg.Cluster, "cluster", "", "name of the cluster; that of the certificates, or skein")
	f.StringVar(&cfg.Node, "node", "", "name of the machine, as a failure domain; default: the host name")
	f.StringVar(&cfg.Zone, "zone", "", "the machine's failure domain, such as a rack or an availability zone; default $"+zoneVariable)
	f.StringSliceVar(&cfg.Coordinators, "coordinator", nil, "some of the coordinators, host:port,…; default $"+coordinatorVariable)
	f.StringVar(&cfg.RingListen, "ring-listen", "", "host:port for gradients; a free port where the coordinators reach this machine if left out")
	f.StringVar(&cfg.RingAdvertise, "ring-advertise", "", "host:port where other workers reach it; --ring-listen if left out")
	f.IntVar(&cfg.RingConnections, "ring-connections", 0, "connections for gradients to each neighbour on another machine, 1 to 8; 0 is one per four cores")
	f.StringVar(&cfg.StreamListen, "stream-listen", "", "host:port for batches; a free port where the coordinators reach this machine if left out")
	f.StringVar(&cfg.StreamAdvertise, "stream-advertise", "", "host:port where other workers reach it; --stream-listen if left out")
	f.StringVar(&cfg.ServeListen, "serve-listen", "", "host:port for requests to replicas of services; a free port at the host of --stream-listen if left out")
	f.StringVar(&cfg.ServeAdvertise, "serve-advertise", "", "host:port where routers reach it; --serve-listen if left out")
	f.StringVar(&cfg.Dir, "dir", "", "folder of its own for prepared data; one in the user's cache if left out")
	f.StringVar(&memory, "memory", "", "what jobs may use, such as 8GiB; what is free now if left out")
	f.IntVar(&cfg.Threads, "threads", 0, "compute threads; 0 is one per core")
	f.StringVar(&cfg.class, "numeric-class", jobspec.Auto, "kernels to offer; auto is all that this machine can run, see skein doctor")
	f.IntVar(&cfg.gpu, "gpu", 0, "the GPU to compute on, by its number in skein doctor")
	f.StringVar(&cfg.gpus, "gpus", "", "run a worker for each of these GPUs, and start it again after a fault: all, or numbers such as 0,1")
	f.StringVar(&cfg.tls, "tls", "", "folder of certificates, made by skein certs; default $"+tlsVariable)
	f.BoolVar(&cfg.Insecure, "insecure", false, "no TLS on any address, for benchmarks")
	f.StringVar(&cfg.MonitorListen, "monitor", "", "host:port for /metrics, /healthz and /readyz; none if left out")
	f.DurationVar(&cfg.DrainWait, "drain-wait", 0, "how long to drain after SIGTERM; 50s if left out, which needs a stop timeout of 60s or more")
	cfg.gossip.add(c)
	cfg.log.add(c)
	addLifeline(c, &cfg.untilStop)
	return c
}

// zoneVariable names the zone of a machine, where something sets it for all its processes.
const zoneVariable = "SKEIN_ZONE"

// complete fills in the fields that are left out from the machine and the environment.
func (c *workerConfig) complete(std streams) (err error) {
	if c.Name == "" {
		return usageError{errors.New("which worker? give --name, unique in the cluster")}
	}
	if c.Threads < 0 {
		return usageError{fmt.Errorf("--threads is %d; 0 is one per core", c.Threads)}
	}
	if c.MonitorListen != "" {
		if err := checkHostPort("monitor", c.MonitorListen, "127.0.0.1:9401"); err != nil {
			return err
		}
	}
	if c.Coordinators = addresses(c.Coordinators, os.Getenv(coordinatorVariable)); len(c.Coordinators) == 0 {
		return usageError{errors.New("which cluster? give --coordinator host:port,…, or set " + coordinatorVariable)}
	}
	if c.Dir == "" {
		c.Dir = filepath.Join(filepath.Dir(defaultCache()), "worker-"+c.Name)
	}
	if c.Zone == "" {
		c.Zone = os.Getenv(zoneVariable)
	}
	m := machine.Look(".")
	if c.Threads == 0 {
		c.Threads = m.Threads()
	}
	var own *cuda.GPU
	if c.Classes, own, err = classes(c.class, c.gpu); err != nil {
		return startError(err)
	}
	free, advice, warning := m.MemoryFree, "", ""
	c.release = func() {}
	if own != nil {
		free, advice = own.MemoryFree, own.Advice
		warning, c.release = claimGPU(own, c.Name)
	} else {
		warning = whyNoGPU(c.class)
	}
	if c.Memory = int64(c.memory); c.Memory == 0 {
		c.Memory = free
	}
	if c.TLS, err = certificates(c.tls); err != nil {
		return err
	}
	if c.TLS != nil && c.Cluster == "" {
		c.Cluster = c.TLS.Cluster
	}
	c.Build = version
	c.GossipListen, c.GossipAdvertise, c.GossipJoin = c.gossip.listen, c.gossip.advertise, c.gossip.join
	if c.Logger, err = c.log.logger(std); err != nil {
		return err
	}
	if warning != "" {
		c.Logger.Warn(warning)
	}
	if advice != "" {
		c.Logger.Info(advice)
	}
	c.traces = traces(func(text string) { c.Logger.Warn(text) })
	c.Tasks = newTasks(c.Dir, c.Memory, c.Threads, c.gpu, c.traces)
	c.Services = c.serviceKinds()
	c.EnsureDefaults()
	if err := c.Validate(); err != nil {
		return usageError{err}
	}
	return c.gossip.check(c.TLS)
}

func runWorker(ctx context.Context, std streams, cfg workerConfig) error {
	defer func() { cfg.traces.Close() }()
	if err := cfg.complete(std); err != nil {
		return err
	}
	defer func() { cfg.release() }()
	lifeline(std, cfg.untilStop)
	look := client.Config{Coordinators: cfg.Coordinators, Insecure: cfg.Insecure, Build: version}
	if cfg.TLS != nil {
		look.TLS = expect(cfg.TLS, pki.Coordinator)
	}
	looker, err := client.New(look)
	if err != nil {
		return usageError{err}
	}
	defer looker.Close()
	cfg.Why = looker.Why
	return agent.Run(ctx, cfg.Config)
}

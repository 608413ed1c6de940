package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-ml/skein/allreduce"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/pki"
	"github.com/skein-ml/skein/internal/reach"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker"
	"github.com/skein-ml/skein/worker/replica"
)

// Tasks are the kinds of work that a worker can be ordered to do, one task at a time. Each method returns soon after
// ctx has ended, and nothing of its task runs then. emit may be called by several goroutines and never blocks.
type Tasks interface {
	// Prepare imports a model and prepares data. A [worker.BrokenError] lets another
	// worker try; any other error ends the job.
	Prepare(ctx context.Context, emit func(console.Event), p worker.PrepareConfig) (worker.Preparation, error)
	// Host hosts ranks for one generation. A [worker.BrokenError] ends the generation,
	// [worker.ErrFenced] says that the leader has ended it already; any other error ends
	// the job.
	Host(ctx context.Context, emit func(console.Event), h worker.HostConfig) error
	// Warm makes ready to host ranks of a job. An error costs time later and nothing else.
	Warm(ctx context.Context, emit func(console.Event), c worker.WarmConfig) error
	// Drop forgets what Host and Warm have kept in memory.
	Drop()
}

// Config is what a worker process needs. Zero values mean the defaults.
type Config struct {
	Cluster string // name of the cluster; "skein"
	Name    string // of the worker, unique in the cluster
	Node    string // of the machine, which fails as a whole; default: the host's name
	Zone    string // of machines that may fail together, such as a rack; empty: not known
	Build   string // version of this program

	Coordinators []string // addresses of some coordinators, host:port

	// Listen is host:port of this machine; empty: a free port of the address by which the coordinators are reached.
	// Advertise is the address that other machines call: host:port, or a host alone for the port of Listen; empty:
	// Listen.
	RingListen, RingAdvertise     string // for gradients and weights of other workers
	StreamListen, StreamAdvertise string // for batches of other workers
	ServeListen, ServeAdvertise   string // for requests to replicas; empty: as the stream server, on a free port
	RingConnections               int    // see allreduce.ListenerConfig.Strands

	MonitorListen string // metrics and health over plain HTTP; empty: no such port

	// Gossip finds coordinators that Coordinators does not name. Without GossipListen there is no gossip.
	GossipListen, GossipAdvertise string
	GossipJoin                    []string
	GossipKey                     []byte // 32 bytes, the same in the whole cluster; empty: the key in TLS

	// TLS is used on both ends of every connection. Without TLS every address must be a loopback one, unless Insecure
	// is set.
	TLS      *pki.Files
	Insecure bool

	Dir     string   // the worker's own folder, for caches
	FS      vfs.FS   // the machine's file system
	Memory  int64    // bytes that jobs may use
	Threads int      // threads that compute
	Classes []string // numeric classes, the preferred first

	DrainWait time.Duration // how long a worker that is asked to leave waits to be released; 50 s
	NameWait  time.Duration // how long a worker waits until another process of its name is given up; 15 s
	OrphanTTL time.Duration // how long a task goes on without any coordinator; 15 min

	Logger *slog.Logger // nil: nobody listens
	Tasks  Tasks
	// Services are the kinds of which the worker runs replicas, beside its task.
	Services map[string]replica.Kind

	// Why finds out why coordinators do not answer; nil: no reason is looked for.
	Why func(context.Context) error

	readWait, openWait, stopWait, sealWait, quietWait, releaseLook time.Duration // shorter in tests
}

// EnsureDefaults fills in what is zero.
func (c *Config) EnsureDefaults() {
	if c.Cluster == "" {
		c.Cluster = "skein"
	}
	if c.Node == "" {
		c.Node, _ = os.Hostname() // if the host has no name, Node is the worker's
	}
	if c.Node == "" {
		c.Node = c.Name
	}
	for _, d := range []struct {
		p   *time.Duration
		def time.Duration
	}{{&c.DrainWait, 50 * time.Second}, {&c.NameWait, 15 * time.Second}, {&c.OrphanTTL, 15 * time.Minute}, {&c.readWait, readWait}, {&c.openWait, openWait}, {&c.quietWait, quietWait}, {&c.stopWait, stopWait}, {&c.sealWait, sealWait}, {&c.releaseLook, releaseLook}} {
		if *d.p == 0 {
			*d.p = d.def
		}
	}
	if c.GossipKey == nil && c.TLS != nil {
		c.GossipKey = c.TLS.GossipKey
	}
	if c.FS == nil {
		c.FS = vfs.OS
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate names every conflict.
func (c *Config) Validate() error {
	var errs []error
	say := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if c.Name == "" {
		say("name: a worker needs one, unique in its cluster; give --name")
	}
	if len(c.Coordinators) == 0 {
		say("coordinator: no address is given; use --coordinator host:port")
	}
	if len(c.Classes) == 0 {
		say("classes: a worker offers at least one numeric class")
	}
	if c.Dir == "" {
		say("dir: a folder for the caches is needed; give --dir")
	}
	if c.Tasks == nil {
		say("tasks: a worker needs something that works")
	}
	switch t := c.TLS; {
	case t == nil:
	case c.Insecure:
		say("insecure: certificates are given too; choose one")
	case t.Role != pki.Worker || t.Name != c.Name || t.Cluster != c.Cluster:
		say("tls: the certificate is that of %s, and this is worker %s of cluster %s; make one for it with `skein certs`", t.Identity, c.Name, c.Cluster)
	}
	if c.RingConnections < 0 || c.RingConnections > allreduce.StrandsMax {
		say("ring-connections: %d; between two machines there can be 1 to %d, and 0 is one for each four cores", c.RingConnections, allreduce.StrandsMax)
	}
	errs = append(errs, c.checkAddress("ring", c.RingListen, c.RingAdvertise), c.checkAddress("stream", c.StreamListen, c.StreamAdvertise),
		c.checkAddress("serve", c.ServeListen, c.ServeAdvertise))
	for _, address := range c.Coordinators {
		if _, _, err := net.SplitHostPort(address); err != nil {
			say("coordinator: %q is no host:port", address)
		} else if !c.safe(address) {
			say("coordinator: %s is another machine, so it needs TLS; make certificates with `skein certs` (or, for benchmarks, say --insecure)", address)
		}
	}
	return errors.Join(errs...)
}

// safe tells whether this configuration may use an address.
func (c *Config) safe(address string) bool {
	return c.TLS != nil || c.Insecure || reach.HereOnly(address)
}

func (c *Config) checkAddress(what, listen, advertise string) error {
	host, _, err := net.SplitHostPort(listen)
	switch {
	case listen == "":
	case err != nil:
		return fmt.Errorf("%s: %q is no host:port to listen on", what, listen)
	case !c.safe(listen):
		return fmt.Errorf("%s: %s can be reached from other machines, so it needs TLS; make certificates with `skein certs` (or, for benchmarks, say --insecure)", what, listen)
	case advertise == "" && reach.Everywhere(host):
		return fmt.Errorf("%s: %s stands for every address of this machine, and others need one; add --%s-advertise with the one that they reach", what, listen, what)
	}
	if host, _, err := net.SplitHostPort(advertise); err == nil && reach.Everywhere(host) || reach.Everywhere(advertise) && advertise != "" {
		return fmt.Errorf("%s: others cannot reach %s; advertise one address of this machine", what, advertise)
	}
	return nil
}

// filesMin is how many files a worker must be able to hold open: connections of ring
// and streams, shards of data sets and checkpoints.
const filesMin = 1024

// lockName is an empty file in a worker's folder. The worker's process holds a lock on it.
const lockName = "lock"

// takeMachine checks limits and folder before the cluster hears of this worker, so that no task fails for them later.
// Until lock is closed, no other worker may use the folder.
func takeMachine(c Config) (lock io.Closer, err error) {
	if err := ensureFiles(c.Logger); err != nil {
		return nil, err
	}
	if err := c.FS.MkdirAll(c.Dir); err != nil {
		return nil, fmt.Errorf("dir: the folder for caches cannot be made: %w; choose another with --dir", err)
	}
	f, err := c.FS.Create(filepath.Join(c.Dir, lockName))
	if err != nil {
		return nil, fmt.Errorf("dir: the folder for caches cannot be written: %w; choose another with --dir", err)
	}
	if held, err := vfs.TryLock(f); !held && err == nil {
		return nil, errors.Join(fmt.Errorf("dir: %s is in use by another process; end that worker, or choose another folder with --dir", c.Dir), f.Close())
	}
	return f, nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/pki"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
	"github.com/skein-ml/skein/serve/router"
)

func newRouter(std streams) *cobra.Command {
	var cfg router.Config
	var quiet bool
	cluster := clusterFlags{patience: 10 * time.Second}
	c := &cobra.Command{
		Use:   "router",
		Short: "Answer for all services of a cluster at one address",
		Long: `Serve OpenAI's and Anthropic's APIs for all services of skein deploy. A request names a
service as its model, and goes to a replica with the version in use: the one that has had the
beginning of its prompt, or else the least loaded. If that replica fails before the first
token, another one answers.

A router stores nothing, and goes on while the cluster has no leader. Run several behind a
load balancer. Keys, limits and TLS towards clients are those of skein serve.`,
		Example: `  skein router --coordinator 127.0.0.1:7401
  skein router --coordinator 10.0.0.1:7401 --tls ./certs/r1 --listen 0.0.0.0:8000 --api-keys keys.json --tls-cert cert.pem --tls-key key.pem`,
		Args: args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := checkHostPort("listen", cfg.Listen, "127.0.0.1:8000"); err != nil {
				return err
			}
			cfg.Key, cluster.insecure = os.Getenv(serve.KeyVariable), cfg.Insecure
			if err := cfg.Validate(); err != nil {
				return usageError{err}
			}
			if !quiet {
				cfg.Log = std.err
			}
			return runRouter(c.Context(), std, &cluster, cfg)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&cluster.coordinators, "coordinator", nil, "some of the coordinators, host:port,…; default $"+coordinatorVariable)
	f.StringVar(&cluster.tls, "tls", "", "folder of a router's certificates for the cluster, made by skein certs; default $"+tlsVariable)
	f.StringVar(&cfg.Listen, "listen", "127.0.0.1:8000", "host:port for requests")
	f.StringVar(&cfg.KeyFile, "api-keys", "", "JSON file of named keys with their models and rate limits; it is read again when it changes")
	f.StringVar(&cfg.TLSCert, "tls-cert", "", "certificate for clients, a PEM file")
	f.StringVar(&cfg.TLSKey, "tls-key", "", "its key, a PEM file")
	f.BoolVar(&cfg.Insecure, "insecure", false, "allow plain text with other machines: clients without --tls-cert, a cluster without --tls")
	f.DurationVar(&cfg.Wait, "wait", 30*time.Second, "how long a request waits while its service has no replica")
	f.DurationVar(&cfg.ShutdownTimeout, "shutdown-timeout", 25*time.Second, "how long requests may take to finish after SIGTERM or Ctrl-C; a second signal ends them at once")
	f.BoolVar(&quiet, "quiet", false, "do not log requests")
	return c
}

// runRouter routes until ctx ends.
func runRouter(ctx context.Context, std streams, cluster *clusterFlags, cfg router.Config) error {
	files, err := certificates(cluster.tls)
	if err != nil {
		return err
	}
	if files != nil {
		if files.Role != pki.Router {
			return usageError{fmt.Errorf("--tls: the certificate is of %s, and replicas answer only routers: make one with `skein certs issue router NAME`", files.Identity)}
		}
		cfg.TLS = expect(files, pki.Worker)
	}
	c, err := cluster.open(ctx, std)
	if err != nil {
		return err
	}
	defer c.Close()
	printer := streams{out: std.err}.printer(outputText)
	defer printer.Close()
	cfg.Note = func(text string) { printer.Emit(console.Note{Text: text}) }
	cfg.Ready = func(url string) { fmt.Fprintf(std.out, "routing on %s, Ctrl-C ends it\n", url) }
	cfg.Watch = func(ctx context.Context, show func([]*skeinv1.Service)) error {
		_, err := c.Services(ctx) // a watch does not say why it waits
		if _, refused := errors.AsType[*client.AnsweredError](err); refused {
			return err
		} else if err != nil && ctx.Err() == nil {
			cfg.Note(fmt.Sprintf("the router waits for the cluster: %v", err))
		}
		return c.WatchEndpoints(ctx, show)
	}
	cfg.EndCanary = c.EndCanary
	return router.Run(ctx, cfg)
}

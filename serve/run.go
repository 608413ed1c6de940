package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"
	"unicode/utf8"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/reach"
	"github.com/skein-ml/skein/serve/finetuning"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
)

// KeyVariable is the environment variable with the API key: on a command line every user of the machine would see it.
const KeyVariable = "SKEIN_API_KEY"

// QueueMax is how many requests of a model may wait, and the largest batch.
const QueueMax = 256

// Config is a server with its models.
type Config struct {
	Options
	Models    []Source
	Adapters  []inference.Adapter // over the one model
	Context   int                 // tokens of a prompt with its answer; 0: what the model takes, at most 4,096
	Precision device.DType
	Train     *finetuning.Config // nil: no jobs are taken

	Listen          string // host:port
	TLSCert, TLSKey string // PEM files; "": plain HTTP
	Insecure        bool   // other machines are answered without TLS

	ShutdownTimeout time.Duration // for the requests that were taken when the server is told to stop

	// Env opens a device for one model, so that each has threads of its own. [Run] closes the device.
	Env func() (admit.Env, error)
	// Ready is called once, when requests are answered, with the address that ends in /v1; may be nil.
	Ready func(url string, models []string)

	replica bool // of a service: the leader names the models
}

// Source is a model under the name by which requests ask for it. Path is a folder, a GGUF file or a name of the hub.
type Source struct {
	Name, Path string
	Base       string // of an adapter; "": the one that it names
}

// Validate names what a server can not be run with, in the words of `skein serve`.
func (c Config) Validate() error {
	switch {
	case len(c.Models) == 0:
		return errors.New("no model is named")
	case c.Context != 0 && c.Context < 8:
		return fmt.Errorf("--context is %d; it must be at least 8", c.Context)
	case c.Engine.Batch < 1 || c.Engine.Batch > QueueMax:
		return fmt.Errorf("--at-once is %d; give 1 to %d", c.Engine.Batch, QueueMax)
	case c.Engine.PrefillChunk != 0 && c.Engine.PrefillChunk < device.PageRows:
		return fmt.Errorf("--prefill-chunk is %d; give at least %d, or 0 for whole prompts", c.Engine.PrefillChunk, device.PageRows)
	case len(c.Adapters) > 0 && len(c.Models) != 1:
		return fmt.Errorf("--adapter is for adapters over one MODEL, and %d are named", len(c.Models))
	case c.AdapterDir != "" && len(c.Models) != 1:
		return fmt.Errorf("--adapter-dir is for adapters over one MODEL, and %d are named", len(c.Models))
	case c.loadsAdapters() && c.AdaptersMax < 1:
		return fmt.Errorf("--max-adapters is %d; give at least 1", c.AdaptersMax)
	}
	if err := c.checkPort(); err != nil {
		return err
	}
	if c.Train != nil {
		if err := finetuning.CheckSettings(c.Train.Settings); err != nil {
			return err
		}
	}
	taken := map[string]bool{}
	for _, m := range c.Models {
		if !utf8.ValidString(m.Name) {
			return fmt.Errorf("the name %q is not UTF-8: give the model another one, as NAME=MODEL", m.Name)
		}
		if taken[m.Name] {
			return fmt.Errorf("two models are called %q: name one of them, as other=%s", m.Name, m.Path)
		}
		taken[m.Name] = true
	}
	for _, a := range c.Adapters {
		if taken[a.Name] {
			return fmt.Errorf("the model and an adapter are both called %q: give one another name", a.Name)
		}
	}
	return nil
}

// checkPort names a fault in how requests are taken, such as an address that other machines reach without a key.
func (c Config) checkPort() error {
	switch {
	case c.ShutdownTimeout < 0:
		return fmt.Errorf("--shutdown-timeout is %v; give a time such as 25s, or 0 to end answers at once", c.ShutdownTimeout)
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return errors.New("--tls-cert and --tls-key belong together")
	case !reach.HereOnly(c.Listen) && c.Key == "" && c.KeyFile == "":
		return fmt.Errorf("other machines reach %s: put a key that requests have to know into %s, or give --api-keys", c.Listen, KeyVariable)
	case !reach.HereOnly(c.Listen) && c.TLSCert == "" && !c.Insecure:
		return fmt.Errorf("other machines reach %s, and would send the key unencrypted: give --tls-cert and --tls-key, or --insecure if a proxy in front encrypts", c.Listen)
	}
	return nil
}

// loadsAdapters tells whether adapters may be loaded while the server runs.
func (c Config) loadsAdapters() bool {
	return c.AdapterDir != "" || c.LoadFrom != "" || c.Train != nil || c.replica
}

// Run loads the models and answers requests until ctx ends. Then it drains.
func Run(ctx context.Context, c Config) (err error) {
	if err := c.Validate(); err != nil {
		return err
	}
	if err := c.checkFiles(); err != nil {
		return err
	}
	if c.Train != nil {
		if c.FineTuning, err = finetuning.Open(*c.Train); err != nil {
			return err
		}
		defer c.FineTuning.Close()
		defer context.AfterFunc(ctx, c.FineTuning.Stop)() // a job saves its step while requests finish
	}
	listener, scheme, err := c.listen() // before the models are loaded, which takes a while
	if err != nil {
		return err
	}
	front := &gate{opened: make(chan struct{})}
	failed, shutDown := answerOn(listener, front)
	s, err := c.server(ctx)
	if front.open(s); err != nil {
		shutDown()
		return err
	}
	if c.FineTuning != nil {
		c.FineTuning.Start() // jobs plan with the memory that the models have left
	}
	if c.Ready != nil {
		c.Ready(fmt.Sprintf("%s://%s/v1", scheme, listener.Addr()), s.names(ctx))
	}
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	s.drainFor(c.ShutdownTimeout)
	shutDown()
	return errors.Join(err, s.Close())
}

// answerOn answers the requests of a listener until shutDown is called, or it fails.
func answerOn(listener net.Listener, h http.Handler) (failed <-chan error, shutDown func()) {
	web := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute}
	ended := make(chan error, 1)
	go func() { ended <- web.Serve(listener) }()
	return ended, func() {
		last, cancel := context.WithTimeout(context.Background(), lastWords)
		defer cancel()
		_ = web.Shutdown(last) // whoever does not listen is cut off
		_ = web.Close()
		_ = listener.Close() // if Serve has not begun yet
	}
}

// drainFor is [Server.Drain] for at most a time, which it tells the operator.
func (s *Server) drainFor(timeout time.Duration) {
	if n := s.inFlight.drain(); n > 0 && timeout > 0 {
		s.note("finishing %s, for at most %v", console.Plural(n, "request"), timeout)
	}
	grace, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	s.Drain(grace)
}

// checkFiles shows a fault in the key file or a folder before the models are loaded.
func (c Config) checkFiles() error {
	if c.AdapterDir != "" {
		if _, err := os.ReadDir(c.AdapterDir); err != nil {
			return fmt.Errorf("--adapter-dir: %w; name a folder of this machine that has a folder for each adapter", err)
		}
		if _, err := os.Stat(filepath.Join(c.AdapterDir, "adapter_config.json")); err == nil {
			return fmt.Errorf("--adapter-dir %s is an adapter itself: name the folder above it, or give it as --adapter", c.AdapterDir)
		}
	}
	if c.LoadFrom != "" {
		if _, err := os.ReadDir(c.LoadFrom); err != nil {
			return fmt.Errorf("--load-from: %w; name a folder of this machine that has the models and adapters", err)
		}
	}
	if c.KeyFile == "" {
		return nil
	}
	_, err := openKeyFile(c.KeyFile, c.note)
	return err
}

// lastWords is how long clients may take to hear that the server is stopping.
const lastWords = 2 * time.Second

// listen opens the server's port.
func (c Config) listen() (_ net.Listener, scheme string, err error) {
	var pair tls.Certificate
	if c.TLSCert != "" {
		if pair, err = tls.LoadX509KeyPair(c.TLSCert, c.TLSKey); err != nil {
			return nil, "", fmt.Errorf("--tls-cert: %w", err)
		}
	}
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return nil, "", fmt.Errorf("%w; choose another address with --listen", err)
	}
	if c.TLSCert == "" {
		return listener, "http", nil
	}
	return tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}), "https", nil
}

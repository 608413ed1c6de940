package admit

import (
	"fmt"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// Env is the surroundings of a job: the file system, the device, and who listens.
type Env struct {
	FS         vfs.FS
	Device     device.Device
	CacheDir   string              // folder for prepared data sets
	Program    string              // version of this program, for the lineage
	MemoryFree int64               // free memory of the machine in bytes, 0: unknown
	Weights    device.Forms        // of models that only answer: one of device.FormsCoded, or 0 for those of their precision
	Emit       func(console.Event) // nil: nobody listens
	// Past is told how the job went so far before it goes on, with the name of its adapter where several are trained
	// together; nil: nobody listens.
	Past func(adapter string, went *curve.Set)
	Hub  hub.Settings // zero: those that the environment says

	Traces *otlp.Collector // is told of a job's phases; nil: nobody is
	Span   *otlp.Span      // the phase that is under way, for Traces

	// Cluster says that other workers share the job's ranks. The job's memory is then that of the fullest worker, on
	// as few workers as the job may have.
	Cluster bool
	// Ahead says that the job is only looked at, for later runs on this machine or in a cluster.
	Ahead bool
	// OpenDevice opens a device for a job of a cluster, which then closes the device. The class is a numeric class, or
	// "" for the best one. Device is nil if OpenDevice is set.
	OpenDevice func(class string) (device.Device, error)
	// OpenProcessor opens a device on the host's processor, beside the job's own, to measure how far the weights have moved;
	// nil: that is not measured. 0 threads leaves their number to it.
	OpenProcessor func(threads int) (device.Device, error)
}

// Tell emits an event, if anybody listens.
func (e Env) Tell(ev console.Event) {
	if e.Emit != nil {
		e.Emit(ev)
	}
}

// Note emits a line for people.
func (e Env) Note(format string, args ...any) {
	e.Tell(console.Note{Text: fmt.Sprintf(format, args...)})
}

// UseDevice opens a device of a numeric class, or the best one for [jobspec.Auto], unless a device is given already.
// Call done when the job has ended.
func (e *Env) UseDevice(class string) (done func() error, err error) {
	if e.OpenDevice == nil {
		return func() error { return nil }, nil
	}
	if class == jobspec.Auto {
		class = ""
	}
	if e.Device, err = e.OpenDevice(class); err != nil {
		return nil, err
	}
	return e.Device.Close, nil
}

// Offline returns surroundings in which nothing is fetched from a hub: what is not in its cache is an error.
func (e Env) Offline() Env {
	if e.Hub.Endpoint == "" {
		e.Hub = hub.Environment(os.Getenv)
	}
	e.Hub.Offline = true
	return e
}

// workers is the least number of workers that a job runs on.
func (e Env) workers(job *jobspec.Job) int {
	if e.Cluster || e.Ahead {
		return job.Cluster.Workers.Min
	}
	return 1
}

// Working emits an event each second while something long is under way, until end is called. done says how much of
// the whole is done. In a cluster nothing is emitted, because coordinators keep all lines of a job.
func (e Env) Working(what string) (done func(of, all int64), end func()) {
	span := e.Span.Begin(what, time.Now())
	if e.Cluster || e.Emit == nil {
		return func(int64, int64) {}, func() { span.End(time.Now(), nil) }
	}
	var share atomic.Uint64
	over, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for seconds := 1; ; seconds++ {
			select {
			case <-over:
				return
			case <-tick.C:
				e.Emit(console.Working{What: what, Share: math.Float64frombits(share.Load()), Seconds: seconds})
			}
		}
	}()
	done = func(of, all int64) {
		if all > 0 {
			share.Store(math.Float64bits(float64(of) / float64(all)))
		}
	}
	return done, func() {
		close(over)
		<-ended
		span.End(time.Now(), nil)
	}
}

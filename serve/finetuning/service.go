// Package finetuning answers OpenAI's routes for files and fine-tuning jobs. A job becomes a job file for a LoRA adapter, which the
// ordinary trainer runs. All state is in one folder (docs/formats/finetuning.md), so a server that was killed goes on with its jobs.
//
// The package knows neither keys nor engines: its server says who calls, and serves the adapters that [Service.Model] finds.
package finetuning

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// Config says where jobs are kept and who trains them.
type Config struct {
	Dir      string
	Settings []string // keys of the job file for all jobs, as "adapter.rank=32"; see [CheckSettings]
	// Train runs a job from its newest checkpoint until it is exported or ctx ends. cache is a folder for prepared data. It does
	// not go on while emit runs.
	Train func(ctx context.Context, job *jobspec.Job, cache string, emit func(console.Event)) error
	// Cluster trains the jobs in the place of Train, several at a time; may be nil.
	Cluster Cluster
	Note    func(text string) // is told what an operator should know; may be nil
}

// Base is a served model that can be tuned.
type Base struct {
	Name    string `json:"name"`
	Path    string `json:"path"`    // absolute
	Context int    `json:"context"` // longer examples are truncated
}

// Caller is who sends a request.
type Caller struct {
	Key  string                          // its name, which owns files and jobs; "": the server's own key, or none
	Base func(name string) (Base, error) // finds a model that the caller may tune
}

// Route answers a request, or returns an error before it has written anything. A fault of the request is an [*Error].
type Route func(http.ResponseWriter, *http.Request, Caller) error

// Service holds files and jobs, and trains them in the order of their creation: one at a time, unless a cluster does.
type Service struct {
	Config
	lock    vfs.File
	running context.Context
	stop    context.CancelFunc
	work    sync.WaitGroup

	mu      sync.Mutex
	changed chan struct{} // closed and replaced when a job has changed
	files   map[string]*file
	uploads map[string]int64 // by key: the most bytes that its uploads under way may take
	jobs    map[string]*job
	models  map[string]Model
	lastID  int64
}

// Open reads a folder, which it makes if need be and keeps other servers out of. Close it when done.
func Open(c Config) (_ *Service, err error) {
	if err := CheckSettings(c.Settings); err != nil {
		return nil, err
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil {
		return nil, err
	}
	s := &Service{Config: c, changed: make(chan struct{}), files: map[string]*file{}, uploads: map[string]int64{}, jobs: map[string]*job{}, models: map[string]Model{}}
	s.running, s.stop = context.WithCancel(context.Background())
	for _, dir := range []string{filesDir, jobsDir} {
		if err := os.MkdirAll(filepath.Join(c.Dir, dir), 0o750); err != nil {
			return nil, fmt.Errorf("--train-dir: %w; name a folder that the server may write", err)
		}
	}
	if err := s.hold(); err != nil {
		return nil, fmt.Errorf("--train-dir: %w", err)
	}
	if err := s.load(); err != nil {
		s.Close()
		return nil, fmt.Errorf("--train-dir: %w", err)
	}
	return s, nil
}

// Start begins with the jobs that are unfinished.
func (s *Service) Start() {
	ctx := s.running
	s.work.Go(func() { s.process(ctx, statusValidating, s.validate) })
	trainers := 1
	if s.Cluster != nil {
		trainers = clusterJobsMax
	}
	for range trainers {
		s.work.Go(func() { s.process(ctx, statusQueued, s.train) })
	}
	s.work.Go(func() { s.expireFiles(ctx) })
}

// Stop has the running job save its step, and starts no other. Routes still answer.
func (s *Service) Stop() { s.stop() }

// Close stops, waits for the running job, and leaves the folder to the next server.
func (s *Service) Close() {
	s.stop()
	s.work.Wait()
	_ = s.lock.Close() // it is empty
}

// Routes are the routes by their patterns. They may be listed for a nil Service.
func (s *Service) Routes() map[string]Route {
	return map[string]Route{
		"POST /v1/files":                            s.createFile,
		"GET /v1/files":                             s.listFiles,
		"GET /v1/files/{id}":                        s.retrieveFile,
		"DELETE /v1/files/{id}":                     s.deleteFile,
		"GET /v1/files/{id}/content":                s.fileContent,
		"POST /v1/fine_tuning/jobs":                 s.createJob,
		"GET /v1/fine_tuning/jobs":                  s.listJobs,
		"GET /v1/fine_tuning/jobs/{id}":             s.retrieveJob,
		"POST /v1/fine_tuning/jobs/{id}/cancel":     s.cancelJob,
		"POST /v1/fine_tuning/jobs/{id}/pause":      s.pauseJob,
		"POST /v1/fine_tuning/jobs/{id}/resume":     s.resumeJob,
		"GET /v1/fine_tuning/jobs/{id}/events":      s.listEvents,
		"GET /v1/fine_tuning/jobs/{id}/checkpoints": s.listCheckpoints,
		"DELETE /v1/models/{id...}":                 s.deleteModel,
	}
}

func (s *Service) note(format string, args ...any) {
	if s.Note != nil {
		s.Note(fmt.Sprintf(format, args...))
	}
}

// newID makes an id that sorts after all earlier ones, so that a list can go on after an entry that was deleted. s.mu is held.
func (s *Service) newID(prefix string) string {
	s.lastID = max(s.lastID+1, time.Now().UnixMilli())
	var random [6]byte
	_, _ = rand.Read(random[:]) // never fails
	return fmt.Sprintf("%s%012x%x", prefix, s.lastID, random)
}

// Error is a fault of a request, or the reason why a job has failed.
type Error struct {
	Status  int     `json:"-"`
	Code    string  `json:"code"`
	Message string  `json:"message"`
	Param   *string `json:"param"`
}

func (e *Error) Error() string { return e.Message }

// invalid refuses the value of a parameter; "": the request as a whole.
func invalid(param, format string, args ...any) *Error {
	return &Error{Status: http.StatusBadRequest, Code: "invalid_value", Message: fmt.Sprintf(format, args...), Param: orNull(param)}
}

func (e *Error) withCode(status int, code string) *Error {
	e.Status, e.Code = status, code
	return e
}

// notFound does not tell what is not there from what belongs to another key.
func notFound(what, id string) *Error {
	return invalid("id", "there is no %s %.100q for this key", what, id).withCode(http.StatusNotFound, "not_found")
}

// orNull is null in JSON for a zero value.
func orNull[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}

type object = map[string]any

func writeJSON(w http.ResponseWriter, v any) error {
	body, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(append(body, '\n')) // fails only if the client has gone
	return nil
}

package finetuning

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
)

// Cluster trains jobs on workers that reach the service's folder under the same path. A job has the same name there, and goes
// on while the server is away.
type Cluster interface {
	// Train submits a job, or finds and resumes it, and follows it until it is exported or ctx ends.
	Train(ctx context.Context, job *jobspec.Job, emit func(console.Event)) error
	// Pause and Cancel do nothing about a job that the cluster does not have, or that is over.
	Pause(ctx context.Context, name string) error
	Cancel(ctx context.Context, name string) error
}

const (
	clusterJobsMax = 32 // that are submitted at a time; the cluster's queue decides which of them run
	clusterKeep    = 8  // checkpoints: workers do not wait while that of an epoch is exported
	haltPatience   = 30 * time.Second
)

// onCluster trains the job on the cluster, and pauses it there if it was paused here.
func (t *training) onCluster(spec *jobspec.Job) error {
	spec.Checkpoint.Keep = clusterKeep
	err := t.Cluster.Train(t.ctx, spec, t.take)
	t.mu.Lock()
	paused := t.job.Status == statusPaused
	t.mu.Unlock()
	if paused {
		t.haltOnCluster(t.record.ID, "pause", t.Cluster.Pause)
	}
	return err
}

// haltOnCluster pauses or cancels a job there. s.mu is not held.
func (s *Service) haltOnCluster(id, verb string, halt func(context.Context, string) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.running), haltPatience)
	defer cancel()
	if err := halt(ctx, id); err != nil {
		s.note("job %s may go on in the cluster: %v; end it there with `skein %s %s`", id, err, verb, id)
	}
}

// store is the folder with the job's checkpoints. A cluster keeps them in a folder below it, named by its own id of the job.
func (t *training) store() string {
	entries, _ := os.ReadDir(t.path(storeName)) // whoever reads the folder says what is wrong with it
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), t.record.ID+"-") {
			return filepath.Join(t.path(storeName), e.Name())
		}
	}
	return t.path(storeName)
}

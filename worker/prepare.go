package worker

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/checkpoint/depot"
	"github.com/skein-ml/skein/internal/otlp"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/publish"
)

// PrepareConfig is an order to prepare a job.
type PrepareConfig struct {
	Job  string // id
	Spec []byte // jobspec.Job as JSON, paths absolute
}

// Preparation is what the log has to know about a prepared job.
type Preparation struct {
	Resolved    []byte // the resolved spec, canonical
	Step0       *skeinv1.Checkpoint
	NonceObject string // a file in the job's folder that other workers read, to show that they share the store
	Nonce       string
	DataHash    string
	Memory      int64 // bytes that the fullest worker needs at the job's minimum of workers
}

// Prepare imports the model, prepares the data, and publishes step 0, all into the job's folder, so that any worker
// can go on from there. An interrupted preparation may be tried again on any worker. A [BrokenError] says that
// another worker, or this one later, may succeed.
func Prepare(ctx context.Context, env Env, p PrepareConfig) (_ Preparation, err error) {
	end := traced(&env, traceOf(p.Job), "preparation", otlp.Text("skein.job", p.Job))
	defer func() { end(err) }()
	out, err := prepare(ctx, env, p)
	if err != nil && ctx.Err() == nil && passing(err) {
		err = &BrokenError{Reason: err.Error()}
	}
	return out, err
}

func prepare(ctx context.Context, env Env, p PrepareConfig) (Preparation, error) {
	var job jobspec.Job
	if err := json.Unmarshal(p.Spec, &job); err != nil {
		return Preparation{}, fmt.Errorf("the job cannot be read: %w", err)
	}
	job.EnsureDefaults()
	if err := job.Validate(); err != nil {
		return Preparation{}, err
	}
	r := &run{Env: env, export: job.Path(job.Output.Export), dir: admit.JobFolder(job.Path(job.Checkpoint.Store), p.Job)}
	if err := job.CheckFolders(r.FS, r.dir); err != nil {
		return Preparation{}, err
	}
	wanted, err := admit.Fetch(ctx, env, &job)
	if err != nil {
		return Preparation{}, err
	}
	job = *wanted
	if there, err := vfs.Exists(r.FS, job.Path(job.Model.Base)); err == nil && !there {
		return Preparation{}, fmt.Errorf("model.base: %w: %s is not there on this worker; check the path, or put the files where all workers see them, as `skein submit --upload` does outside Kubernetes",
			admit.ErrUnreachable, job.Path(job.Model.Base))
	}
	done, err := r.UseDevice(job.Train.Kernels())
	if err != nil {
		return Preparation{}, fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	defer func() { _ = done() }()
	if r.ResolvedJob, err = admit.Job(ctx, r.Env, &job); r.ResolvedJob != nil {
		defer r.ResolvedJob.Close()
	}
	if err != nil {
		return Preparation{}, err
	}
	return r.prepared(ctx)
}

// prepared writes the prepared job into its folder.
func (r *run) prepared(ctx context.Context) (Preparation, error) {
	var err error
	if r.store, err = publish.New(r.Env, r.ResolvedJob, nil, r.dir); err != nil {
		return Preparation{}, err
	}
	if err := r.FS.MkdirAll(r.dir); err != nil {
		return Preparation{}, fmt.Errorf("checkpoint.store: %w", err)
	}
	if steps, _, err := checkpoint.Published(r.FS, r.dir); err == nil && len(steps) > 0 {
		return Preparation{}, &BrokenError{Reason: "another worker has prepared the job meanwhile; its files are left as they are"}
	}
	if err := r.store.DescribeModel(); err != nil {
		return Preparation{}, err
	}
	if err := r.KeepData(ctx, r.FS, r.dir); err != nil {
		return Preparation{}, vfs.AdviseOnSpace(err)
	}
	if err := r.ComputeReference(ctx, r.Env); err != nil {
		return Preparation{}, err
	}
	if err := r.KeepReference(r.FS, r.dir); err != nil {
		return Preparation{}, err
	}
	if err := r.KeepBase(r.FS, r.dir); err != nil {
		return Preparation{}, err
	}
	out := Preparation{Resolved: r.Spec.Canonical(), DataHash: r.Spec.DataHash, Memory: r.Memory.Total()}
	if out.Step0, err = r.store.PublishBase(ctx); err != nil {
		return Preparation{}, err
	}
	out.NonceObject, out.Nonce, err = depot.PutNonce(r.FS, r.dir)
	return out, err
}

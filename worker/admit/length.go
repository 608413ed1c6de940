package admit

import (
	"context"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// Sizes of data up to which [Steps] prepares it, which takes some seconds, or looks whether it was prepared before.
const (
	quickBytes  = 16 << 20
	lookedBytes = 4 << 30
)

// Steps is how many steps a job takes. Those of a job with epochs depend on its data: they are counted if it is small or
// was prepared before. 0: it is neither, or model or data are not here.
func Steps(ctx context.Context, env Env, job *jobspec.Job) int64 {
	if job.Train.Steps > 0 || len(job.Adapters) > 0 || job.Data.Replay.Writes() {
		return int64(job.Train.Steps)
	}
	if there, err := vfs.Exists(env.FS, job.Path(job.Model.Base)); err != nil || !there {
		return 0
	}
	a := &ResolvedJob{device: env.Device}
	defer a.Close()
	if a.openBase(Env{FS: env.FS}, job) != nil || a.addPrompt(job) != nil {
		return 0 // a plan needs no weights
	}
	language, err := a.Base.Language()
	if err != nil {
		return 0
	}
	spec := DataSpec(job, env.CacheDir)
	spec.Begun = BegunWith(env.FS, job)
	size, err := data.Bytes(env.FS, spec)
	if err != nil || size > lookedBytes {
		return 0
	}
	steps, err := counted(ctx, env, job, spec, language.Encoder, size)
	if err != nil {
		env.Note("the job's steps are not counted: %v", err)
	}
	return steps
}

// counted is how many steps a job takes with the data of a spec; 0: that would have to be prepared, and is large.
func counted(ctx context.Context, env Env, job *jobspec.Job, spec data.Spec, enc data.Encoder, size int64) (int64, error) {
	var found *data.Prepared
	var err error
	if size > quickBytes {
		found, err = data.Find(ctx, env.FS, spec, enc)
	} else {
		found, err = PrepareData(ctx, env, spec, enc)
	}
	if err != nil || found == nil {
		return 0, err
	}
	r, err := job.Resolve(jobspec.Facts{Sequences: found.TrainManifest.Report.Packs, MicroBatch: job.Train.Group()})
	if err != nil {
		return 0, err
	}
	return int64(r.Job.Train.Steps), nil
}

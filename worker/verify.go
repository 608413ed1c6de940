package worker

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/publish"
	"github.com/skein-ml/skein/worker/trainer"
)

// VerifyConfig says which stretch of a job is trained again.
type VerifyConfig struct {
	Spec     *jobspec.Resolved // as it was recorded
	Job      *jobspec.Job      // the same, with the paths of this machine
	Store    string            // with the checkpoint of From; it is only read
	From, To int64             // From is 0 or the step of a checkpoint
	Links    []checkpoint.Link // the weights that are claimed
	Scratch  string            // an empty folder
	Export   string            // where step To is exported; "": nowhere
}

// MismatchError says that training again has given other weights than were claimed.
type MismatchError struct {
	Step         int64
	Claimed, Got string
}

func (e *MismatchError) Error() string {
	return fmt.Sprintf("the weights of step %d are %.16s, and the record says %.16s", e.Step, e.Got, e.Claimed)
}

// Verify trains a stretch of a job again in this process, and compares the weights wherever some are claimed. It returns the steps
// that were compared.
func Verify(ctx context.Context, env Env, c VerifyConfig) (compared []int64, err error) {
	job, err := admit.FetchRevisions(ctx, env, c.Job, c.Spec.Revisions)
	if err != nil {
		return nil, err
	}
	r := &localRun{run: run{Env: env, dir: c.Scratch}}
	if r.ResolvedJob, err = admit.Job(ctx, env, job); r.ResolvedJob != nil {
		defer r.ResolvedJob.Close()
	}
	if err != nil {
		return nil, err
	}
	if differ := r.Spec.Differences(c.Spec); len(differ) > 0 {
		return nil, fmt.Errorf("this is not the job that was recorded: %s; it needs the same base model, data and kernels", differ[0])
	}
	if err := r.ComputeReference(ctx, env); err != nil {
		return nil, err
	}
	samples, err := r.trainingSamples(r.ResolvedJob.Train)
	if err != nil {
		return nil, err
	}
	if r.tr, err = trainer.New(r.Device, r.Config, samples); err != nil {
		return nil, err
	}
	defer r.tr.Close()
	if err := r.beginAt(ctx, c.Store, c.From); err != nil {
		return nil, err
	}
	if compared, err = r.compareUntil(ctx, c.To, c.Links); err != nil || c.Export == "" {
		return compared, err
	}
	return compared, r.store.ExportTrained(c.Export)
}

// beginAt gives the trainer the base model, or the state of a step in a store.
func (r *localRun) beginAt(ctx context.Context, store string, step int64) (err error) {
	if err := r.tr.SetBase(model.Until(ctx, r.Base)); err != nil {
		return err
	}
	if r.store, err = publish.New(r.Env, r.ResolvedJob, r.tr, r.dir); err != nil {
		return err
	}
	if step == 0 {
		return r.Begin(ctx, r.tr)
	}
	ck, err := checkpoint.Open(r.FS, store, step)
	if err != nil {
		return err
	}
	defer ck.Close()
	return r.store.Restore(ctx, ck)
}

// compareUntil trains up to a step, and compares the weights at each link on the way.
func (r *localRun) compareUntil(ctx context.Context, to int64, links []checkpoint.Link) (compared []int64, err error) {
	for {
		step := r.tr.StepsDone()
		if i := slices.IndexFunc(links, func(l checkpoint.Link) bool { return l.Step == step }); i >= 0 {
			got, err := r.tr.WeightsHash()
			if err != nil {
				return compared, err
			}
			if got != links[i].Weights {
				return compared, &MismatchError{step, links[i].Weights.String(), got.String()}
			}
			compared = append(compared, step)
		}
		if step >= to || ctx.Err() != nil {
			return compared, ctx.Err()
		}
		if _, err := r.take(ctx); err != nil {
			return compared, err
		}
	}
}

package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/eval/reward"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/rollout"
	"github.com/skein-ml/skein/worker/trainer"
)

// Variables of the environment for the servers that give rewards, or teach.
const (
	rewardKeyVariable = "SKEIN_JUDGE_KEY"
	// rewardURLVariable names the one server that gets the key. A worker of a cluster sends none without it: a job may name any.
	rewardURLVariable = "SKEIN_JUDGE_URL"
)

// rewardTimeout is the default of train.loss.reward.timeout, in seconds.
const rewardTimeout = 120

// trainingSamples are what the job's trainer reads: the sequences of a source, or the answers that the model samples.
func (r *run) trainingSamples(source trainer.Samples) (trainer.Samples, error) {
	job := &r.Spec.Job
	l := job.Train.Loss
	if !l.Samples() {
		return r.Samples(source), nil
	}
	remote := &reward.Remote{
		Journal: reward.Journal{FS: r.FS, Dir: filepath.Join(r.dir, checkpoint.RewardsName)},
		Timeout: time.Duration(cmp.Or(l.Reward.Timeout, rewardTimeout)) * time.Second,
		Note:    func(format string, args ...any) { r.Note(format, args...) },
		Key: func(url string) string {
			named := os.Getenv(rewardURLVariable)
			if named == "" && !r.Cluster {
				named = cmp.Or(l.Reward.Judge, l.Reward.URL, l.Teacher.URL)
			}
			if strings.TrimRight(named, "/") == strings.TrimRight(url, "/") {
				return os.Getenv(rewardKeyVariable)
			}
			return ""
		},
	}
	r.rollouts = &rollout.Sampler{Config: rollout.Config{
		Group: l.Group, TokensMax: l.MaxNewTokens, Order: r.Config.Order, WorldSize: r.Config.WorldSize, Multiple: job.Train.Group(),
		Train: r.Tasks, HeldOut: r.HeldOutTasks, FS: r.FS, Dir: filepath.Join(r.dir, checkpoint.RolloutsName), Note: remote.Note,
	}}
	grpo, rewarded := r.Config.Loss.(loss.GRPO)
	if !rewarded {
		r.rollouts.Teacher = &reward.Teacher{Remote: remote, URL: l.Teacher.URL, Model: l.Teacher.Model}
		return r.rollouts, nil
	}
	rules, err := admit.RulesOf(job)
	r.rollouts.GRPO, r.rollouts.Redraws = grpo, *l.Redraws
	r.rollouts.Scorer = &reward.Scorer{Remote: remote, Rules: rules, URL: l.Reward.URL, Judge: l.Reward.Judge, JudgeModel: l.Reward.JudgeModel, Criteria: l.Reward.Criteria}
	return r.rollouts, err
}

// model is the job's model with the weights of the last step.
func (r *run) model(ctx context.Context) (inference.Model, error) {
	m, stream, hooks, err := r.tr.Model(ctx)
	return inference.Model{Transformer: m, Stream: stream, Hooks: hooks, Language: r.Language, Rows: r.Config.Batch.Micro, SeqLen: r.Config.Batch.SeqLen}, err
}

// sampling is that model as a team samples with it.
func (r *run) sampling(m inference.Model, t measure.Team) rollout.Model {
	if r.tr.OnDemand() {
		return rollout.Model{Model: m, Lockstep: t}
	}
	return rollout.Model{Model: m}
}

// step takes the next step, for which the ranks here sample their answers first if the job's loss needs any.
func (r *run) step(ctx context.Context, t measure.Team) (trainer.Result, error) {
	if r.rollouts == nil {
		return r.tr.Step(ctx)
	}
	began, k := time.Now(), r.tr.StepsDone()+1
	m, err := r.model(ctx)
	if err == nil {
		err = r.rollouts.Sample(ctx, r.sampling(m, t), k, r.tr.Ranks())
	}
	if err != nil {
		return trainer.Result{}, r.ofServer(fmt.Errorf("step %d: %w", k, err))
	}
	sampled := time.Since(began)
	if k == 1 || due(k, (r.Steps+shownSteps-1)/shownSteps) {
		for _, e := range r.rollouts.Shown() {
			r.Tell(e)
		}
	}
	res, err := r.tr.Step(ctx)
	res.Timing.Compute += sampled
	return res, err
}

// shownSteps is of how many steps of a job some sampled answers are shown.
const shownSteps = 10

// ofServer marks the error of a server that a cluster is to try again.
func (r *run) ofServer(err error) error {
	if r.Cluster && errors.Is(err, reward.ErrServer) {
		return fmt.Errorf("%w: %w", admit.ErrUnreachable, err)
	}
	return err
}

// heldOutObjective measures the job's loss on its held-out data.
func (r *run) heldOutObjective(ctx context.Context, t measure.Team, m inference.Model) (loss.Sums, error) {
	if r.rollouts != nil {
		sampling := r.sampling(m, t)
		if sampling.Lockstep != nil {
			t = measure.Alone{}
		}
		sums, err := r.evaluation.Objective(ctx, t, r.rollouts.HeldOutParts(), false, func(i int) ([]loss.Sums, error) {
			return r.rollouts.Measure(ctx, r.Device, sampling, i)
		})
		return sums, r.ofServer(err)
	}
	meter, err := eval.NewMeter(r.Device, m.Stream, m.Transformer, m.Hooks, m.Rows, m.SeqLen)
	if err != nil {
		return loss.Sums{}, err
	}
	defer meter.Close()
	var batch data.Batch
	n, samples := r.Validation.Len(), r.HeldOutSamples()
	return r.evaluation.Objective(ctx, t, int(n), r.tr.OnDemand(), func(i int) ([]loss.Sums, error) {
		index := int64(i)
		if index >= n {
			index = shard.Filler
		}
		if err := samples.Batch(ctx, []int64{index}, &batch); err != nil {
			return nil, err
		}
		return meter.Objective(r.Config.Loss, &batch)
	})
}

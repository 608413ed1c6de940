package admit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/reward"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/loss"
)

// LossOf is the objective of a valid job; nil for cross-entropy.
func LossOf(job *jobspec.Job) loss.Loss {
	switch l := job.Train.Loss; l.Kind {
	case jobspec.LossDPO, jobspec.LossCDPO:
		return loss.DPO{Beta: *l.Beta, Smoothing: l.Smoothing}
	case jobspec.LossIPO:
		return loss.IPO{Beta: *l.Beta}
	case jobspec.LossORPO:
		return loss.ORPO{Beta: *l.Beta}
	case jobspec.LossSimPO:
		return loss.SimPO{Beta: *l.Beta, Gamma: *l.Gamma}
	case jobspec.LossKTO:
		return loss.KTO{Beta: *l.Beta, Desirable: l.GoodWeight, Undesirable: l.BadWeight}
	case jobspec.LossGRPO:
		return loss.GRPO{Normalizer: loss.Normalizer(l.Normalize), ScaleRewards: *l.ScaleRewards, MaskCut: *l.MaskCut, TokensMax: l.MaxNewTokens}
	case jobspec.LossDistill:
		return loss.Distill{}
	}
	return nil
}

// withPurpose says in a data spec what a job's loss needs of the rows.
func withPurpose(spec data.Spec, l jobspec.Loss) data.Spec {
	switch {
	case l.Samples():
		spec.Purpose, spec.Packing, spec.AnswerTokens = data.Prompts, false, l.MaxNewTokens
	case l.Kind == jobspec.LossKTO:
		spec.Purpose = data.Ratings
	case l.Enabled():
		spec.Purpose = data.Pairs
	}
	return spec
}

// RulesOf are the rules of a job's reward.
func RulesOf(job *jobspec.Job) (rules []reward.Rule, err error) {
	for _, text := range job.Train.Loss.Reward.Rules.List() {
		rule, err := reward.ParseRule(text)
		if err != nil {
			return nil, &jobspec.Invalid{Problems: []jobspec.Problem{{Path: "train.loss.reward.rules", Message: err.Error()}}}
		}
		rules = append(rules, rule)
	}
	return rules, nil
}

// inspectForLoss names what would spoil a job with train.loss, by its first rows.
func (a *ResolvedJob) inspectForLoss(ctx context.Context, env Env, job *jobspec.Job) error {
	rules, err := RulesOf(job)
	if err != nil || a.DataSpec.Purpose == data.Pairs {
		return err
	}
	var rows, bad, unanswered float64
	err = data.Examples(ctx, env.FS, a.DataSpec, false, sampler(rowsInspected, bytesInspected, func(e data.Example) bool {
		if rows++; e.Undesirable {
			bad++
		} else if _, _, answer, _ := e.Question(); answer == "" {
			unanswered++
		}
		return true
	}))
	if err != nil {
		return err
	}
	l := job.Train.Loss
	if at := slices.IndexFunc(rules, func(r reward.Rule) bool { return r.Needs }); at >= 0 && unanswered == rows {
		return fmt.Errorf("train.loss.reward.rules: %s compares with the right answer, and the rows have none; name its column with --set data.columns.answer=NAME", rules[at].Name)
	} else if at >= 0 && unanswered > 0 {
		env.Note("data.train: %.0f of %.0f rows have no right answer, with which the reward %s compares", unanswered, rows, rules[at].Name)
	}
	good := rows - bad
	switch ratio := l.GoodWeight * good / (l.BadWeight * bad); {
	case l.Kind != jobspec.LossKTO:
	case bad == 0:
		env.Note("data.train: all labels are true, so kto has nothing to avoid; a job without train.loss learns more from good answers alone")
	case good == 0:
		env.Note("data.train: all labels are false, so kto only makes answers less likely; add good answers")
	case ratio < 0.75 || ratio > 2:
		env.Note("data.train: %.0f answers are good and %.0f bad; kto does best when both weigh about the same: --set train.loss.goodWeight=1 --set train.loss.badWeight=%.2g", good, bad, good/bad)
	}
	return nil
}

// openTasks opens the prompts of a job whose model samples its answers, and returns their hash.
func (a *ResolvedJob) openTasks(env Env) (hash string, err error) {
	if a.Tasks, err = data.OpenTasks(env.FS, a.Data.Train, a.Data.TrainManifest.Report.Packs); err != nil {
		return "", err
	}
	if a.Data.Validation != "" {
		a.HeldOutTasks, err = data.OpenTasks(env.FS, a.Data.Validation, a.Data.ValidationManifest.Report.Packs)
	}
	return a.Tasks.Hash, err
}

// lossHash opens what the job's loss reads beside its sequences, and returns the hash of that; "" if there is nothing.
func (a *ResolvedJob) lossHash(ctx context.Context, env Env, job *jobspec.Job) (string, error) {
	switch l := job.Train.Loss; {
	case l.Samples():
		return a.openTasks(env)
	case l.Reference == "":
		return "", nil
	}
	m, err := a.openReference(ctx, env, job)
	if err != nil {
		return "", fmt.Errorf("train.loss.reference: %w", err)
	}
	hash, _, err := hashModel(m)
	return hash.String(), errors.Join(err, m.Close())
}

// openLoss opens what the loss of a job reads that another worker has prepared.
func (a *ResolvedJob) openLoss(env Env, dir string) error {
	l := a.Spec.Job.Train.Loss
	if l.HasReference() {
		return a.readKeptReference(env, dir)
	}
	if !l.Samples() {
		return nil
	}
	hash, err := a.openTasks(env)
	if err == nil && hash != a.Spec.LossHash {
		err = fmt.Errorf("the prompts in %s are not those with which the job began; put back what data.train named", a.Data.Train)
	}
	return err
}

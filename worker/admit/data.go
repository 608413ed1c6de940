package admit

import (
	"context"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// prepare opens the data sets of the job, which it makes unless they are in the cache.
func (a *ResolvedJob) prepare(ctx context.Context, env Env, job *jobspec.Job) (err error) {
	a.DataSpec = DataSpec(job, env.CacheDir)
	a.DataSpec.Begun = BegunWith(env.FS, job)
	if a.DataSpec.Replay, err = a.replayOf(ctx, env, job); err != nil {
		return err
	}
	if a.Data, err = PrepareData(ctx, env, a.DataSpec, a.Language.Encoder); err != nil {
		return vfs.AdviseOnSpace(err)
	}
	first, err := a.Data.FirstExample(ctx, env.FS, a.DataSpec)
	if err != nil {
		return err
	}
	if err := a.Base.RecordForm(a.Language, first, a.DataSpec.Mapping()); err != nil {
		return err
	}
	a.report(env)
	if job.Train.Loss.Enabled() {
		err = a.inspectForLoss(ctx, env, job)
	} else {
		err = a.inspect(ctx, env)
	}
	if err != nil {
		return err
	}
	if err := a.Data.TrainManifest.Report.CheckGlobalBatch(int64(job.Train.GlobalBatch)); err != nil && !job.Train.Loss.Samples() {
		return err
	}
	if a.Train, err = data.Open(env.FS, a.Data.Train); err != nil {
		return err
	}
	if a.Data.Validation != "" {
		a.Validation, err = data.Open(env.FS, a.Data.Validation)
	}
	return err
}

// PrepareData is [data.Prepare] with progress for people.
func PrepareData(ctx context.Context, env Env, spec data.Spec, enc data.Encoder) (*data.Prepared, error) {
	done, end := env.Working("reading and tokenizing the data")
	defer end()
	spec.Progress = done
	return data.Prepare(ctx, env.FS, spec, enc)
}

// report tells of files that were passed over, of examples that did not go into the data sets whole, and of skipped lines.
func (a *ResolvedJob) report(env Env) {
	for _, line := range data.LeftOut(env.FS, a.DataSpec.Train, source.Train) {
		env.Note("data.train: %s", line)
	}
	for _, line := range data.LeftOut(env.FS, a.DataSpec.Validation, source.Validation) {
		env.Note("data.validation: %s", line)
	}
	for _, m := range []*data.Manifest{a.Data.TrainManifest, a.Data.ValidationManifest} {
		if m == nil {
			continue
		}
		r := m.Report
		if r.Split+r.Truncated+r.Dropped+r.WithoutTarget+r.BadLines > 0 {
			env.Note("data.%s: %s", m.Split, r)
		}
		for _, line := range r.BadLineErrors {
			env.Note("skipped %s", line)
		}
		for _, notice := range r.Notices() {
			env.Note("data.%s: %s", m.Split, notice)
		}
	}
}

// DataSpec describes the job's data for [data.Prepare], with cacheDir as the folder for the result.
func DataSpec(job *jobspec.Job, cacheDir string) data.Spec {
	d := job.Data
	spec := data.Spec{
		ValidationShare: d.Validation.Share, SequenceLength: d.SequenceLength, Packing: *d.Packing,
		TooLong: data.TooLong(d.TooLong), MaxBadLines: d.MaxBadLines, CacheDir: cacheDir, Threads: job.Resources.Threads,
		Columns: data.Columns{}, Roles: data.Roles{}, Encoding: d.Encoding, SampleBy: d.SampleBy, Learn: data.Learn(d.Learn),
	}
	if parts := d.Template.Parts(); len(parts) > 0 {
		spec.Template = parts
	}
	c := d.Columns
	for ours, theirs := range map[string]string{
		"messages": c.Messages, "tools": c.Tools, "system": c.System, "question": c.Question, "input": c.Input, "answer": c.Answer,
		"history": c.History, "prompt": c.Prompt, "completion": c.Completion, "text": c.Text, "chosen": c.Chosen, "rejected": c.Rejected, "label": c.Label,
	} {
		if theirs != "" {
			spec.Columns[ours] = theirs
		}
	}
	for role, names := range map[string]jobspec.Paths{"system": d.Roles.System, "user": d.Roles.User, "assistant": d.Roles.Assistant, "tool": d.Roles.Tool} {
		if len(names) > 0 {
			spec.Roles[role] = names
		}
	}
	for _, p := range d.Train {
		spec.Train = append(spec.Train, job.Path(p))
	}
	spec.Replay.Share = d.Replay.Share
	for _, p := range d.Replay.From {
		spec.Replay.Files = append(spec.Replay.Files, job.Path(p))
	}
	for _, p := range d.Validation.Paths {
		spec.Validation = append(spec.Validation, job.Path(p))
	}
	return withPurpose(spec, job.Train.Loss)
}

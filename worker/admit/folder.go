package admit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/checkpoint/depot"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
)

// JobFolder is where a job of a cluster keeps its checkpoints, data sets and lineage.
func JobFolder(store, job string) string { return vfs.Address(filepath.Join(store, job)) }

// FromFolder opens a job that another worker has prepared, from the job's folder. The base model's weights are not
// read, since the checkpoint of step 0 has them, unless an adapter is trained beside them.
func FromFolder(ctx context.Context, env Env, dir string, spec *jobspec.Resolved) (admitted *ResolvedJob, err error) {
	job := &spec.Job
	a := &ResolvedJob{Spec: spec, Steps: int64(job.Train.Steps), DataSpec: DataSpec(job, env.CacheDir), device: env.Device}
	defer func() {
		if admitted == nil {
			err = errors.Join(err, a.Close())
		}
	}()
	if _, err := env.FS.Stat(dir); err != nil { // the store is away; making the folder would hide that
		return nil, err
	}
	if a.Base, err = ReadDescription(ctx, env, dir, func() (*jobspec.Resolved, error) { return spec, nil }); err != nil {
		return nil, fmt.Errorf("%s: the description of the job's model: %w", filepath.Join(dir, checkpoint.ModelName), err)
	}
	if err := a.addPrompt(job); err != nil {
		return nil, err
	}
	if a.Language, err = a.Base.Language(); err != nil {
		return nil, err
	}
	if a.Table, err = newTable(a.Base.Config(), job); err != nil {
		return nil, err
	}
	a.Config = trainerConfig(a.Base.Config(), spec)
	if a.Config.Disk, err = a.disk(env); err != nil {
		return nil, err
	}
	if err := a.openKept(ctx, env, dir); err != nil {
		return nil, err
	}
	if err := a.addPrompt(job); err != nil { // the kept base has none
		return nil, err
	}
	if err := a.findData(ctx, env, dir); err != nil {
		return nil, err
	}
	if a.Data.Validation != "" {
		if a.Validation, err = data.Open(env.FS, a.Data.Validation); err != nil {
			return nil, err
		}
	}
	if err := a.openLoss(env, dir); err != nil {
		return nil, err
	}
	return a, nil
}

// keptName is the file of a job's folder that names its data sets.
const keptName = checkpoint.PreparedName

// kept is the content of that file. Its paths begin at the job's folder.
type kept struct {
	Train      string `json:"train"`
	Validation string `json:"validation,omitempty"` // empty: the job has no held-out data

	// Questions are the files that eval.exactMatch reads, where the job names data of a hub: other workers have not fetched it.
	Questions []string `json:"questions,omitempty"`
}

// KeepData copies the data sets into the job's folder.
func (a *ResolvedJob) KeepData(ctx context.Context, fsys vfs.FS, dir string) error {
	var k kept
	for _, set := range []struct {
		from string
		to   *string
	}{{a.Data.Train, &k.Train}, {a.Data.Validation, &k.Validation}} {
		if set.from == "" {
			continue
		}
		path, err := depot.PutDataset(ctx, fsys, dir, set.from)
		if err != nil {
			return err
		}
		if *set.to, err = filepath.Rel(dir, path); err != nil {
			return err
		}
	}
	if a.Spec.Job.Eval.ExactMatch > 0 && namedData(&a.Spec.Job) {
		for _, source := range *asks(&a.DataSpec) {
			path, err := depot.PutFile(ctx, fsys, dir, source)
			if err != nil {
				return err
			}
			if path, err = filepath.Rel(dir, path); err != nil {
				return err
			}
			k.Questions = append(k.Questions, path)
		}
	}
	file, err := json.Marshal(k)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(fsys, filepath.Join(dir, keptName), file)
}

// asks are the files of a data set in which held-out questions are.
func asks(spec *data.Spec) *[]string {
	if len(spec.Validation) > 0 {
		return &spec.Validation
	}
	return &spec.Train
}

// findData finds the data sets in the job's folder. The data is prepared again where a purge of old files has taken some of them,
// because they were written before the first step, and where a worker that was given up has prepared the job once more, and
// has found other data.
func (a *ResolvedJob) findData(ctx context.Context, env Env, dir string) error {
	gone := a.readKept(env.FS, dir)
	if !errors.Is(gone, fs.ErrNotExist) && !errors.Is(gone, errOtherData) {
		return gone
	}
	env.Note("%v: the data is prepared again", gone)
	if err := a.prepareAgain(ctx, env, dir); err != nil {
		return fmt.Errorf("%w: prepared data is gone from %s, as a purge of old files does it, and cannot be prepared again; put back what data.train and data.validation name: %w",
			ErrUnreachable, dir, err)
	}
	return a.readKept(env.FS, dir)
}

var errOtherData = errors.New("another worker has prepared other data")

// readKept reads which data sets the job's folder holds, and makes sure that all their files are there.
func (a *ResolvedJob) readKept(fsys vfs.FS, dir string) error {
	path := filepath.Join(dir, keptName)
	file, err := vfs.ReadFile(fsys, path, sideBytesMax)
	if err != nil {
		return err
	}
	var k kept
	if err := json.Unmarshal(file, &k); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	a.Data = &data.Prepared{}
	for _, set := range []struct {
		name     string
		folder   *string
		manifest **data.Manifest
	}{{k.Train, &a.Data.Train, &a.Data.TrainManifest}, {k.Validation, &a.Data.Validation, &a.Data.ValidationManifest}} {
		if set.name == "" {
			continue
		}
		if !filepath.IsLocal(set.name) {
			return fmt.Errorf("%s: %q leads out of the job's folder", path, set.name)
		}
		*set.folder = filepath.Join(dir, set.name)
		if *set.manifest, err = manifestOf(fsys, *set.folder); err != nil {
			return err
		}
	}
	if got := a.Data.TrainManifest.ContentHash; got != a.Spec.DataHash {
		return fmt.Errorf("%s: %w: data set %.12s, and the job's is %.12s", path, errOtherData, got, a.Spec.DataHash)
	}
	if len(k.Questions) == 0 {
		return nil
	}
	files := asks(&a.DataSpec)
	*files = nil
	for _, name := range k.Questions {
		if !filepath.IsLocal(name) {
			return fmt.Errorf("%s: %q leads out of the job's folder", path, name)
		}
		*files = append(*files, filepath.Join(dir, name))
		if _, err := fsys.Stat(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// manifestOf is the manifest of a data set of which all files are there.
func manifestOf(fsys vfs.FS, folder string) (*data.Manifest, error) {
	set, err := data.OpenUnread(fsys, folder)
	if err != nil {
		return nil, err
	}
	return set.Manifest(), set.Close()
}

// prepareAgain prepares the job's data again from its sources, and fails unless the result is the same.
func (a *ResolvedJob) prepareAgain(ctx context.Context, env Env, dir string) (err error) {
	job := &a.Spec.Job
	if namedData(job) {
		if job, err = fetch(ctx, env, job, func() map[string]string { return a.Spec.Revisions }); err != nil {
			return err
		}
	}
	a.DataSpec = DataSpec(job, env.CacheDir)
	a.DataSpec.Begun = []string{a.Spec.DataHash}
	if a.Data, err = PrepareData(ctx, env, a.DataSpec, a.Language.Encoder); err != nil {
		return err
	}
	if got := a.Data.TrainManifest.ContentHash; got != a.Spec.DataHash {
		return fmt.Errorf("data.train has changed since the job began, or the release that began it tokenized these rows in another way: they make data set %s, the job's is %s", got, a.Spec.DataHash)
	}
	return a.KeepData(ctx, env.FS, dir)
}

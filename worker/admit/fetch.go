package admit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/peft"
)

// Fetch returns the job with paths in place of what it names of a hub, which is in the cache then. A job that was begun gets
// the commits that it was begun with.
func Fetch(ctx context.Context, env Env, job *jobspec.Job) (*jobspec.Job, error) {
	if job.Fetched() {
		return job, nil
	}
	return fetch(ctx, env, job, func() map[string]string { return begunRevisions(env.FS, job) })
}

// FetchRevisions is Fetch for a job whose names on a hub have stood for these commits.
func FetchRevisions(ctx context.Context, env Env, job *jobspec.Job, revisions map[string]string) (*jobspec.Job, error) {
	return fetch(ctx, env, job, func() map[string]string { return revisions })
}

// namedData tells whether a job names data of a hub.
func namedData(job *jobspec.Job) bool {
	return slices.ContainsFunc(slices.Concat(job.Data.Train, job.Data.Validation.Paths, job.Data.Replay.From), hub.Named)
}

// fetch is Fetch for a job whose names have stood for these commits.
func fetch(ctx context.Context, env Env, job *jobspec.Job, revisions func() map[string]string) (*jobspec.Job, error) {
	f := newFetcher(env)
	f.revisions = sync.OnceValue(revisions)
	in := jobspec.Fetched{Revisions: f.used}
	var err error
	if base := hub.Model(job.Model.Base, job.Path); base != "" {
		in.Base, err = f.model(ctx, base)
		if refused, ok := errors.AsType[*hub.Error](err); ok && env.Cluster && !hub.Named(job.Model.Base) {
			// A folder that is not mounted looks the same, and another worker may have it, or a token.
			return nil, fmt.Errorf("model.base: %w: nothing lies at %s, and the hub says: %w", ErrUnreachable, filepath.Clean(job.Path(job.Model.Base)), refused)
		}
		if err != nil {
			return nil, fmt.Errorf("model.base: %w", err)
		}
	}
	if err := f.below(ctx, cmp.Or(in.Base, job.Path(job.Model.Base))); err != nil {
		return nil, fmt.Errorf("model.base: %w", err)
	}
	for _, name := range slices.Concat(job.Data.Train, job.Data.Validation.Paths, job.Data.Replay.From) {
		if there, err := vfs.Exists(env.FS, job.Path(name)); err == nil && !there && strings.Contains(name, "/") && hub.Repository(name) {
			return nil, fmt.Errorf("data: %s: no such file or folder; for the data set of that name at Hugging Face's hub, write %s%s", name, hub.Prefix, name)
		}
	}
	if in.Train, err = f.files(ctx, job.Data.Train, source.Train); err != nil {
		return nil, fmt.Errorf("data.train: %w", err)
	}
	if in.Validation, err = f.files(ctx, job.Data.Validation.Paths, source.Validation); err != nil {
		return nil, fmt.Errorf("data.validation: %w", err)
	}
	if in.Replay, err = f.files(ctx, job.Data.Replay.From, source.Train); err != nil {
		return nil, fmt.Errorf("data.replay.from: %w", err)
	}
	if len(f.used) == 0 {
		return job, nil // nothing is named
	}
	return job.With(in), nil
}

// below fetches the model that an adapter is for, if it is nowhere here, and so on while that is an adapter, too.
func (f *fetcher) below(ctx context.Context, path string) error {
	for range adaptersMax {
		dir, err := peft.Find(vfs.OS, path)
		if dir == "" || err != nil {
			return nil //nolint:nilerr // it is said when the model is opened
		}
		adapter, err := peft.Open(path)
		if err != nil {
			return nil //nolint:nilerr // likewise
		}
		paths, name, revision := adapter.Bases()
		if err := adapter.Close(); err != nil {
			return err
		}
		i := slices.IndexFunc(paths, func(p string) bool {
			there, err := vfs.Exists(vfs.OS, p)
			return err == nil && there
		})
		if i >= 0 {
			path = paths[i]
			continue
		}
		if revision != "" {
			if hub.Repository(name) {
				name = hub.Prefix + name // also an old one without an owner
			}
			name += "@" + url.PathEscape(revision)
		}
		if name = hub.Model(name, func(path string) string { return path }); name == "" {
			return nil
		}
		if path, err = f.model(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// adaptersMax is how many adapters may lie one over the other.
const adaptersMax = 16

// BasePath is where the base model of a job is that was begun. One of a hub is fetched again if it is gone.
func BasePath(ctx context.Context, env Env, spec *jobspec.Resolved) (string, error) {
	f := newFetcher(env)
	f.revisions = func() map[string]string { return spec.Revisions }
	path, err := f.find(ctx, spec.Job.Path(spec.Job.Model.Base))
	if err != nil {
		return "", err
	}
	return path, f.below(ctx, path)
}

// placeOf is where the base model of a job that was begun is, without a look whether it is there. The place of one of a hub is that
// in the cache.
func placeOf(env Env, spec *jobspec.Resolved) string {
	path := spec.Job.Path(spec.Job.Model.Base)
	name := hub.Model(path, func(path string) string { return path })
	if name == "" {
		return path
	}
	f := newFetcher(env)
	f.revisions = func() map[string]string { return spec.Revisions }
	ref, _, err := f.pinned(hub.Models, name)
	if err != nil {
		return path
	}
	return f.hub.Place(hub.Models, ref)
}

// FetchModel is the path of a model: that which is given, or where one of a hub is once it is fetched. What an adapter is for
// is fetched, too, unless that is given as base.
func FetchModel(ctx context.Context, env Env, name, base string) (path, over string, err error) {
	f := newFetcher(env)
	if path, err = f.find(ctx, name); err != nil {
		return "", "", err
	}
	if base == "" {
		return path, "", f.below(ctx, path)
	}
	if over, err = f.find(ctx, base); err != nil {
		return "", "", fmt.Errorf("--base: %w", err)
	}
	return path, over, f.below(ctx, over)
}

// FetchData is the paths of data files, those of a hub fetched.
func FetchData(ctx context.Context, env Env, names []string, split source.Split) ([]string, error) {
	return newFetcher(env).files(ctx, names, split)
}

// fetcher fetches what one job or command names.
type fetcher struct {
	env       Env
	hub       *hub.Hub
	revisions func() map[string]string // that names have to stand for
	used      map[string]string        // that they did
}

func newFetcher(env Env) *fetcher {
	s := env.Hub
	if s.Endpoint == "" {
		s = hub.Environment(os.Getenv)
	}
	s.Agent = "skein/" + env.Program
	return &fetcher{env: env, hub: hub.New(s, func(text string) { env.Note("%s", text) }), used: map[string]string{},
		revisions: func() map[string]string { return nil }}
}

// pinned is a name at the commit that it has to stand for, if there is one. key is what the lineage calls it.
func (f *fetcher) pinned(kind hub.Kind, name string) (ref hub.Ref, key string, err error) {
	if ref, err = hub.Parse(name); err != nil {
		return ref, "", err
	}
	key = string(kind) + "s/" + hub.Ref{Repo: ref.Repo, Revision: ref.Revision}.String()
	for _, known := range []map[string]string{f.revisions(), f.used} {
		if commit := known[key]; commit != "" {
			ref.Revision = commit
		}
	}
	return ref, key, nil
}

// find is the path of a model, that of one of a hub once it is fetched.
func (f *fetcher) find(ctx context.Context, name string) (string, error) {
	if named := hub.Model(name, func(path string) string { return path }); named != "" {
		return f.model(ctx, named)
	}
	return name, nil
}

// model fetches a model and returns its path.
func (f *fetcher) model(ctx context.Context, name string) (string, error) {
	ref, key, err := f.pinned(hub.Models, name)
	if err != nil {
		return "", err
	}
	done, end := f.working(ref)
	defer end()
	got, err := f.hub.Model(ctx, ref, done)
	if err != nil {
		return "", err
	}
	f.fetched(ref, got.Commit, got.Bytes)
	f.used[key] = got.Commit
	return got.Path, nil
}

// working tells that a repository is fetched.
func (f *fetcher) working(ref hub.Ref) (done func(of, all int64), end func()) {
	if f.env.Cluster { // which hears of no progress
		f.env.Note("fetching %s from %s", ref.Repo, f.hub.Endpoint)
	}
	return f.env.Working("fetching " + ref.Repo)
}

// fetched says what came, and what to write to have the same again.
func (f *fetcher) fetched(ref hub.Ref, commit string, bytes int64) {
	if bytes > 0 {
		f.env.Note("fetched %s of %s, at commit %s", console.Bytes(bytes), ref.Repo, commit)
	}
}

// files puts the files of the split in place of each data set that is named. What is a path stays one.
func (f *fetcher) files(ctx context.Context, names []string, split source.Split) ([]string, error) {
	var paths []string
	for _, name := range names {
		if !hub.Named(name) {
			paths = append(paths, name)
			continue
		}
		found, err := f.dataset(ctx, name, split)
		if err != nil {
			return nil, err
		}
		paths = append(paths, found...)
	}
	return paths, nil
}

func (f *fetcher) dataset(ctx context.Context, name string, split source.Split) ([]string, error) {
	ref, key, err := f.pinned(hub.Datasets, name)
	if err != nil {
		return nil, err
	}
	if ref.Split != "" {
		split = source.Split(ref.Split)
	}
	done, end := f.working(ref)
	defer end()
	repo, err := f.hub.Open(ctx, hub.Datasets, ref)
	if err != nil {
		return nil, err
	}
	card, err := repo.Read(ctx, "README.md")
	if err != nil {
		return nil, err
	}
	files, err := source.Repository{Name: ref.Repo, Files: slices.Sorted(maps.Keys(repo.Files)), Card: card, Part: ref.Path, Split: split,
		Folders: ref.Revision == converted}.Choose()
	if choice, ok := errors.AsType[*source.ChoiceError](err); ok {
		return nil, choice.Advise("write " + example(name, choice))
	}
	if errors.Is(err, source.ErrUnread) && ref.Revision != converted {
		return nil, fmt.Errorf("%w; the hub may have it as Parquet: %s", err, hub.Prefix+hub.Ref{Repo: ref.Repo, Revision: converted}.String())
	}
	if err != nil {
		return nil, err
	}
	if err := repo.Fetch(ctx, files, done); err != nil {
		return nil, err
	}
	f.fetched(ref, repo.Commit, repo.Received())
	f.used[key] = repo.Commit
	for i, file := range files {
		files[i] = repo.At(file)
	}
	return files, nil
}

// converted is the revision under which Hugging Face's hub keeps what it has converted to Parquet.
const converted = "refs/convert/parquet"

// example is a name with a choice made.
func example(name string, c *source.ChoiceError) string {
	ref, _ := hub.Parse(name) // it was read before
	if len(c.Parts) > 0 {
		ref.Path = c.Parts[0]
	}
	if len(c.Splits) > 0 {
		ref.Split = c.Splits[0]
	}
	return hub.Prefix + ref.String()
}

// begunRevisions are the commits with which the job may have been begun, by what its stores say of runs that have not ended.
func begunRevisions(fsys vfs.FS, job *jobspec.Job) map[string]string {
	revisions := map[string]string{}
	for _, r := range begunRuns(fsys, job) {
		maps.Copy(revisions, r.spec.Revisions)
	}
	return revisions
}

// begunRun is what a store says of a run that may be gone on from.
type begunRun struct {
	spec *jobspec.Resolved
	data string // hash of its data
}

// begunRuns are those in the stores of a job, the newest last.
func begunRuns(fsys vfs.FS, job *jobspec.Job) (runs []begunRun) {
	dir := job.Path(job.Checkpoint.Store)
	dirs := []string{dir}
	if job.OwnStore() {
		there, _, _ := checkpoint.StoresOf(fsys, dir, job.Name) // what is wrong is said when the store is chosen
		dirs = append(dirs, there...)
	}
	for _, dir := range dirs {
		l, err := checkpoint.ReadLineage(fsys, filepath.Join(dir, checkpoint.LineageName))
		if err != nil || l.Job != job.Name {
			continue
		}
		if r, err := jobspec.ParseResolved(l.Spec); err == nil && (!l.Ended(r.Job.Train.Steps) || !job.OwnStore()) {
			runs = append(runs, begunRun{r, l.DataHash.String()})
		}
	}
	return runs
}

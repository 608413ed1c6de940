package publish

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/worker/admit"
)

// Export writes a step of the job as a Hugging Face folder, from its checkpoint. If the folder exists, Export
// compares: an earlier generation may have written the same model and ended before it could say so. Another model
// there is an error.
func (s *Store) Export(ctx context.Context, step int64, dir string) error {
	fsys := s.Env.FS
	if _, err := fsys.Stat(s.dir); err != nil { // the store is away; making the folder would hide that
		return err
	}
	if err := s.DescribeModel(); err != nil { // a purge may have taken files since the job began
		return err
	}
	opt := exportOptions(&s.adm.Spec.Job)
	wanted := export{store: s.dir, step: step, dir: dir, place: dir}
	_, err := wanted.write(ctx, s.Env, opt)
	if !errors.Is(err, hf.ErrExists) {
		return err
	}
	again := filepath.Join(s.dir, "export-"+vfs.Unique())
	defer func() { _ = fsys.RemoveAll(again) }() // best effort: a folder that stays disturbs nothing
	wanted.dir = again
	if _, err := wanted.write(ctx, s.Env, opt); err != nil {
		return err
	}
	same, err := sameFolder(fsys, again, dir)
	if err == nil && !same {
		err = fmt.Errorf("output.export: %s holds another model, written since the job was prepared; `skein export` writes this one to a folder of its own", dir)
	}
	return err
}

// ExportTrained writes what the trainer has, which is the job's last step.
func (s *Store) ExportTrained(dir string) error {
	opt := exportOptions(&s.adm.Spec.Job)
	opt.SideFiles, opt.FS = s.adm.Base.Side, s.Env.FS
	return result{job: &s.adm.Spec.Job, source: s.tr.Weights(), base: s.adm.Plain(), path: s.adm.Base.Path(), newTemplate: s.adm.Base.NewTemplate}.export(dir, opt)
}

// ExportStep writes a published step, as ExportTrained writes the last one.
func (s *Store) ExportStep(ctx context.Context, step int64, dir string) error {
	_, err := export{store: s.dir, step: step, dir: dir, place: dir}.write(ctx, s.Env, exportOptions(&s.adm.Spec.Job))
	return err
}

// exportOptions are the options of an export that the job file sets.
func exportOptions(job *jobspec.Job) hf.Options {
	opt := hf.Options{DType: hf.BF16, ShardBytesMax: int64(job.Output.MaxShard)}
	if job.Output.DType == jobspec.DTypeFP32 {
		opt.DType = hf.F32
	}
	return opt
}

// ExportCheckpoint writes a checkpoint as its job asks for it, and returns its step. A negative step is the newest
// one.
func ExportCheckpoint(ctx context.Context, env admit.Env, store string, step int64, dir string, opt hf.Options) (int64, error) {
	return export{store: store, step: step, dir: dir, place: dir}.write(ctx, env, opt)
}

// ExportForHere is ExportCheckpoint for a reader on this machine that has the store and perhaps not the base model of the job:
// then an adapter is written in the weights of its base, of which the store has a copy.
func ExportForHere(ctx context.Context, env admit.Env, store string, step int64, dir string, opt hf.Options) (int64, error) {
	return export{store: store, step: step, dir: dir, place: dir, here: true}.write(ctx, env, opt)
}

// export says which checkpoint is exported, and for whom.
type export struct {
	store string
	step  int64
	dir   string
	place string // where the folder is to be read
	here  bool   // see ExportForHere
}

func (e export) write(ctx context.Context, env admit.Env, opt hf.Options) (int64, error) {
	fsys, store := env.FS, e.store
	ck, err := openCheckpoint(fsys, store, e.step)
	if err != nil {
		return 0, err
	}
	defer ck.Close()
	described, err := admit.ReadDescription(ctx, env, store, func() (*jobspec.Resolved, error) { return specOf(fsys, store) })
	if err != nil {
		return 0, fmt.Errorf("%s: the description of its model: %w", store, err)
	}
	c := described.Config()
	r := result{source: saved{readUntil{ctx, ck}, c}, job: &jobspec.Job{}, place: e.place, newTemplate: described.NewTemplate}
	var spec *jobspec.Resolved
	if !r.made(c, ck.Manifest) || c.HasPassthrough() { // an adapter or a part of the model, unless a file was exchanged
		if spec, err = specOf(fsys, store); err != nil {
			return 0, fmt.Errorf("%s: the job that has trained a part of it, or an adapter: %w", store, err)
		}
		r.job = &spec.Job
	}
	if !r.made(c, ck.Manifest) {
		return 0, fmt.Errorf("%s: model/config.json describes another model than the checkpoint's; put back that of model %q", store, ck.Manifest.Model)
	}
	if spec != nil {
		if r.base, r.path, err = admit.OpenBase(ctx, env, store, spec, c.Vocab); err != nil {
			return 0, fmt.Errorf("%s: the weights that the job has not trained: %w", store, err)
		}
		defer r.base.Close()
		if there, err := vfs.Exists(fsys, r.path); e.here && err == nil && !there {
			r.job.Output.Merged = true
		}
	}
	opt.SideFiles, opt.FS = described.Side, fsys
	return ck.Manifest.Step, r.export(e.dir, opt)
}

// specOf is the resolved spec of the job in a store.
func specOf(fsys vfs.FS, store string) (*jobspec.Resolved, error) {
	l, err := checkpoint.ReadLineage(fsys, filepath.Join(store, checkpoint.LineageName))
	if err != nil {
		return nil, err
	}
	return jobspec.ParseResolved(l.Spec)
}

// sameFolder tells whether two folders hold the same files.
func sameFolder(fsys vfs.FS, a, b string) (bool, error) {
	names, err := fsys.ReadDir(a)
	if err != nil {
		return false, err
	}
	others, err := fsys.ReadDir(b)
	if err != nil {
		return false, err
	}
	slices.Sort(names)
	slices.Sort(others)
	if !slices.Equal(names, others) {
		return false, nil
	}
	for _, name := range names {
		same, err := vfs.SameContent(fsys, filepath.Join(a, name), filepath.Join(b, name))
		if err != nil || !same {
			return false, err
		}
	}
	return true, nil
}

func openCheckpoint(fsys vfs.FS, store string, step int64) (*checkpoint.Checkpoint, error) {
	if step < 0 {
		ck, _, err := checkpoint.Latest(fsys, store, false)
		return ck, err
	}
	ck, err := checkpoint.Open(fsys, store, step)
	if errors.Is(err, checkpoint.ErrNone) || errors.Is(err, fs.ErrNotExist) {
		steps, _, _ := checkpoint.Published(fsys, store)
		return nil, fmt.Errorf("%s has no checkpoint of step %d; it has those of steps %v", store, step, steps)
	}
	return ck, err
}

// saved is the master weights of a checkpoint, as a model that can be exported.
type saved struct {
	ck     readUntil
	config config.Config
}

func (s saved) Config() config.Config { return s.config }

func (s saved) Shape(name string) []int64 {
	for _, t := range s.config.Tensors() {
		if t.Name == name {
			return t.Shape()
		}
	}
	return nil
}

func (s saved) ReadRange(name string, elemOff int64, dst []float32) error {
	return s.ck.ReadRange(name, checkpoint.Master, elemOff, dst)
}

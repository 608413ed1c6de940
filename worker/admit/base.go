package admit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/trainer"
)

// keptBase is the folder of a job's folder that holds the base model's weights if they, or some of them, are not trained. Checkpoints of such a job
// hold what is trained alone, and every worker needs both. The folder is named by the hash of the weights, because a preparation
// that is tried again may find another model.
func keptBase(dir string, spec *jobspec.Resolved) string {
	return filepath.Join(dir, "base-"+spec.ModelHash)
}

// hashModel is the identity of a model's weights, see [shard.WeightsHash], and tells whether BF16 holds all of them
// exactly.
func hashModel(w config.Weights) (hash shard.Digest, exact bool, err error) {
	table, err := trainer.NewTable(w.Config(), adapter.Config{}, 1)
	if err != nil {
		return hash, false, err
	}
	h := shard.NewWeightsHash(table)
	buf, low := make([]float32, 1<<18), uint32(0)
	for b := range table.Buckets() {
		for _, x := range table.Bucket(b).Tensors() {
			for off, n := int64(0), x.Bucket.Len(); off < n; off += int64(len(buf)) {
				part := buf[:min(int64(len(buf)), n-off)]
				if err := w.ReadRange(x.Tensor, off, part); err != nil {
					return hash, false, err
				}
				for _, v := range part {
					low |= math.Float32bits(v)
				}
				if err := h.Write(b, x.Bucket.Lo+off, device.HostBytes(part)); err != nil {
					return hash, false, err
				}
			}
		}
	}
	hash, err = h.Sum()
	return hash, low&0xffff == 0, err
}

// keepsBase tells whether the job needs weights of the base model that its checkpoints lack: frozen ones, or for the export
// a vision encoder or layers for multi-token prediction.
func (a *ResolvedJob) keepsBase() bool {
	return a.Config.Frozen() || a.Config.Model.HasPassthrough()
}

// KeepBase copies the base model's weights into the job's folder, unless all of them are trained. Not a bit is lost.
func (a *ResolvedJob) KeepBase(fsys vfs.FS, dir string) error {
	if !a.keepsBase() {
		return nil
	}
	if err := a.copyBase(fsys, keptBase(dir, a.Spec)); err != nil && !errors.Is(err, hf.ErrExists) {
		return vfs.AdviseOnSpace(err)
	}
	return nil
}

// KeptBytes is the size of the copy that [ResolvedJob.KeepBase] makes.
func (a *ResolvedJob) KeptBytes() int64 {
	if !a.keepsBase() {
		return 0
	}
	if files, ok := a.Plain().(*hf.Folder); ok && files.Packed() {
		return files.Bytes()
	}
	beside := hf.PassthroughOf(a.Plain()).Bytes()
	if a.exact {
		return 2*a.Base.Config().Params() + beside
	}
	return 4*a.Base.Config().Params() + beside
}

func (a *ResolvedJob) copyBase(fsys vfs.FS, dir string) error {
	if files, ok := a.Plain().(*hf.Folder); ok && files.Packed() {
		return files.CopyTo(fsys, dir) // workers need the codes
	}
	opt := hf.Options{DType: hf.F32, FS: fsys}
	if a.exact {
		opt.DType = hf.BF16
	}
	return hf.Export(dir, a.Plain(), opt)
}

// openKept opens the base model's weights in the job's folder. Where a purge of old files has taken some of them, they come from
// the base model again, if that is still what it was.
func (a *ResolvedJob) openKept(ctx context.Context, env Env, dir string) error {
	if !a.keepsBase() {
		return nil
	}
	kept := keptBase(dir, a.Spec)
	folder, err := hf.OpenFS(env.FS, kept)
	if err == nil {
		a.Base.Model = folder
		return nil
	}
	if vfs.IsError(err) { // the store is away
		return fmt.Errorf("%w: the base model's weights: %w", ErrUnreachable, err)
	}
	gone := fmt.Errorf("the base model's weights are gone from %s, as a purge of old files does it", kept)
	base, path, exact, err := openUnchanged(ctx, env, a.Spec, a.Base.Config().Vocab)
	if err != nil {
		return fmt.Errorf("%w: %w, and cannot be taken from the model again; put it back: %w", ErrUnreachable, gone, err)
	}
	env.Note("%v: they are taken from %s again", gone, path)
	a.Base.Model, a.exact = base, exact
	if folder, err := hf.OpenFS(env.FS, kept); err == nil { // another worker was faster
		return folder.Close()
	}
	if err := env.FS.RemoveAll(kept); err != nil {
		return err
	}
	return a.KeepBase(env.FS, dir)
}

// openUnchanged opens the base model of a job that was begun, unless its weights are others by now. One of a hub is fetched
// again if it is gone. vocab is that of the job, whose chat template may have added tokens. exact says that BF16 holds the weights.
func openUnchanged(ctx context.Context, env Env, spec *jobspec.Resolved, vocab int) (w weights.Model, path string, exact bool, err error) {
	if path, err = BasePath(ctx, env, spec); err != nil {
		return nil, "", false, err
	}
	if w, err = weights.Open(path); err != nil {
		return nil, "", false, err
	}
	w = weights.WithVocab(w, vocab)
	_, end := env.Working("comparing the base model with that of the training")
	hash, exact, err := hashModel(model.Until(ctx, w))
	end()
	if err == nil && hash.String() != spec.ModelHash {
		err = fmt.Errorf("%s holds other weights by now; put back the model that the job began with", path)
	}
	if a, ok := w.(*weights.Adapted); ok && err == nil && spec.Job.Method.Adapts() { // the job went on from an adapter
		w, path = a.Base, a.Path
		if _, exact, err = hashModel(w); err == nil {
			err = a.Adapter.Close()
		}
	}
	if err != nil {
		return nil, "", false, errors.Join(err, w.Close())
	}
	return w, path, exact, nil
}

// OpenBase opens the base model's weights of a job that has not trained all of them: the copy in the job's folder, or else the base model.
// path is where the base model is, or would be if it were fetched.
func OpenBase(ctx context.Context, env Env, dir string, spec *jobspec.Resolved, vocab int) (w config.Weights, path string, err error) {
	folder, err := hf.OpenFS(env.FS, keptBase(dir, spec))
	if err == nil {
		path = placeOf(env, spec)
		if beneath, err := weights.Beneath(path); err == nil {
			path = beneath
		}
		return folder, path, nil
	}
	if vfs.IsError(err) {
		return nil, "", err
	}
	w, path, _, err = openUnchanged(ctx, env, spec, vocab)
	return w, path, err
}

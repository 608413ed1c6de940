package inference

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/worker/admit"
)

// Origin is the job that made a model, as its store records it.
type Origin struct {
	Store   string
	Lineage checkpoint.Lineage
	Spec    *jobspec.Resolved
	Job     *jobspec.Job // with the folder from which its paths start
}

// OriginIn reads the record of the job whose checkpoints are in a store.
func OriginIn(fsys vfs.FS, store string) (*Origin, error) {
	l, err := checkpoint.ReadLineage(fsys, filepath.Join(store, checkpoint.LineageName))
	if err != nil {
		return nil, err
	}
	spec, err := jobspec.ParseResolved(l.Spec)
	if err != nil {
		return nil, err
	}
	return &Origin{Store: store, Lineage: l, Spec: spec, Job: spec.Job.In(folderOf(store, spec.Job.Checkpoint.Store))}, nil
}

// FindOrigin finds the job whose result is in a model's folder; nil if no lineage beside the model or in the working folder tells.
func FindOrigin(fsys vfs.FS, model string) (_ *Origin, err error) {
	w, err := weights.OpenOver(model, "")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	return originOf(fsys, model, w), nil
}

// originOf is FindOrigin for an opened model. Of several such jobs, it is the one that ended last.
func originOf(fsys vfs.FS, model string, w weights.Model) (found *Origin) {
	var newest time.Time
	for _, stores := range []string{filepath.Join(filepath.Dir(filepath.Clean(model)), storesName), storesName} {
		for _, store := range lineagesBelow(fsys, stores, 2) {
			info, err := fsys.Stat(filepath.Join(store, checkpoint.LineageName))
			if err != nil || info.ModTime().Before(newest) {
				continue
			}
			o, err := OriginIn(fsys, store)
			if err == nil && same(fsys, o.Job.Path(o.Job.Output.Export), model) && !replaced(fsys, store, o.Lineage, &o.Job.Output, w) {
				newest, found = info.ModTime(), o
			}
		}
	}
	return found
}

// Made tells whether a model has the exported weights, by a sample of them. It is true if their checkpoint is gone.
func (o *Origin) Made(fsys vfs.FS, w weights.Model) bool {
	return !replaced(fsys, o.Store, o.Lineage, &o.Job.Output, w)
}

// ExportedStep is the step whose weights the job has exported.
func (o *Origin) ExportedStep() int64 { return exported(o.Lineage) }

// trainedRowsMax is how many training rows are compared with questions: a few seconds' work.
const trainedRowsMax = 200_000

// questions are those of the job's training data, as far as its files can still be read. A nil Origin has none.
func (o *Origin) questions(ctx context.Context, fsys vfs.FS) map[data.Key]bool {
	if o == nil {
		return nil
	}
	keys, rows := map[data.Key]bool{}, 0
	_ = data.Examples(ctx, fsys, admit.DataSpec(o.Job, ""), false, func(e data.Example) bool { // of what is gone nothing can be told
		question, _ := e.Keys()
		keys[question] = true
		rows++
		return rows < trainedRowsMax
	})
	return keys
}

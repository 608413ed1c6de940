package inference

import (
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/checkpoint"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/weights"
)

// storesName is the folder beside a result in which jobs have their checkpoints, unless their files say otherwise.
const storesName = "checkpoints"

// trainedOn is the first of the files on which the job that made a model has trained it; "" if there is none, or if no
// lineage beside the model or in the working folder tells. w is the opened model.
func trainedOn(fsys vfs.FS, model string, w weights.Model, files []string) string {
	o := originOf(fsys, model, w)
	if o == nil {
		return ""
	}
	var known []string
	for _, p := range o.Job.Data.Train {
		found, _ := data.Training(fsys, []string{o.Job.Path(p)}) // of what is gone nothing can be told
		known = append(known, found...)
	}
	for _, file := range files {
		for _, k := range known {
			if same(fsys, k, file) {
				return file
			}
			if copied, err := vfs.SameContent(fsys, k, file); err == nil && copied {
				return file
			}
		}
	}
	return ""
}

// replaced tells whether the model in the folder of a job's result has other weights than the job has exported. It compares
// the beginnings of tensors of about one layer with the checkpoint. Where that cannot be done, the model is taken for the result.
func replaced(fsys vfs.FS, store string, l checkpoint.Lineage, out *jobspec.Output, w weights.Model) bool {
	const tensors, elems = 16, 1024
	ck, err := checkpoint.Open(fsys, store, exported(l))
	if err != nil {
		return false // it is pruned or away
	}
	defer ck.Close()
	var is config.Weights = w
	a, adapted := w.(*weights.Adapted)
	if adapted {
		if is, err = a.Adapter.Continued(a.Base); err != nil {
			return false
		}
	}
	alike, all := 0, 0
	list := ck.Manifest.Tensors
	list = list[max(0, len(list)-tensors)/2:]
	for _, t := range list[:min(len(list), tensors)] {
		if is.Shape(t.Name) == nil && adapted { // rows of an embedding have a name in checkpoints alone
			continue
		} else if is.Shape(t.Name) == nil { // a whole model, and the job has trained an adapter
			return !out.Merged
		}
		was, now := make([]float32, min(t.Elems, elems)), make([]float32, min(t.Elems, elems))
		if ck.ReadRange(t.Name, checkpoint.Master, 0, was) != nil || is.ReadRange(t.Name, 0, now) != nil {
			return false
		}
		for j := range was {
			if all++; asBF16(was[j]) == asBF16(now[j]) {
				alike++
			}
		}
	}
	return alike < all-all/8 // what is a sum with the base's weights may be rounded differently
}

// exported is the step whose weights a job has exported.
func exported(l checkpoint.Lineage) (step int64) {
	if len(l.Chain) > 0 {
		step = l.Chain[len(l.Chain)-1].Step
	}
	for _, r := range l.Results {
		if r.Name == checkpoint.ExportedName {
			step = int64(r.Value)
		}
	}
	return step
}

// asBF16 is the bits of a finite number as exports round it.
func asBF16(x float32) uint32 {
	bits := math.Float32bits(x)
	return (bits + 0x7fff + bits>>16&1) >> 16
}

// lineagesBelow lists the folders that hold a lineage: dir, or those below it.
func lineagesBelow(fsys vfs.FS, dir string, depth int) (found []string) {
	if there, err := vfs.Exists(fsys, filepath.Join(dir, checkpoint.LineageName)); err == nil && there {
		return []string{dir}
	}
	names, err := fsys.ReadDir(dir)
	if err != nil || depth == 0 {
		return nil
	}
	for _, name := range names {
		found = append(found, lineagesBelow(fsys, filepath.Join(dir, name), depth-1)...)
	}
	return found
}

// folderOf is the folder of a job's file, by a store of the job and the name that the file has for it.
func folderOf(store, named string) string {
	named = filepath.Clean(named)
	up := strings.Repeat("../", strings.Count(named, string(filepath.Separator))+1)
	for at := filepath.Clean(store); at != filepath.Dir(at); at = filepath.Dir(at) {
		if dir := filepath.Join(at, up); filepath.Join(dir, named) == at {
			return dir
		}
	}
	return "."
}

// same tells whether two paths lead to the same file or folder.
func same(fsys vfs.FS, a, b string) bool {
	one, err := fsys.Stat(a)
	other, err2 := fsys.Stat(b)
	return err == nil && err2 == nil && (filepath.Clean(a) == filepath.Clean(b) || os.SameFile(one, other))
}

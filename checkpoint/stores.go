package checkpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
)

// storesMax is the highest number of a store: a cluster's jobs have ids such as NAME-7f3a, of four digits or more.
const storesMax = 999

// StoresOf lists the folders below dir that jobs of a name have as their stores, which are NAME, NAME-2, NAME-3 and
// so on, and the first of these names that is free. A folder that is not there has none.
func StoresOf(fsys vfs.FS, dir, name string) (there []string, free string, err error) {
	names, err := fsys.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, "", fmt.Errorf("checkpoint.store: %w", err)
	}
	var numbers []int
	for _, n := range names {
		if n == name {
			numbers = append(numbers, 1)
			continue
		}
		number, ok := strings.CutPrefix(n, name+"-")
		if i, err := strconv.Atoi(number); ok && err == nil && i > 1 && i <= storesMax && strconv.Itoa(i) == number {
			numbers = append(numbers, i)
		}
	}
	slices.Sort(numbers)
	path := func(number int) string {
		if number == 1 {
			return filepath.Join(dir, name)
		}
		return filepath.Join(dir, fmt.Sprintf("%s-%d", name, number))
	}
	next := 1
	for _, i := range numbers {
		there = append(there, path(i))
		if i == next {
			next++
		}
	}
	return there, path(next), nil
}

// CompareStores puts NAME before NAME-2, and that before NAME-10.
func CompareStores(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// Names in a store beside LineageName and the folders of steps.
const (
	LockName     = "lock"          // the run that trains into the store
	PreparedName = "prepared.json" // the data sets of a job of a cluster
	ModelName    = "model"         // the base model without its weights
	TrackingName = "mlflow.json"   // the run on a tracking server
)

// Contents are the bytes of a store's checkpoints, and whether the folder holds nothing but what a job has written there.
func Contents(fsys vfs.FS, dir string) (bytes int64, whole bool, err error) {
	names, err := fsys.ReadDir(dir)
	if err != nil {
		return 0, false, err
	}
	whole = true
	made := slices.Contains(names, PreparedName) // the folder is the job's alone, as a cluster makes it
	for _, name := range names {
		if _, ok := parseStep(name); ok {
			bytes += bytesIn(fsys, filepath.Join(dir, name))
		} else if !made && !writtenByJob(fsys, dir, name) {
			whole = false
		}
	}
	return bytes, whole, nil
}

// writtenByJob tells whether a run has written what lies in its store beside the checkpoints: its lineage, its answers, its lock, its run on a tracking server, or what
// describes the model, which has no weights.
func writtenByJob(fsys vfs.FS, dir, name string) bool {
	if name != ModelName {
		return name == LineageName || name == LockName || name == AnswersName || name == TrackingName || name == RolloutsName || name == RewardsName
	}
	files, err := fsys.ReadDir(filepath.Join(dir, name))
	return err == nil && !slices.ContainsFunc(files, func(file string) bool {
		info, err := fsys.Stat(filepath.Join(dir, name, file))
		return err != nil || info.IsDir() || slices.Contains([]string{".safetensors", ".gguf", ".bin"}, filepath.Ext(file))
	})
}

// bytesIn adds up the files of a folder that can be looked at.
func bytesIn(fsys vfs.FS, dir string) (bytes int64) {
	names, _ := fsys.ReadDir(dir)
	for _, name := range names {
		if info, err := fsys.Stat(filepath.Join(dir, name)); err == nil && info.Mode().IsRegular() {
			bytes += info.Size()
		}
	}
	return bytes
}

// What a job with train.loss keeps in its store, see docs/formats/rollouts.md.
const (
	ReferenceName = "reference.bin"
	RolloutsName  = "rollouts"
	RewardsName   = "rewards"
)

// Package journal keeps the state of a sweep that runs in one process, in a folder beside the stores of its trials.
// docs/formats/sweep.md describes the file.
package journal

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
)

// Names of the files in a sweep's folder.
const (
	FileName = "sweep.json"
	lockName = "sweep.lock"
)

const (
	format   = "skein sweep"
	version  = 1
	bytesMax = 64 << 20
)

// Journal is a sweep's folder.
type Journal struct {
	Dir string `json:"-"`

	Spec      *jobspec.Sweep `json:"spec"`
	Identity  string         `json:"identity"` // hash of all in the job file that the results depend on
	Inputs    Inputs         `json:"inputs,omitzero"`
	Exporting string         `json:"exporting,omitempty"` // folder to which the winner's export was begun
	State     sweep.State    `json:"state"`

	fsys vfs.FS
	lock vfs.File
}

// Inputs identifies the model and the data of the first trial that was admitted.
type Inputs struct {
	Trial int    `json:"trial"`
	Hash  string `json:"hash"`
}

// file is the content of sweep.json.
type file struct {
	Format  string          `json:"format"`
	Version int             `json:"version"`
	SHA256  string          `json:"sha256"` // of the bytes of Sweep
	Sweep   json.RawMessage `json:"sweep"`
}

// Open finds the folder in which a job's sweep was begun, or a new one, and keeps other processes out of it. Folders are
// NAME-sweep in the job's store, and NAME-sweep-2 and so on for other sweeps of that name. Close it.
func Open(fsys vfs.FS, job *jobspec.Job) (*Journal, error) {
	store := job.Path(job.Checkpoint.Store)
	j := &Journal{Spec: job.Sweep, Identity: identity(job), fsys: fsys}
	var failed error
	name := jobspec.Free(job.Name+"-sweep", func(name string) bool {
		was, err := Read(fsys, filepath.Join(store, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			failed = err
		}
		return err == nil && was.Identity != j.Identity
	})
	if failed != nil {
		return nil, failed
	}
	j.Dir = vfs.Address(filepath.Join(store, name))
	if err := j.hold(); err != nil {
		return nil, fmt.Errorf("checkpoint.store: %w", vfs.AdviseOnSpace(err))
	}
	switch was, err := Read(fsys, j.Dir); { // again, now that nobody else writes
	case err == nil && was.Identity == j.Identity:
		j.Inputs, j.Exporting, j.State = was.Inputs, was.Exporting, was.State
	case !errors.Is(err, fs.ErrNotExist):
		j.Close()
		return nil, errors.Join(fmt.Errorf("checkpoint.store: another sweep has begun in %s; run the command again", j.Dir), err)
	}
	return j, nil
}

func (j *Journal) hold() error {
	if err := j.fsys.MkdirAll(j.Dir); err != nil {
		return err
	}
	path := filepath.Join(j.Dir, lockName)
	f, err := j.fsys.OpenReadWrite(path)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = j.fsys.Create(path)
	}
	if err != nil {
		return err
	}
	if held, err := vfs.TryLock(f); !held && err == nil {
		return errors.Join(fmt.Errorf("another run sweeps in %s; wait for it, end it, or choose another folder", j.Dir), f.Close())
	}
	j.lock = f
	vfs.SweepReplacements(j.fsys, j.Dir)
	return nil
}

// Close lets other processes in.
func (j *Journal) Close() {
	if j.lock != nil {
		_ = j.lock.Close() // nothing was written to it
	}
}

// identity leaves out what changes no result: comments, resources, checkpoints and outputs.
func identity(job *jobspec.Job) string {
	j, spec := *job, *job.Sweep
	j.Resources, j.Checkpoint, j.Output = jobspec.Resources{}, jobspec.Checkpoint{}, jobspec.Output{Best: j.Output.Best}
	j.Train.MicroBatch, j.Train.ActivationCheckpointing = 0, ""
	if spec.Template = ""; spec.Search != jobspec.SearchBayes {
		spec.Parallel = 0
	}
	b, err := json.Marshal([]any{j, spec})
	if err != nil {
		panic(fmt.Sprintf("journal: a valid job does not encode: %v", err))
	}
	return fmt.Sprintf("%x", sha256.Sum256(b))
}

// TrialDir is the store of a trial.
func (j *Journal) TrialDir(number int) string {
	return vfs.Address(filepath.Join(j.Dir, j.Spec.TrialName(number)))
}

// Save replaces the file as a whole, durably. Nothing is written before a trial was admitted, so a job file with a wrong
// path leaves no sweep behind.
func (j *Journal) Save() error {
	if j.Inputs.Trial == 0 {
		return nil
	}
	body, err := json.Marshal(j)
	if err != nil {
		return err
	}
	b, err := json.Marshal(file{format, version, fmt.Sprintf("%x", sha256.Sum256(body)), body})
	if err != nil {
		return err
	}
	return vfs.AdviseOnSpace(vfs.ReplaceFile(j.fsys, filepath.Join(j.Dir, FileName), append(b, '\n')))
}

// Read reads the journal in a folder, to look at it. The error is fs.ErrNotExist if there is none.
func Read(fsys vfs.FS, dir string) (*Journal, error) {
	path := filepath.Join(dir, FileName)
	b, err := vfs.ReadFile(fsys, path, bytesMax)
	if err != nil {
		return nil, err
	}
	var f file
	j := &Journal{Dir: vfs.Address(dir)}
	err = json.Unmarshal(b, &f)
	switch {
	case err == nil && f.Format == format && f.Version != version:
		return nil, fmt.Errorf("%s has version %d, and this program reads %d; use the version of skein that wrote it", path, f.Version, version)
	case err == nil && f.Format == format && f.SHA256 == fmt.Sprintf("%x", sha256.Sum256(f.Sweep)) && json.Unmarshal(f.Sweep, j) == nil &&
		j.Spec != nil && j.Spec.Validate() == nil && j.State.Check(len(j.Spec.Keys)) == nil && j.Inputs.Trial >= 0 && j.Inputs.Trial <= len(j.State.Trials):
		return j, nil
	}
	return nil, fmt.Errorf("%s is damaged; remove its folder to begin the sweep again", path)
}

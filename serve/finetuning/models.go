package finetuning

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Model is a LoRA adapter that a job has made: its result, or a checkpoint.
type Model struct {
	Name    string
	Owner   string // the name of a key
	Dir     string
	Base    Base
	Created int64

	job  string
	root string // the base, as the first job has named it
	from string // Dir, from the folder of the jobs
}

// checkpoint is a step of a job that is served.
type checkpoint struct {
	Metrics metrics `json:"metrics"`
	Created int64   `json:"created"`
	Last    bool    `json:"last,omitempty"` // it is the job's result
}

// checkpointsMax is how many of a job's newest checkpoints are served.
const checkpointsMax = 3

func (c checkpoint) folder() string {
	if c.Last {
		return modelName
	}
	return fmt.Sprint(stepPrefix, c.Metrics.Step)
}

func (c checkpoint) model(r record) string {
	if c.Last {
		return r.Name
	}
	return fmt.Sprint(r.Name, ":ckpt-step-", c.Metrics.Step)
}

func (s *Service) modelsOf(r record) (list []Model) {
	for _, c := range r.Checkpoints {
		root := strings.TrimPrefix(r.Name, "ft:")
		for range 3 { // key, suffix and id; the base's name may have colons itself
			root = root[:max(0, strings.LastIndexByte(root, ':'))]
		}
		list = append(list, Model{c.model(r), r.Owner, s.jobPath(r.ID, c.folder()), r.Base, c.Created, r.ID, root, filepath.Join(r.ID, c.folder())})
	}
	return list
}

// Model finds a tuned model by its name.
func (s *Service) Model(name string) (Model, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, ok := s.models[name]
	return m, ok
}

// Models are the tuned models of all keys, the oldest job's first.
func (s *Service) Models() []Model {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.models), func(a, b Model) int { return cmp.Or(cmp.Compare(a.job, b.job), cmp.Compare(a.Name, b.Name)) })
}

// continuer is an unfinished job that starts from a checkpoint; nil: there is none. s.mu is held.
func (s *Service) continuer(of *job, c checkpoint) *job {
	for _, j := range s.jobs {
		if !j.Status.final() && j.From == filepath.Join(of.ID, c.folder()) {
			return j
		}
	}
	return nil
}

// addCheckpoint serves a checkpoint whose folder is written, with another change of the job, and removes old ones. s.mu is held.
func (s *Service) addCheckpoint(j *job, c checkpoint, change func(*record)) {
	var kept, dropped []checkpoint
	for i, old := range j.Checkpoints {
		if i <= len(j.Checkpoints)-checkpointsMax && s.continuer(j, old) == nil {
			dropped = append(dropped, old)
		} else {
			kept = append(kept, old)
		}
	}
	s.advance(j, func(r *record) {
		r.Checkpoints = append(slices.Clip(kept), c)
		change(r)
	})
	for _, old := range dropped {
		s.remove(j, old.folder())
	}
}

// remove removes something of a job's folder that is not needed any more.
func (s *Service) remove(j *job, name string) {
	if err := os.RemoveAll(s.jobPath(j.ID, name)); err != nil {
		s.note("job %s: %v", j.ID, err)
	}
}

type checkpointObject struct {
	ID      string  `json:"id"`
	Object  string  `json:"object"`
	Created int64   `json:"created_at"`
	Job     string  `json:"fine_tuning_job_id"`
	Model   string  `json:"fine_tuned_model_checkpoint"`
	Step    int64   `json:"step_number"`
	Metrics metrics `json:"metrics"`
}

func (o checkpointObject) id() string { return o.ID }

func (s *Service) listCheckpoints(w http.ResponseWriter, r *http.Request, c Caller) error {
	j, err := s.recordOf(r, c)
	if err != nil {
		return err
	}
	var list []checkpointObject
	for _, c := range j.Checkpoints {
		id := fmt.Sprintf("ftckpt_%s%010d", j.ID[len(j.ID)-12:], c.Metrics.Step)
		list = append(list, checkpointObject{id, "fine_tuning.job.checkpoint", c.Created, j.ID, c.model(j), c.Metrics.Step, c.Metrics})
	}
	return writePage(w, r, list, 10)
}

func (s *Service) deleteModel(w http.ResponseWriter, r *http.Request, c Caller) error {
	name := r.PathValue("id")
	s.mu.Lock()
	err := s.removeModel(name, c)
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return writeJSON(w, object{"id": name, "object": "model", "deleted": true})
}

// removeModel removes a checkpoint, or a job's result with all its checkpoints. s.mu is held.
func (s *Service) removeModel(name string, c Caller) error {
	m, ok := s.models[name]
	if !ok || m.Owner != c.Key {
		return notFound("fine-tuned model", name).withCode(http.StatusNotFound, "model_not_found")
	}
	j := s.jobs[m.job]
	var kept, dropped []checkpoint
	for _, c := range j.Checkpoints {
		if name != j.Name && name != c.model(j.record) {
			kept = append(kept, c)
		} else if next := s.continuer(j, c); next != nil {
			return invalid("id", "the job %s starts from %s: delete it when the job has ended, or cancel the job", next.ID, c.model(j.record)).withCode(http.StatusBadRequest, "model_in_use")
		} else {
			dropped = append(dropped, c)
		}
	}
	if err := s.update(j, func(r *record) { r.Checkpoints = kept }); err != nil {
		return err
	}
	for _, c := range dropped {
		s.remove(j, c.folder())
	}
	if len(kept) == 0 && j.Status.final() && !j.busy {
		s.remove(j, storeName)
	}
	return nil
}

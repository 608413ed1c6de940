package finetuning

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/vfs"
)

type status string

const (
	statusValidating status = "validating_files"
	statusQueued     status = "queued"
	statusRunning    status = "running"
	statusPaused     status = "paused"
	statusSucceeded  status = "succeeded"
	statusFailed     status = "failed"
	statusCancelled  status = "cancelled"
)

func (s status) final() bool {
	return s == statusSucceeded || s == statusFailed || s == statusCancelled
}

// record is what is stored of a job. Its slices and maps are replaced, never written to, so a copy may be read without the lock.
type record struct {
	header
	Model           string            `json:"model"` // as the request names it
	Base            Base              `json:"base"`
	From            string            `json:"from,omitempty"` // the folder of the adapter that it continues, from that of the jobs
	Name            string            `json:"name"`           // of its result
	Method          string            `json:"method"`
	TrainingFile    string            `json:"trainingFile"`
	ValidationFile  string            `json:"validationFile,omitempty"`
	Suffix          string            `json:"suffix,omitempty"`
	Seed            int64             `json:"seed"`
	Metadata        map[string]string `json:"metadata,omitempty"`
	Hyperparameters hyperparameters   `json:"hyperparameters"` // without "auto" once its files are validated
	Settings        []string          `json:"settings,omitempty"`
	RequestHash     string            `json:"requestHash"`
	IdempotencyHash string            `json:"idempotencyHash,omitempty"`

	Status      status       `json:"status"`
	EpochSteps  int64        `json:"epochSteps,omitempty"` // between two checkpoints that are served; 0: there is no job file yet
	Attempts    int          `json:"attempts,omitempty"`   // runs since the last one that saved a step or ended in good order
	Checkpoints []checkpoint `json:"checkpoints,omitempty"`
	Finished    int64        `json:"finished,omitempty"`
	Tokens      int64        `json:"tokens,omitempty"`
	ResultFile  string       `json:"resultFile,omitempty"`
	Error       *Error       `json:"error,omitempty"`
}

// job is a record with what only this process knows. It is guarded by the service's lock.
type job struct {
	record
	interrupt context.CancelFunc // ends its validation or its training
	busy      bool               // the trainer has it
	estimate  int64              // of when it finishes; 0: none
	events    *eventLog          // nil: none was added yet
}

// adopt takes in a job that was stored.
func (s *Service) adopt(r record) {
	vfs.SweepReplacements(vfs.OS, s.jobPath(r.ID))
	if r.Status == statusRunning {
		r.Status = statusQueued
	}
	j := &job{interrupt: func() {}}
	s.commit(j, r)
	s.tidy(j) // the last server may have ended between the record and that
}

// tidy removes what a job's record no longer names, unless the trainer has the job. The tokens of its data must not outlast its
// files. A job that has failed keeps its store and its result for the operator. s.mu is held.
func (s *Service) tidy(j *job) {
	if j.busy {
		return
	}
	entries, _ := os.ReadDir(s.jobPath(j.ID)) // the next start tries again
	over := j.Status == statusSucceeded || j.Status == statusCancelled
	for _, entry := range entries {
		name := entry.Name()
		served := slices.ContainsFunc(j.Checkpoints, func(c checkpoint) bool { return c.folder() == name })
		if name == cacheName && j.Status.final() || name == storeName && over && len(j.Checkpoints) == 0 ||
			!served && (name == modelName && over || strings.HasPrefix(name, stepPrefix)) {
			s.remove(j, name)
		}
	}
}

// update changes a job, if the change can be stored. s.mu is held.
func (s *Service) update(j *job, change func(*record)) error {
	r := j.record
	change(&r)
	if err := writeRecord(s.jobPath(r.ID, recordName), r); err != nil {
		return err
	}
	s.commit(j, r)
	return nil
}

// advance is update for what has happened already. If that can not be stored, the next server repeats it. s.mu is held.
func (s *Service) advance(j *job, change func(*record)) {
	if err := s.update(j, change); err != nil {
		s.note("job %s: %v", j.ID, err)
		r := j.record
		change(&r)
		s.commit(j, r)
	}
}

func (s *Service) commit(j *job, r record) {
	for _, m := range s.modelsOf(j.record) {
		delete(s.models, m.Name)
	}
	j.record, s.jobs[r.ID] = r, j
	for _, m := range s.modelsOf(r) {
		s.models[m.Name] = m
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

func (r *record) end(final status) { r.Status, r.Finished = final, time.Now().Unix() }

// organization stands where OpenAI has that of the caller.
func (r *record) organization() string { return cmp.Or(r.Owner, "skein") }

type jobObject struct {
	ID              string            `json:"id"`
	Object          string            `json:"object"`
	Model           string            `json:"model"`
	Organization    string            `json:"organization_id"`
	Status          status            `json:"status"`
	Created         int64             `json:"created_at"`
	Finished        *int64            `json:"finished_at"`
	Estimate        *int64            `json:"estimated_finish"`
	TunedModel      *string           `json:"fine_tuned_model"`
	TrainingFile    string            `json:"training_file"`
	ValidationFile  *string           `json:"validation_file"`
	ResultFiles     []string          `json:"result_files"`
	Tokens          *int64            `json:"trained_tokens"`
	Hyperparameters hyperparameters   `json:"hyperparameters"`
	Method          object            `json:"method"`
	Seed            int64             `json:"seed"`
	Suffix          *string           `json:"user_provided_suffix"`
	Metadata        map[string]string `json:"metadata"`
	Integrations    []object          `json:"integrations"`
	Error           *Error            `json:"error"`
}

func (o jobObject) id() string { return o.ID }

func (j *job) object() jobObject {
	o := jobObject{
		ID: j.ID, Object: "fine_tuning.job", Model: j.Model, Organization: j.organization(), Status: j.Status, Created: j.Created, Finished: orNull(j.Finished),
		TrainingFile: j.TrainingFile, ValidationFile: orNull(j.ValidationFile), ResultFiles: []string{}, Tokens: orNull(j.Tokens),
		Hyperparameters: j.Hyperparameters, Method: object{"type": j.Method, j.Method: object{"hyperparameters": j.Hyperparameters}},
		Seed: j.Seed, Suffix: orNull(j.Suffix), Metadata: j.Metadata, Integrations: []object{}, Error: j.Error,
	}
	switch j.Status {
	case statusRunning:
		o.Estimate = orNull(j.estimate)
	case statusSucceeded:
		o.TunedModel, o.ResultFiles = new(j.Name), []string{j.ResultFile}
	}
	return o
}

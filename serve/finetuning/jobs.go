package finetuning

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/vfs"
)

const (
	unfinishedMax = 100       // jobs of a key
	retryWithin   = time.Hour // OpenAI's clients try three times, each for up to ten minutes
)

func (s *Service) createJob(w http.ResponseWriter, r *http.Request, c Caller) error {
	q, err := readRequest(r)
	if err != nil {
		return err
	}
	rec := record{
		header: header{Format: formatJob, Version: formatVersion, Owner: c.Key, Created: time.Now().Unix()},
		Model:  q.Model, Method: q.Method.Type, TrainingFile: q.TrainingFile, ValidationFile: q.ValidationFile, Suffix: q.Suffix, Seed: int64(rand.Int32()),
		Metadata: q.Metadata, Hyperparameters: q.Hyperparameters, Settings: s.Settings, RequestHash: q.hash(), Status: statusValidating,
	}
	if q.Seed != nil {
		rec.Seed = *q.Seed
	}
	if key := r.Header.Get("Idempotency-Key"); key != "" {
		rec.IdempotencyHash = fmt.Sprintf("%x", sha256.Sum256([]byte(key)))
	}
	base := q.Model
	if m, ok := s.Model(q.Model); ok && m.Owner == c.Key {
		base = m.Base.Name
	}
	if rec.Base, err = c.Base(base); err != nil {
		return err
	}
	s.mu.Lock()
	j, err := s.repeated(rec, r.Header.Get("X-Stainless-Retry-Count"))
	if j == nil && err == nil {
		if j, err = s.addJob(rec, c, base != q.Model); err == nil && len(q.Integrations) > 0 {
			s.log(j, levelWarn, "integrations are ignored: the server's operator chooses where metrics go")
		}
	}
	return s.answerWith(w, j, err)
}

// answerWith releases s.mu, and answers with a job or returns the error.
func (s *Service) answerWith(w http.ResponseWriter, j *job, err error) error {
	if err != nil {
		s.mu.Unlock()
		return err
	}
	o := j.object()
	s.mu.Unlock()
	return writeJSON(w, o)
}

// repeated finds the job that an earlier try of a request has made; nil: it asks for a new one. OpenAI's clients send no idempotency
// key, but count their retries. A client that does neither gets the job of an equal request while that is unfinished.
func (s *Service) repeated(r record, retries string) (found *job, err error) {
	for _, j := range s.jobs {
		same := j.RequestHash == r.RequestHash
		switch {
		case j.Owner != r.Owner:
			continue
		case r.IdempotencyHash != "" && j.IdempotencyHash == r.IdempotencyHash && !same:
			return nil, invalid("", "the Idempotency-Key is that of another request, which has made the job %s", j.ID)
		case r.IdempotencyHash != "":
			same = j.IdempotencyHash == r.IdempotencyHash
		case retries == "":
			same = same && !j.Status.final()
		default:
			same = same && retries != "0" && time.Duration(r.Created-j.Created)*time.Second < retryWithin
		}
		if same && (found == nil || j.ID > found.ID) {
			found = j
		}
	}
	return found, nil
}

// addJob stores a new job. continues says that its model is a tuned one. s.mu is held.
func (s *Service) addJob(r record, c Caller, continues bool) (*job, error) {
	if err := s.checkFiles(r, c); err != nil {
		return nil, err
	}
	unfinished := 0
	for _, j := range s.jobs {
		if j.Owner == c.Key && !j.Status.final() {
			unfinished++
		}
	}
	if unfinished >= unfinishedMax {
		return nil, invalid("", "this key has %d unfinished jobs: wait for one to end, or cancel one", unfinished).withCode(http.StatusBadRequest, "quota_exceeded")
	}
	root := r.Model
	if continues {
		m, ok := s.models[r.Model]
		if !ok {
			return nil, notFound("model", r.Model)
		}
		root, r.From, r.Settings = m.root, m.from, s.jobs[m.job].Settings // an adapter keeps its shape
	}
	r.ID = s.newID("ftjob-")
	r.Name = strings.Join([]string{"ft", root, r.organization(), nameOfSuffix(r.Suffix), r.ID[len(r.ID)-8:]}, ":")
	if err := os.Mkdir(s.jobPath(r.ID), 0o750); err != nil {
		return nil, vfs.AdviseOnSpace(err)
	}
	if err := vfs.OS.SyncDir(filepath.Join(s.Dir, jobsDir)); err != nil {
		return nil, err
	}
	j := &job{interrupt: func() {}}
	if err := s.update(j, func(to *record) { *to = r }); err != nil {
		return nil, err
	}
	s.log(j, levelInfo, "Created fine-tuning job: "+j.ID)
	return j, nil
}

// checkFiles refuses files that are not the caller's, or not for the job's method. s.mu is held.
func (s *Service) checkFiles(r record, c Caller) error {
	for _, p := range [][2]string{{"training_file", r.TrainingFile}, {"validation_file", r.ValidationFile}} {
		param, id := p[0], p[1]
		if id == "" {
			continue
		}
		switch f, err := s.fileOf(c, id); {
		case err != nil:
			return invalid(param, "%s: %v; upload it to this server's /v1/files", param, err)
		case f.Purpose != purposeTraining:
			return invalid(param, "%s: %s has the purpose %s, not %s", param, id, f.Purpose, purposeTraining)
		case f.Pairs && r.Method != methodDPO:
			return invalid(param, "%s: the rows of %s are preference pairs, which the method %s takes", param, id, methodDPO)
		case !f.Pairs && r.Method == methodDPO:
			return invalid(param, "%s: the method %s takes rows with input, preferred_output and non_preferred_output, and %s has others", param, methodDPO, id)
		}
	}
	return nil
}

// jobOf finds the job that a request names. s.mu is held.
func (s *Service) jobOf(r *http.Request, c Caller) (*job, error) {
	if j := s.jobs[r.PathValue("id")]; j != nil && j.Owner == c.Key {
		return j, nil
	}
	return nil, notFound("fine-tuning job", r.PathValue("id"))
}

// recordOf is a copy of the job that a request names.
func (s *Service) recordOf(r *http.Request, c Caller) (record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	j, err := s.jobOf(r, c)
	if err != nil {
		return record{}, err
	}
	return j.record, nil
}

func (s *Service) retrieveJob(w http.ResponseWriter, r *http.Request, c Caller) error {
	s.mu.Lock()
	j, err := s.jobOf(r, c)
	return s.answerWith(w, j, err)
}

func (s *Service) listJobs(w http.ResponseWriter, r *http.Request, c Caller) error {
	query := r.URL.Query()
	matches := func(j *job) bool {
		for name := range query {
			key, filter := strings.CutPrefix(strings.TrimSuffix(name, "]"), "metadata[")
			if value, ok := j.Metadata[key]; filter && (!ok || value != query.Get(name)) {
				return false
			}
		}
		return query.Get("metadata") != "null" || len(j.Metadata) == 0
	}
	var list []jobObject
	s.mu.Lock()
	for _, j := range s.jobs {
		if j.Owner == c.Key && matches(j) {
			list = append(list, j.object())
		}
	}
	s.mu.Unlock()
	return writePage(w, r, list, 20)
}

func (s *Service) cancelJob(w http.ResponseWriter, r *http.Request, c Caller) error {
	s.mu.Lock()
	j, err := s.jobOf(r, c)
	if err == nil && j.Status != statusCancelled {
		if err = s.halt(j, "cancelled", func(r *record) { r.end(statusCancelled) }); err == nil {
			s.tidy(j)
		}
	}
	return s.answerWith(w, j, err)
}

func (s *Service) pauseJob(w http.ResponseWriter, r *http.Request, c Caller) error {
	s.mu.Lock()
	j, err := s.jobOf(r, c)
	if err == nil && j.Status != statusPaused {
		err = s.halt(j, "paused", func(r *record) { r.Status = statusPaused })
	}
	return s.answerWith(w, j, err)
}

// halt stores that a job is cancelled or paused, and then interrupts it. s.mu is held.
func (s *Service) halt(j *job, how string, change func(*record)) error {
	if j.Status.final() {
		return ended(j, how)
	}
	if err := s.update(j, change); err != nil {
		return err
	}
	j.interrupt()
	if id := j.ID; s.Cluster != nil && j.Status == statusCancelled && !j.busy && s.running.Err() == nil {
		s.work.Go(func() { s.haltOnCluster(id, "cancel", s.Cluster.Cancel) })
	}
	s.log(j, levelInfo, "The job was "+how)
	return nil
}

func ended(j *job, how string) error {
	return invalid("id", "the job %s has the status %s, so it can not be %s", j.ID, j.Status, how).withCode(http.StatusBadRequest, "job_ended")
}

func (s *Service) resumeJob(w http.ResponseWriter, r *http.Request, c Caller) error {
	s.mu.Lock()
	j, err := s.jobOf(r, c)
	switch {
	case err != nil:
	case j.Status.final():
		err = ended(j, "resumed")
	case j.Status == statusPaused:
		err = s.update(j, func(r *record) {
			if r.Status, r.Attempts = statusQueued, 0; r.EpochSteps == 0 {
				r.Status = statusValidating
			}
		})
		if err == nil {
			s.log(j, levelInfo, "The job was resumed")
		}
	}
	return s.answerWith(w, j, err)
}

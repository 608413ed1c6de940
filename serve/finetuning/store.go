package finetuning

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
)

// Names in the service's folder, and in that of a job.
const (
	filesDir = "files"
	jobsDir  = "jobs"
	lockName = "lock"

	recordName  = "job.json"
	jobFileName = "job.yaml"
	eventsName  = "events.jsonl"
	storeName   = "checkpoints"
	cacheName   = "prepared"
	modelName   = "model"
	stepPrefix  = "step-"
)

const (
	formatFile     = "skein fine-tuning file"
	formatJob      = "skein fine-tuning job"
	formatVersion  = 1
	recordBytesMax = 1 << 20
)

// header begins every record.
type header struct {
	Format  string `json:"format"`
	Version int    `json:"version"`
	ID      string `json:"id"`
	Owner   string `json:"owner"`
	Created int64  `json:"created"`
}

var (
	idPattern       = regexp.MustCompile(`^(?:file|ftjob)-([0-9a-f]{12})[0-9a-f]{12}$`)
	errNewerVersion = errors.New("a newer version of skein has written it; serve the folder with that one")
)

func (s *Service) jobPath(id string, names ...string) string {
	return filepath.Join(s.Dir, jobsDir, id, filepath.Join(names...))
}

func (s *Service) fileRecordPath(id string) string { return filepath.Join(s.Dir, filesDir, id+".json") }

func (s *Service) contentPath(id string) string { return filepath.Join(s.Dir, filesDir, id+".jsonl") }

func (s *Service) hold() (err error) {
	if s.lock, err = vfs.OS.Create(filepath.Join(s.Dir, lockName)); err != nil {
		return err
	}
	if held, err := vfs.TryLock(s.lock); !held && err == nil {
		_ = s.lock.Close() // it is empty
		return fmt.Errorf("another server keeps its jobs in %s; end it, or name another folder", s.Dir)
	}
	return nil
}

func writeRecord(path string, record any) error {
	text, err := json.MarshalIndent(record, "", " ")
	if err != nil {
		return err
	}
	return vfs.AdviseOnSpace(vfs.ReplaceFile(vfs.OS, path, append(text, '\n')))
}

// readRecord fills a record of which h is a part. A damaged one is reported and left as it is, so that the others are served.
func (s *Service) readRecord(path, format, id string, record any, h *header) (ok bool, err error) {
	text, err := vfs.ReadFile(vfs.OS, path, recordBytesMax)
	if err == nil {
		err = json.Unmarshal(text, record)
	}
	switch {
	case h.Format == format && h.Version > formatVersion:
		return false, fmt.Errorf("%s: %w", path, errNewerVersion)
	case errors.Is(err, fs.ErrNotExist): // the server ended before it had taken the request
		return false, nil
	case err == nil && (h.Format != format || h.ID != id):
		err = fmt.Errorf("it is no record of %s", id)
	}
	if err != nil {
		s.note("%s is left out: %v", path, err)
		return false, nil
	}
	clock, _ := strconv.ParseInt(idPattern.FindStringSubmatch(id)[1], 16, 64) // the pattern has only such digits
	s.lastID = max(s.lastID, clock)
	return true, nil
}

// load reads all records.
func (s *Service) load() error {
	vfs.SweepReplacements(vfs.OS, filepath.Join(s.Dir, filesDir))
	files, err := os.ReadDir(filepath.Join(s.Dir, filesDir))
	if err != nil {
		return err
	}
	for _, entry := range files {
		id, content := strings.CutSuffix(entry.Name(), ".jsonl")
		if !content || !idPattern.MatchString(id) {
			continue
		}
		if _, err := os.Lstat(s.fileRecordPath(id)); errors.Is(err, fs.ErrNotExist) {
			_ = os.Remove(s.contentPath(id)) // half an upload; the next start tries again
		}
		f := &file{}
		if ok, err := s.readRecord(s.fileRecordPath(id), formatFile, id, f, &f.header); err != nil {
			return err
		} else if ok {
			s.files[id] = f
		}
	}
	jobs, err := os.ReadDir(filepath.Join(s.Dir, jobsDir))
	if err != nil {
		return err
	}
	for _, entry := range jobs {
		var r record
		if id := entry.Name(); !idPattern.MatchString(id) {
			continue
		} else if ok, err := s.readRecord(s.jobPath(id, recordName), formatJob, id, &r, &r.header); err != nil {
			return err
		} else if ok {
			s.adopt(r)
		}
	}
	return nil
}

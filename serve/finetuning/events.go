package finetuning

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/http"
	"os"
	"time"
)

const (
	levelInfo  = "info"
	levelWarn  = "warn"
	levelError = "error"

	typeMessage = "message"
	typeMetrics = "metrics"
)

// event is a line of a job's events, as clients get it.
type event struct {
	ID      string   `json:"id"`
	Object  string   `json:"object"`
	Created int64    `json:"created_at"`
	Level   string   `json:"level"`
	Type    string   `json:"type"`
	Message string   `json:"message"`
	Data    *metrics `json:"data"`
}

func (e event) id() string { return e.ID }

// metrics are the measurements of a step. Held-out loss is always over the whole file, so it has both of OpenAI's names.
type metrics struct {
	Step          int64    `json:"step"`
	TotalSteps    int64    `json:"total_steps,omitempty"`
	TrainLoss     *float64 `json:"train_loss,omitempty"`
	ValidLoss     *float64 `json:"valid_loss,omitempty"`
	FullValidLoss *float64 `json:"full_valid_loss,omitempty"`
}

// finite is nil for a number that JSON does not have.
func finite(x float64) *float64 {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return nil
	}
	return &x
}

// eventLog is how far a job's file of events has come.
type eventLog struct {
	bytes   int64 // of its whole lines
	count   int
	step    int64 // the last with metrics
	checked int64 // the last step with a held-out loss; −1: none
}

func (l *eventLog) add(e event, size int) {
	l.bytes, l.count = l.bytes+int64(size), l.count+1
	if e.Type == typeMetrics {
		l.step = e.Data.Step
	} else if e.Data != nil {
		l.checked = e.Data.Step
	}
}

// has tells whether a measurement was reported before: steps after the last checkpoint are taken again after a kill.
func (l *eventLog) has(e event) bool {
	return e.Type == typeMetrics && e.Data.Step <= l.step || e.Type == typeMessage && e.Data != nil && e.Data.Step <= l.checked
}

// readEvents reads a file up to the first line that is not whole.
func readEvents(path string) (list []event, l *eventLog, err error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	l = &eventLog{checked: -1}
	for line := range bytes.Lines(text) {
		var e event
		if !bytes.HasSuffix(line, []byte("\n")) || json.Unmarshal(line, &e) != nil || e.Type == typeMetrics && e.Data == nil {
			break
		}
		list = append(list, e)
		l.add(e, len(line))
	}
	return list, l, nil
}

// log adds a message to a job's events. s.mu is held.
func (s *Service) log(j *job, level, message string) {
	s.addEvent(j, event{Level: level, Type: typeMessage, Message: message})
}

// addEvent does not fail: a job goes on without its events. s.mu is held.
func (s *Service) addEvent(j *job, e event) {
	if err := s.appendEvent(j, e); err != nil {
		s.note("job %s: an event is lost: %v", j.ID, err)
	}
}

func (s *Service) appendEvent(j *job, e event) (err error) {
	path := s.jobPath(j.ID, eventsName)
	if j.events == nil {
		if _, j.events, err = readEvents(path); err != nil {
			return err
		}
	}
	if j.events.has(e) {
		return nil
	}
	e.ID, e.Object, e.Created = fmt.Sprintf("ftevent-%s%08d", j.ID[len(j.ID)-12:], j.events.count), "fine_tuning.job.event", time.Now().Unix()
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	if err = f.Truncate(j.events.bytes); err == nil { // half a line of a kill or a full disk
		_, err = f.Write(append(line, '\n'))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	j.events.add(e, len(line)+1)
	return nil
}

func (s *Service) listEvents(w http.ResponseWriter, r *http.Request, c Caller) error {
	j, err := s.recordOf(r, c)
	if err != nil {
		return err
	}
	list, _, err := readEvents(s.jobPath(j.ID, eventsName))
	if err != nil {
		return err
	}
	return writePage(w, r, list, 20)
}

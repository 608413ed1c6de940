// Package review lets a person go through training data row by row: keep, drop, edit. What is decided is kept in a log
// at once, so a review goes on where it stopped. The result is another file; the data is only read.
//
//	log:  {"review":1}                                          the version of the format
//	      {"row":HASH,"nth":1,"choice":"drop"}                  a decision; the last one about a row counts
//	      {"row":HASH,"nth":1,"choice":"edit","edited":"{…}"}   the row as it was edited
//	      {"wrote":"SHA-256"}                                   the result, which is replaced if nobody else changed it
package review

import (
	"bytes"
	"cmp"
	"container/heap"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// Config says what is reviewed.
type Config struct {
	FS      vfs.FS
	Spec    data.Spec
	To      string         // the file for the result
	Remarks map[int]Remark // about rows, by their number in the order of the data; these come first
	Sample  int            // so many rows drawn at random, and no others; 0: all rows
	Seed    uint64

	// Corrections says that the data is held out, and Remarks are about a model's wrong answers to it. Only those rows are shown, and
	// the result has only the rows that were kept or edited, each with its [data.Origin].
	Corrections bool
}

// Remark is why a row should be looked at.
type Remark struct {
	Rank int // the lowest comes first
	Says []string

	Mistake Mistake // with Config.Corrections
}

// Mistake is a model's wrong answer to a row.
type Mistake struct {
	Kind     string `json:"kind"`
	Question string `json:"question"`
	Answer   string `json:"answer"`
	Want     string `json:"want"`
}

// Listed is a row of the queue in the list of mistakes.
type Listed struct {
	Mistake
	Choice Choice `json:"choice"`
}

// Limits of the rows that are looked at in one go. The next ones come when the review is begun again.
const (
	rowsMax  = 2000 // without a decision
	bytesMax = 256 << 20
)

// Row is a row under review.
type Row struct {
	File   string   `json:"file"`
	Line   int      `json:"line"`
	Says   []string `json:"says,omitempty"` // why it should be looked at
	Choice Choice   `json:"choice"`
	Fields []Field  `json:"fields"` // as they are after an edit
	Answer int      `json:"answer"` // the field with the answer, or else the last one that is read; −1: unknown
}

// waiting is a row in the queue.
type waiting struct {
	key  uint64 // the lowest comes first
	n    int    // its number in the data, which decides between equal keys
	id   identity
	file string
	line int
	says []string
	raw  []byte
}

func (w waiting) compare(other waiting) int {
	return cmp.Or(cmp.Compare(w.key, other.key), cmp.Compare(w.n, other.n))
}

// pile is a heap of rows, with the one on top that would be looked at last.
type pile []waiting

func (p pile) Len() int           { return len(p) }
func (p pile) Less(i, j int) bool { return p[i].compare(p[j]) > 0 }
func (p pile) Swap(i, j int)      { p[i], p[j] = p[j], p[i] }
func (p *pile) Push(w any)        { *p = append(*p, w.(waiting)) }
func (p *pile) Pop() any {
	last := len(*p) - 1
	w := (*p)[last]
	(*p)[last] = waiting{} // its text is free
	*p = (*p)[:last]
	return w
}

// Session is a review under way. Its methods may be called from any goroutine.
type Session struct {
	cfg  Config
	rows []waiting
	all  int // rows of the data
	mu   sync.Mutex
	log  *log
}

// logName is where the decisions for a result are kept.
func logName(to string) string { return to + ".review" }

// Begin reads the data and what was decided before.
func Begin(ctx context.Context, cfg Config) (_ *Session, err error) {
	if err := CheckResult(cfg.FS, cfg.To); err != nil {
		return nil, err
	}
	sum, err := sumOf(cfg.FS, cfg.To)
	if err != nil {
		return nil, err
	}
	s := &Session{cfg: cfg}
	if s.log, err = openLog(cfg.FS, logName(cfg.To)); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.log.close())
		}
	}()
	if sum != "" && !s.log.wrote[sum] {
		return nil, taken(cfg.To)
	}
	return s, s.fill(ctx)
}

// CheckResult refuses the name of a result if a file has it that no review has written.
func CheckResult(fsys vfs.FS, to string) error {
	there, err := vfs.Exists(fsys, to)
	if _, failed := fsys.Stat(logName(to)); there && errors.Is(failed, fs.ErrNotExist) {
		return taken(to)
	}
	return err
}

func taken(to string) error {
	return fmt.Errorf("%s is there and was not written by this review; name another file with --to", to)
}

// fill puts the rows to look at into the queue.
func (s *Session) fill(ctx context.Context) error {
	most, size := rowsMax+len(s.log.decisions), 0
	if s.cfg.Sample > 0 {
		most = s.cfg.Sample
	}
	var rows pile
	err := s.each(ctx, func(n int, id identity, raw []byte, e data.Example, err error) error {
		w := waiting{key: 1 << 62, n: n, id: id, file: e.File, line: e.Line}
		if r, ok := s.cfg.Remarks[n]; ok {
			w.key, w.says = uint64(r.Rank), r.Says
		} else if s.cfg.Corrections {
			return nil
		}
		if fault, ok := errors.AsType[*data.RowError](err); ok {
			w.key, w.says = 0, []string{"it can not be read: " + fault.Err.Error()}
		}
		if s.cfg.Sample > 0 {
			w.key = draw(id, s.cfg.Seed)
		}
		if len(rows) == most && w.compare(rows[0]) > 0 {
			return nil
		}
		w.raw = bytes.Clone(raw)
		heap.Push(&rows, w)
		for size += len(raw); len(rows) > most || len(rows) > 1 && size > bytesMax; {
			size -= len(heap.Pop(&rows).(waiting).raw)
		}
		return nil
	})
	slices.SortFunc(rows, waiting.compare)
	s.rows = rows
	if err == nil && len(s.rows) == 0 {
		err = errors.New("there are no rows")
	}
	return err
}

// draw is a row's place in a random order, which stays when other rows come or go.
func draw(id identity, seed uint64) uint64 {
	x := id.hash + 0x9e3779b97f4a7c15*(uint64(id.nth)+seed<<8)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// each reads all rows.
func (s *Session) each(ctx context.Context, do func(n int, id identity, raw []byte, e data.Example, err error) error) error {
	known, n := names{}, 0
	var failed error
	err := data.Rows(ctx, s.cfg.FS, s.cfg.Spec, func(raw []byte, e data.Example, err error) bool {
		if filepath.Clean(e.File) == filepath.Clean(s.cfg.To) {
			failed = fmt.Errorf("the result %s lies among the data; name a file elsewhere with --to", s.cfg.To)
			return false
		}
		failed = do(n, known.of(raw), raw, e, err)
		n++
		return failed == nil
	})
	s.all = n
	return errors.Join(err, failed)
}

// Counts is how far a review has come.
type Counts struct {
	Data    int `json:"data"`  // all rows
	Queue   int `json:"queue"` // rows to look at in this go
	Next    int `json:"next"`  // the first without a decision, from 0; Queue: none
	Kept    int `json:"kept"`
	Dropped int `json:"dropped"`
	Edited  int `json:"edited"`
}

// Counts tells how far the review has come.
func (s *Session) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := Counts{Data: s.all, Queue: len(s.rows)}
	c.Next = slices.IndexFunc(s.rows, func(w waiting) bool { return s.log.decisions[w.id].choice == Open })
	if c.Next < 0 {
		c.Next = len(s.rows)
	}
	for _, d := range s.log.decisions {
		switch d.choice {
		case Keep:
			c.Kept++
		case Drop:
			c.Dropped++
		case Edit:
			c.Edited++
		}
	}
	return c
}

// Row is a row of the queue, from 0.
func (s *Session) Row(at int) (Row, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at < 0 || at >= len(s.rows) {
		return Row{}, fmt.Errorf("there is no row %d; there are %d", at+1, len(s.rows))
	}
	w := s.rows[at]
	d := s.log.decisions[w.id]
	row := s.current(w)
	fields := s.fields(row)
	return Row{File: w.file, Line: w.line, Says: w.says, Choice: d.choice, Fields: fields, Answer: answerOf(&s.cfg.Spec, row, fields)}, nil
}

// fields are those of a row. A number or a truth value that a template writes into the example can be edited like a text.
func (s *Session) fields(row []byte) []Field {
	fields := fieldsOf(row)
	for i, f := range fields {
		if f.Fixed && s.cfg.Spec.Templated(f.Name) {
			fields[i].Fixed, fields[i].scalar = false, true
		}
	}
	return fields
}

// Mistakes lists the queue of a review of corrections, in its order. An edited row has its new question and answer.
func (s *Session) Mistakes() []Listed {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]Listed, len(s.rows))
	for i, w := range s.rows {
		list[i] = Listed{s.cfg.Remarks[w.n].Mistake, s.log.decisions[w.id].choice}
		if list[i].Choice != Edit {
			continue
		}
		e, _ := s.cfg.Spec.Row(s.current(w)) // Decide has read it
		if msgs, prompt, answer, ok := e.Question(); ok {
			if list[i].Question, list[i].Want = prompt, answer; msgs != nil {
				list[i].Question = msgs[len(msgs)-1].Content
			}
		}
	}
	return list
}

// current is a row as it is after an edit.
func (s *Session) current(w waiting) []byte {
	if d := s.log.decisions[w.id]; d.choice == Edit {
		return []byte(d.row)
	}
	return w.raw
}

// Decide notes what becomes of a row. With the choice Edit, texts has one for each field; nil leaves it as it is. A row
// that could not be read after an edit stays as it was.
func (s *Session) Decide(at int, choice Choice, texts []*string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at < 0 || at >= len(s.rows) {
		return fmt.Errorf("there is no row %d; there are %d", at+1, len(s.rows))
	}
	w := s.rows[at]
	e := entry{Row: w.id.hash, Nth: w.id.nth, Choice: choice}
	switch choice {
	case Open, Keep, Drop:
	case Edit:
		row, err := replaced(s.current(w), s.fields(s.current(w)), texts)
		if err != nil {
			return err
		}
		if _, err := s.cfg.Spec.Row(row); err != nil {
			return fmt.Errorf("it could not be read then, and stays as it was: %w", err)
		}
		if bytes.Equal(row, w.raw) {
			e.Choice = Keep
			break
		}
		e.Edited = string(row)
	default:
		return fmt.Errorf("%q is no choice; there are keep, drop and edit", choice)
	}
	return s.log.add(e)
}

// Close ends the review. What was decided stays.
func (s *Session) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.log.close()
	if err == nil && len(s.log.decisions)+len(s.log.wrote) == 0 {
		return s.cfg.FS.Remove(logName(s.cfg.To)) // there is nothing to go on with
	}
	return err
}

// oneLine is a row as JSONL has it.
func oneLine(row []byte) []byte {
	if bytes.IndexByte(row, '\n') < 0 {
		return row
	}
	var line bytes.Buffer
	if json.Compact(&line, row) == nil {
		return line.Bytes()
	}
	return bytes.ReplaceAll(row, []byte("\n"), []byte(" "))
}

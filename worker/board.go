package worker

import (
	"cmp"
	"errors"
	"fmt"
	"html"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/tfevents"
	"github.com/skein-ml/skein/internal/vfs"
)

// board writes the events of a job into a file for TensorBoard, beside training: a disk that is slow or full costs a
// line, not a step.
type board struct {
	tell func(console.Event) // nil: nobody listens
	wake chan struct{}       // one token: there is something to write
	now  chan struct{}       // one token: it is to be written at once
	end  chan struct{}       // closed when nothing more comes
	done chan struct{}       // closed when the file is complete, or has failed

	mu      sync.Mutex
	pending []byte // what is not written yet; nil once the file has failed
}

// Limits of a board.
const (
	boardEvery   = time.Second // between two writes
	boardPending = 4 << 20     // bytes that wait for a disk before it is given up
	boardEnd     = 2 * time.Second
)

// followOnBoard has the events of this run written to a folder of output.tensorboard, if the job wants that, until end
// is called. The run goes on after the step from.
func (r *run) followOnBoard(from int64) (end func()) {
	if r.boards == "" || r.mute {
		return func() {}
	}
	if from > 0 { // what was measured at that step is in an earlier file
		from++
	}
	at := time.Now()
	b := &board{tell: r.Emit, wake: make(chan struct{}, 1), now: make(chan struct{}, 1), end: make(chan struct{}), done: make(chan struct{}), pending: tfevents.Head(at, from)}
	folder := filepath.Join(r.boards, cmp.Or(r.label, r.Spec.Job.Name))
	// The files of a folder are read in the order of their names.
	go b.write(r.FS, folder, fmt.Sprintf("events.out.tfevents.%010d.%09d.skein", at.Unix(), at.Nanosecond()))
	r.Emit = func(e console.Event) {
		b.add(time.Now(), e)
		if b.tell != nil {
			b.tell(e)
		}
	}
	return func() {
		r.Emit = b.tell
		close(b.end)
		select {
		case <-b.done:
		case <-time.After(boardEnd): // a disk that hangs is not waited for
		}
	}
}

// fail gives the file up.
func (b *board) fail(err error) {
	b.mu.Lock()
	failed := b.pending == nil
	b.pending = nil
	b.mu.Unlock()
	if !failed && b.tell != nil {
		b.tell(console.Note{Text: fmt.Sprintf("output.tensorboard: %v; the job goes on, and writes its curves there again when it is started again", err)})
	}
}

// add keeps an event for the file.
func (b *board) add(at time.Time, e console.Event) {
	b.mu.Lock()
	full := len(b.pending) > boardPending
	if b.pending != nil && !full {
		b.pending = record(b.pending, at, e)
	}
	b.mu.Unlock()
	if full {
		b.fail(errors.New("the disk takes too long"))
		return
	}
	signal(b.wake)
	if _, published := e.(console.Published); published { // the job may go on from there, and not say again what came before
		signal(b.now)
	}
}

// signal leaves a token in a channel that holds one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// record adds an event to a file.
func record(file []byte, at time.Time, e console.Event) []byte {
	if e, ok := e.(console.Answered); ok {
		return tfevents.Text(file, at, e.Step, "answers/"+html.EscapeString(oneLine(e.Prompt)), tfevents.Literal(oneLine(e.Answer)))
	}
	if step, list := scalars(e); len(list) > 0 {
		return tfevents.Scalars(file, at, step, list...)
	}
	return file
}

// scalars are the numbers of an event, under the names that the trainers of transformers and TRL have made usual.
func scalars(e console.Event) (step int64, list []tfevents.Scalar) {
	switch e := e.(type) {
	case console.Step:
		list = []tfevents.Scalar{{Tag: "train/learning_rate", Value: e.LearningRate}, {Tag: "train/tokens_per_second", Value: e.TokensPerSecond}}
		if e.Skipped == "" {
			list = append(list, tfevents.Scalar{Tag: "train/loss", Value: e.Loss}, tfevents.Scalar{Tag: "train/grad_norm", Value: e.GradientNorm})
		}
		return e.Step, withFigures(list, "train/", e.Figures)
	case console.Evaluated:
		list = []tfevents.Scalar{{Tag: "eval/loss", Value: e.Loss}}
		if e.ExactMatch != nil && e.Asked > 0 {
			list = append(list, tfevents.Scalar{Tag: "eval/exact_match", Value: float64(*e.ExactMatch) / float64(e.Asked)})
		}
		return e.Step, withFigures(list, "eval/", e.Figures)
	}
	return 0, nil
}

// withFigures adds the figures of a job with train.loss.
func withFigures(list []tfevents.Scalar, prefix string, figures console.Figures) []tfevents.Scalar {
	for _, name := range slices.Sorted(maps.Keys(figures)) {
		list = append(list, tfevents.Scalar{Tag: prefix + name, Value: figures[name]})
	}
	return list
}

func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// write writes the file until the run ends.
func (b *board) write(fsys vfs.FS, folder, name string) {
	defer close(b.done)
	if err := fsys.MkdirAll(folder); err != nil {
		b.fail(err)
		return
	}
	f, err := fsys.Create(filepath.Join(folder, name))
	if err != nil {
		b.fail(err)
		return
	}
	err = b.writeTo(f)
	if err := errors.Join(err, f.Close()); err != nil {
		b.fail(err)
	}
}

func (b *board) writeTo(f vfs.File) error {
	for over := false; ; {
		b.mu.Lock()
		some := b.pending
		if some != nil {
			b.pending = []byte{}
		}
		b.mu.Unlock()
		if len(some) > 0 {
			if _, err := f.Write(some); err != nil {
				return err
			}
		}
		if over || some == nil {
			return nil
		}
		select {
		case <-b.wake:
			select {
			case <-time.After(boardEvery):
			case <-b.now:
			case <-b.end:
			}
		case <-b.end:
			over = true // one more look
		}
	}
}

package check

import (
	"context"
	"errors"
	"strings"

	"github.com/skein-ml/skein/data"
)

// RowsMax is the most rows that are checked at once: they take some 300 bytes each.
const RowsMax = 20_000_000

// record is what is kept of a row, besides its sketch and its excerpt.
type record struct {
	whole, question, answer uint64 // hashes of the plain texts
	file                    uint32
	line                    uint32
	bytes                   uint32 // of question and answer
	faults                  fault
	form                    form
	spoken                  language
	held                    bool // it belongs to the validation data
	free                    bool
	ranked, untrained       bool   // see [Row]
	short                   bool   // the answer is right as a whole or wrong, as a class is
	known                   uint32 // the row of a benchmark that it has a text of; 0: none
}

// Set is data under examination.
type Set struct {
	// Learn is the job's data.learn. Set it before rows are read.
	Learn data.Learn

	files    []string
	rows     []record
	sketches []sketch
	drawn    []bool   // whether a row is long enough to have a sketch
	near     families // see alikes
	excerpts []string
	classes  map[string]int // short answers of the training rows, as they are written
	many     bool           // there are too many short answers for classes
	openings map[string]int // of questions
	sample   []byte         // answers, for their variety

	asked, heldAsked *topics     // questions of both sides
	benchmarks       *Benchmarks // nil: rows are not compared with any
}

// Limits of what is kept beside rows.
const (
	classesMax  = 1000
	classBytes  = 48
	openingsMax = 100_000
	sampleBytes = 1 << 20
)

// NewSet returns an empty set.
func NewSet() *Set {
	return &Set{classes: map[string]int{}, openings: map[string]int{}, asked: newTopics(topicsMax), heldAsked: newTopics(heldMax)}
}

// examined is a row that was looked at, before it is added.
type examined struct {
	record
	sketch  sketch
	drawn   bool
	excerpt string
	file    string
	answer  string // only of short ones, and a beginning for the sample
	opening string
	topic   []uint64 // of the questions that are compared
}

// chunkRows is how many rows a thread looks at in one go.
const chunkRows = 256

// Read adds the rows that source yields, to the training data or to the validation data.
func (s *Set) Read(ctx context.Context, threads int, held bool, source func(yield func(data.Example) bool) error) error {
	type chunk struct {
		in   []data.Example
		done chan []examined
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	work, order := make(chan chunk), make(chan chunk, 4*threads)
	for range threads {
		go func() {
			for c := range work {
				out := make([]examined, len(c.in))
				for i, e := range c.in {
					r := RowOf(e)
					if s.Learn == data.Everything && e.Schema == data.SchemaMessages {
						r.Earlier = []string{r.Question}
					}
					out[i] = s.look(r, held)
				}
				c.done <- out
			}
		}()
	}
	failed := make(chan error, 1)
	go func() {
		defer close(order)
		defer close(work)
		var in []data.Example
		send := func() bool {
			c := chunk{in, make(chan []examined, 1)}
			in = nil
			for _, to := range []chan chunk{order, work} {
				select {
				case to <- c:
				case <-ctx.Done():
					return false
				}
			}
			return true
		}
		err := source(func(e data.Example) bool {
			in = append(in, e)
			return len(in) < chunkRows || send()
		})
		if len(in) > 0 && err == nil {
			send()
		}
		failed <- err
	}()
	for c := range order {
		select {
		case rows := <-c.done:
			for i := range rows {
				if len(s.rows) == RowsMax {
					return errTooMany
				}
				s.add(&rows[i])
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return errors.Join(<-failed, ctx.Err())
}

var errTooMany = errors.New("there are more than 20 million rows: check a part of them")

// look examines one row. Several threads do so.
func (s *Set) look(r Row, held bool) examined {
	x := examined{file: r.File, excerpt: r.excerpt()}
	question, answer := plain(nil, r.Question), plain(nil, r.Answer)
	both := append(append(append(make([]byte, 0, len(question)+len(answer)+1), question...), 0), answer...)
	if r.Ranked {
		both = append(append(both, byte(truth(r.Untrained))), plain(nil, r.Rejected)...)
	}
	x.record = record{
		whole: hashOf(both), question: hashOf(question), answer: hashOf(answer), line: uint32(r.Line),
		bytes: uint32(len(r.Question) + len(r.Answer)), faults: faultsOf(&r), form: formOf(r.Answer), held: held, free: r.Free,
		ranked: r.Ranked, untrained: r.Untrained,
	}
	if !r.Untrained {
		x.spoken = languageOf(answer)
	}
	if asks := languageOf(question); !r.Free && asks != 0 && x.spoken != 0 && asks != x.spoken {
		x.faults |= faultOtherLanguage
	}
	if x.faults&(faultSecret|faultPersonal) != 0 {
		x.excerpt = "" // it is not shown around
	}
	x.sketch, x.drawn = sketchOf(both)
	if class := r.Class(); class != "" {
		x.short, x.answer = true, class
	} else {
		x.answer = r.Answer[:min(len(r.Answer), 512)]
	}
	if s.topics(held).wants(x.question) && !r.Free {
		x.topic = topicOf(r.Question)
	}
	if s.benchmarks != nil && !held {
		var words []uint64
		if x.known, words = s.benchmarks.in(r.Question, nil); x.known == 0 {
			x.known, _ = s.benchmarks.in(r.Answer, words)
		}
	}
	if words := strings.Fields(string(question[:min(len(question), 80)])); len(words) > 4 {
		x.opening = strings.Join(words[:4], " ")
	}
	return x
}

func (s *Set) topics(held bool) *topics {
	if held {
		return s.heldAsked
	}
	return s.asked
}

func (s *Set) add(x *examined) {
	if n := len(s.files); n == 0 || s.files[n-1] != x.file {
		s.files = append(s.files, x.file)
	}
	x.record.file = uint32(len(s.files) - 1)
	s.rows, s.sketches = append(s.rows, x.record), append(s.sketches, x.sketch)
	s.drawn, s.excerpts = append(s.drawn, x.drawn), append(s.excerpts, strings.Clone(x.excerpt))
	s.topics(x.held).add(x.question, uint32(len(s.rows)-1), x.topic)
	if x.held {
		return
	}
	if x.short && !s.many {
		s.classes[x.answer]++
		s.many = len(s.classes) > classesMax
	}
	if x.opening != "" && (len(s.openings) < openingsMax || s.openings[x.opening] > 0) {
		s.openings[x.opening]++
	}
	if len(s.sample) < sampleBytes {
		s.sample = append(append(s.sample, x.answer...), '\n')
	}
}

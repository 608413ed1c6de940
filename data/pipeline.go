package data

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"
)

// chunkLines and chunkBytes bound the lines that one thread tokenizes at a time: the bound that is reached first ends a chunk.
const (
	chunkLines = 256
	chunkBytes = 1 << 18
)

// keepBadLines is how many bad lines are reported in full.
const keepBadLines = 20

// chunk is some lines on their way from the reader over a tokenizing thread to the packer.
type chunk struct {
	path  string
	read  *reading
	lines []rawLine
	bytes int64
	rows  []encodedRow  // filled by the thread
	done  chan<- *chunk // takes the chunk when it is through
}

// rawLine is a line, or its fault.
type rawLine struct {
	number int
	text   []byte
	err    error
}

// encodedRow is a line that went through the encoder, or its fault.
type encodedRow struct {
	line   int
	schema Schema
	format string
	held   bool // the validation share takes it
	x      encoded
	unit   []encoded // in place of x, of a row with a purpose
	prompt []byte    // its line in prompts.jsonl
	err    error
}

// encodeAll takes sources through decoding, tokenizing, fitting and packing. Tokenizing runs on several threads; everything
// that decides runs on this one, in the order of the lines, so the result does not depend on how many there are.
func (j *job) encodeAll(ctx context.Context, sources []Source, train, held *split, share float64) error {
	g, ctx := errgroup.WithContext(ctx)
	threads := j.spec.Threads
	work := make(chan *chunk)                  // unbuffered: a chunk in hand is enough
	order := make(chan chan *chunk, 2*threads) // bounds the chunks in memory
	g.Go(func() error {
		defer close(work)
		defer close(order)
		return j.readChunks(ctx, sources, work, order)
	})
	for range threads {
		g.Go(func() error {
			enc := newEncoder(j.enc, j.spec.Learn)
			for c := range work {
				c.encode(enc, share)
				c.done <- c // has room for one, so this never blocks
			}
			return nil
		})
	}
	g.Go(func() error { return j.collect(ctx, order, train, held) })
	return g.Wait()
}

// readChunks cuts the sources into chunks, and queues each for a thread and, in order, for the packer.
func (j *job) readChunks(ctx context.Context, sources []Source, work chan<- *chunk, order chan<- chan *chunk) error {
	send := func(c *chunk) error {
		done := make(chan *chunk, 1)
		c.done = done
		select {
		case order <- done:
		case <-ctx.Done():
			return ctx.Err()
		}
		select {
		case work <- c:
		case <-ctx.Done():
			return ctx.Err()
		}
		return nil
	}
	for _, s := range sources {
		if err := j.readSource(ctx, s, send); err != nil {
			return err
		}
	}
	return nil
}

// readSource cuts one file into chunks.
func (j *job) readSource(ctx context.Context, s Source, send func(*chunk) error) error {
	in, err := openInput(ctx, j.fsys, s.path, &j.spec, j.reading)
	if err != nil {
		return err
	}
	defer in.close()
	c := &chunk{path: s.path, read: in.read}
	size, before := 0, int64(0)
	for {
		row, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return in.fail(err)
		}
		c.lines = append(c.lines, rawLine{row.Line, append([]byte(nil), row.JSON...), row.Err})
		size += len(row.JSON) + 1
		if len(c.lines) == chunkLines || size >= chunkBytes {
			now := min(in.file.read, s.Bytes)
			c.bytes, before = now-before, now
			if err := send(c); err != nil {
				return err
			}
			c, size = &chunk{path: s.path, read: in.read}, 0
		}
	}
	if err := in.unchanged(s); err != nil {
		return err
	}
	c.bytes = s.Bytes - before
	return send(c)
}

// encode decodes and tokenizes the lines.
func (c *chunk) encode(enc *encoder, share float64) {
	if c.read.purpose != "" {
		c.encodeUnits(enc, share, c.read.purpose)
		return
	}
	c.rows = make([]encodedRow, len(c.lines))
	for i, l := range c.lines {
		r := &c.rows[i]
		r.line, r.err = l.number, l.err
		if r.err != nil {
			continue
		}
		e, err := c.read.example(l.text)
		if r.err = err; err != nil {
			continue
		}
		r.schema, r.format, r.held = e.Schema, e.Format, e.held(share)
		r.x, r.err = enc.encode(e)
	}
	c.lines = nil
}

// collect packs rows in order.
func (j *job) collect(ctx context.Context, order <-chan chan *chunk, train, held *split) error {
	k := collector{job: j, train: train, held: held}
	for done := range order {
		var c *chunk
		select {
		case c = <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
		for i := range c.rows {
			if err := k.row(c.path, &c.rows[i]); err != nil {
				return err
			}
		}
		j.read += c.bytes
		if j.spec.Progress != nil {
			j.spec.Progress(j.read, j.total)
		}
	}
	return ctx.Err()
}

// collector packs each row, holds it out for validation, or skips it.
type collector struct {
	job         *job
	train, held *split
	schema      Schema // of the first good row
	first       RowError
	format      string // of the first good row of its file
	formatFirst RowError
}

func (k *collector) row(path string, r *encodedRow) error {
	if r.err != nil {
		return k.bad(&RowError{path, r.line, r.err})
	}
	if k.schema == "" {
		k.schema, k.first = r.schema, RowError{File: path, Line: r.line}
	}
	if r.schema != k.schema {
		return &RowError{path, r.line, fmt.Errorf("the row is %s, but %s:%d is %s; all rows must have one schema", r.schema, k.first.File, k.first.Line, k.schema)}
	}
	if k.formatFirst.File != path {
		k.format, k.formatFirst = r.format, RowError{File: path, Line: r.line}
	}
	if r.format != k.format {
		return k.bad(&RowError{path, r.line, fmt.Errorf("the row is %s, but line %d is %s; one file holds rows of one kind", r.format, k.formatFirst.Line, k.format)})
	}
	s := k.train
	if r.held {
		s = k.held
	}
	if r.unit != nil {
		return s.addUnit(r, &k.job.spec)
	}
	if err := fit(r.x, s.m.SequenceLength, s.m.TooLong, &s.m.Report, s.packer.add); err != nil || s.name != trainName || k.job.mixer == nil {
		return err
	}
	return k.job.mixer.mix(s)
}

// bad counts a bad line, and stops at the first one over the limit.
func (k *collector) bad(e *RowError) error {
	report, limit := &k.train.m.Report, k.job.spec.MaxBadLines
	report.BadLines++
	switch {
	case limit == 0:
		return e
	case report.BadLines > int64(limit):
		return fmt.Errorf("%w (and %d bad lines before it, the first %s; data.maxBadLines is %d)", e, limit, report.BadLineErrors[0], limit)
	}
	if len(report.BadLineErrors) < keepBadLines {
		report.BadLineErrors = append(report.BadLineErrors, e.Error())
	}
	return nil
}

package data

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// Recognised says how a file is read.
type Recognised struct {
	File    string       `json:"file"`
	Source  source.About `json:"source"`
	Format  string       `json:"format"`            // of its first row, as "Alpaca"
	Columns []string     `json:"columns,omitempty"` // that are used, as "question: Frage"
	Roles   []string     `json:"roles,omitempty"`   // in the order of the first row
}

// Shown is a row as the model sees it.
type Shown struct {
	File    string
	Line    int
	IDs     []int32
	InLoss  []bool   // for each token, whether it is a target
	TooLong bool     // it is longer than a sequence
	Lost    []string // content of the row that is not in the tokens, in words
	Side    string   // of a row with a purpose: chosen, rejected, good or bad
	Err     error    // instead of all that: the row cannot be read
}

// seekRows is how far Show looks for a column that rows may lack, before it takes its name for a mistake.
const seekRows = 10_000

// Show recognises the files of one side of a spec, and encodes its first rows: n of each format.
func Show(ctx context.Context, fsys vfs.FS, spec Spec, validation bool, n int, enc Encoder) (files []Recognised, rows []Shown, err error) {
	patterns, split := spec.Train, source.Train
	if validation {
		patterns, split = spec.Validation, source.Validation
	}
	paths, err := expand(fsys, patterns, split)
	if err != nil {
		return nil, nil, err
	}
	read, encode := spec.reading(), newEncoder(enc, spec.Learn)
	shown := map[string]int{}
	for _, path := range paths {
		in, err := openInput(ctx, fsys, path, &spec, read)
		if err != nil {
			return nil, nil, err
		}
		file := Recognised{File: path, Source: in.About}
		own := in.read
		in.close()
		seek := 0 // rows behind the shown ones that may be read, to find columns that the shown ones lack
		if !validation && in.About.Columns == nil {
			seek = seekRows
		}
		done := false
		_, err = exampleFile(ctx, fsys, path, &spec, read, func(e Example, err error) (more bool, _ error) {
			if done {
				seek--
				return seek > 0 && read.found.waiting(), nil
			}
			defer func() {
				done = !more
				more = more || seek > 0 && read.found.waiting()
			}()
			row := Shown{File: path, Line: e.Line, Err: err}
			if err == nil {
				if file.Format == "" {
					file.describe(own, e)
				}
				if shown[e.Format] == n {
					return false, nil
				}
				var x encoded
				if x, err = encode.encode(e); err != nil {
					row.Err = &RowError{path, e.Line, err}
				}
				row.IDs, row.InLoss, row.TooLong = x.ids, x.target, len(x.ids) > spec.SequenceLength
				row.Lost = lostTexts(x.lost)
				if len(x.target) > 0 {
					row.InLoss[0] = false // nothing stands before it
				}
			}
			shown[e.Format]++
			rows = append(rows, row.sides(e, encode, spec.Purpose)...)
			return shown[e.Format] < n, nil
		})
		if err != nil {
			return nil, nil, err
		}
		files = append(files, file)
	}
	if !validation { // held-out rows may lack columns that rows of training have
		if err := read.found.missing(paths); err != nil {
			return nil, nil, err
		}
	}
	return files, rows, nil
}

// lostTexts say in words what a row loses. Which columns it is read by, the line of its file tells.
func lostTexts(kinds []string) (texts []string) {
	for _, kind := range kinds {
		if kind != ownColumns {
			texts = append(texts, "rows "+advice[kind])
		}
	}
	return texts
}

// describe names the columns and roles that an example was made of.
func (f *Recognised) describe(read *reading, e Example) {
	f.Format = e.Format
	for _, m := range e.Messages {
		if !slices.Contains(f.Roles, m.Role) {
			f.Roles = append(f.Roles, m.Role)
		}
	}
	for _, ours := range slices.Sorted(maps.Keys(read.theirs)) {
		name := read.theirs[ours]
		if t := read.templates.parts[ours]; t != nil {
			name = "template"
			if columns := t.Columns(); len(columns) > 0 {
				name += " of " + strings.Join(columns, " + ")
			}
		}
		f.Columns = append(f.Columns, fmt.Sprintf("%s: %s", ours, name))
	}
}

// sides is a row as a loss on preferences reads it: a pair has two.
func (row Shown) sides(e Example, c *encoder, purpose Purpose) []Shown {
	switch {
	case row.Err != nil:
	case purpose == Ratings:
		row.Side = map[bool]string{false: "good", true: "bad"}[e.Undesirable]
	case purpose == Pairs:
		x, err := c.encode(*e.Rejected)
		row.Side = "chosen"
		return []Shown{row, {File: row.File, Line: row.Line, Side: "rejected", IDs: x.ids, InLoss: x.target, Err: err}}
	}
	return []Shown{row}
}

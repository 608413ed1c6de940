package data

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// The files of a job may have different columns. data.columns applies to those that have the columns it names. Another file is
// read by its own column names, if these are known ones and some file does have the named columns; else a name is mistyped, and
// the file is refused.

// siblings is what a reading knows about all files of its spec. One goroutine opens the files, so it has no lock.
type siblings struct {
	paths    []string // nil: they are not listed yet
	searched bool
	mapped   bool // one of them has the columns of data.columns
}

// ownColumns is the kind in [Report].Lost of rows to which data.columns does not apply.
const ownColumns = "columns"

// forFile is the reading of a file: x, or one without data.columns.
func (x *reading) forFile(ctx context.Context, fsys vfs.FS, path string, spec *Spec) *reading {
	if x.lacking(nil) == "" { // no column is asked for
		return x
	}
	all := x.siblings
	if all.paths == nil {
		train, _ := expand(fsys, spec.Train, source.Train) // whoever reads a side reports its errors
		held, _ := expand(fsys, spec.Validation, source.Validation)
		all.paths = slices.Concat(train, held)
	}
	mapped := func(path string) bool { return x.lacking(x.columnsOf(ctx, fsys, path, spec)) == "" }
	if len(all.paths) < 2 && !spec.Inherited || mapped(path) {
		return x
	}
	if !all.searched {
		all.searched, all.mapped = true, slices.ContainsFunc(all.paths, mapped)
	}
	own := x.own()
	if !all.mapped && !spec.Inherited {
		return x
	}
	if _, err := own.recognise(own.named(emptyRow(own.columnsOf(ctx, fsys, path, spec)), false)); err != nil {
		return x
	}
	own.unmapped = !spec.Inherited
	return own
}

// peekRows is how many rows tell the columns of a file without a header.
const peekRows = 100

// columnsOf are the columns of a file; none if it cannot be read.
func (x *reading) columnsOf(ctx context.Context, fsys vfs.FS, path string, spec *Spec) []string {
	in, err := openSource(ctx, fsys, path, spec, x)
	if err != nil {
		return nil
	}
	defer in.close()
	if in.About.Columns != nil {
		return in.About.Columns
	}
	columns := map[string]json.RawMessage{}
	for range peekRows {
		r, err := in.Next()
		if err != nil {
			break
		}
		if line := nanAsNull(element(r.JSON)); r.Err == nil && isObject(line) {
			for name := range members(line) {
				columns[name] = nil
			}
		}
	}
	return slices.Sorted(maps.Keys(columns))
}

func isObject(line []byte) bool { return len(line) > 0 && line[0] == '{' && json.Valid(line) }

// emptyRow is a row with an empty text in each column.
func emptyRow(columns []string) map[string]json.RawMessage {
	row := map[string]json.RawMessage{}
	for _, c := range columns {
		row[c] = json.RawMessage(`""`)
	}
	return row
}

// Mixed tells whether the training files of a spec have rows of different kinds. These cannot share one file as they are
// written; [Spec.Standard] gives them one form.
func Mixed(ctx context.Context, fsys vfs.FS, spec Spec) (bool, error) {
	paths, err := expand(fsys, spec.Train, source.Train)
	if err != nil || len(paths) < 2 {
		return false, err
	}
	type kind struct {
		format   string
		unmapped bool
	}
	read, kinds := spec.reading(), map[kind]bool{}
	for _, path := range paths {
		_, err := exampleFile(ctx, fsys, path, &spec, read, func(e Example, bad error) (more bool, _ error) {
			if bad == nil {
				kinds[kind{e.Format, slices.Contains(e.Unused, ownColumns)}] = true
			}
			return bad != nil, nil
		})
		if err != nil || len(kinds) > 1 {
			return err == nil, err
		}
	}
	return false, nil
}

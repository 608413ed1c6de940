package data

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// Examples reads the rows of one side of a spec, training or validation, in the order of the files, without tokenizing them:
// for evaluation by generation. It ends when yield returns false. Bad lines are skipped as far as the spec allows.
func Examples(ctx context.Context, fsys vfs.FS, spec Spec, validation bool, yield func(Example) bool) error {
	patterns, share, split := spec.Train, spec.ValidationShare, source.Train
	if validation && len(spec.Validation) > 0 {
		patterns, share, split = spec.Validation, 0, source.Validation
	} else if validation && share == 0 {
		return errors.New("data.validation names neither files nor a share")
	}
	paths, err := expand(fsys, patterns, split)
	if err != nil {
		return err
	}
	read, bad := spec.reading(), 0
	for _, path := range paths {
		more, err := exampleFile(ctx, fsys, path, &spec, read, func(e Example, err error) (bool, error) {
			if err != nil {
				if bad++; bad > spec.MaxBadLines {
					return false, err
				}
				return true, nil
			}
			// A share sends its examples to validation, the rest to training; without one all belong to the side asked for.
			if share > 0 && e.held(share) != validation {
				return true, nil
			}
			return yield(e), nil
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// FirstExample is the first example of the training side of a spec; the zero Example if there is none.
func FirstExample(ctx context.Context, fsys vfs.FS, spec Spec) (first Example, err error) {
	err = Examples(ctx, fsys, spec, false, func(e Example) bool {
		first = e
		return false
	})
	return first, err
}

// FirstExample is that of the spec from which the data was prepared. A job that an older release began with rows that are refused
// today, as single turns of chats, goes on with the texts that they were.
func (p *Prepared) FirstExample(ctx context.Context, fsys vfs.FS, spec Spec) (Example, error) {
	first, err := FirstExample(ctx, fsys, spec)
	if _, refused := errors.AsType[*RowError](err); refused && slices.Contains(spec.Begun, p.TrainManifest.ContentHash) {
		return Example{Schema: SchemaText}, nil
	}
	return first, err
}

// Row reads one row of JSON as the spec reads those of its files. A row without the columns of data.columns may come from a
// file that is read by its own column names.
func (s *Spec) Row(row []byte) (Example, error) {
	read := s.reading()
	e, err := read.example(row)
	if line := nanAsNull(element(row)); err != nil && isObject(line) && read.lacking(slices.Collect(maps.Keys(members(line)))) != "" {
		if own, failed := read.own().example(row); failed == nil {
			return own, nil
		}
	}
	return e, err
}

// Rows reads the rows of the training side of a spec as they are written, each as one JSON object, with what they were read
// as or why they can not be read. It ends when yield returns false.
func Rows(ctx context.Context, fsys vfs.FS, spec Spec, yield func(raw []byte, e Example, err error) bool) error {
	paths, err := expand(fsys, spec.Train, source.Train)
	if err != nil {
		return err
	}
	read := spec.reading()
	for _, path := range paths {
		var raw []byte
		more, err := rowFile(ctx, fsys, path, &spec, read, func(row []byte) { raw = row }, func(e Example, err error) (bool, error) {
			return yield(raw, e, err), nil
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// exampleFile calls row with every row of a file, or with the row's fault, until row returns false or an error.
func exampleFile(ctx context.Context, fsys vfs.FS, path string, spec *Spec, read *reading, row func(Example, error) (bool, error)) (more bool, err error) {
	return rowFile(ctx, fsys, path, spec, read, func([]byte) {}, row)
}

// rowFile is exampleFile that passes each row to raw first, as JSON that is valid until the next row.
func rowFile(ctx context.Context, fsys vfs.FS, path string, spec *Spec, read *reading, raw func([]byte), row func(Example, error) (bool, error)) (more bool, err error) {
	in, err := openInput(ctx, fsys, path, spec, read)
	if err != nil {
		return false, err
	}
	defer in.close()
	for {
		r, err := in.Next()
		if errors.Is(err, io.EOF) {
			return true, nil
		}
		if err != nil {
			return false, in.fail(err)
		}
		var e Example
		raw(element(r.JSON))
		if err = r.Err; err == nil {
			e, err = in.read.example(r.JSON)
		}
		e.File, e.Line = path, r.Line
		if err != nil {
			err = &RowError{path, r.Line, err}
		}
		if more, err := row(e, err); err != nil || !more {
			return false, err
		}
	}
}

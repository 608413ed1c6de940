package version

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/check"
	"github.com/skein-ml/skein/internal/vfs"
)

// Config says what is added to a data set.
type Config struct {
	FS      vfs.FS
	Set     string    // its folder, which is made if it is not there
	Spec    data.Spec // Train and Validation are the new files. Without a mapping they are read like the version before
	HoldOut float64   // share of the new questions that go to the validation data
	Replace bool      // training rows that the new files do not have are left out

	Time           time.Time
	By, From, Note string
}

// ErrNothingNew says that a new version would have the rows of the last one.
var ErrNothingNew = errors.New("the data set has all of these rows; no version was made")

// The sides of a data set.
const (
	train = iota
	validation
)

var sideNames = [2]string{"train", "validation"}

// side is what is known of the rows of one side.
type side struct {
	earlier map[data.Key]int32 // rows of the version before, by question
	added   map[data.Key]int32 // new rows, by question
	rows    map[data.Key]bool  // earlier and new rows; true: the new files have it
}

// addition is a version being made.
type addition struct {
	Config
	record  Record
	draft   string // folder
	schema  data.Schema
	convert bool // the new files have other columns than the data set, and get the standard ones
	sides   [2]side

	corrected map[data.Key]bool // questions of the new rows that were made of held-out rows
	origins   map[string]bool   // hashes of those held-out rows
}

// Add makes the next version of a data set: the rows of the last one, and those of new files. It appears whole or not at all.
//
// A row that the data set has is not added again. A new answer to a question that it has exactly once replaces the old one. No
// question gets onto both sides: a new row goes where its question is, but a correction (see [data.OriginColumn]) goes to the
// training data, and takes its question out of the validation data.
func Add(ctx context.Context, c Config) (_ Record, err error) {
	a := &addition{Config: c, corrected: map[data.Key]bool{}, origins: map[string]bool{}}
	for i := range a.sides {
		a.sides[i] = side{map[data.Key]int32{}, map[data.Key]int32{}, map[data.Key]bool{}}
	}
	last, err := a.begin()
	if err != nil {
		return Record{}, err
	}
	a.draft = filepath.Join(c.Set, ".adding-"+vfs.Unique())
	if err := c.FS.MkdirAll(a.draft); err != nil {
		return Record{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(vfs.AdviseOnSpace(err), c.FS.RemoveAll(a.draft))
			if last.Name == "" {
				_ = c.FS.Remove(c.Set) // only if it is empty
			}
		}
	}()
	last.Rows = a.record.Rows // the columns are the same, and the words of a template may be new
	earlier := last.Spec(filepath.Join(c.Set, last.Name))
	for _, step := range []func(context.Context, data.Spec) error{a.index, a.findCorrections, a.addRows, a.copyRows} {
		if err := step(ctx, earlier); err != nil {
			return Record{}, err
		}
	}
	if n := a.record.Changes; n.Train+n.Validation+n.Removed+n.Moved == 0 && last.Name != "" {
		return Record{}, ErrNothingNew
	}
	if len(a.record.Train) == 0 {
		return Record{}, errors.New("no row is left for training; add more rows, or hold out fewer")
	}
	if err := a.countSimilar(ctx); err != nil {
		return Record{}, err
	}
	return a.record, a.publish()
}

// begin finds the last version, and how the new files are read.
func (a *addition) begin() (last Record, err error) {
	if _, err := Read(a.FS, a.Set); err == nil {
		return last, fmt.Errorf("%s is a version, and never changes; add to its data set, %s", a.Set, filepath.Dir(filepath.Clean(a.Set)))
	}
	if info, err := a.FS.Stat(a.Set); err == nil && !info.IsDir() {
		return last, fmt.Errorf("%s is a file; name the folder of the data set first, then the files to add", a.Set)
	}
	log, err := Log(a.FS, a.Set)
	if err != nil {
		return last, err
	}
	given := a.Spec.Mapping()
	a.record = Record{Format: format, Version: formatVersion, Name: "v1", Time: a.Time.UTC().Truncate(time.Second), By: a.By, From: a.From, Note: a.Note, Rows: given}
	if len(log) == 0 {
		if names, _ := a.FS.ReadDir(a.Set); slices.ContainsFunc(names, func(name string) bool { return !strings.HasPrefix(name, ".") }) {
			return last, fmt.Errorf("%s has other files, and no versions; name a new folder for the data set", a.Set)
		}
		return last, nil
	}
	last = log[len(log)-1]
	a.record.Name = fmt.Sprintf("v%d", Number(last.Name)+1)
	if a.convert = !given.IsZero() && !given.SameColumns(last.Rows); a.convert || given.IsZero() {
		a.record.Rows = last.Rows
	}
	if !a.convert {
		a.Spec.Columns, a.Spec.Roles, a.Spec.Template = nil, nil, nil
		a.Spec = a.Spec.Inherit(a.record.Rows)
	}
	return last, last.Verify(a.FS, filepath.Join(a.Set, last.Name))
}

// row is a row with its keys.
type row struct {
	raw             []byte
	file            string
	question, whole data.Key
}

// each reads the rows of one side of a spec. A row that cannot be read, or is of another kind than the first, is an error.
func (a *addition) each(ctx context.Context, spec data.Spec, of int, do func(row) error) (err error) {
	if of == validation {
		spec.Train, spec.Validation = spec.Validation, spec.Train // the other side tells to which files the columns apply
	}
	if len(spec.Train) == 0 {
		return nil
	}
	failed := data.Rows(ctx, a.FS, spec, func(raw []byte, e data.Example, bad error) bool {
		if a.schema == "" {
			a.schema = e.Schema
		}
		if err = bad; err == nil && e.Schema != a.schema {
			err = fmt.Errorf("%s:%d: the row is of the kind %q, and the data set of the kind %q; a job trains on one kind", e.File, e.Line, e.Schema, a.schema)
		}
		if err == nil {
			r := row{raw: raw, file: e.File}
			r.question, r.whole = e.Keys()
			err = do(r)
		}
		return err == nil
	})
	return errors.Join(err, failed)
}

// index takes note of the rows of the last version.
func (a *addition) index(ctx context.Context, earlier data.Spec) error {
	for of, s := range a.sides {
		err := a.each(ctx, earlier, of, func(r row) error {
			s.earlier[r.question]++
			s.rows[r.whole] = false
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *addition) findCorrections(ctx context.Context, _ data.Spec) error {
	return a.each(ctx, a.Spec, train, func(r row) error {
		if _, origin := data.CutOrigin(r.raw); origin != "" {
			a.corrected[r.question], a.origins[origin] = true, true
		}
		return nil
	})
}

// place is the side on which a new row belongs, given the side for which it was named. ok is false for a validation row that is
// trained on. A question that many rows share, such as "Write a poem", identifies none of them.
func (a *addition) place(r row, named int) (of int, ok bool) {
	trained, held := &a.sides[train], &a.sides[validation]
	asked := trained.earlier[r.question] + trained.added[r.question]
	_, isTrained := trained.rows[r.whole]
	_, isHeld := held.rows[r.whole]
	switch {
	case named == validation:
		return validation, !isTrained && asked != 1 && !a.corrected[r.question]
	case a.corrected[r.question] || isTrained:
		return train, true
	case isHeld || asked == 0 && held.earlier[r.question] > 0:
		return validation, true
	case asked == 0 && float64(binary.BigEndian.Uint64(r.question[:])>>11)/(1<<53) < a.HoldOut:
		return validation, true
	}
	return train, true
}

// addRows writes the new rows, each file's into files of their own, because a file holds rows with the same columns.
func (a *addition) addRows(ctx context.Context, _ data.Spec) (err error) {
	out := &writer{fsys: a.FS, dir: a.draft, record: &a.record}
	defer func() { err = errors.Join(err, out.close()) }()
	n := &a.record.Changes
	add := func(r row, named int) error {
		if last := len(a.record.Sources) - 1; last < 0 || a.record.Sources[last].Name != r.file {
			sum, err := sumOf(a.FS, r.file)
			if err != nil {
				return err
			}
			a.record.Sources = append(a.record.Sources, File{Name: r.file, SHA256: sum})
		}
		a.record.Sources[len(a.record.Sources)-1].Rows++
		of, ok := a.place(r, named)
		if !ok {
			n.Leaked++
			return nil
		}
		s := &a.sides[of]
		_, there := s.rows[r.whole]
		if s.rows[r.whole] = true; there {
			n.Duplicates++
			return nil
		}
		if len(a.sides[train].rows)+len(a.sides[validation].rows) > check.RowsMax {
			return fmt.Errorf("a data set with versions has at most %d rows", check.RowsMax)
		}
		s.added[r.question]++
		*[]*int{&n.Train, &n.Validation}[of]++
		raw, _ := data.CutOrigin(r.raw)
		if a.convert {
			raw = a.Spec.Standard(raw)
		}
		return out.write(of, fmt.Sprintf("%s-%s-%d.jsonl", sideNames[of], a.record.Name, len(a.record.Sources)), raw)
	}
	for of := range a.sides {
		if err := a.each(ctx, a.Spec, of, func(r row) error { return add(r, of) }); err != nil {
			return err
		}
	}
	if len(a.record.Sources) == 0 {
		return errors.New("the files have no rows")
	}
	return nil
}

// copyRows writes the rows of the last version that stay.
func (a *addition) copyRows(ctx context.Context, earlier data.Spec) (err error) {
	out := &writer{fsys: a.FS, dir: a.draft, record: &a.record}
	defer func() { err = errors.Join(err, out.close()) }()
	n := &a.record.Changes
	for of, s := range a.sides {
		err := a.each(ctx, earlier, of, func(r row) error {
			switch again := s.rows[r.whole]; {
			case of == validation && len(a.origins) > 0 && (a.corrected[r.question] || a.origins[data.RowHash(r.raw)]):
				n.Moved++
			case !again && s.earlier[r.question] == 1 && s.added[r.question] > 0:
				n.Replaced++
			case !again && of == train && a.Replace:
				n.Removed++
			default:
				return out.write(of, filepath.Base(r.file), r.raw)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// countSimilar looks for training rows that differ from a validation row by a few words only.
func (a *addition) countSimilar(ctx context.Context) error {
	if len(a.record.Validation) == 0 {
		return nil
	}
	set, spec := check.NewSet(), a.record.Spec(a.draft)
	for _, held := range []bool{false, true} {
		if err := set.Read(ctx, max(1, a.Spec.Threads), held, func(yield func(data.Example) bool) error { return data.Examples(ctx, a.FS, spec, held, yield) }); err != nil {
			return err
		}
	}
	for _, f := range set.Examine().Findings {
		if f.Kind == check.Leaked {
			a.record.Changes.Similar = f.Count
		}
	}
	return nil
}

func (a *addition) publish() error {
	text, err := json.MarshalIndent(a.record, "", "  ")
	if err != nil {
		return err
	}
	if err := vfs.WriteFile(a.FS, filepath.Join(a.draft, data.VersionFile), append(text, '\n')); err != nil {
		return err
	}
	err = vfs.Publish(a.FS, a.draft, filepath.Join(a.Set, a.record.Name))
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("somebody else has made %s meanwhile; run the same command again", filepath.Join(a.Set, a.record.Name))
	}
	return err
}

// Package version keeps the versions of a data set. A version is an ordinary folder of data files that never changes, with a record
// of what was added, by whom and from where. docs/formats/versions.md describes the files.
//
//	reviews/v2/version.skein            the record
//	           train-v1-1.jsonl         rows that came with version 1, less those that were replaced
//	           train-v2-1.jsonl
//	           validation-v1-1.jsonl
package version

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

const (
	format         = "skein data version"
	formatVersion  = 1
	recordBytesMax = 16 << 20
)

// Record describes a version.
type Record struct {
	Format  string `json:"format"`
	Version int    `json:"version"` // of the format

	Name    string       `json:"name"` // v1, v2, …
	Time    time.Time    `json:"time"`
	By      string       `json:"by"`
	From    string       `json:"from,omitempty"` // where the rows come from, in the user's words
	Note    string       `json:"note,omitempty"`
	Sources []File       `json:"sources"` // the files that were added
	Changes Changes      `json:"changes"`
	Rows    data.Mapping `json:"rows,omitzero"` // how the rows are read

	Train      []File `json:"train"`
	Validation []File `json:"validation,omitempty"`
}

// File is a file with rows.
type File struct {
	Name   string `json:"name"`
	Rows   int    `json:"rows"`
	SHA256 string `json:"sha256"`
}

// Changes counts rows by what became of them, against the version before.
type Changes struct {
	Train      int `json:"train"`                // added to the training data
	Validation int `json:"validation,omitempty"` // added to the validation data
	Replaced   int `json:"replaced,omitempty"`   // earlier rows whose question has a new answer
	Removed    int `json:"removed,omitempty"`    // earlier training rows that Config.Replace has left out
	Moved      int `json:"moved,omitempty"`      // validation rows that were taken out, because they are trained on now
	Duplicates int `json:"duplicates,omitempty"` // not added: the data set has them
	Leaked     int `json:"leaked,omitempty"`     // not added to the validation data: the training data has their question
	Similar    int `json:"similar,omitempty"`    // training rows of the whole version that are almost the same as a validation row
}

func (c Changes) String() string {
	var parts []string
	for _, p := range []struct {
		n    int
		text string
	}{
		{c.Train, "+%d training"}, {c.Validation, "+%d validation"}, {c.Replaced, "%d replaced"}, {c.Removed, "%d removed"},
		{c.Moved, "%d moved out of validation"}, {c.Duplicates, "%d there already"}, {c.Leaked, "%d not held out because they are trained on"},
	} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf(p.text, p.n))
		}
	}
	return strings.Join(parts, ", ")
}

// Rows is the number of rows in files.
func Rows(files []File) (n int) {
	for _, f := range files {
		n += f.Rows
	}
	return n
}

// Number is that of a version's name; 0 for other names.
func Number(name string) int {
	if n, err := strconv.Atoi(strings.TrimPrefix(name, "v")); err == nil && n > 0 && name == "v"+strconv.Itoa(n) {
		return n
	}
	return 0
}

// Read reads the record of the version in a folder. The error is fs.ErrNotExist if the folder is no version.
func Read(fsys vfs.FS, dir string) (r Record, err error) {
	path := filepath.Join(dir, data.VersionFile)
	if info, err := fsys.Stat(dir); err == nil && !info.IsDir() {
		return r, fmt.Errorf("%s is a file: %w", dir, fs.ErrNotExist)
	}
	text, err := vfs.ReadFile(fsys, path, recordBytesMax)
	if err != nil {
		return r, err
	}
	err = json.Unmarshal(text, &r)
	if r.Format == format && r.Version > formatVersion {
		return r, fmt.Errorf("%s was written by a newer release of Skein; upgrade", path)
	}
	outside := slices.ContainsFunc(slices.Concat(r.Train, r.Validation), func(f File) bool { return f.Name != filepath.Base(f.Name) })
	if err != nil || r.Format != format || Number(r.Name) == 0 || outside || r.Rows.Validate() != nil {
		return r, fmt.Errorf("%s is damaged; restore it, or move %s away", path, dir)
	}
	return r, nil
}

// Log reads the records of a data set, the oldest first. A folder that is not there has none.
func Log(fsys vfs.FS, set string) (records []Record, err error) {
	names, err := fsys.ReadDir(set)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return Number(name) == 0 })
	slices.SortFunc(names, func(a, b string) int { return Number(a) - Number(b) })
	for _, name := range names {
		r, err := Read(fsys, filepath.Join(set, name))
		if errors.Is(err, fs.ErrNotExist) || err == nil && r.Name != name {
			err = fmt.Errorf("%s was not made by skein data add under that name; move it away", filepath.Join(set, name))
		}
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, nil
}

// Verify refuses a version whose files are not those of its record.
func (r Record) Verify(fsys vfs.FS, dir string) error {
	files := slices.Concat(r.Train, r.Validation)
	const advice = "a version must not change: restore it, and add changed rows as a new version"
	for _, f := range files {
		if sum, err := sumOf(fsys, filepath.Join(dir, f.Name)); err != nil || sum != f.SHA256 {
			return fmt.Errorf("%s was changed or removed; %s", filepath.Join(dir, f.Name), advice)
		}
	}
	found, _ := data.Training(fsys, []string{dir}) // its own files are there
	held, _ := data.HeldOut(fsys, []string{dir})
	for _, path := range slices.Concat(found, held) {
		if !slices.ContainsFunc(files, func(f File) bool { return f.Name == filepath.Base(path) }) {
			return fmt.Errorf("%s was put there later; %s", path, advice)
		}
	}
	return nil
}

// Spec reads the version in a folder.
func (r Record) Spec(dir string) data.Spec {
	spec := data.Spec{}.Inherit(r.Rows)
	for _, f := range r.Train {
		spec.Train = append(spec.Train, filepath.Join(dir, f.Name))
	}
	for _, f := range r.Validation {
		spec.Validation = append(spec.Validation, filepath.Join(dir, f.Name))
	}
	return spec
}

func sumOf(fsys vfs.FS, path string) (string, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return fmt.Sprintf("%x", sum.Sum(nil)), err
}

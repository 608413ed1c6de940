package version

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
)

// writer writes the files of a version, one for each side at a time, and lists them in its record.
type writer struct {
	fsys   vfs.FS
	dir    string
	record *Record
	open   [2]*output
}

type output struct {
	File
	file vfs.File
	text *bufio.Writer
	sum  hash.Hash
}

// write appends a row to a file of a side. Another name than the last ends that file.
func (w *writer) write(of int, name string, row []byte) error {
	if o := w.open[of]; o == nil || o.Name != name {
		if err := w.end(of); err != nil {
			return err
		}
		f, err := w.fsys.Create(filepath.Join(w.dir, name))
		if err != nil {
			return err
		}
		sum := sha256.New()
		w.open[of] = &output{File: File{Name: name}, file: f, sum: sum, text: bufio.NewWriterSize(io.MultiWriter(f, sum), 1<<16)}
	}
	if bytes.ContainsAny(row, "\r\n") {
		var line bytes.Buffer
		if json.Compact(&line, row) != nil { // it has NaN, as Python writes it
			line.Reset()
			line.WriteString(strings.NewReplacer("\r", " ", "\n", " ").Replace(string(row)))
		}
		row = line.Bytes()
	}
	o := w.open[of]
	o.Rows++
	_, err := o.text.Write(row)
	return errors.Join(err, o.text.WriteByte('\n'))
}

func (w *writer) end(of int) error {
	o := w.open[of]
	if o == nil {
		return nil
	}
	w.open[of] = nil
	err := errors.Join(o.text.Flush(), o.file.Sync(), o.file.Close())
	o.SHA256 = fmt.Sprintf("%x", o.sum.Sum(nil))
	files := []*[]File{&w.record.Train, &w.record.Validation}[of]
	*files = append(*files, o.File)
	slices.SortFunc(*files, func(a, b File) int { return strings.Compare(a.Name, b.Name) }) // as a job reads the folder
	return err
}

func (w *writer) close() error { return errors.Join(w.end(train), w.end(validation)) }

package hf

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// Tensors is a single safetensors file with any tensors, under the names that they have in the file. Methods other
// than Close may be called from several goroutines.
type Tensors struct {
	file    vfs.File
	tensors map[string]stored
}

// OpenTensors opens a safetensors file and checks its header.
func OpenTensors(fsys vfs.FS, path string) (*Tensors, error) {
	name := filepath.Base(path)
	file, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	t := &Tensors{file: file, tensors: map[string]stored{}}
	info, err := file.Stat()
	if err == nil && info.IsDir() {
		err = fmt.Errorf("%s is a folder; it must be a file", name)
	}
	if err == nil {
		err = checkPointer(name, startOf(file))
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	entries, err := readHeader(file, info.Size())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), file.Close())
	}
	for _, e := range entries {
		t.tensors[e.name] = stored{file: file, entry: e}
	}
	return t, nil
}

// Names lists the tensors, sorted.
func (t *Tensors) Names() []string { return slices.Sorted(maps.Keys(t.tensors)) }

// Shape is the shape of a tensor in the file, nil if there is none of this name.
func (t *Tensors) Shape(name string) []int64 { return slices.Clone(t.tensors[name].shape) }

// DType is the type that a tensor is stored in, "" for an unknown name.
func (t *Tensors) DType(name string) DType { return t.tensors[name].dtype }

// ReadRange fills dst with the elements of a tensor that begin at elemOff, like [config.Weights]. as describes the
// tensor in the model: if the file has its rows in another order, or transposed, dst gets them in the model's order.
func (t *Tensors) ReadRange(name string, as config.Tensor, elemOff int64, dst []float32) error {
	s, ok := t.tensors[name]
	switch {
	case !ok:
		return fmt.Errorf("there is no tensor %q", name)
	case s.dtype.size() == 0:
		return fmt.Errorf("tensor %q is stored as %s; only F32, BF16 and F16 are read", name, s.dtype)
	}
	if as.Role == config.CorrectionBias {
		s = s.inTerms()
	}
	if n := s.elements(); elemOff < 0 || elemOff > n || int64(len(dst)) > n-elemOff {
		return fmt.Errorf("elements %d to %d lie outside tensor %q, which has %d", elemOff, elemOff+int64(len(dst)), name, n)
	}
	s.byHead, s.transposed = as.ByHead, as.Transposed
	if err := s.read(elemOff, dst); err != nil {
		return fmt.Errorf("tensor %q: %w", name, err)
	}
	return nil
}

// Close closes the file.
func (t *Tensors) Close() error { return t.file.Close() }

// WriteTensors writes tensors of a source as a safetensors file of their own, sorted by name.
func WriteTensors(fsys vfs.FS, path string, src Source, dtype DType, tensors []config.Tensor) error {
	list := make([]output, len(tensors))
	for i, t := range tensors {
		list[i] = outputOf(src, Options{DType: dtype}, t)
	}
	return writeWeights(fsys, path, list)
}

// ReadSideFiles reads the files of a folder that belong beside a model's weights, if they exist.
func ReadSideFiles(fsys vfs.FS, dir string) (map[string][]byte, error) {
	side := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(sideFiles)) {
		data, err := vfs.ReadFile(fsys, filepath.Join(dir, name), sideFiles[name])
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		if err := checkPointer(name, data); err != nil {
			return nil, err
		}
		if filepath.Ext(name) == ".json" {
			data = unmarked(data)
		}
		side[name] = data
	}
	return side, nil
}

package gguf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"reflect"
	"slices"
	"sync"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/tokenizer"
)

// Source yields a model to write. Every config.Weights is one.
type Source interface {
	Config() config.Config
	ReadRange(name string, elemOff int64, dst []float32) error
}

// Options of Write.
type Options struct {
	Type         string // of matrices: F32, F16, BF16, Q8_0 or Q4_K_M; vectors are F32
	Name         string // general.name, which people read
	Vocabulary   tokenizer.GGUFVocab
	ChatTemplate string // "": none
	FS           vfs.FS // nil: the host's
}

// ErrExists is returned if a file or folder exists at the path.
var ErrExists = errors.New("it exists already; choose another output file or remove it")

// Write writes a model as one GGUF file that llama.cpp loads. The file appears whole or not at all. Write refuses a
// model if the format cannot describe everything on which its arithmetic depends. To find out, it reads the header
// again, and compares the model that it describes with the given one.
func Write(path string, src Source, opts Options) error {
	if src.Config().VirtualTokens > 0 {
		return fmt.Errorf("export to %s: a trained prompt is no part of a model's weights, and llama.cpp reads none", path)
	}
	var s *sheet
	var err error
	if x, ok := exports[src.Config().Family]; ok {
		s, err = x.sheet(src, opts)
	} else if s, err = newSheet(src, opts); err == nil {
		err = s.check()
	}
	if err == nil {
		err = s.publish(path, opts.FS)
	}
	if err != nil {
		return fmt.Errorf("export to %s: %w", path, err)
	}
	return nil
}

// publish writes the file under another name beside its path, and then renames it.
func (s *sheet) publish(path string, fsys vfs.FS) error {
	if fsys == nil {
		fsys = vfs.OS
	}
	path = filepath.Clean(path)
	if there, err := vfs.Exists(fsys, path); err != nil {
		return err
	} else if there {
		return ErrExists
	}
	if err := fsys.MkdirAll(filepath.Dir(path)); err != nil {
		return err
	}
	draft := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+"."+vfs.Unique()+".partial")
	err := s.write(draft, fsys)
	if err == nil {
		err = vfs.Publish(fsys, draft, path)
	}
	if err != nil {
		_ = fsys.Remove(draft) // best effort; its name shows that it is a draft
	}
	if errors.Is(err, fs.ErrExist) {
		return ErrExists
	}
	return err
}

// entry is one tensor of the file.
type entry struct {
	name   string
	shape  []int64 // outermost first
	kind   encoding
	parts  []config.Tensor           // tensors of the model: one, or one of each expert
	pick   func([]float32) []float32 // see [part]
	values []float32                 // values of an entry that is no tensor of the model
	offset int64                     // offset in the data
}

func (e entry) bytes() int64 {
	n := int64(1)
	for _, d := range e.shape {
		n *= d
	}
	return n / e.kind.elements * e.kind.bytes
}

// part is a tensor of the file that is made of one of the model.
type part struct {
	name  string
	shape []int64
	pick  func(x []float32) []float32 // returns its values from those of the model's tensor; nil: they are the same
}

// partsOf lists the tensors of a file that hold a tensor of group i.
func (f *File) partsOf(i int, t config.Tensor) []part {
	name, c := f.storedName(i, t), f.config
	switch {
	case t.Mixer.Recurrent():
		return []part{f.mixerPart(i, t)}
	case t.Role == config.CorrectionBias:
		return []part{{name, []int64{int64(c.Experts)}, config.JoinCorrection}}
	case t.Role == config.SharedGate:
		return []part{{name, []int64{t.Elements()}, nil}}
	case t.Role == config.KeyValueUp:
		keys, values := latentParts(c, name)
		return []part{keys, values}
	case t.Role == config.Inner && !f.arch.inner && c.Gated && t.Rows == 2*c.Layer(i-1).MLP: // the family has gate | up in one matrix
		half := []int64{int64(t.Rows / 2), int64(t.Cols)}
		t.Role = config.Up
		return []part{{name, half, func(x []float32) []float32 { return x[:len(x)/2] }}, {f.storedName(i, t), half, func(x []float32) []float32 { return x[len(x)/2:] }}}
	case t.Role > config.Router:
		return []part{{name, append([]int64{1}, t.Shape()...), nil}}
	}
	return []part{{name, t.Shape(), nil}}
}

// sheet is a file to be written.
type sheet struct {
	src     Source
	file    *File // says how its architecture names and permutes tensors
	head    []byte
	entries []*entry
	size    int64
}

const alignment = 32 // of the data, and of each tensor in the data

// emptySheet makes a file without tensors. It also returns the file's architecture.
func emptySheet(src Source) (*sheet, string, error) {
	c := src.Config()
	name := architectureOf(c)
	if name == "" {
		return nil, "", fmt.Errorf("%w: a %s model is not written as GGUF; llama.cpp's converter may do it", config.ErrUnsupported, c.Family)
	}
	s := &sheet{src: src, file: &File{arch: archs[name], config: c}}
	if c.Family == mixtral.family {
		s.file.arch = mixtral
	}
	return s, name, nil
}

func newSheet(src Source, opts Options) (*sheet, error) {
	s, name, err := emptySheet(src)
	if err != nil {
		return nil, err
	}
	c := src.Config()
	if _, ok := fileTypes[opts.Type]; !ok {
		return nil, fmt.Errorf("the type %q is not written; choose F32, F16, BF16, Q8_0 or Q4_K_M", opts.Type)
	}
	s.ropeTensors(c)
	named := map[string]*entry{}
	for i, g := range c.Groups() {
		for _, t := range g.Tensors {
			if names[t.Role]+s.file.arch.names[t.Role] == "" {
				return nil, fmt.Errorf("%w: the GGUF architecture %s has no place for %s; llama.cpp's converter may know another", config.ErrUnsupported, name, t.Name)
			}
			if e := named[s.file.storedName(i, t)]; e != nil { // the matrix of the next expert
				e.parts = append(e.parts, t)
				e.shape[0]++
				continue
			}
			for _, p := range s.file.partsOf(i, t) {
				e := &entry{name: p.name, shape: p.shape, kind: encodings["F32"], parts: []config.Tensor{t}, pick: p.pick}
				if !t.Vector && t.Role != config.Positions && !t.Role.Routes() {
					e.kind = encodings[typeOf(opts.Type, p.name, i, c, int(p.shape[len(p.shape)-1]))]
				}
				named[p.name] = e
				s.entries = append(s.entries, e)
			}
		}
	}
	m := &metaWriter{arch: name}
	m.model(c, opts)
	m.vocabulary(c, opts)
	s.header(m)
	return s, nil
}

// header writes the magic number, the metadata and the descriptions of the tensors.
func (s *sheet) header(m *metaWriter) {
	le := binary.LittleEndian
	s.head = append(s.head, "GGUF"...)
	s.head = le.AppendUint32(s.head, 3)
	s.head = le.AppendUint64(le.AppendUint64(s.head, uint64(len(s.entries))), m.count)
	s.head = append(s.head, m.bytes...)
	offset := int64(0)
	for _, e := range s.entries {
		e.offset = offset
		offset = roundUp(offset+e.bytes(), alignment)
		s.head = le.AppendUint32(appendText(s.head, e.name), uint32(len(e.shape)))
		for _, d := range slices.Backward(e.shape) {
			s.head = le.AppendUint64(s.head, uint64(d))
		}
		s.head = le.AppendUint64(le.AppendUint32(s.head, e.kind.id), uint64(e.offset))
	}
	s.head = append(s.head, make([]byte, roundUp(int64(len(s.head)), alignment)-int64(len(s.head)))...)
	s.size = int64(len(s.head)) + offset
}

// check reads the header again and compares the model that it describes with the given one.
func (s *sheet) check() error {
	start := slices.Clone(s.head)
	for _, e := range s.entries {
		if e.values == nil {
			break
		}
		start = append(start, make([]byte, int64(len(s.head))+e.offset-int64(len(start)))...)
		start, _ = e.kind.encode(start, e.values)
	}
	f, err := open("", beginning(start), s.size)
	if err != nil {
		return fmt.Errorf("GGUF cannot hold this model: %w", err)
	}
	want, got := s.src.Config(), f.Config()
	got.Family, got.InitStd, got.EOS, got.BOS, got.Pad = want.Family, want.InitStd, want.EOS, want.BOS, want.Pad
	got.Multimodal = want.Multimodal             // llama.cpp has a vision encoder in a file of its own
	got.PredictionLayers = want.PredictionLayers // they are left out
	for _, c := range []*config.Config{&want, &got} {
		c.RopeTheta, c.LocalTheta, c.Rope.AttentionFactor = shortest(c.RopeTheta), shortest(c.LocalTheta), shortest(c.Rope.AttentionFactor)
	}
	for _, field := range reflect.VisibleFields(reflect.TypeOf(want)) {
		x, y := reflect.ValueOf(want).FieldByIndex(field.Index), reflect.ValueOf(got).FieldByIndex(field.Index)
		if !field.Anonymous && !reflect.DeepEqual(x.Interface(), y.Interface()) {
			return fmt.Errorf("%w: GGUF cannot say all that this %s model computes: its %s is %+v, and would be read as %+v",
				config.ErrUnsupported, want.Family, field.Name, x, y)
		}
	}
	return nil
}

// beginning is a file whose first bytes are known; all others are read as zeros.
type beginning []byte

// ReadAt implements [io.ReaderAt].
func (b beginning) ReadAt(p []byte, off int64) (int, error) {
	clear(p)
	if off < int64(len(b)) {
		copy(p, b[off:])
	}
	return len(p), nil
}

func (s *sheet) write(path string, fsys vfs.FS) (err error) {
	file, err := fsys.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if _, err := file.Write(s.head); err != nil {
		return err
	}
	at := int64(0)
	for _, e := range s.entries {
		if _, err := file.Write(make([]byte, e.offset-at)); err != nil {
			return err
		}
		if err := s.writeEntry(file, e); err != nil {
			return fmt.Errorf("tensor %q: %w", e.name, err)
		}
		at = e.offset + e.bytes()
	}
	if _, err := file.Write(make([]byte, s.size-int64(len(s.head))-at)); err != nil {
		return err
	}
	return file.Sync()
}

func (s *sheet) writeEntry(w io.Writer, e *entry) error {
	if e.values != nil {
		raw, err := e.kind.encode(nil, e.values)
		if err == nil {
			_, err = w.Write(raw)
		}
		return err
	}
	for _, t := range e.parts {
		x, err := s.stored(t)
		if err != nil {
			return err
		}
		if e.pick != nil {
			x = e.pick(x)
		}
		const chunk = 1 << 20 // elements that are encoded at a time
		raw := make([]byte, min(int64(len(x)), chunk)/e.kind.elements*e.kind.bytes)
		for len(x) > 0 {
			n := min(len(x), chunk)
			if err := e.kind.encodeAll(raw, x[:n]); err != nil {
				return err
			}
			if _, err := w.Write(raw[:int64(n)/e.kind.elements*e.kind.bytes]); err != nil {
				return err
			}
			x = x[n:]
		}
	}
	return nil
}

// encodeAll writes whole blocks to the beginning of dst, on all processors.
func (e encoding) encodeAll(dst []byte, x []float32) error {
	const piece = 1 << 14 // elements, which are whole blocks in each type
	errs := make([]error, (len(x)+piece-1)/piece)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			part := x[i*piece : min((i+1)*piece, len(x))]
			at := int64(i) * piece / e.elements * e.bytes
			_, errs[i] = e.encode(dst[at:at], part)
		})
	}
	all.Wait()
	for _, err := range errs {
		if err != nil {
			return err // one line is enough
		}
	}
	return nil
}

// stored reads a tensor with the changes that the format asks for: rows of Q and K in pairs, and norms with 1 added.
func (s *sheet) stored(t config.Tensor) ([]float32, error) {
	x := make([]float32, t.Elements())
	const part = 1 << 20
	for off := int64(0); off < t.Elements(); off += part {
		if err := s.src.ReadRange(t.Name, off, x[off:min(off+part, t.Elements())]); err != nil {
			return nil, err
		}
	}
	how := s.file.sourceOf(tensor{}, t)
	for i := range x {
		x[i] += how.less
	}
	if how.heads == 0 {
		return x, nil
	}
	y := make([]float32, 0, len(x))
	cols := int64(t.Cols)
	if t.Vector {
		cols = 1
	}
	rows := int64(len(x)) / cols / how.heads // rows of one head
	for head := range how.heads {
		for i := range rows {
			row := head*rows + i%2*(rows/2) + i/2
			y = append(y, x[row*cols:][:cols]...)
		}
	}
	return y, nil
}

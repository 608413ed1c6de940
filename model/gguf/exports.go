package gguf

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// export is an architecture that is written, and not read. No reader can check that such a file says all that the model
// computes, so lacks does.
type export struct {
	arch  string
	names map[config.Role]string // those that are not in names, or differ; with a dot, they need no ".weight"
	// lacks names what a model has and llama.cpp would compute otherwise, "" for nothing.
	lacks    func(c config.Config) string
	describe func(m *metaWriter, s *sheet, opts Options) error
}

// exports are these architectures, by family.
var exports = map[string]export{"gemma4_text": gemma4, "gemma4_unified_text": gemma4, "gpt_oss": gptOSS, "apertus": apertus}

// WriteOnly tells whether files of the family's architecture are written, and not read.
func WriteOnly(family string) bool { return exports[family].arch != "" }

// name is [File.storedName] for the tensors that only this architecture has; "" for others.
func (x export) name(group int, t config.Tensor) string {
	name := x.names[t.Role]
	if name == "" {
		return ""
	}
	if !strings.Contains(name, ".") {
		name += map[bool]string{false: ".weight", true: ".bias"}[t.Bias]
	}
	if t.Role >= config.AttentionNorm {
		name = fmt.Sprintf("blk.%d.%s", group-1, name)
	}
	return name
}

// sheet lists the tensors and the metadata of a model.
func (x export) sheet(src Source, opts Options) (*sheet, error) {
	c := src.Config()
	if _, ok := fileTypes[opts.Type]; !ok {
		return nil, fmt.Errorf("the type %q is not written; choose F32, F16, BF16, Q8_0 or Q4_K_M", opts.Type)
	}
	if what := x.lacks(c); what != "" {
		return nil, fmt.Errorf("%w: GGUF cannot say that this %s model has %s", config.ErrUnsupported, c.Family, what)
	}
	views := &views{Source: src, of: map[string]view{}}
	s := &sheet{src: views, file: &File{config: c}}
	s.ropeTensors(c)
	for i, g := range c.Groups() {
		for _, t := range g.Tensors {
			s.addExported(views, i, t, opts.Type)
		}
	}
	m := &metaWriter{arch: x.arch}
	if err := x.describe(m, s, opts); err != nil {
		return nil, err
	}
	m.vocabulary(c, opts)
	s.header(m)
	return s, nil
}

// addExported adds a tensor of group i to the entries that hold it.
func (s *sheet) addExported(v *views, i int, t config.Tensor, fileType string) {
	c, name := s.file.config, s.file.storedName(i, t)
	add := func(name string, t config.Tensor, parts ...config.Tensor) {
		if at := slices.IndexFunc(s.entries, func(e *entry) bool { return e.name == name }); at >= 0 { // the matrix of the next expert
			s.entries[at].parts = append(s.entries[at].parts, parts...)
			return
		}
		e := &entry{name: name, shape: t.FileShape(), kind: encodings["F32"], parts: parts}
		if !t.Vector && t.Role > config.Router {
			e.shape = append([]int64{int64(c.Experts)}, e.shape...)
		}
		if !t.Vector && t.Role != config.Router {
			e.kind = encodings[typeOf(fileType, name, i, c, t.Cols)]
		}
		if t.Role == config.PerLayerProjection && e.kind.elements > 1 { // llama.cpp does not quantize it
			e.kind = encodings["BF16"]
		}
		s.entries = append(s.entries, e)
	}
	switch {
	case t.Role >= config.ActAbove && t.Role <= config.ActEps: // they are metadata
	case c.ClampedGLU && (t.Role == config.ExpertInner || t.Role == config.ExpertInnerBias):
		gate, up := v.alternate(t, 0), v.alternate(t, 1)
		add(name, gate, gate)
		add(strings.Replace(name, "ffn_gate", "ffn_up", 1), up, up)
	default:
		add(name, t, v.pieces(t)...)
	}
}

// views is a source that has parts of its tensors as tensors too.
type views struct {
	Source
	of map[string]view
}

// view is every step-th row of a tensor, from row first on.
type view struct {
	tensor             string
	first, step, width int64
}

func (v *views) add(t config.Tensor, how view) config.Tensor {
	t.Name = fmt.Sprintf("%s[%d::%d]", t.Name, how.first, how.step)
	v.of[t.Name] = how
	return t
}

// alternate returns every second row of a matrix, or element of a vector.
func (v *views) alternate(t config.Tensor, first int64) config.Tensor {
	how := view{t.Name, first, 2, 1}
	if t.Vector {
		t.Cols /= 2
	} else {
		t.Rows, how.width = t.Rows/2, int64(t.Cols)
	}
	return v.add(t, how)
}

// pieceElements is about the size of the parts in which a large matrix is read. Gemma's per-layer embeddings have billions.
const pieceElements = 1 << 24

// pieces cuts a tensor into parts of whole rows.
func (v *views) pieces(t config.Tensor) (parts []config.Tensor) {
	rows := max(1, pieceElements/t.Cols)
	for first := 0; first < t.Rows; first += rows {
		part := t
		part.Rows = min(rows, t.Rows-first)
		parts = append(parts, v.add(part, view{t.Name, int64(first), 1, int64(t.Cols)}))
	}
	return parts
}

// ReadRange implements [Source].
func (v *views) ReadRange(name string, off int64, dst []float32) error {
	how, ok := v.of[name]
	if !ok || how.step == 1 {
		return v.Source.ReadRange(cmp.Or(how.tensor, name), how.first*how.width+off, dst)
	}
	at := func(i int64) int64 { return (how.first+i/how.width*how.step)*how.width + i%how.width }
	all := make([]float32, at(off+int64(len(dst))-1)+1-at(off))
	err := v.Source.ReadRange(how.tensor, at(off), all)
	for i := range dst {
		dst[i] = all[at(off+int64(i))-at(off)]
	}
	return err
}

// flags writes an array of booleans.
func (m *metaWriter) flags(key string, values []bool) {
	le := binary.LittleEndian
	m.count++
	m.bytes = le.AppendUint64(le.AppendUint32(le.AppendUint32(appendText(m.bytes, key), typeArray), typeBool), uint64(len(values)))
	for _, v := range values {
		m.bytes = append(m.bytes, map[bool]byte{true: 1}[v])
	}
}

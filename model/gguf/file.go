// Package gguf reads and writes models in GGUF files, version 3, of the architectures in archs. Tensors appear under
// their Hugging Face names, in Hugging Face order, as fp32: quantized blocks are expanded, and the rows of Q and K,
// which llama.cpp's converter permutes, are put back in order. A file may be hostile, so every count, length and
// offset is checked before use.
package gguf

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// File is an opened GGUF model. It implements config.Weights. Methods other than
// Close may be called from several goroutines.
type File struct {
	path    string
	r       io.ReaderAt
	close   func() error
	header  *header
	arch    arch
	config  config.Config
	notices []string
	tensors map[string]source // by Hugging Face name
	blocks  int               // the model's layers, and those for multi-token prediction after them, which are not read
	used    map[string]bool   // the file's tensors that have a place in the model
}

// source says how a tensor of the model is stored.
type source struct {
	tensor
	first int64   // its first element in the stored tensor, which may hold the matrices of all experts
	heads int64   // number of heads whose rows are permuted; 0: none
	less  float32 // a number that the converter has added to each value
	// join reads a tensor of the model that is not stored as one; nil: it is.
	join func(off int64, dst []float32) error
}

// Open reads the file's header. It checks that the file holds every tensor of the model that it describes, in the
// right shape, and no other tensor.
func Open(path string) (*File, error) {
	file, err := vfs.OS.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("model %s: there is no such file; check the path", path)
	} else if err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = errors.New("this is not a regular file")
	}
	var f *File
	if err == nil {
		f, err = open(path, file, info.Size())
	}
	if err != nil {
		_ = file.Close() // the first error is reported
		return nil, fmt.Errorf("model %s: %w", path, err)
	}
	f.close = file.Close
	return f, nil
}

func open(path string, r io.ReaderAt, size int64) (*File, error) {
	h, err := readHeader(r, size)
	if err != nil {
		return nil, err
	}
	f := &File{path: path, r: r, close: func() error { return nil }, header: h}
	if f.config, err = f.resolve(); err != nil {
		return nil, err
	}
	if err := f.matchTensors(); err != nil {
		return nil, err
	}
	return f, f.checkVocabulary()
}

// Config is the model's configuration.
func (f *File) Config() config.Config { return f.config }

// Notices are lines for the user about what was ignored or assumed.
func (f *File) Notices() []string { return f.notices }

func (f *File) notice(format string, args ...any) {
	f.notices = append(f.notices, f.path+": "+fmt.Sprintf(format, args...))
}

// Close closes the file.
func (f *File) Close() error { return f.close() }

// Shape implements config.Weights.
func (f *File) Shape(name string) []int64 { return slices.Clone(f.tensors[name].shape) }

// Type is the name of the type that the tensor is stored in, such as "Q4_1".
func (f *File) Type(name string) string { return f.tensors[name].kind.name }

// names are GGUF's names of modules, by role. The names of a layer's modules follow the layer's prefix.
var names = map[config.Role]string{
	config.Embedding: "token_embd", config.Positions: "position_embd", config.FinalNorm: "output_norm", config.Head: "output",
	config.AttentionNorm: "attn_norm", config.Query: "attn_q", config.Key: "attn_k", config.Value: "attn_v",
	config.QueryNorm: "attn_q_norm", config.KeyNorm: "attn_k_norm", config.Output: "attn_output",
	config.AttentionNormAfter: "post_attention_norm", config.MLPNorm: "ffn_norm", config.Inner: "ffn_gate", config.Up: "ffn_up",
	config.Down: "ffn_down", config.MLPNormAfter: "post_ffw_norm",
	config.Router: "ffn_gate_inp", config.ExpertInner: "ffn_gate_exps", config.ExpertUp: "ffn_up_exps", config.ExpertDown: "ffn_down_exps",
	config.SharedGate: "ffn_gate_inp_shexp", config.CorrectionBias: "exp_probs_b",
	config.Gate: "ssm_alpha", config.Conv: "ssm_conv1d", config.MixerNorm: "ssm_norm", config.ALog: "ssm_a", config.StepBias: "ssm_dt", config.Skip: "ssm_d",
}

// storedName is the GGUF name of a tensor of group i.
func (f *File) storedName(i int, t config.Tensor) string {
	if name := exports[f.config.Family].name(i, t); name != "" {
		return name
	}
	name, suffix := cmp.Or(f.arch.names[t.Role], names[t.Role]), ".weight"
	switch {
	case t.Mixer.Recurrent():
		return mixerName(i, t)
	case t.Role == config.Query && f.arch.qkv:
		name = "attn_qkv"
	case t.Role == config.Inner && (f.arch.inner || !f.config.Gated):
		name = "ffn_up"
	case t.Role == config.Query && f.config.Latent.QueryRank > 0:
		name = "attn_q_a"
	case t.Role >= config.Inner && t.Role <= config.Down && f.config.ExpertsAt(i-1):
		name += "_shexp"
	}
	if t.Bias || t.Role == config.CorrectionBias {
		suffix = ".bias"
	}
	if t.Role >= config.AttentionNorm {
		name = fmt.Sprintf("blk.%d.%s", i-1, name)
	}
	return name + suffix
}

// matchTensors finds every tensor of the configuration in the file.
func (f *File) matchTensors() error {
	f.tensors = map[string]source{}
	f.used = map[string]bool{ropeFactors: true, shortFactors: f.config.Rope.Kind == "longrope", longFactors: f.config.Rope.Kind == "longrope"}
	experts := map[string]int64{} // how many experts have been found, by the name of the tensor that holds them all
	for i, group := range f.config.Groups() {
		for _, want := range group.Tensors {
			stored := f.storedName(i, want)
			s, err := f.match(stored, want)
			if err != nil {
				return err
			}
			s.first = experts[stored] * want.Elements()
			experts[stored]++
			f.tensors[want.Name] = s
		}
	}
	for _, name := range f.header.order {
		number, _, _ := strings.Cut(strings.TrimPrefix(name, "blk."), ".")
		if block, err := strconv.Atoi(number); !f.used[name] && (err != nil || block < f.config.Layers || block >= f.blocks) {
			return fmt.Errorf("tensor %q has no place in a %s model with this metadata", name, f.arch.family)
		}
	}
	return nil
}

// match finds a tensor of the model under its stored name.
func (f *File) match(stored string, want config.Tensor) (source, error) {
	var t tensor
	var err error
	switch {
	case want.Mixer.Recurrent():
		return f.mixerSource(stored, want)
	case want.Role == config.Inner && f.arch.mixer == config.Mamba2:
		return f.gateAndUp(stored, want)
	case want.Role == config.CorrectionBias:
		return f.correction(stored, want)
	case want.Role == config.KeyValueUp && !f.has(stored):
		return f.keysAndValues(stored, want)
	case want.Role == config.SharedGate:
		t, err = f.vector(stored, want.Elements())
	case want.Role > config.Router:
		t, err = f.find(stored, append([]int64{int64(f.config.Experts)}, want.Shape()...)...)
	default:
		t, err = f.find(stored, want.Shape()...)
	}
	s := f.sourceOf(t, want)
	s.shape = want.Shape()
	return s, err
}

// find returns a tensor of the file that must have the given shape.
func (f *File) find(name string, shape ...int64) (tensor, error) {
	t, ok := f.header.tensors[name]
	if !ok {
		return t, fmt.Errorf("tensor %q is missing; the file is incomplete", name)
	}
	if !slices.Equal(t.shape, shape) {
		return t, fmt.Errorf("tensor %q has shape %v, but the metadata asks for %v", name, t.shape, shape)
	}
	f.used[name] = true
	return t, nil
}

// sourceOf says how the converter has changed a tensor.
func (f *File) sourceOf(t tensor, want config.Tensor) source {
	s := source{tensor: t}
	switch {
	case want.Mixer.Recurrent():
	case f.arch.permuted && want.Role == config.Query:
		s.heads = int64(f.config.Heads)
	case f.arch.permuted && want.Role == config.Key:
		s.heads = int64(f.config.KVHeads)
	case f.config.NormPlusOne && want.Vector && !want.Bias:
		s.less = 1
	}
	return s
}

// ReadTensor fills dst, which must have the tensor's length, with its values.
func (f *File) ReadTensor(name string, dst []float32) error {
	s, ok := f.tensors[name]
	if !ok {
		return fmt.Errorf("model %s: there is no tensor %q", f.path, name)
	}
	if n := s.elements(); n != int64(len(dst)) {
		return fmt.Errorf("model %s: tensor %q has %d elements, not %d", f.path, name, n, len(dst))
	}
	return f.ReadRange(name, 0, dst)
}

// ReadRange implements config.Weights.
func (f *File) ReadRange(name string, elemOff int64, dst []float32) error {
	s, ok := f.tensors[name]
	if !ok {
		return fmt.Errorf("model %s: there is no tensor %q", f.path, name)
	}
	if n := s.elements(); elemOff < 0 || elemOff > n || int64(len(dst)) > n-elemOff {
		return fmt.Errorf("model %s: elements %d to %d lie outside tensor %q, which has %d", f.path, elemOff, elemOff+int64(len(dst)), name, n)
	}
	read := f.readStored
	if s.heads != 0 {
		read = f.readPermuted
	} else if s.join != nil {
		read = func(s source, off int64, dst []float32) error { return s.join(off, dst) }
	}
	if err := read(s, elemOff, dst); err != nil {
		return fmt.Errorf("model %s: tensor %q: %w", f.path, name, err)
	}
	for i, v := range dst {
		dst[i] -= s.less
		if v-v != 0 { // NaN or infinite
			return fmt.Errorf("model %s: tensor %q: element %d is %v; the file is damaged", f.path, name, elemOff+int64(i), v)
		}
	}
	return nil
}

// scratch is the memory of one read. Its size does not depend on the tensor, and its bytes are enough for its values
// in any type.
type scratch struct {
	raw    [4 << 17]byte
	values [1 << 17]float32
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// readStored fills dst from element off of the tensor as it is stored. It decodes the first and the last block
// whole.
func (f *File) readStored(s source, off int64, dst []float32) error {
	w := scratches.Get().(*scratch)
	defer scratches.Put(w)
	k := s.kind
	off += s.first
	for len(dst) > 0 {
		first := off / k.elements
		skip := off - first*k.elements
		blocks := min((skip+int64(len(dst))+k.elements-1)/k.elements, int64(len(w.values))/k.elements)
		raw, values := w.raw[:blocks*k.bytes], w.values[:blocks*k.elements]
		at := s.offset + first*k.bytes
		if _, err := f.r.ReadAt(raw, at); err != nil {
			return fmt.Errorf("read at offset %d: %w", at, err)
		}
		k.decode(values, raw)
		n := copy(dst, values[skip:])
		dst, off = dst[n:], off+int64(n)
	}
	return nil
}

// readPermuted is readStored for Q and K, where the converter stores the rows of each head as pairs of neighbours:
// row j of a head is stored as row 2j, and row j+D/2 as row 2j+1. A bias is a matrix with one column.
func (f *File) readPermuted(s source, off int64, dst []float32) error {
	rows, cols := s.shape[0], int64(1)
	if len(s.shape) == 2 {
		cols = s.shape[1]
	}
	headRows := rows / s.heads
	for len(dst) > 0 {
		row, col := off/cols, off%cols
		n := min(cols-col, int64(len(dst)))
		head, in := row/headRows, row%headRows
		half, j := in/(headRows/2), in%(headRows/2)
		stored := head*headRows + 2*j + half
		if err := f.readStored(s, stored*cols+col, dst[:n]); err != nil {
			return err
		}
		dst, off = dst[n:], off+n
	}
	return nil
}

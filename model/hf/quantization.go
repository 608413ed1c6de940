package hf

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/nf4"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// quantization is what config.json says of weights that are kept in few bits. What each matrix is stored as, its
// tensors tell.
type quantization struct {
	Method string  `json:"quant_method"`
	Format string  `json:"format"`            // of compressed-tensors
	Block  []int64 `json:"weight_block_size"` // rows and columns with a common scale
	Groups map[string]struct {
		Weights struct {
			Block []int64 `json:"block_structure"`
		} `json:"weights"`
	} `json:"config_groups"`

	as DType // in which the model computes
}

// quantizationOf reads the settings of a config.json, if it has any. It refuses methods that are not read.
func quantizationOf(raw []byte) (quantization, error) {
	var keys map[string]json.RawMessage
	if err := json.Unmarshal(raw, &keys); err != nil {
		return quantization{}, fmt.Errorf("config.json: %w", err)
	}
	var q, compressed quantization
	var dtype, torchDType, family string
	for key, to := range map[string]any{"quantization_config": &q, "compression_config": &compressed, "dtype": &dtype, "torch_dtype": &torchDType, "model_type": &family} {
		if value, ok := keys[key]; ok {
			if err := json.Unmarshal(value, to); err != nil {
				return quantization{}, fmt.Errorf("config.json: %s is not valid: %w", key, err)
			}
		}
	}
	if _, older := keys["compression_config"]; older {
		q = compressed
	}
	switch cmp.Or(dtype, torchDType) {
	case "bfloat16":
		q.as = BF16
	case "float16":
		q.as = F16
	default:
		q.as = F32
	}
	for _, g := range q.Groups {
		if q.Block == nil {
			q.Block = g.Weights.Block
		}
	}
	if q.Method == "mxfp4" && family == "gpt_oss" { // its experts alone, see mxfp4.go
		return q, nil
	}
	return q, q.check()
}

// check refuses methods whose tensors are not read.
func (q quantization) check() error {
	name := q.Method
	switch q.Method {
	case "", "bitsandbytes", "fp8", "fbgemm_fp8", "modelopt":
		return nil
	case "compressed-tensors":
		if slices.Contains([]string{"", "dense", "naive-quantized", "float-quantized", "int-quantized"}, q.Format) {
			return nil
		}
		name += " as " + q.Format
	}
	return fmt.Errorf("%w: its weights are quantized by %s, which is not read, as bitsandbytes and FP8 are; choose the model that it was made of, which its README names", config.ErrUnsupported, name)
}

// block is the number of rows and columns with a common scale, zeros if config.json does not say.
func (q quantization) block() (b [2]int64) {
	if len(q.Block) == 2 && slices.Min(q.Block) > 0 {
		b = [2]int64(q.Block)
	}
	return b
}

// weightScales are the names of the scales of a matrix in eight bits, in place of "weight".
var weightScales = []string{"weight_scale_inv", "weight_scale", "SCB"}

// otherScales are the ends of names of scales for activations and for the cache of keys and values, which are not
// quantized here.
var otherScales = []string{".input_scale", ".input_scale_ub", ".activation_scale", ".output_scale", ".q_scale", ".k_scale", ".v_scale", ".prob_scale", ".weight_format"}

// unpack finds the matrices that the files keep in few bits, and joins the tensors that belong to each.
func (f *Folder) unpack(q quantization) error {
	ignored := 0
	for _, name := range slices.Sorted(maps.Keys(f.tensors)) {
		matrix, state, four := strings.Cut(name, ".quant_state.bitsandbytes__")
		module, last := name[:strings.LastIndexByte(name, '.')+1], name[strings.LastIndexByte(name, '.')+1:]
		var err error
		switch {
		case four:
			err = f.unpackFour(matrix, "quant_state.bitsandbytes__"+state)
			name = matrix
		case slices.Contains(weightScales, last):
			err = f.unpackEight(q, module+"weight", name)
			name = module + "weight"
		case slices.ContainsFunc(otherScales, func(end string) bool { return strings.HasSuffix(name, end) }):
			delete(f.tensors, name)
			ignored++
		}
		if err != nil {
			return fmt.Errorf("tensor %q: %w", name, err)
		}
	}
	if ignored > 0 {
		f.notices = append(f.notices, fmt.Sprintf("%s: %d scales of activations are ignored: here only weights are read from few bits", f.dir, ignored))
	}
	return nil
}

// unpackFour joins the tensors of a matrix that bitsandbytes keeps in four bits.
func (f *Folder) unpackFour(matrix, state string) error {
	codes, ok := f.tensors[matrix]
	if !ok {
		return fmt.Errorf("is missing, though %s is there; fetch the model again", state)
	}
	others := map[string]stored{}
	for _, end := range []string{"absmax", "quant_map", "nested_absmax", "nested_quant_map", state} {
		if s, ok := f.tensors[matrix+"."+end]; ok {
			others[end] = s
			delete(f.tensors, matrix+"."+end)
		}
	}
	p, shape, err := newFourBits(codes, others, state)
	if err != nil {
		return err
	}
	codes.packed, codes.shape, codes.dtype = p, shape, p.as
	f.tensors[matrix] = codes
	return nil
}

// unpackEight joins a matrix in eight bits with its scales.
func (f *Folder) unpackEight(q quantization, matrix, scales string) error {
	bytes, ok := f.tensors[matrix]
	if !ok {
		return fmt.Errorf("is missing, though %s is there; fetch the model again", scales)
	}
	by := f.tensors[scales]
	delete(f.tensors, scales)
	p, err := newEightBits(bytes, by, q.block(), q.as)
	if err != nil {
		return err
	}
	if strings.HasSuffix(scales, ".SCB") { // the largest magnitude of each row, which 127 stands for
		for i := range p.scales {
			p.scales[i] /= 127
		}
	}
	bytes.packed, bytes.dtype = p, q.as
	f.tensors[matrix] = bytes
	return nil
}

// Packed tells whether the files keep any matrix in fewer than 16 bits an element.
func (f *Folder) Packed() bool {
	for _, s := range f.tensors {
		if s.packed != nil {
			return true
		}
	}
	return false
}

// Bytes is the size of the tensors in the files.
func (f *Folder) Bytes() (n int64) {
	for _, file := range f.files {
		if info, err := file.Stat(); err == nil { // it was possible when the folder was opened
			n += info.Size()
		}
	}
	return n
}

// NF4 returns a matrix with the codes that the file has. ok is false if the file keeps it in another way.
func (f *Folder) NF4(name string) (a nf4.Array, ok bool, err error) {
	s := f.tensors[name]
	p, four := s.packed.(*fourBits)
	if !four || s.byHead > 0 {
		return a, false, nil
	}
	if a, ok, err = p.array(); err != nil {
		err = fmt.Errorf("model %s: tensor %q: %w", f.dir, name, err)
	}
	return a, ok, err
}

// CopyTo writes a new folder with the model's weights as the files have them, and no tokenizer. Like [Export], it writes
// the folder whole or not at all.
func (f *Folder) CopyTo(fsys vfs.FS, dir string) error {
	err := publish(fsys, filepath.Clean(dir), func(temp string) error {
		for name, text := range f.descriptions {
			if err := vfs.WriteFile(fsys, filepath.Join(temp, name), text); err != nil {
				return err
			}
		}
		for _, file := range f.files {
			if err := copyFile(fsys, filepath.Join(temp, filepath.Base(file.Name())), file); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("copy the model to %s: %w", dir, err)
	}
	return nil
}

func copyFile(fsys vfs.FS, path string, from vfs.File) (err error) {
	info, err := from.Stat()
	if err != nil {
		return err
	}
	to, err := fsys.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	if _, err := io.Copy(to, io.NewSectionReader(from, 0, info.Size())); err != nil {
		return err
	}
	return to.Sync()
}

package hf

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/tokenizer"
)

// Source yields a model to export. Every config.Weights is one.
type Source interface {
	Config() config.Config
	// Shape is the shape of a tensor in the source, nil if the source does not have it.
	Shape(name string) []int64
	// ReadRange is the method of config.Weights.
	ReadRange(name string, elemOff int64, dst []float32) error
}

// ShardBytesMax is the largest size of a weight file unless the options say otherwise.
const ShardBytesMax = 5_000_000_000

// Options of Export; the zero value suits most users.
type Options struct {
	DType         DType             // BF16 (default) or F32
	ShardBytesMax int64             // tensor data per file; 0: ShardBytesMax; one tensor is never split
	SideFiles     map[string][]byte // tokenizer files and such, written as [tokenizer.Portable] returns them
	FS            vfs.FS            // nil: the host's
	// Passthrough has the rest of a multimodal model, whose text part the source is. nil: that of the source.
	Passthrough *Passthrough
}

// EnsureDefaults fills in the zero values.
func (o *Options) EnsureDefaults() {
	if o.DType == "" {
		o.DType = BF16
	}
	if o.ShardBytesMax == 0 {
		o.ShardBytesMax = ShardBytesMax
	}
	if o.FS == nil {
		o.FS = vfs.OS
	}
}

// Validate refuses types and side files that cannot be written.
func (o Options) Validate() error {
	if o.DType != BF16 && o.DType != F32 {
		return fmt.Errorf("export type %q is not written; choose BF16 or F32", o.DType)
	}
	if o.ShardBytesMax < 1 {
		return fmt.Errorf("shard size %d must be positive", o.ShardBytesMax)
	}
	for _, name := range slices.Sorted(maps.Keys(o.SideFiles)) {
		if _, ok := sideFiles[name]; !ok {
			return fmt.Errorf("%q is not a file that goes beside a model", name)
		}
		if strings.HasSuffix(name, ".json") && !json.Valid(o.SideFiles[name]) {
			return fmt.Errorf("%s is not valid JSON", name)
		}
	}
	return nil
}

// Export writes the model as a new folder dir that transformers loads. The folder appears whole, or not at all: it
// is written beside dir under another name, synced and renamed. Export fails if dir exists, even if another process
// has made it during the export. It also fails if any tensor is absent, of the wrong shape, all zero (but biases),
// or not finite in the chosen type. No more than a chunk of one tensor is in memory at a time, or one whole matrix
// if files store it transposed.
func Export(dir string, src Source, opts Options) error {
	opts.EnsureDefaults()
	if err := export(filepath.Clean(dir), src, opts); err != nil {
		return fmt.Errorf("export to %s: %w", dir, err)
	}
	return nil
}

// ErrExists is returned if the folder to export to exists.
var ErrExists = errors.New("it exists already; choose another output folder or remove it")

func export(dir string, src Source, opts Options) error {
	if err := opts.Validate(); err != nil {
		return err
	}
	if src.Config().VirtualTokens > 0 {
		return errors.New("a trained prompt is no part of a model's weights; use its folder as it is, with the model beside it")
	}
	if opts.Passthrough == nil {
		opts.Passthrough = PassthroughOf(src)
	}
	if kind := src.Config().Multimodal.Type; kind != "" && opts.Passthrough == nil {
		return fmt.Errorf("the vision encoder of the %s model is not at hand, and without it the result opens nowhere", kind)
	}
	shards, err := planShards(src, opts)
	if err != nil {
		return err
	}
	return publish(opts.FS, dir, func(temp string) error { return writeFolder(temp, src, opts, shards) })
}

// publish makes a new folder, which write fills under another name.
func publish(fsys vfs.FS, dir string, write func(temp string) error) error {
	if there, err := vfs.Exists(fsys, dir); err != nil {
		return err
	} else if there {
		return ErrExists
	}
	if err := fsys.MkdirAll(filepath.Dir(dir)); err != nil {
		return err
	}
	draft, err := vfs.NewDraft(fsys, dir)
	if err != nil {
		return err
	}
	if err = write(draft.Dir); err == nil {
		err = draft.Publish()
	}
	if err != nil {
		draft.Discard()
	}
	if errors.Is(err, fs.ErrExist) {
		return ErrExists // another process has made it
	}
	return err
}

// output is a tensor of a file that is written.
type output struct {
	name  string
	dtype DType
	shape []int64
	bytes int64
	write func(file vfs.File) error
}

// outputOf is a tensor of the source under its name in files.
func outputOf(src Source, opts Options, t config.Tensor) output {
	if t.Role == config.CorrectionBias {
		return correctionOutput(src, opts.Passthrough.fileName(t.Name), t)
	}
	return output{opts.Passthrough.fileName(t.Name), opts.DType, t.FileShape(), t.Elements() * opts.DType.size(),
		func(file vfs.File) error { return writeTensor(file, src, opts.DType, t) }}
}

// planShards divides the tensors, in the order of Groups, among files, after checking that the source has each in
// the right shape. Those of a passthrough come last.
func planShards(src Source, opts Options) ([][]output, error) {
	c := src.Config()
	if err := c.Validate(); err != nil {
		return nil, err
	}
	var all []output
	stacks := stackOutputs(src, opts)
	for _, t := range c.Tensors() {
		if shape := src.Shape(t.Name); shape == nil {
			return nil, fmt.Errorf("tensor %q is missing", t.Name)
		} else if !slices.Equal(shape, t.Shape()) {
			return nil, fmt.Errorf("tensor %q has shape %v, but the configuration asks for %v", t.Name, shape, t.Shape())
		}
		outputs, stacked := stacks[t.Name]
		if !stacked {
			outputs = []output{outputOf(src, opts, t)}
		}
		all = append(all, outputs...)
	}
	shards := [][]output{nil}
	var bytes int64
	for _, t := range append(all, opts.Passthrough.outputs()...) {
		if bytes > 0 && t.bytes > opts.ShardBytesMax-bytes {
			shards = append(shards, nil)
			bytes = 0
		}
		shards[len(shards)-1] = append(shards[len(shards)-1], t)
		bytes += t.bytes
	}
	if len(shards) > shardsMax {
		return nil, fmt.Errorf("a shard size of %d bytes would make %d files, more than %d; choose a greater one", opts.ShardBytesMax, len(shards), shardsMax)
	}
	return shards, nil
}

func writeFolder(temp string, src Source, opts Options, shards [][]output) error {
	write := func(name string, data []byte) error {
		return vfs.WriteFile(opts.FS, filepath.Join(temp, name), data)
	}
	c := src.Config()
	if generation, ok := opts.SideFiles["generation_config.json"]; ok {
		if err := c.AddGeneration(generation); err != nil {
			return err
		}
	}
	if opts.Passthrough == nil {
		c.PredictionLayers = 0
	}
	description, err := c.JSON(opts.DType.torchName())
	if err != nil {
		return err
	}
	if err := write("config.json", description); err != nil {
		return err
	}
	side, err := tokenizer.Portable(maps.Clone(opts.SideFiles))
	if err != nil {
		return err
	}
	if _, given := side["generation_config.json"]; !given {
		if side == nil {
			side = map[string][]byte{}
		}
		if side["generation_config.json"], err = c.GenerationJSON(); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(side)) {
		if err := write(name, side[name]); err != nil {
			return err
		}
	}
	if len(shards) == 1 {
		return writeWeights(opts.FS, filepath.Join(temp, singleFile), shards[0])
	}
	for i, tensors := range shards {
		if err := writeWeights(opts.FS, filepath.Join(temp, shardName(i+1, len(shards))), tensors); err != nil {
			return err
		}
	}
	index, err := indexJSON(shards)
	if err != nil {
		return err
	}
	return write(indexFile, index)
}

// indexJSON maps each tensor to its shard.
func indexJSON(shards [][]output) ([]byte, error) {
	weightMap := map[string]string{}
	var size, parameters int64
	for i, tensors := range shards {
		for _, t := range tensors {
			weightMap[t.name] = shardName(i+1, len(shards))
			size, parameters = size+t.bytes, parameters+stored{entry: entry{shape: t.shape}}.elements()
		}
	}
	index, err := json.MarshalIndent(map[string]any{
		"metadata":   map[string]int64{"total_size": size, "total_parameters": parameters},
		"weight_map": weightMap,
	}, "", "  ")
	return append(index, '\n'), err
}

// writeWeights writes one safetensors file. Its tensors are sorted by the width of their type and by name, as in files that
// Hugging Face's library writes, so that each is aligned.
func writeWeights(fsys vfs.FS, path string, tensors []output) (err error) {
	tensors = slices.SortedFunc(slices.Values(tensors), func(a, b output) int {
		return cmp.Or(cmp.Compare(bitsOf[b.dtype], bitsOf[a.dtype]), cmp.Compare(a.name, b.name))
	})
	header, err := weightsHeader(tensors)
	if err != nil {
		return err
	}
	file, err := fsys.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if _, err := file.Write(header); err != nil {
		return err
	}
	for _, t := range tensors {
		if err := t.write(file); err != nil {
			return fmt.Errorf("tensor %q: %w", t.name, err)
		}
	}
	return file.Sync()
}

// weightsHeader is the beginning of a file up to the data: the header's length, the JSON and padding.
func weightsHeader(tensors []output) ([]byte, error) {
	var b bytes.Buffer
	b.Write(make([]byte, prefixBytes))
	b.WriteString(`{"__metadata__":{"format":"pt"}`) // older loaders want a format
	var offset int64
	for _, t := range tensors {
		end := offset + t.bytes
		name, err := json.Marshal(t.name)
		if err != nil {
			return nil, err
		}
		shape, err := json.Marshal(t.shape)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(&b, `,%s:{"dtype":%q,"shape":%s,"data_offsets":[%d,%d]}`, name, t.dtype, shape, offset, end)
		offset = end
	}
	b.WriteByte('}')
	for b.Len()%8 != 0 {
		b.WriteByte(' ')
	}
	n := b.Len() - prefixBytes
	if n > headerBytesMax {
		return nil, fmt.Errorf("the header would have %d bytes, more than the format's %d", n, headerBytesMax)
	}
	header := b.Bytes()
	binary.LittleEndian.PutUint64(header, uint64(n))
	return header, nil
}

// writeTensor streams one tensor. It refuses a matrix or norm that is zero throughout: training never leads to that,
// but weights that were never filled look like it.
func writeTensor(file vfs.File, src Source, dtype DType, t config.Tensor) error {
	read := func(off int64, dst []float32) error { return src.ReadRange(t.Name, off, dst) }
	if t.Transposed || t.ByHead > 0 {
		whole, err := asInFiles(src, t)
		if err != nil {
			return err
		}
		read = copyOf(whole)
	}
	offset := t.Bias || t.Elements() == 1 || slices.Contains([]config.Role{config.ALog, config.StepBias, config.Sinks}, t.Role) || t.Vector && src.Config().NormPlusOne
	empty := !offset && t.Part == config.NoAdapter // others may be zero throughout; B of an adapter begins with zeros
	err := writeValues(file, dtype, t.Elements(), func(off int64, dst []float32) error {
		err := read(off, dst)
		empty = empty && allZero(dst)
		return err
	})
	if err == nil && empty {
		return errors.New("every element is zero; an empty tensor is not written")
	}
	return err
}

// writeValues writes the n elements that read yields, a chunk at a time.
func writeValues(file vfs.File, dtype DType, n int64, read func(off int64, dst []float32) error) error {
	x := make([]float32, chunkElements)
	raw := make([]byte, 0, chunkElements*dtype.size())
	for off := int64(0); off < n; off += chunkElements {
		k := min(chunkElements, n-off)
		if err := read(off, x[:k]); err != nil {
			return err
		}
		var err error
		if raw, err = dtype.encode(raw[:0], x[:k]); err != nil {
			if at, ok := errors.AsType[*elementError](err); ok {
				return fmt.Errorf("element %d: %w", off+int64(at.index), err)
			}
			return err
		}
		if _, err := file.Write(raw); err != nil {
			return err
		}
	}
	return nil
}

// asInFiles reads a whole tensor whose elements have another order in files, and returns them in that order.
func asInFiles(src Source, t config.Tensor) ([]float32, error) {
	x, y := make([]float32, t.Elements()), make([]float32, t.Elements())
	for off := int64(0); off < t.Elements(); off += chunkElements {
		if err := src.ReadRange(t.Name, off, x[off:min(off+chunkElements, t.Elements())]); err != nil {
			return nil, err
		}
	}
	if t.ByHead > 0 {
		rows, cols := int64(t.Rows), int64(t.Cols)
		if t.Vector {
			rows, cols = cols, 1
		}
		for r := range rows {
			copy(y[rowByHead(r, rows, int64(t.ByHead))*cols:][:cols], x[r*cols:])
		}
		return y, nil
	}
	for o := range t.Rows {
		for i, v := range x[o*t.Cols : (o+1)*t.Cols] {
			y[i*t.Rows+o] = v
		}
	}
	return y, nil
}

func allZero(x []float32) bool {
	for _, v := range x {
		if v != 0 {
			return false
		}
	}
	return true
}

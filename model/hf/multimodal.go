package hf

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// Passthrough is what the files of a multimodal model have beside its text part, and a model's layers for multi-token prediction.
// An export copies these tensors unchanged, and names those of the text part as the files do. It is valid while its [Folder] is open.
type Passthrough struct {
	tensors map[string]stored
	trunk   string // prefix of the text part's tensors in the files, in place of "model."
}

// Passthrough returns what is beside the text part; nil if the configuration has room for nothing.
func (f *Folder) Passthrough() *Passthrough { return f.passthrough }

// PassthroughOf returns the result of a model's method Passthrough; nil if it has none.
func PassthroughOf(model any) *Passthrough {
	if m, ok := model.(interface{ Passthrough() *Passthrough }); ok {
		return m.Passthrough()
	}
	return nil
}

// separateText leaves only the text part in f.tensors, under the names of a text model.
func (f *Folder) separateText() error {
	if !f.config.HasPassthrough() {
		return nil
	}
	p, text := &Passthrough{tensors: map[string]stored{}, trunk: f.config.Trunk()}, map[string]stored{}
	for _, name := range slices.Sorted(maps.Keys(f.tensors)) {
		own := config.TextName(name)
		if other, twice := text[own]; twice {
			return fmt.Errorf("tensors %q and %q are the same of the text part; remove one", other.name, name)
		}
		if config.OutsideText(name) || f.config.OfPredictionLayer(own) || f.config.Unused(own) {
			p.tensors[name] = f.tensors[name]
			continue
		}
		if text[own] = f.tensors[name]; own == f.config.EmbeddingName() {
			p.trunk = strings.TrimSuffix(name, strings.TrimPrefix(own, f.config.Trunk()))
		}
	}
	f.tensors, f.passthrough = text, p
	// These models tie their head unless config.json says otherwise, and that of Mistral Small 3 does not. transformers
	// then goes by the files.
	if head, ok := text[f.config.UntiedHead()]; ok && f.config.Tied && f.sameTensor(head, text[f.config.EmbeddingName()]) != nil {
		f.config.Tied = false
	}
	return nil
}

// fileName is the name that a tensor of the text part has in files.
func (p *Passthrough) fileName(name string) string {
	if p == nil {
		return name
	}
	if rest, ok := strings.CutPrefix(name, "model."); ok {
		return p.trunk + rest
	}
	if p.trunk == config.LegacyTrunk {
		return config.LegacyHead + name
	}
	return name
}

// Bytes is the size of the tensors in an export.
func (p *Passthrough) Bytes() (n int64) {
	for _, t := range p.outputs() {
		n += t.bytes
	}
	return n
}

// outputs lists the tensors for an export, sorted. Quantized ones are written as their values, because the export's
// config.json describes no quantization.
func (p *Passthrough) outputs() (list []output) {
	if p == nil {
		return nil
	}
	for name, s := range p.tensors {
		t := output{name: name, dtype: s.dtype, shape: s.shape, bytes: s.end - s.begin, write: s.copyTo}
		if s.packed != nil {
			t.dtype, t.bytes = BF16, s.elements()*BF16.size()
			t.write = func(file vfs.File) error { return writeValues(file, BF16, s.elements(), s.read) }
		}
		list = append(list, t)
	}
	slices.SortFunc(list, func(a, b output) int { return cmp.Compare(a.name, b.name) })
	return list
}

// copyTo writes the tensor's bytes as the file has them.
func (s stored) copyTo(file vfs.File) error {
	_, err := io.CopyN(file, io.NewSectionReader(s.file, s.begin, s.end-s.begin), s.end-s.begin)
	return err
}

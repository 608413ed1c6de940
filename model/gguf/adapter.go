package gguf

import (
	"errors"
	"fmt"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
)

// LowRank is the adapter of one matrix of a model: it adds Scale·B·A to the matrix.
type LowRank struct {
	Matrix string // name of the matrix in the model
	A, B   string // names of the adapter's own tensors, [Rank, in] and [out, Rank]
	Rank   int
	Scale  float64
}

// WriteAdapter writes an adapter as one GGUF file, which llama.cpp loads beside a file of the base (--lora). src has
// the adapter's tensors and the base's configuration.
func WriteAdapter(path string, src Source, adapter []LowRank, fsys vfs.FS) error {
	s, err := adapterSheet(src, adapter)
	if err == nil {
		err = s.publish(path, fsys)
	}
	if err != nil {
		return fmt.Errorf("export to %s: %w", path, err)
	}
	return nil
}

func adapterSheet(src Source, adapter []LowRank) (*sheet, error) {
	s, arch, err := emptySheet(src)
	if err != nil {
		return nil, err
	}
	if len(adapter) == 0 {
		return nil, errors.New("the adapter has no matrices")
	}
	// llama.cpp multiplies B·A by alpha/rank, where alpha is the same for all matrices and the rank is that of the
	// matrix. Where a matrix has another scale, its B is multiplied by the difference.
	alpha := adapter[0].Scale * float64(adapter[0].Rank)
	scaled := scaledSource{src, map[string]float64{}}
	s.src = scaled
	of := map[string]LowRank{}
	for _, x := range adapter {
		of[x.Matrix] = x
		scaled.by[x.B] = x.Scale * float64(x.Rank) / alpha
	}
	for i, g := range src.Config().Groups() {
		for _, t := range g.Tensors {
			x, ok := of[t.Name]
			if !ok {
				continue
			}
			delete(of, t.Name)
			if src.Config().Latent.Enabled() && t.Role >= config.Query && t.Role < config.Output {
				return nil, fmt.Errorf("llama.cpp would leave out the adapter of %s; export the model with the adapter in its weights (--dtype)", t.Name)
			}
			a := config.Tensor{Name: x.A, Role: config.Output, Rows: x.Rank, Cols: t.Cols} // its rows always stay in order
			b := config.Tensor{Name: x.B, Role: t.Role, Rows: t.Rows, Cols: x.Rank, Part: config.LoRAB, Mixer: t.Mixer}
			var columns func([]float32) []float32 // of A follow those of the matrix
			if t.Mixer.Recurrent() && t.Role == config.Output {
				a.Mixer = t.Mixer
				columns = s.file.mixerPart(i, a).pick
			}
			for _, p := range s.file.partsOf(i, b) {
				s.entries = append(s.entries, &entry{name: p.name + ".lora_a", shape: a.Shape(), kind: encodings["F32"], parts: []config.Tensor{a}, pick: columns},
					&entry{name: p.name + ".lora_b", shape: p.shape, kind: encodings["F32"], parts: []config.Tensor{b}, pick: p.pick})
			}
		}
	}
	for name := range of {
		return nil, fmt.Errorf("the base has no matrix %q", name)
	}
	m := &metaWriter{arch: arch}
	m.set("general.architecture", arch)
	m.set("general.type", "adapter")
	m.set("adapter.type", "lora")
	m.set("adapter.lora.alpha", alpha)
	s.header(m)
	return s, nil
}

// scaledSource multiplies some tensors by a factor.
type scaledSource struct {
	Source
	by map[string]float64
}

func (s scaledSource) ReadRange(name string, elemOff int64, dst []float32) error {
	err := s.Source.ReadRange(name, elemOff, dst)
	if by, ok := s.by[name]; ok && by != 1 {
		for i, v := range dst {
			dst[i] = float32(float64(v) * by)
		}
	}
	return err
}

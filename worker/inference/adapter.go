package inference

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/peft"
	"github.com/skein-ml/skein/model/weights"
	"github.com/skein-ml/skein/worker/pretrained"
)

// adapterTensors are those of an opened adapter, if it can stand beside others.
func adapterTensors(name string, files *pretrained.Model) (*peft.Trained, error) {
	a, ok := files.Model.(*weights.Adapted)
	if !ok {
		return nil, fmt.Errorf("model %s: it is no adapter", files.Path())
	}
	tensors, err := a.Adapter.Trained(a.Base)
	if err != nil {
		return nil, &NotBesideError{Adapter{Name: name, Path: files.Path()}, err}
	}
	return tensors, nil
}

func loadAdapter(base *model.Model, s device.Stream, tensors *peft.Trained) (*model.Model, error) {
	m, err := base.Beside(tensors.Adapter, 1)
	if err != nil {
		return nil, err
	}
	if err := m.LoadAdapter(s, tensors); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// AdapterFiles is an adapter that was opened over a loaded model, and is not on its device yet. Close it, loaded or not.
type AdapterFiles struct {
	base     *Loaded
	files    *pretrained.Model
	tensors  *peft.Trained
	language *pretrained.Language
}

// OpenAdapter opens one more adapter over the model of [LoadBeside]. It does not use the device. The adapter shares the model's
// tokenizer unless it brings another one.
func (l *Loaded) OpenAdapter(a Adapter) (*AdapterFiles, error) {
	files, err := pretrained.OpenOver(a.Path, l.Files.Path())
	if err != nil {
		return nil, err
	}
	f := &AdapterFiles{base: l, files: files, language: l.Language}
	if f.tensors, err = adapterTensors(a.Name, files); err == nil && !sameLanguage(files, l.Files) {
		f.language, err = files.Language()
	} else if err == nil {
		f.language, err = l.Language.Of(files)
	}
	if err != nil {
		return nil, errors.Join(err, files.Close())
	}
	files.Side = nil // megabytes of a tokenizer
	return f, nil
}

// sameLanguage tells whether two models turn the same requests into the same tokens, and stop at the same ones.
func sameLanguage(a, b *pretrained.Model) bool {
	side := func(m *pretrained.Model) map[string][]byte {
		files := maps.Clone(m.Side)
		delete(files, hf.TrainingFile)
		delete(files, "chat_template.jinja")
		return files
	}
	x, y := a.Config(), b.Config()
	return a.Template == b.Template && maps.EqualFunc(side(a), side(b), bytes.Equal) &&
		x.VirtualTokens == y.VirtualTokens && x.Vocab == y.Vocab && x.BOS == y.BOS && slices.Equal(x.EOS, y.EOS)
}

// Load puts the adapter on the device. Nothing else may use the device meanwhile, nor while the result is closed.
func (f *AdapterFiles) Load() (*Loaded, error) {
	m := f.base.Model
	transformer, err := loadAdapter(m.Transformer, m.Stream, f.tensors)
	if err != nil {
		return nil, err
	}
	m.Transformer, m.Language = transformer, f.language
	return &Loaded{m, f.files, func() error { transformer.Close(); return nil }}, nil
}

// Close closes the files. An adapter that was loaded needs them no more.
func (f *AdapterFiles) Close() error { return f.files.Close() }

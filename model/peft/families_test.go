package peft

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// writtenFor writes an adapter with random weights, and opens it.
func writtenFor(t *testing.T, c config.Config, lora adapter.Config) *Folder {
	t.Helper()
	groups, err := lora.Groups(c)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "adapter")
	if err := Write(dir, lora, newRandom(c, groups, 1), Options{}); err != nil {
		t.Fatal(err)
	}
	f, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func TestANemotronAdapterIsReadWithTheNamesOfPEFT(t *testing.T) {
	c := modeltest.Load(t, "nemotron-h").Config
	f, renamed := writtenFor(t, c, adapter.Config{Rank: 2, Alpha: 2}), map[string]parts{}
	for name, p := range f.modules {
		renamed[strings.Replace(name, "backbone.", "model.", 1)] = p
	}
	f.modules = renamed
	m, err := Merge(modeltest.Weights{Model: c}, f, 1)
	if err != nil {
		t.Fatal(err)
	}
	if len(m.changes) != len(renamed) {
		t.Errorf("%d tensors are changed by %d modules", len(m.changes), len(renamed))
	}
}

func TestAnEmbeddingThatOutgrewThePerLayerEmbeddingIsRefused(t *testing.T) {
	c := modeltest.Load(t, "gemma4-e2b").Config
	grown := c
	grown.Vocab += 2
	f := writtenFor(t, grown, adapter.Config{Rank: 2, Alpha: 2, Also: adapter.Selection{"embedding"}})
	if _, err := Merge(modeltest.Weights{Model: c}, f, 1); err == nil || !strings.Contains(err.Error(), "embed_tokens_per_layer") {
		t.Errorf("error %v", err)
	}
}

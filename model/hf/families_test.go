package hf

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// A model of every family is written and read back unchanged. scripts/oracle/families_check.py sets SKEIN_EXPORT_TO,
// and loads the folders with transformers.
func TestExportEveryFamily(t *testing.T) {
	to := os.Getenv("SKEIN_EXPORT_TO")
	if to == "" {
		to = t.TempDir()
	}
	for _, name := range modeltest.Names(t) {
		w := modeltest.Weights{Model: modeltest.Load(t, name).Config}
		dir := filepath.Join(to, name)
		if err := Export(dir, w, Options{DType: F32}); err != nil {
			t.Error(err)
			continue
		}
		f := open(t, dir)
		if len(f.Notices()) > 0 {
			t.Errorf("%s: notices on our own folder: %q", name, f.Notices())
		}
		for _, x := range w.Model.Tensors() {
			want, got := make([]float32, x.Elements()), make([]float32, x.Elements())
			if err := w.ReadRange(x.Name, 0, want); err != nil {
				t.Fatal(err)
			}
			if err := f.ReadTensor(x.Name, got); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: %s is not read back as it was written: %v", name, x.Name, err)
			}
		}
	}
}

// transformers saves the text part of Qwen 3.5 with the names that it had in the whole model.
func TestQwensTextPartIsReadWithTheNamesOfTheWholeModel(t *testing.T) {
	for _, name := range []string{"qwen3_5", "qwen3_5-moe"} {
		w := modeltest.Weights{Model: modeltest.Load(t, name).Config}
		var renamed []output
		for _, x := range w.Model.Tensors() {
			renamed = append(renamed, outputOf(w, Options{DType: BF16, Passthrough: &Passthrough{trunk: config.LanguageTrunk}}, x))
		}
		got := open(t, folderOf(t, w, "", func(config.Tensor) bool { return true }, renamed...))
		want := open(t, folderOf(t, w, "", func(config.Tensor) bool { return false }))
		for _, x := range want.Tensors() {
			if tensorSum(t, got, x) != tensorSum(t, want, x) {
				t.Errorf("%s: %s is another", name, x)
			}
		}
	}
}

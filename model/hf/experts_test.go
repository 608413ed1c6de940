package hf

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

func rawOutput(name string, dtype DType, data []byte, shape ...int64) output {
	return output{name, dtype, shape, int64(len(data)), func(file vfs.File) error {
		_, err := file.Write(data)
		return err
	}}
}

// folderOf writes a model with other tensors in place of those that skip names, and with more keys in its config.json.
func folderOf(t *testing.T, w modeltest.Weights, keys string, skip func(config.Tensor) bool, others ...output) string {
	t.Helper()
	for _, x := range slices.DeleteFunc(w.Model.Tensors(), skip) {
		others = append(others, outputOf(w, Options{DType: BF16}, x))
	}
	dir := t.TempDir()
	text, err := w.Model.JSON("bfloat16")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "config.json"), append([]byte("{"+keys), text[1:]...), 0o644)
	}
	if err == nil {
		err = writeWeights(vfs.OS, filepath.Join(dir, singleFile), others)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// DeepSeek's files have matrices in FP8 with scales for blocks, the correction bias in fp32, and one more layer.
func TestDeepSeeksFilesAreReadAndTheirExportLosesNothing(t *testing.T) {
	const matrix, extra = "model.layers.1.self_attn.kv_a_proj_with_mqa.weight", "model.layers.2.enorm.weight" // [12, 24]
	const bias = "model.layers.1.mlp.gate" + config.CorrectionSuffix
	w := modeltest.Weights{Model: modeltest.Load(t, "deepseek-v3").Mutate(t, map[string]any{"num_nextn_predict_layers": 1})}
	scales, _ := F32.encode(nil, []float32{1, 2, 4, 8}) // finite numbers always encode
	dir := folderOf(t, w, `"quantization_config": {"quant_method": "fp8", "fmt": "e4m3", "weight_block_size": [8, 16]},`,
		func(x config.Tensor) bool { return x.Name == matrix },
		rawOutput(matrix, "F8_E4M3", bytes.Repeat([]byte{0x38}, 12*24), 12, 24), rawOutput(matrix+"_scale_inv", F32, scales, 2, 2), rawOutput(extra, BF16, []byte{1, 2}, 1))
	to := filepath.Join(t.TempDir(), "export")
	if err := Export(to, open(t, dir), Options{DType: BF16}); err != nil {
		t.Fatal(err)
	}
	values := make([]float32, 12*24)
	if err := open(t, to).ReadTensor(matrix, values); err != nil || values[0] != 1 || values[16] != 2 || values[8*24] != 4 || values[len(values)-1] != 8 {
		t.Errorf("ones with their blocks' scales are %v: %v", values, err)
	}
	before, after := rawTensors(t, dir), rawTensors(t, to)
	for name, size := range map[string]int{extra: 2, bias: 4 * w.Model.Experts} {
		if len(after[name]) != size || !bytes.Equal(after[name], before[name]) {
			t.Errorf("%s was %x and is %x", name, before[name], after[name])
		}
	}
}

func TestExpertsAreReadFromStacksToo(t *testing.T) {
	w := modeltest.Weights{Model: modeltest.Load(t, "glm4-moe").Config}
	stacks, _ := w.Model.Stacks()
	var outputs []output
	for _, s := range stacks {
		shape := s.Shape()
		outputs = append(outputs, output{s.Name, BF16, shape, 2 * shape[0] * shape[1] * shape[2], func(file vfs.File) error { return writeStack(file, w, BF16, s) }})
	}
	isExpert := func(x config.Tensor) bool { return x.Role > config.Router }
	f := open(t, folderOf(t, w, "", isExpert, outputs...))
	for _, x := range w.Model.Tensors() {
		got, want := make([]float32, x.Elements()-1), make([]float32, x.Elements()-1)
		if err := w.ReadRange(x.Name, 1, want); err != nil {
			t.Fatal(err)
		}
		if err := f.ReadRange(x.Name, 1, got); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v", x.Name, err)
		}
	}
	if _, err := Open(folderOf(t, w, "", func(config.Tensor) bool { return false }, outputs...)); err == nil || !strings.Contains(err.Error(), "remove one") {
		t.Errorf("experts in both forms: %v", err)
	}
	slices.Reverse(outputs[0].shape[1:])
	if _, err := Open(folderOf(t, w, "", isExpert, outputs...)); err == nil || !strings.Contains(err.Error(), "gate_up_proj\" has shape") {
		t.Errorf("a stack the other way round: %v", err)
	}
}

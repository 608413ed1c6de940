package gguf

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/modeltest"
)

type keys = map[string]any

// everyFourth is the layer_types of a model in which three of four layers have a window.
func everyFourth(layers int) []string {
	return slices.Repeat([]string{"sliding_attention", "sliding_attention", "sliding_attention", "full_attention"}, layers/4)
}

// loaded are goldens with the changes to their config.json that llama.cpp needs: it knows much of a model by its architecture alone.
var loaded = map[string]keys{
	"granite4":     nil,
	"granite-moe":  nil,
	"ernie4_5":     {"use_bias": false},
	"ernie4_5-moe": {"intermediate_size": 18}, // the converter computes the shared expert's width from it
	"seed-oss":     nil,
	"ministral3":   nil,
	"olmo3":        {"num_hidden_layers": 4, "layer_types": everyFourth(4), "rope_scaling": keys{"rope_type": "yarn", "factor": 8.0, "original_max_position_embeddings": 16, "attention_factor": 1.2079441541679836}},
	"exaone4":      {"num_hidden_layers": 64, "layer_types": everyFourth(64), "hidden_size": 8, "intermediate_size": 5, "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 4},
	"hunyuan":      nil,
	"hunyuan-moe":  {"head_dim": 12},
	"llama4": {"num_hidden_layers": 4, "no_rope_layers": []int{}, "attention_chunk_size": 8192, "floor_scale": 8192, "attn_scale": 0.1,
		"rope_scaling": keys{"rope_type": "llama3", "factor": 16.0, "low_freq_factor": 1.0, "high_freq_factor": 1.0, "original_max_position_embeddings": 8192}},
	"qwen2-moe":     nil,
	"glm4-moe":      nil,
	"deepseek-v2":   {"topk_method": "greedy", "rms_norm_eps": config.LatentEps},
	"deepseek-v3":   {"rms_norm_eps": config.LatentEps},
	"glm4-moe-lite": {"rope_interleave": true, "rms_norm_eps": config.LatentEps},

	"qwen3_5":        {"linear_key_head_dim": 8, "linear_value_head_dim": 8, "linear_num_value_heads": 6},
	"qwen3_5-moe":    {"linear_key_head_dim": 8, "linear_value_head_dim": 8, "attention_bias": false},
	"lfm2":           {"conv_bias": false},
	"granite4-h":     {"mamba_d_state": 8, "mamba_proj_bias": false, "time_step_limit": nil},
	"granite4-h-moe": {"mamba_d_state": 8},

	"gemma4-e2b":     nil,
	"gemma4-moe":     nil,
	"gemma4-unified": {"attention_bias": false},
	"gpt-oss":        {"swiglu_limit": 7.0},
	"apertus":        nil,
}

// llamaCppTokens is the number of a golden's first tokens that llama.cpp was given.
const llamaCppTokens = 30

// testdata/llamacpp.json has the hashes of the files that llama.cpp has run, and its logits after the last token. To make it,
// scripts/oracle/gguf_check.py runs this test with SKEIN_EXPORT_TO, and a second time with the files of llama.cpp's converter.
func TestLlamaCppComputesWhatIsComputedHere(t *testing.T) {
	t.Parallel()
	var theirs map[string]struct {
		SHA256 string
		Logits []float32
	}
	text, err := os.ReadFile("testdata/llamacpp.json")
	if err == nil {
		err = json.Unmarshal(text, &theirs)
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, change := range loaded {
		t.Run(name, func(t *testing.T) {
			g := modeltest.Load(t, name)
			w, ids := modeltest.Weights{Model: g.Mutate(t, change)}, g.IDs[:llamaCppTokens]
			path := filepath.Join(t.TempDir(), "model.gguf")
			if err := Write(path, w, Options{Type: "F32"}); err != nil {
				t.Fatal(err)
			}
			file, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			paths := []string{path}
			if dir := os.Getenv("SKEIN_EXPORT_TO"); dir != "" {
				paths = append(paths, forOracle(t, filepath.Join(dir, name), w, file, ids)...)
			}
			if got := fmt.Sprintf("%x", sha256.Sum256(file)); got != theirs[name].SHA256 {
				t.Fatal("this is not the file that llama.cpp has run; run scripts/oracle/gguf_check.py")
			}
			want := lastLogits(t, w, ids)
			if len(theirs[name].Logits) != len(want) {
				t.Fatalf("%d logits of llama.cpp, %d here", len(theirs[name].Logits), len(want))
			}
			for i, x := range theirs[name].Logits {
				if math.Abs(float64(x-want[i])) > 1e-3 { // the largest logits are near 3
					t.Fatalf("logit %d is %v in llama.cpp, and %v here", i, x, want[i])
				}
			}
			if WriteOnly(w.Model.Family) {
				return
			}
			for _, path := range paths {
				f, err := Open(path)
				if err != nil {
					t.Fatal(err)
				}
				if got := lastLogits(t, f, ids); !slices.EqualFunc(got, want, func(a, b float32) bool { return math.Abs(float64(a-b)) < 1e-4 }) {
					t.Errorf("%s is read as another model: %+v", path, f.Config())
				}
				_ = f.Close()
			}
		})
	}
}

// An adapter whose B·A is the matrix itself, with A or B the identity, has to be stored as the matrix is.
func TestAnAdaptersHeadsAreStoredInTheOrderOfItsMatrix(t *testing.T) {
	c := modeltest.Load(t, "qwen3_5").Mutate(t, loaded["qwen3_5"])
	f := &File{arch: archs["qwen35"], config: c}
	for _, x := range c.Groups()[1].Tensors {
		if !x.Mixer.Recurrent() || x.Vector {
			continue
		}
		s, err := adapterSheet(modeltest.Weights{Model: c}, []LowRank{{Matrix: x.Name, Rank: map[bool]int{true: x.Rows, false: x.Cols}[x.Role == config.Output], Scale: 1}})
		if err != nil {
			t.Fatal(err)
		}
		values, whole, other := modeltest.Draw(x.Name, int(x.Elements())), s.entries[1], s.entries[0]
		if x.Role == config.Output {
			whole, other = other, whole
		}
		if want := f.mixerPart(1, x).pick(values); slices.Equal(want, values) || !slices.Equal(whole.pick(values), want) {
			t.Errorf("%s: the heads of %s are not in the matrix's order", x.Name, whole.name)
		}
		if rest := modeltest.Draw("other", int(other.parts[0].Elements())); other.pick != nil && !slices.Equal(other.pick(rest), rest) {
			t.Errorf("%s: %s is reordered", x.Name, other.name)
		}
	}
}

// forOracle writes a model's file, folder and tokens, and returns the converter's file if it is there.
func forOracle(t *testing.T, path string, w config.Weights, file []byte, ids []int32) []string {
	t.Helper()
	if _, err := os.Stat(path); err != nil {
		for _, err := range []error{os.WriteFile(path+".gguf", file, 0o644), os.WriteFile(path+".ids", []byte(strings.Trim(fmt.Sprint(ids), "[]")), 0o644),
			hf.Export(path, w, hf.Options{DType: hf.F32})} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	converted, _ := filepath.Glob(path + ".converted")
	return converted
}

// lastLogits returns the logits after some tokens.
func lastLogits(t *testing.T, w config.Weights, ids []int32) []float32 {
	t.Helper()
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	m, err := model.New(dev, w.Config(), model.Options{DType: device.F32, SeqLen: len(ids), Sequences: 1, ForwardOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	s := dev.Stream(device.StreamCompute)
	if err := m.LoadWeights(s, w); err != nil {
		t.Fatal(err)
	}
	d, err := m.NewDecoder(len(ids))
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	logits, err := d.Prefill(s, ids, eval.Resident{})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Clone(logits)
}

func TestWhatLlamaCppWouldComputeDifferentlyIsRefused(t *testing.T) {
	t.Parallel()
	for golden, want := range map[string]string{"deepseek-v2": "ExpertGroups", "glm4-moe-lite": "Interleaved", "exaone4": "Window", "olmo3": "Window"} {
		err := Write(filepath.Join(t.TempDir(), "x.gguf"), modeltest.Weights{Model: modeltest.Load(t, golden).Config}, Options{Type: "F32"})
		if err == nil || !strings.Contains(err.Error(), "its "+want+" is") {
			t.Errorf("%s: %v", golden, err)
		}
	}
	w := modeltest.Weights{Model: modeltest.Load(t, "deepseek-v3").Config}
	_, err := adapterSheet(w, []LowRank{{Matrix: "model.layers.0.self_attn.kv_b_proj.weight", Rank: 2, Scale: 1}})
	if err == nil || !strings.Contains(err.Error(), "kv_b_proj") {
		t.Errorf("an adapter that llama.cpp would leave out: %v", err)
	}
}

func TestAnyRangeOfAJoinedTensorIsRead(t *testing.T) {
	t.Parallel()
	w, path := modeltest.Weights{Model: modeltest.Load(t, "deepseek-v3").Config}, filepath.Join(t.TempDir(), "x.gguf")
	if err := Write(path, w, Options{Type: "F32"}); err != nil {
		t.Fatal(err)
	}
	f, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, x := range w.Model.Tensors() {
		off := x.Elements() * 2 / 5
		got, want := make([]float32, x.Elements()/2), make([]float32, x.Elements()/2)
		if err := w.ReadRange(x.Name, off, want); err != nil {
			t.Fatal(err)
		}
		if err := f.ReadRange(x.Name, off, got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s from element %d: %v", x.Name, off, err)
		}
	}
}

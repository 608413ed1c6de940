package gguf

import (
	"encoding/json"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/modeltest"
)

// converted are the names that llama.cpp's converter gives to the modules of each architecture, with layer 0 for all layers.
func converted(t *testing.T) (names map[string]map[string]string) {
	text, err := os.ReadFile("testdata/names.json")
	if err == nil {
		err = json.Unmarshal(text, &names)
	}
	if err != nil {
		t.Fatal(err)
	}
	return names
}

var (
	layerOf  = regexp.MustCompile(`(layers|h)\.(\d+)\.`)
	expertOf = regexp.MustCompile(`\.experts\.\d+`)
)

// convert returns the converter's name of a tensor. The matrices of all experts have one name.
func convert(names map[string]string, name string) string {
	name = expertOf.ReplaceAllString(name, ".experts")
	dot := strings.LastIndexByte(name, '.')
	layer := layerOf.FindStringSubmatch(name)
	to := names[layerOf.ReplaceAllString(name[:dot], "$1.0.")] + name[dot:]
	if layer != nil {
		to = strings.Replace(to, "blk.0.", "blk."+layer[2]+".", 1)
	}
	return to
}

// metadataOf returns the metadata that the converter writes for a model, and the model that this metadata can
// describe.
func metadataOf(arch string, c config.Config) (*builder, config.Config) {
	b, own := &builder{}, func(key string) string { return arch + "." + key }
	norm := "attention.layer_norm_rms_epsilon"
	if c.LayerNorm {
		norm = "attention.layer_norm_epsilon"
	}
	b.set("general.architecture", arch).set(own("block_count"), c.Layers).set(own("context_length"), c.MaxPositions).
		set(own("embedding_length"), c.Hidden).set(own("feed_forward_length"), c.MLP).set(own("attention.head_count"), c.Heads).
		set(own(norm), float64(c.NormEps)).set("tokenizer.ggml.bos_token_id", 1).set("tokenizer.ggml.eos_token_id", 2)
	if c.Pad >= 0 {
		b.set("tokenizer.ggml.padding_token_id", int(c.Pad))
	}
	if arch != "gpt2" && arch != "gptneox" {
		b.set(own("attention.head_count_kv"), c.KVHeads).set(own("rope.freq_base"), c.RopeTheta)
	}
	if arch != "phi3" && arch != "gpt2" && arch != "gptneox" {
		b.set(own("attention.key_length"), c.HeadDim)
	}
	if c.Rotary() {
		b.set(own("rope.dimension_count"), c.RotaryDims())
	}
	switch c.Rope.Kind {
	case "linear":
		b.set(own("rope.scaling.type"), "linear").set(own("rope.scaling.factor"), c.Rope.Factor)
	case "yarn":
		b.set(own("rope.scaling.type"), "yarn").set(own("rope.scaling.factor"), c.Rope.Factor).set(own("rope.scaling.original_context_length"), c.Rope.OriginalMaxPositions)
	}
	c.InitStd = 0.02
	window := 0
	for _, w := range c.Window {
		window = max(window, w)
	}
	full := 1 << 20
	switch arch {
	case "gemma2":
		full, c.QueryScalar = 2, c.HeadDim // the file has no other value for the scale of scores than the size of heads
		b.set(own("attn_logit_softcapping"), c.AttentionCap).set(own("final_logit_softcapping"), c.LogitCap)
	case "gemma3":
		full, c.QueryScalar, c.LocalTheta = 6, c.HeadDim, 10000
	case "gptneox":
		c.Act = config.GELU // the file does not name the activation
		b.set(own("use_parallel_residual"), c.Parallel)
	case "granite":
		b.set(own("attention.scale"), c.AttentionMultiplier).set(own("embedding_scale"), c.EmbeddingMultiplier).
			set(own("residual_scale"), c.ResidualMultiplier).set(own("logit_scale"), c.LogitsScaling)
	case "smollm3":
		c.Unrotated = nil // every fourth layer
	case "cohere2":
		full, c.Unrotated = 4, nil
		b.set(own("logit_scale"), c.LogitScale).set(own("rope.scaling.type"), "none")
	case "qwen3moe":
		window, c.Window, c.Dense = 0, nil, nil
		b.set(own("expert_feed_forward_length"), c.ExpertMLP)
	}
	if c.Experts > 0 {
		b.set(own("expert_count"), c.Experts).set(own("expert_used_count"), c.TokenExperts)
	}
	if window > 0 || arch == "phi3" {
		b.set(own("attention.sliding_window"), window)
	}
	for i := range c.Window {
		if c.Window[i] = window; (i+1)%full == 0 {
			c.Window[i] = 0
		}
	}
	if c.Rope.Kind == "longrope" {
		b.set(own("rope.scaling.original_context_length"), c.Rope.OriginalMaxPositions).set(own("rope.scaling.attn_factor"), 1.25)
		for name, factors := range map[string][]float64{shortFactors: c.Rope.ShortFactors, longFactors: c.Rope.LongFactors} {
			values := make([]float32, len(factors))
			for i, v := range factors {
				values[i] = float32(v)
			}
			b.tensor(name, values, int64(len(values)))
		}
	}
	return b, c
}

func TestEveryArchitectureIsReadAsTheModelThatWasConverted(t *testing.T) {
	tested := map[string]bool{}
	names := converted(t)
	for golden, arch := range map[string]string{
		"qwen2-yarn": "qwen2", "qwen3": "qwen3", "qwen3-moe": "qwen3moe", "olmoe": "olmoe", "mixtral": "llama", "gemma2": "gemma2", "gemma3": "gemma3", "gpt2-tanh": "gpt2", "neox": "gptneox",
		"neox-in-turn": "gptneox", "phi3": "phi3", "phi4-mini": "phi3", "olmo2": "olmo2", "granite": "granite", "smollm3": "smollm3", "cohere2": "cohere2", "glm4": "glm4",
	} {
		tested[arch] = true
		b, c := metadataOf(arch, modeltest.Load(t, golden).Config)
		w := modeltest.Weights{Model: c}
		all := map[string][]float32{} // tensors that hold one matrix for each expert
		for _, x := range c.Tensors() {
			values := make([]float32, x.Elements())
			if err := w.ReadRange(x.Name, 0, values); err != nil {
				t.Fatal(err)
			}
			name := convert(names[arch], x.Name)
			if c.NormPlusOne && x.Vector {
				for i := range values {
					values[i]++
				}
			}
			if archs[arch].permuted && (x.Role == config.Query || x.Role == config.Key) {
				values = permuted(values, c.HeadDim, x.Cols)
			}
			if x.Role > config.Router {
				if all[name] = append(all[name], values...); len(all[name]) == c.Experts*len(values) {
					b.tensor(name, all[name], int64(c.Experts), int64(x.Rows), int64(x.Cols))
				}
				continue
			}
			b.tensor(name, values, x.Shape()...)
		}
		f, err := openBytes(b.bytes())
		if err != nil {
			t.Errorf("%s: %v", golden, err)
			continue
		}
		if !reflect.DeepEqual(f.Config(), c) {
			t.Errorf("%s: got  %+v\nwant %+v", golden, f.Config(), c)
		}
		for _, x := range c.Tensors() {
			want, got := make([]float32, x.Elements()), make([]float32, x.Elements())
			if err := w.ReadRange(x.Name, 0, want); err != nil {
				t.Fatal(err)
			}
			if err := f.ReadTensor(x.Name, got); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %s is not as it was converted: %v", golden, x.Name, err)
			}
		}
	}
	for golden := range loaded { // scripts/oracle/gguf_check.py gives these to the converter itself
		tested[architectureOf(modeltest.Load(t, golden).Config)] = true
	}
	for arch := range archs {
		if !tested[arch] {
			t.Errorf("architecture %s is read and not tested", arch)
		}
	}
}

// permuted returns the rows of each head in the order of Llama's converter: rows of the head's first and second half
// in turn.
func permuted(values []float32, headDim, cols int) []float32 {
	out := make([]float32, 0, len(values))
	for head := 0; head < len(values); head += headDim * cols {
		for j := range headDim / 2 {
			for _, row := range []int{j, j + headDim/2} {
				out = append(out, values[head+row*cols:][:cols]...)
			}
		}
	}
	return out
}

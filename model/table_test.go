package model_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/gguf"
	"github.com/skein-ml/skein/model/modeltest"
)

var rewrite = flag.Bool("rewrite", false, "write the table of docs/MODELS.md")

// published are well-known models of each model_type, the most used first.
var published = [][2]string{
	{"qwen3", "Qwen3 0.6B to 32B"},
	{"qwen3_5", "Qwen3.5, 3.6 and 3.8, 0.8B to 27B"},
	{"llama", "Llama 2, 3, 3.1, 3.2 (text), 3.3; SmolLM2; TinyLlama; DeepSeek-R1-Distill-Llama"},
	{"gemma4", "Gemma 4 E2B, E4B, 26B-A4B, 31B"},
	{"gemma4_unified", "Gemma 4 12B"},
	{"gpt_oss", "gpt-oss-20b, gpt-oss-120b"},
	{"gemma3", "Gemma 3 4B to 27B"},
	{"gemma3_text", "Gemma 3 270M and 1B"},
	{"qwen2", "Qwen2, Qwen2.5, QwQ; DeepSeek-R1-Distill-Qwen"},
	{"mistral3", "Mistral Small 3.1 and 3.2, Magistral"},
	{"ministral3", "Ministral 3, also as the text part of a `mistral3` folder"},
	{"mistral", "Mistral 7B, Nemo, Small (text); Ministral 8B"},
	{"qwen3_5_moe", "Qwen3.5 and 3.6 35B-A3B, and the larger mixtures"},
	{"lfm2", "LFM2 and LFM2.5, 350M to 2.6B"},
	{"lfm3", "LFM3"},
	{"qwen3_vl", "Qwen3-VL 2B to 32B"},
	{"qwen2_5_vl", "Qwen2.5-VL"},
	{"phi3", "Phi-3 and Phi-3.5 (mini, medium), Phi-4 and Phi-4-mini"},
	{"qwen3_moe", "Qwen3-30B-A3B, Qwen3-235B-A22B, Qwen3-Coder-30B-A3B"},
	{"glm4_moe", "GLM-4.5, GLM-4.5-Air, GLM-4.6, GLM-4.7"},
	{"llama4", "Llama 4 Scout and Maverick"},
	{"llama4_text", "their text part by itself"},
	{"glm4_moe_lite", "GLM-4.7-Flash"},
	{"deepseek_v3", "DeepSeek V3, V3.1 and R1; Moonlight"},
	{"deepseek_v2", "DeepSeek V2, V2-Lite and Coder-V2"},
	{"granitemoehybrid", "Granite 4: 350M, 1B, Micro, and H-350M to H-Small"},
	{"nemotron_h", "Nemotron 3 Nano, Nemotron Nano 2, Nemotron-H"},
	{"granite", "Granite 3"},
	{"smollm3", "SmolLM3"},
	{"olmo3", "OLMo 3"},
	{"olmo2", "OLMo 2"},
	{"gpt2", "GPT-2, DistilGPT2, DialoGPT"},
	{"gemma2", "Gemma 2"},
	{"mixtral", "Mixtral 8x7B and 8x22B"},
	{"glm4", "GLM-4-0414, GLM-Z1"},
	{"glm", "GLM-4-9B in its first version"},
	{"apertus", "Apertus 8B and 70B"},
	{"gemma4_text", "the text part of Gemma 4, saved by itself"},
	{"gemma4_unified_text", "that of Gemma 4 12B"},
	{"ernie4_5", "ERNIE 4.5 0.3B"},
	{"exaone4", "EXAONE 4"},
	{"hunyuan_v1_dense", "Hunyuan 0.5B to 7B"},
	{"seed_oss", "Seed-OSS 36B"},
	{"cohere2", "Command R7B, Command A"},
	{"ministral", "Ministral 8B where windows alternate"},
	{"qwen2_moe", "Qwen1.5-MoE-A2.7B, Qwen2-57B-A14B"},
	{"ernie4_5_moe", "ERNIE 4.5 21B-A3B and 300B-A47B"},
	{"hunyuan_v1_moe", "Hunyuan-A13B"},
	{"granitemoe", "Granite 3 1B-A400M and 3B-A800M"},
	{"olmoe", "OLMoE"},
	{"qwen3_5_text", "Qwen3.5 saved without its vision encoder"},
	{"qwen3_5_moe_text", "the same of its mixtures"},
	{"gpt_neox", "Pythia, GPT-NeoX-20B, Dolly 2"},
}

const (
	tableFile  = "../docs/MODELS.md"
	tableBegin = "<!-- made by go test ./model -run TableOfModels -rewrite -->\n"
	tableEnd   = "<!-- end of the table -->\n"
)

// notOnGPU are the families that a GPU refuses. TestEveryFamilyMatchesPyTorchOnTheGPU holds the list to that.
var notOnGPU []string

// abilities returns the cells of a model's row: whether the model can be built for each way of training, its GGUF
// architecture, and whether it runs on a GPU.
func abilities(t *testing.T, c config.Config) []string {
	t.Helper()
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	var cells []string
	lora := adapter.Config{Rank: 2, Alpha: 2}
	for _, opt := range []model.Options{{}, {Adapter: lora}, {Adapter: lora, Quantize: true}} {
		opt.DType, opt.SeqLen, opt.Sequences = device.BF16, 16, 1
		_, _, _, err := model.Measure(dev, c, opt, 1)
		cells = append(cells, map[bool]string{true: "yes", false: "no"}[err == nil])
	}
	if c.Experts > 0 {
		cells[1] += ", not on experts"
	}
	if c.Multimodal.Type != "" {
		cells[0] += ", the text part"
	}
	file := cmp.Or(gguf.Architecture(c.Family), "no")
	if gguf.WriteOnly(c.Family) {
		file += ", export only"
	}
	return append(cells, file, map[bool]string{true: "no", false: "yes"}[slices.Contains(notOnGPU, c.Family)])
}

// A model_type is in the table of models exactly if one of the goldens belongs to it. With the goldens, the tests of
// this package and of the trainer compare logits, losses and gradients.
func TestTheTableOfModelsIsWhatIsTested(t *testing.T) {
	goldens := map[string]config.Config{}
	for _, name := range modeltest.Names(t) {
		c := modeltest.Load(t, name).Config
		goldens[c.Family] = c
	}
	for _, name := range config.SupportedMultimodal() {
		goldens[name] = modeltest.Load(t, "multimodal/"+name).Config
	}
	if n := len(config.Supported()) + len(config.SupportedMultimodal()); len(goldens) != n || len(published) != n {
		t.Errorf("%d model types, goldens of %d, published models of %d; each needs both", n, len(goldens), len(published))
	}
	var table strings.Builder
	table.WriteString(tableBegin + "| models | `model_type` | full | adapters | 4 bits | GGUF | GPU |\n|---|---|---|---|---|---|---|\n")
	for _, p := range published {
		c, ok := goldens[p[0]]
		if !ok {
			t.Fatalf("%s has no golden", p[0])
		}
		fmt.Fprintf(&table, "| %s | %s | %s |\n", p[1], p[0], strings.Join(abilities(t, c), " | "))
	}
	table.WriteString(tableEnd)
	page, err := os.ReadFile(tableFile)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(page), tableBegin)
	_, after, foundEnd := strings.Cut(rest, tableEnd)
	if !found || !foundEnd {
		t.Fatalf("%s has no place for the table", tableFile)
	}
	want := before + table.String() + after
	if want == string(page) {
		return
	}
	if !*rewrite {
		t.Fatalf("%s is out of date: go test ./model -run TableOfModels -rewrite", tableFile)
	}
	if err := os.WriteFile(tableFile, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}

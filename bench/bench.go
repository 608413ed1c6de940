// Package bench measures training steps of known models with random weights and data, single products of these
// steps, and the highest speeds that the machine reaches, for comparison. It needs no files and keeps none.
//
// Compare only figures of the same run, because machines that share their cores change their speed by a quarter from
// minute to minute. So workloads are measured in rounds, and a comparison should take the rounds of both sides in
// turns.
package bench

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// Names of axes in this package:
// B sequences of a step, T tokens of a sequence, C hidden size, V vocabulary.

// Workload is a training step: its model, its precision and its amount of data.
type Workload struct {
	Name      string
	Model     config.Config
	Precision device.DType
	Batch     int            // sequences of a step
	SeqLen    int            // tokens of a sequence, one document
	High      bool           // F32 whose products are three of BF16, on a path of that precision
	Adapter   adapter.Config // trained in place of the model's weights; none: these
	Quantize  bool           // the model's weights are in four bits each
}

// PrecisionName is the precision as job files name it, except for f32.
func (w Workload) PrecisionName() string {
	if w.High {
		return "high"
	}
	return w.Precision.String()
}

// Tokens is the number of tokens in a step.
func (w Workload) Tokens() int { return w.Batch * w.SeqLen }

// Flop is the number of operations in a step's products: six for each weight of a matrix and token, and for
// attention two products in the forward and four in the backward, over pairs of tokens of which one sees the other.
// Operations that are repeated to save memory do not count.
func (w Workload) Flop() float64 {
	var weights float64
	for _, t := range w.Model.Tensors() {
		if !t.Vector && t.Name != w.Model.PositionsName() && (w.Model.Tied || t.Name != w.Model.EmbeddingName()) {
			weights += float64(t.Elements())
		}
	}
	each := 6.0
	if w.Adapter.Enabled() { // matrices need no gradients
		each = 4
		modules, _ := w.Adapter.Modules(w.Model) // cannot fail for the adapters in Workloads
		for _, m := range modules {
			weights += float64(m.Rank*(m.In+m.Out)) * 6 / each
		}
	}
	t := float64(w.SeqLen)
	pairs := float64(w.Batch) * t * (t + 1) / 2
	var mixers float64
	for i := range w.Model.Layers {
		l := w.Model.Layer(i)
		x := l.Linear
		mixers += 6*2*pairs*float64(l.QueryCols()) + 3*float64(w.Tokens())*mixerFlop(l.Mixer == config.GatedDeltaNet, x.Width()*x.KeyDim, x.Channels()*x.Taps)
	}
	return each*weights*float64(w.Tokens()) + mixers
}

// Workloads lists the training steps. With quick, they have little data and only show that everything runs.
func Workloads(quick bool) []Workload {
	gpt2, smol := GPT2(), SmolLM2()
	list := []Workload{
		{Name: "gpt2-bf16-step", Model: gpt2, Precision: device.BF16, Batch: 4, SeqLen: 512},
		{Name: "gpt2-f32-step", Model: gpt2, Precision: device.F32, Batch: 4, SeqLen: 512},
		{Name: "gpt2-high-step", Model: gpt2, Precision: device.F32, Batch: 4, SeqLen: 512, High: true},
		{Name: "smollm2-bf16-step", Model: smol, Precision: device.BF16, Batch: 4, SeqLen: 512},
		{Name: "smollm2-f32-step", Model: smol, Precision: device.F32, Batch: 4, SeqLen: 512},
		{Name: "smollm2-high-step", Model: smol, Precision: device.F32, Batch: 4, SeqLen: 512, High: true},
		{Name: "smollm2-bf16-long", Model: smol, Precision: device.BF16, Batch: 1, SeqLen: 4096},
		{Name: "lora-smollm2-step", Model: smol, Precision: device.BF16, Batch: 4, SeqLen: 512, Adapter: adapter.Config{Rank: 16, Alpha: 32}},
		{Name: "qwen35-bf16-step", Model: qwen35(1), Precision: device.BF16, Batch: 1, SeqLen: 1024},
		{Name: "qwen35-third-bf16-step", Model: qwen35(3), Precision: device.BF16, Batch: 1, SeqLen: 512},
		{Name: "lora-qwen35-step", Model: qwen35(1), Precision: device.BF16, Batch: 1, SeqLen: 512, Adapter: adapter.Config{Rank: 16, Alpha: 32}},
		{Name: "llama1b-bf16-step", Model: llama(2048, 8192, 16, 32, true), Precision: device.BF16, Batch: 1, SeqLen: 1024},
		{Name: "llama8b-bf16-step", Model: part8B(), Precision: device.BF16, Batch: 1, SeqLen: 1024},
		{Name: "tiny-bf16-step", Model: smallest(), Precision: device.BF16, Batch: 2, SeqLen: 64},
		{Name: "qlora-llama1b-step", Model: llama(2048, 8192, 16, 32, true), Precision: device.BF16, Batch: 1, SeqLen: 512, Adapter: adapter.Config{Rank: 16, Alpha: 32}, Quantize: true},
		{Name: "qlora-llama8b-step", Model: llama(4096, 14336, 32, 32, false), Precision: device.BF16, Batch: 1, SeqLen: 512, Adapter: adapter.Config{Rank: 16, Alpha: 32}, Quantize: true},
	}
	if quick {
		for i := range list {
			list[i].Batch, list[i].SeqLen = 1, list[i].SeqLen/8
		}
	}
	return list
}

// Find returns the workload called name.
func Find(name string, quick bool) (Workload, error) {
	var names []string
	for _, w := range Workloads(quick) {
		if w.Name == name {
			return w, nil
		}
		names = append(names, w.Name)
	}
	return Workload{}, fmt.Errorf("there is no workload %q; there are %s, products, allocations and peak", name, strings.Join(names, ", "))
}

// GPT2 is the configuration of GPT-2 with 124M parameters.
func GPT2() config.Config {
	return parse(`{"model_type": "gpt2", "n_embd": 768, "n_layer": 12, "n_head": 12, "n_positions": 1024,
		"vocab_size": 50257, "activation_function": "gelu_new", "bos_token_id": 50256, "eos_token_id": 50256}`)
}

// SmolLM2 is the configuration of SmolLM2-135M.
func SmolLM2() config.Config {
	return parse(`{"model_type": "llama", "hidden_size": 576, "intermediate_size": 1536, "num_hidden_layers": 30,
		"num_attention_heads": 9, "num_key_value_heads": 3, "head_dim": 64, "vocab_size": 49152, "max_position_embeddings": 8192,
		"rms_norm_eps": 1e-5, "rope_theta": 100000, "hidden_act": "silu", "initializer_range": 0.02, "tie_word_embeddings": true,
		"attention_bias": false, "mlp_bias": false, "bos_token_id": 1, "eos_token_id": 2}`)
}

// smallest is a Llama for which any machine is fast enough, an emulated one too.
func smallest() config.Config {
	return parse(`{"model_type": "llama", "hidden_size": 64, "intermediate_size": 96, "num_hidden_layers": 2, "num_attention_heads": 4,
		"num_key_value_heads": 2, "vocab_size": 300, "max_position_embeddings": 1024, "rms_norm_eps": 1e-5, "tie_word_embeddings": true,
		"bos_token_id": 1, "eos_token_id": 2}`)
}

// llama is the configuration of a Llama 3 of the given sizes.
func llama(hidden, mlp, layers, heads int, tied bool) config.Config {
	return parse(fmt.Sprintf(`{"model_type": "llama", "hidden_size": %d, "intermediate_size": %d, "num_hidden_layers": %d,
		"num_attention_heads": %d, "num_key_value_heads": 8, "vocab_size": 128256, "max_position_embeddings": 131072,
		"rms_norm_eps": 1e-5, "rope_theta": 500000, "hidden_act": "silu", "initializer_range": 0.02, "tie_word_embeddings": %t,
		"bos_token_id": 128000, "eos_token_id": 128001}`, hidden, mlp, layers, heads, tied))
}

// qwen35 is the text part of Qwen3.5-0.8B, with its layers and its vocabulary divided by a number. A third of it is trained beside
// PyTorch's in 12 GB.
func qwen35(divisor int) config.Config {
	return parse(fmt.Sprintf(`{"model_type": "qwen3_5_text", "hidden_size": 1024, "intermediate_size": 3584, "num_hidden_layers": %d,
		"num_attention_heads": 8, "num_key_value_heads": 2, "head_dim": 256, "linear_num_value_heads": 16, "vocab_size": %d,
		"max_position_embeddings": 262144, "rope_theta": 10000000, "tie_word_embeddings": true}`, 24/divisor, 248320/divisor/256*256))
}

// part8B is a quarter of the layers of Llama 3 with 8 B parameters. With its optimizer it fits one GPU.
func part8B() config.Config { return llama(4096, 14336, 8, 32, false) }

func parse(description string) config.Config {
	c, _, err := config.Parse([]byte(description))
	if err != nil {
		panic(err) // the texts above are valid
	}
	return c
}

// Best is the smallest number in a list, 0 for an empty one.
func Best(seconds []float64) float64 {
	if len(seconds) == 0 {
		return 0
	}
	return slices.Min(seconds)
}

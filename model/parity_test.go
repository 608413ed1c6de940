package model_test

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/model/modeltest"
)

// Tolerances. The models are loud (weights N(0, 0.15)), so that a mistake shows:
// every mutant below misses them by a wide margin.
const (
	logitTol = 2e-5 // of the largest logit, fp32: rounding of sums in another order gives 2e-6
	gradTol  = 1e-5 // of a tensor's largest gradient, fp32
	bf16Loss = 0.01 // mean loss in bf16
	bf16Cos  = 0.999
)

// run is one model on one device with its gradients.
type run struct {
	logits []float32
	loss   float64
	grads  map[string][]float32 // of the mean loss
}

// runGolden runs a golden's batch with configuration c on every path's device.
func runGolden(t testing.TB, dev device.Device, g modeltest.Golden, c config.Config, w config.Weights, opt model.Options) run {
	t.Helper()
	s := dev.Stream(device.StreamCompute)
	opt.SeqLen, opt.Sequences = g.SeqLen, len(g.IDs)/g.SeqLen
	m, err := model.New(dev, c, opt)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.LoadWeights(s, w); err != nil {
		t.Fatal(err)
	}
	b := model.Batch{IDs: g.IDs, Targets: g.Targets, CuDocs: g.CuDocs}
	out := run{grads: map[string][]float32{}, logits: make([]float32, len(g.IDs)*c.Vocab)}
	logits := alloc(t, dev, len(g.IDs), c.Vocab)
	if err := m.Logits(s, b, 0, len(g.IDs), logits, eval.Resident{}); err != nil {
		t.Fatal(err)
	}
	dev.Download(s, device.HostBytes(out.logits), logits.Buf)
	trained, err := opt.Freeze.Groups(c)
	if err != nil {
		t.Fatal(err)
	}
	grads, slots := newGrads(t, dev, c, trained, b)
	m.ResetLoss(s)
	const scale = 1.0 / 64
	if err := m.Train(s, b, &grads, scale, eval.Resident{}); err != nil {
		t.Fatal(err)
	}
	sum, err := m.Loss(s, 0)
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, id := range g.Targets {
		if id >= 0 {
			n++
		}
	}
	out.loss = sum / float64(n)
	readGrads(t, dev, s, c, trained, grads, slots, float32(1/scale/float64(n)), out.grads)
	return out
}

func alloc(t testing.TB, dev device.Device, rows, cols int) device.Tensor {
	t.Helper()
	b, err := dev.Alloc(int64(rows)*int64(cols)*4, device.KindGradients)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Free(b) })
	return device.Make(b, device.F32, rows, cols)
}

func newGrads(t testing.TB, dev device.Device, c config.Config, trained []config.Group, b model.Batch) (model.Grads, *model.Slots) {
	slots := &model.Slots{}
	slots.Reset(b.IDs)
	g := model.Grads{Slots: slots, Sparse: alloc(t, dev, len(slots.IDs), c.Hidden)}
	for _, group := range trained {
		g.Flat = append(g.Flat, alloc(t, dev, 1, int(group.Elements())))
	}
	return g, slots
}

// readGrads downloads all gradients, adds the sparse part, and scales them.
func readGrads(t testing.TB, dev device.Device, s device.Stream, c config.Config, trained []config.Group, g model.Grads, slots *model.Slots, scale float32, out map[string][]float32) {
	sparse := make([]float32, len(slots.IDs)*c.Hidden)
	dev.Download(s, device.HostBytes(sparse), g.Sparse.Buf)
	for b, group := range trained {
		flat := make([]float32, group.Elements())
		dev.Download(s, device.HostBytes(flat), g.Flat[b].Buf)
		if err := s.Record().Wait(); err != nil {
			t.Fatal(err)
		}
		for _, x := range group.Tensors {
			out[x.Name] = flat[:x.Elements()]
			flat = flat[x.Elements():]
		}
	}
	embedding := out[c.EmbeddingName()]
	if len(slots.Of) > 0 {
		embedding = out[adapter.TokenRowsName(c)]
	}
	for i, id := range slots.IDs {
		if embedding == nil {
			break // it is frozen
		}
		for j := range c.Hidden {
			embedding[int(id)*c.Hidden+j] += sparse[i*c.Hidden+j]
		}
	}
	for _, x := range out {
		for i := range x {
			x[i] *= scale
		}
	}
}

// distance is the largest difference as a share of the largest wanted value.
func distance(got, want []float32) float64 {
	var diff, top float64
	for i, w := range want {
		d := math.Abs(float64(got[i]) - float64(w))
		if math.IsNaN(d) {
			return math.Inf(1)
		}
		diff, top = max(diff, d), max(top, math.Abs(float64(w)))
	}
	if top == 0 {
		return diff
	}
	return diff / top
}

func cosine(a, b []float32) float64 {
	var ab, aa, bb float64
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		ab, aa, bb = ab+x*y, aa+x*x, bb+y*y
	}
	return ab / math.Sqrt(aa*bb)
}

// eachPath runs f on every device path that this host has, and skips the others with the reason. The short form has
// only the path that a job would get.
func eachPath(t *testing.T, f func(t *testing.T, dev device.Device)) {
	for _, p := range short.Or([]cpu.PathStatus{{Name: "auto", Available: true}}, cpu.Paths()) {
		t.Run(p.Name, func(t *testing.T) {
			if !p.Available {
				t.Skipf("path %s: %s", p.Name, p.Why)
			}
			dev, err := cpu.New(cpu.Options{Path: p.Name, Threads: 2})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { dev.Close() })
			f(t, dev)
		})
	}
}

func TestForwardAndBackwardMatchPyTorch(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range modeltest.Names(t) {
			t.Run(name, func(t *testing.T) {
				g := modeltest.Load(t, name)
				matchesGolden(t, dev, g, modeltest.Weights{Model: g.Config})
			})
		}
	})
}

// The folders were written by transformers, with a vision encoder, and its numbers are those of the whole model.
func TestTheTextPartOfAMultimodalModelMatchesPyTorch(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range config.SupportedMultimodal() {
			t.Run(name, func(t *testing.T) {
				folder, err := hf.Open(modeltest.MultimodalFolder(name))
				if err != nil {
					t.Fatal(err)
				}
				defer folder.Close()
				matchesGolden(t, dev, modeltest.Load(t, "multimodal/"+name), folder)
			})
		}
	})
}

// matchesGolden compares logits, loss and every gradient in fp32.
func matchesGolden(t *testing.T, dev device.Device, g modeltest.Golden, w config.Weights) {
	t.Helper()
	got := runGolden(t, dev, g, w.Config(), w, model.Options{DType: device.F32})
	if d := distance(got.logits, g.Logits); d > logitTol {
		t.Errorf("logits differ by %.2g of the largest, allowed %.2g", d, logitTol)
	}
	if d := math.Abs(got.loss - g.Losses[0]); d > 1e-5 {
		t.Errorf("loss %.6f, PyTorch %.6f", got.loss, g.Losses[0])
	}
	for _, x := range w.Config().Tensors() {
		if d := distance(got.grads[x.Name], g.Grad(t, x.Name)); d > gradTol {
			t.Errorf("gradient of %s differs by %.2g of its largest, allowed %.2g", x.Name, d, gradTol)
		}
	}
}

func TestBF16StaysCloseToPyTorch(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range modeltest.Names(t) {
			t.Run(name, func(t *testing.T) {
				g := modeltest.Load(t, name)
				got := runGolden(t, dev, g, g.Config, modeltest.Weights{Model: g.Config}, model.Options{DType: device.BF16})
				if d := math.Abs(got.loss - g.Losses[0]); d > bf16Loss {
					t.Errorf("loss %.5f, PyTorch in fp32 %.5f", got.loss, g.Losses[0])
				}
				for _, x := range g.Config.Tensors() {
					if c := cosine(got.grads[x.Name], g.Grad(t, x.Name)); c < bf16CosMin(g, x.Name) {
						t.Errorf("gradient of %s: cosine %.5f with PyTorch's, want at least %v", x.Name, c, bf16CosMin(g, x.Name))
					}
				}
			})
		}
	})
}

// bf16CosMin is the least cosine between gradients. A bias on keys shifts all scores
// of a query alike, but for the rotation: its gradient is a small difference of
// large terms and keeps fewer good digits. PyTorch's own bf16 reaches 0.9972 there
// against its fp32, on these very models, and 0.9995 elsewhere.
// A norm on keys has as few weights as a head, and where attention multiplies pairs of bf16 their
// gradients come to 0.9986. The vectors of linear attention have one weight for each head, and come to 0.9990.
// Where a golden has PyTorch's own least cosine, the distance from 1 may be three times that.
func bf16CosMin(g modeltest.Golden, tensor string) float64 {
	switch {
	case g.BF16Cosine > 0:
		return min(bf16Cos, 1-3*(1-g.BF16Cosine))
	case strings.HasSuffix(tensor, "k_proj.bias"):
		return 0.995
	case strings.HasSuffix(tensor, "k_norm.weight"), strings.HasSuffix(tensor, "dt_bias"), strings.HasSuffix(tensor, "A_log"):
		return 0.998
	}
	return bf16Cos
}

// mutants are mistakes that a lax test would not notice; each must exceed the tolerances.
var mutants = []struct {
	golden, name string
	change       map[string]any
}{
	{"llama-tied-gqa", "epsilon × 10", map[string]any{"rms_norm_eps": 1e-2}},
	{"llama-tied-gqa", "theta × 10", map[string]any{"rope_theta": 1e5}},
	{"llama-untied-bias", "theta × 10", map[string]any{"rope_theta": 5e4}},
	{"llama-untied-bias", "no llama3 scaling", map[string]any{"rope_scaling": nil}},
	{"llama-untied-bias", "attention biases dropped", map[string]any{"attention_bias": false}},
	{"llama-untied-bias", "MLP biases dropped", map[string]any{"mlp_bias": false}},
	{"llama-mha-linear", "linear factor 2 → 4", map[string]any{"rope_scaling": map[string]any{"rope_type": "linear", "factor": 4.0}}},
	{"llama-mha-linear", "no linear scaling", map[string]any{"rope_scaling": nil}},
	{"mistral-window", "window + 1", map[string]any{"sliding_window": 8}},
	{"mistral-window", "window − 1", map[string]any{"sliding_window": 6}},
	{"mistral-window", "no window", map[string]any{"sliding_window": nil}},
	{"mistral-window", "epsilon × 10", map[string]any{"rms_norm_eps": 1e-2}},
	{"qwen2-yarn", "yarn factor 4 → 8", map[string]any{"rope_scaling": map[string]any{"rope_type": "yarn", "factor": 8.0, "original_max_position_embeddings": 16}}},
	{"qwen2-yarn", "no yarn", map[string]any{"rope_scaling": nil}},
	{"gpt2-tanh", "ε × 10", map[string]any{"layer_norm_epsilon": 1e-2}},
	{"gpt2-tanh", "erf for tanh", map[string]any{"activation_function": "gelu"}},
	{"gpt2-erf-untied", "tanh for erf", map[string]any{"activation_function": "gelu_new"}},
	{"qwen2-yarn", "theta × 10", map[string]any{"rope_theta": 1e5}},
	{"ministral3", "queries do not grow", map[string]any{"rope_parameters": map[string]any{"rope_type": "yarn", "rope_theta": 1e4, "factor": 8.0, "original_max_position_embeddings": 8, "mscale": 1.0, "mscale_all_dim": 1.0}}},
	{"qwen3_5", "epsilon × 10", map[string]any{"rms_norm_eps": 1e-2}},
	{"granite4-h", "no least step", map[string]any{"time_step_limit": []float64{0, 1}}},
	{"granite4-h", "no greatest step", map[string]any{"time_step_limit": []float64{0.4, 100}}},
	{"granite4-h", "no bias on the convolution", map[string]any{"mamba_conv_bias": false}},
	{"nemotron-h", "no least step", map[string]any{"time_step_min": 0.001}},
	{"lfm2", "no biases", map[string]any{"conv_bias": false}},
	{"lfm3", "window + 1", map[string]any{"sliding_window": 8}},
	{"granite4", "no rotation", map[string]any{"position_embedding_type": "nope"}},
	{"hunyuan", "no alpha", map[string]any{"rope_scaling": nil}},
	{"qwen3", "epsilon × 10", map[string]any{"rms_norm_eps": 1e-2}},
	{"qwen3-window-bias", "window + 1", map[string]any{"sliding_window": 10}},
	{"qwen3-moe", "shares are probabilities", map[string]any{"norm_topk_prob": false}},
	{"qwen3-moe", "an expert more", map[string]any{"num_experts_per_tok": 3}},
	{"qwen3-moe-window", "an expert less", map[string]any{"num_experts_per_tok": 2}},
	{"qwen3-moe-window", "shares add up to 1", map[string]any{"norm_topk_prob": true}},
	{"qwen2-moe", "shares add up to 1", map[string]any{"norm_topk_prob": true}},
	{"glm4-moe", "no groups", map[string]any{"n_group": 1, "topk_group": 1}},
	{"glm4-moe", "no factor on shares", map[string]any{"routed_scaling_factor": 1.0}},
	{"glm4-moe", "no shared expert", map[string]any{"n_shared_experts": 0}},
	{"granite-moe", "no factor on the residual stream", map[string]any{"residual_multiplier": 1.0}},
	{"deepseek-v2", "no groups", map[string]any{"topk_method": "greedy"}},
	{"deepseek-v3", "halves are rotated", map[string]any{"rope_interleave": false}},
	{"glm4-moe-lite", "neighbours are rotated", map[string]any{"rope_interleave": true}},
	{"smollm3", "every layer rotates", map[string]any{"no_rope_layers": []int{1, 1, 1}}},
	{"ministral", "another layer without a window", map[string]any{"layer_types": []string{"sliding_attention", "full_attention", "sliding_attention"}}},
	{"gemma2", "no cap on scores", map[string]any{"attn_logit_softcapping": nil}},
	{"gemma2", "no cap on logits", map[string]any{"final_logit_softcapping": nil}},
	{"gemma2", "scores by the size of heads", map[string]any{"query_pre_attn_scalar": 14}},
	{"gemma2", "GELU by erf", map[string]any{"hidden_activation": "gelu"}},
	{"gemma3", "one base for all layers", map[string]any{"rope_local_base_freq": 50000.0}},
	{"gemma3", "no scaling", map[string]any{"rope_scaling": nil}},
	{"gemma4-e2b", "whole heads rotated", map[string]any{"rope_parameters": map[string]any{"sliding_attention": map[string]any{"rope_theta": 300.0}, "full_attention": map[string]any{"rope_theta": 50.0}}}},
	{"gemma4-e2b", "no per-layer embeddings", map[string]any{"hidden_size_per_layer_input": 0}},
	{"gemma4-moe", "an expert more", map[string]any{"top_k_experts": 3}},
	{"gpt-oss", "no clamp", map[string]any{"swiglu_limit": 100.0}},
	{"gpt-oss", "the sigmoid of SiLU", map[string]any{"swiglu_alpha": 1.0}},
	{"apertus", "GELU for xIELU", map[string]any{"hidden_act": "gelu"}},
	{"phi3", "window + 1", map[string]any{"sliding_window": 22}},
	{"phi4-mini", "factors for long sequences", map[string]any{"original_max_position_embeddings": 16}},
	{"phi3-long", "factors for short sequences", map[string]any{"original_max_position_embeddings": 64}},
	{"olmo2", "epsilon × 10", map[string]any{"rms_norm_eps": 1e-2}},
	{"granite", "no factor on the embedding", map[string]any{"embedding_multiplier": 1.0}},
	{"granite", "no factor on the residual stream", map[string]any{"residual_multiplier": 1.0}},
	{"granite", "another factor on scores", map[string]any{"attention_multiplier": 0.3}},
	{"granite", "no factor on logits", map[string]any{"logits_scaling": 1.0}},
	{"cohere2", "no factor on logits", map[string]any{"logit_scale": 1.0}},
	{"cohere2", "epsilon × 10", map[string]any{"layer_norm_eps": 1e-2}},
	{"glm", "whole heads rotated", map[string]any{"partial_rotary_factor": 1.0}},
	{"glm4", "theta × 10", map[string]any{"rope_theta": 1e5}},
	{"neox", "attention first", map[string]any{"use_parallel_residual": false}},
	{"neox", "half of each head rotated", map[string]any{"rotary_pct": 0.5}},
	{"neox-in-turn", "side by side", map[string]any{"use_parallel_residual": true}},
}

// zeroed is a set of weights with some tensors zeroed or swapped.
type zeroed struct {
	config.Weights
	zero map[string]bool
}

func (z zeroed) ReadRange(name string, off int64, dst []float32) error {
	if z.zero[name] {
		clear(dst)
		return nil
	}
	return z.Weights.ReadRange(name, off, dst)
}

func TestEveryMutantFailsParity(t *testing.T) {
	dev := genericDevice(t)
	check := func(t *testing.T, g modeltest.Golden, c config.Config, w config.Weights) {
		got := runGolden(t, dev, g, c, w, model.Options{DType: device.F32})
		if d := distance(got.logits, g.Logits); d <= 10*logitTol {
			t.Errorf("logits differ by only %.2g: the parity test would not notice", d)
		}
	}
	for _, x := range mutants {
		t.Run(x.golden+"/"+x.name, func(t *testing.T) {
			g := modeltest.Load(t, x.golden)
			c := g.Mutate(t, x.change)
			check(t, g, c, modeltest.Weights{Model: c})
		})
	}
	for _, bias := range []string{"q", "k", "v"} {
		t.Run("qwen2-yarn/"+bias+" bias dropped in one layer", func(t *testing.T) {
			g := modeltest.Load(t, "qwen2-yarn")
			drop := map[string]bool{fmt.Sprintf("model.layers.1.self_attn.%s_proj.bias", bias): true}
			check(t, g, g.Config, zeroed{modeltest.Weights{Model: g.Config}, drop})
		})
	}
	t.Run("documents leak", func(t *testing.T) {
		g := modeltest.Load(t, "llama-tied-gqa")
		g.CuDocs = []int32{0, int32(g.SeqLen), int32(len(g.IDs))}
		check(t, g, g.Config, modeltest.Weights{Model: g.Config})
	})
}

// altered is a set of weights in which one tensor is changed. Tensors are read whole.
type altered struct {
	config.Weights
	tensor string
	change func(x []float32)
}

func (a altered) ReadRange(name string, off int64, dst []float32) error {
	err := a.Weights.ReadRange(name, off, dst)
	if name == a.tensor {
		a.change(dst)
	}
	return err
}

func TestEveryMutantOfGPT2WeightsFailsParity(t *testing.T) {
	dev := genericDevice(t)
	g := modeltest.Load(t, "gpt2-tanh")
	c := g.Config.Hidden
	clearPart := func(lo, hi int) func(x []float32) { return func(x []float32) { clear(x[lo:hi]) } }
	for _, x := range []struct {
		name, tensor string
		change       func(x []float32)
	}{
		{"no bias of the first norm", "transformer.h.1.ln_1.bias", clearPart(0, c)},
		{"no bias of the second norm", "transformer.h.1.ln_2.bias", clearPart(0, c)},
		{"no bias of the last norm", "transformer.ln_f.bias", clearPart(0, c)},
		{"no bias on queries", "transformer.h.1.attn.c_attn.bias", clearPart(0, c)},
		{"no bias on values", "transformer.h.1.attn.c_attn.bias", clearPart(2*c, 3*c)},
		{"no bias on attention's output", "transformer.h.1.attn.c_proj.bias", clearPart(0, c)},
		{"no bias before the activation", "transformer.h.1.mlp.c_fc.bias", clearPart(0, g.Config.MLP)},
		{"no bias after it", "transformer.h.1.mlp.c_proj.bias", clearPart(0, c)},
		{"keys before queries", "transformer.h.1.attn.c_attn.weight", func(x []float32) {
			for i := range c * c {
				x[i], x[c*c+i] = x[c*c+i], x[i]
			}
		}},
		{"a square matrix the other way round", "transformer.h.1.attn.c_proj.weight", func(x []float32) {
			for i := range c {
				for j := range i {
					x[i*c+j], x[j*c+i] = x[j*c+i], x[i*c+j]
				}
			}
		}},
		{"positions from 1", "transformer.wpe.weight", func(x []float32) { copy(x, x[c:]) }},
	} {
		t.Run(x.name, func(t *testing.T) {
			w := altered{modeltest.Weights{Model: g.Config}, x.tensor, x.change}
			got := runGolden(t, dev, g, g.Config, w, model.Options{DType: device.F32})
			if d := distance(got.logits, g.Logits); d <= 10*logitTol {
				t.Errorf("logits differ by only %.2g: the parity test would not notice", d)
			}
		})
	}
	t.Run("documents leak", func(t *testing.T) {
		leaky := g
		leaky.CuDocs = []int32{0, int32(g.SeqLen), int32(len(g.IDs))}
		got := runGolden(t, dev, leaky, g.Config, modeltest.Weights{Model: g.Config}, model.Options{DType: device.F32})
		if d := distance(got.logits, g.Logits); d <= 10*logitTol {
			t.Errorf("logits differ by only %.2g: the parity test would not notice", d)
		}
	})
}

// A bias on keys adds the same number to all scores of a query, and softmax removes it. So leaving out the bias is
// not among the mutants, and its gradient is zero but for rounding.
func TestTheBiasOnKeysOfGPT2HasNoEffect(t *testing.T) {
	g := modeltest.Load(t, "gpt2-tanh")
	c := g.Config.Hidden
	w := altered{modeltest.Weights{Model: g.Config}, "transformer.h.1.attn.c_attn.bias", func(x []float32) { clear(x[c : 2*c]) }}
	got := runGolden(t, genericDevice(t), g, g.Config, w, model.Options{DType: device.F32})
	if d := distance(got.logits, g.Logits); d > logitTol {
		t.Errorf("logits differ by %.2g of the largest", d)
	}
}

func genericDevice(t testing.TB) device.Device {
	t.Helper()
	dev, err := cpu.New(cpu.Options{Path: "generic", Threads: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	return dev
}

func TestCheckpointingModesGiveTheSameBits(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, golden := range []string{"llama-tied-gqa", "gpt2-tanh", "gemma4-e2b", "gemma4-moe", "gpt-oss", "qwen3_5", "nemotron-h-moe", "qwen3-moe", "qwen2-moe", "deepseek-v3"} {
			for _, dt := range []device.DType{device.F32, device.BF16} {
				g := modeltest.Load(t, golden)
				w := modeltest.Weights{Model: g.Config}
				none := runGolden(t, dev, g, g.Config, w, model.Options{DType: dt})
				full := runGolden(t, dev, g, g.Config, w, model.Options{DType: dt, Checkpointing: model.CheckpointFull})
				if none.loss != full.loss {
					t.Errorf("%s, %v: loss %v with all activations kept, %v when run again", golden, dt, none.loss, full.loss)
				}
				for name, x := range none.grads {
					for i := range x {
						if x[i] != full.grads[name][i] {
							t.Fatalf("%s, %v: gradient of %s differs at element %d", golden, dt, name, i)
						}
					}
				}
			}
		}
	})
}

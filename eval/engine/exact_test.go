package engine

import (
	"errors"
	"io/fs"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/short"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/gguf"
	"github.com/skein-ml/skein/model/modeltest"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, o cpu.Options) *cpu.Device {
	t.Helper()
	dev, err := cpu.New(o)
	check(t, err)
	t.Cleanup(func() { dev.Close() })
	return dev
}

// drawn has random numbers for every tensor of an adapter.
type drawn struct{ config.Weights }

func (drawn) ReadRange(name string, off int64, dst []float32) error {
	copy(dst, modeltest.Draw(name, int(off)+len(dst))[off:])
	return nil
}

// build loads a model, with a random adapter if the options have one.
func build(t testing.TB, dev device.Device, w config.Weights, o model.Options) Model {
	t.Helper()
	s := dev.Stream(device.StreamCompute)
	m, err := model.New(dev, w.Config(), o)
	check(t, err)
	t.Cleanup(m.Close)
	check(t, m.LoadWeights(s, w))
	if o.Adapter.Enabled() {
		start, err := adapter.NewStart(o.Adapter, w, 0)
		check(t, err)
		check(t, m.LoadAdapter(s, drawn{start}))
	}
	return Model{Transformer: m, Stream: s, Hooks: eval.Resident{}, SeqLen: o.SeqLen}
}

// writtenAsScored has one model write answers side by side, after a shared prefix and in chunks. Their log-probabilities must
// be those of a model built for training, in whose pack each text follows another document.
func writtenAsScored(t *testing.T, dev device.Device, writer, trainer Model, prompts [][]int32, tokens int) {
	t.Helper()
	answers, requests, cached := make([][]Token, len(prompts)), make([]Request, len(prompts)), 0
	for i, ids := range prompts {
		requests[i] = recorded(t.Context(), ids, tokens, &answers[i])
		requests[i].Start = func(n int) { cached += n }
	}
	e := newEngine(t, writer, Config{Batch: len(prompts), PrefillChunk: 64, PrefixCacheBytes: 1})
	check(t, e.Generate(t.Context(), requests, func(int, []int32) {}))
	if cached == 0 && e.decoder.Aligned(device.PageRows) > 0 {
		t.Error("no prefix was shared")
	}
	vocab := trainer.Transformer.Config().Vocab
	buf, err := dev.Alloc(int64(tokens*vocab*4), device.KindStaging)
	check(t, err)
	defer dev.Free(buf)
	logits := make([]float32, tokens*vocab)
	for i, answer := range answers {
		pack := slices.Concat(prompt(3, 1), prompts[i])
		first := len(pack) - 1
		for _, x := range answer {
			pack = append(pack, x.ID)
		}
		b := model.Batch{IDs: pack, CuDocs: []int32{0, 3, int32(len(pack))}}
		check(t, trainer.Transformer.Logits(trainer.Stream, b, first, first+tokens, device.Make(buf, device.F32, tokens, vocab), trainer.Hooks))
		dev.Download(trainer.Stream, device.HostBytes(logits), buf)
		check(t, trainer.Stream.Record().Wait())
		for j, x := range answer {
			if want := logprobsOf(logits[j*vocab:][:vocab], x.ID, 0).Logprob; x.Logprobs.Logprob != want {
				t.Fatalf("token %d of answer %d was written with the log-probability %v, and is scored with %v", j, i, x.Logprobs.Logprob, want)
			}
		}
	}
}

func TestATextHasTheSameProbabilitiesWrittenAndScored(t *testing.T) {
	lora := adapter.Config{Rank: 4, Alpha: 8}
	for _, p := range short.Or([]cpu.PathStatus{{Name: "auto", Available: true}}, cpu.Paths()) {
		for _, x := range []struct {
			golden  string
			adapter adapter.Config
		}{{golden: "llama-tied-gqa"}, {"llama-tied-gqa", lora}, {golden: "gpt2-erf-untied"}, {"mistral-window", lora}, {golden: "qwen3-moe-window"}, {golden: "gemma2"}} {
			t.Run(p.Name+"/"+x.golden, func(t *testing.T) {
				if !p.Available {
					t.Skipf("SKIPPED: this machine lacks %s", p.Why)
				}
				dev, c := open(t, cpu.Options{Path: p.Name, Threads: 2}), modeltest.Load(t, x.golden).Config
				c.MaxPositions = 160
				for _, dt := range []device.DType{device.F32, device.BF16} {
					o := model.Options{DType: dt, SeqLen: 160, Sequences: 1, Adapter: x.adapter}
					trainer := build(t, dev, modeltest.Weights{Model: c}, o)
					o.ForwardOnly = true
					writtenAsScored(t, dev, build(t, dev, modeltest.Weights{Model: c}, o), trainer, [][]int32{prompt(120, 0), prompt(70, 0), prompt(1, 2)}, 14)
				}
			})
		}
	}
}

// smolLM2 opens the real model.
func smolLM2(t testing.TB) config.Weights {
	w, err := gguf.Open("../../.cache/testdata/smollm2/SmolLM2-135M-Instruct.Q4_1.gguf")
	if errors.Is(err, fs.ErrNotExist) {
		t.Skip("SKIPPED: run make fetch")
	}
	check(t, err)
	t.Cleanup(func() { w.Close() })
	return w
}

// Two small layers round a difference in attention away in BF16. Thirty large ones do not.
func TestSmolLM2HasTheSameProbabilitiesWrittenAndScored(t *testing.T) {
	short.Skip(t)
	w := smolLM2(t)
	dev, o := open(t, cpu.Options{}), model.Options{DType: device.BF16, SeqLen: 160, Sequences: 1}
	trainer := build(t, dev, w, o)
	o.ForwardOnly = true
	writtenAsScored(t, dev, build(t, dev, w, o), trainer, [][]int32{prompt(110, 0), prompt(70, 0), prompt(5, 2)}, 32)
}

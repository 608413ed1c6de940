package model_test

import (
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/modeltest"
)

// The golden has chunks of 64 tokens, and a document of 140 after one of 20.
func TestADocumentOfSeveralChunksMatchesPyTorch(t *testing.T) {
	g := modeltest.Load(t, "long/llama4")
	w := modeltest.Weights{Model: g.Config}
	eachPath(t, func(t *testing.T, dev device.Device) { matchesGolden(t, dev, g, w) })
	for name, change := range map[string]map[string]any{"no chunks": {"attention_chunk_size": nil}, "no norms on heads": {"use_qk_norm": false},
		"queries do not grow": {"attn_temperature_tuning": false}} {
		c := g.Mutate(t, change)
		if got := runGolden(t, genericDevice(t), g, c, w, model.Options{DType: device.F32}); distance(got.logits, g.Logits) <= 10*logitTol {
			t.Errorf("%s: the comparison would not notice", name)
		}
	}
}

func TestPrefillAndDecodingCrossChunks(t *testing.T) {
	g, dev := modeltest.Load(t, "long/llama4"), genericDevice(t)
	s, vocab := dev.Stream(device.StreamCompute), g.Config.Vocab
	m, err := model.New(dev, g.Config, model.Options{DType: device.F32, SeqLen: g.SeqLen, Sequences: 1, ForwardOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.LoadWeights(s, modeltest.Weights{Model: g.Config}); err != nil {
		t.Fatal(err)
	}
	d, err := m.NewDecoder(g.SeqLen)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	const prompt = 120
	first := int(g.CuDocs[1])
	logits, err := d.Prefill(s, g.IDs[first:first+prompt], eval.Resident{})
	got := slices.Clone(logits)
	for at := first + prompt; at < g.SeqLen && err == nil; at++ {
		logits, err = d.Decode(s, g.IDs[at], eval.Resident{})
		got = append(got, logits...)
	}
	if err != nil {
		t.Fatal(err)
	}
	if d := distance(got, g.Logits[(first+prompt-1)*vocab:]); d > logitTol {
		t.Errorf("logits differ by %.2g of the largest, allowed %.2g", d, logitTol)
	}
}

package model_test

import (
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/modeltest"
)

func TestDecodingTokenByTokenGivesTheLogitsOfOneForward(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range modeltest.Names(t) { // the goldens have windows, biases, tied and untied heads
			t.Run(name, func(t *testing.T) {
				g := modeltest.Load(t, name)
				s := dev.Stream(device.StreamCompute)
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
				ids, prompt := g.IDs[:g.SeqLen], 5
				want := forwardLogits(t, dev, m, ids)
				got, err := d.Prefill(s, ids[:prompt], eval.Resident{})
				for at := prompt; ; at++ {
					if err != nil {
						t.Fatal(err)
					}
					row := want[(at-1)*g.Config.Vocab : at*g.Config.Vocab]
					if d.Exact() && !slices.Equal(got, row) || distance(got, row) > logitTol {
						t.Fatalf("after %d tokens the logits differ by %.2g of the largest", at, distance(got, row))
					}
					if at == len(ids) {
						break
					}
					got, err = d.Decode(s, ids[at], eval.Resident{})
				}
				if !d.Full() {
					t.Error("the cache took every token and is not full")
				}
				if _, err := d.Decode(s, 1, eval.Resident{}); err == nil {
					t.Error("a full cache took one more token")
				}
			})
		}
	})
}

// forwardLogits is the logits of one document, all rows.
func forwardLogits(t *testing.T, dev device.Device, m *model.Model, ids []int32) []float32 {
	t.Helper()
	s := dev.Stream(device.StreamCompute)
	out := alloc(t, dev, len(ids), m.Config().Vocab)
	if err := m.Logits(s, model.Batch{IDs: ids, CuDocs: []int32{0, int32(len(ids))}}, 0, len(ids), out, eval.Resident{}); err != nil {
		t.Fatal(err)
	}
	host := make([]float32, len(ids)*m.Config().Vocab)
	dev.Download(s, device.HostBytes(host), out.Buf)
	if err := s.Record().Wait(); err != nil {
		t.Fatal(err)
	}
	return host
}

func TestABatchThatWouldReadOutsideATableIsRefused(t *testing.T) {
	g := modeltest.Load(t, "llama-tied-gqa")
	dev := genericDevice(t)
	s := dev.Stream(device.StreamCompute)
	m, err := model.New(dev, g.Config, model.Options{DType: device.F32, SeqLen: 8, Sequences: 1, ForwardOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	vocab := int32(g.Config.Vocab)
	for name, b := range map[string]model.Batch{
		"no tokens":                   {CuDocs: []int32{0}},
		"too many tokens":             {IDs: make([]int32, 9), CuDocs: []int32{0, 9}},
		"an id beyond the vocabulary": {IDs: []int32{vocab}, CuDocs: []int32{0, 1}},
		"a negative id":               {IDs: []int32{-1}, CuDocs: []int32{0, 1}},
		"a target beyond":             {IDs: []int32{0}, Targets: []int32{vocab}, CuDocs: []int32{0, 1}},
		"too few targets":             {IDs: []int32{0, 0}, Targets: []int32{0}, CuDocs: []int32{0, 2}},
		"documents that end early":    {IDs: []int32{0, 0}, CuDocs: []int32{0, 1}},
		"documents out of order":      {IDs: []int32{0, 0}, CuDocs: []int32{0, 2, 1, 2}},
	} {
		if err := m.Evaluate(s, b, device.Tensor{}, eval.Resident{}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// answering is a loaded model in BF16 that runs only forward.
func answering(t *testing.T, dev device.Device, g modeltest.Golden, weights device.Forms) *model.Model {
	t.Helper()
	m, err := model.New(dev, g.Config, model.Options{DType: device.BF16, SeqLen: g.SeqLen, Sequences: 1, ForwardOnly: true, Weights: weights})
	if err == nil {
		err = m.LoadWeights(dev.Stream(device.StreamCompute), modeltest.Weights{Model: g.Config})
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestAnswersHaveTheSameBitsWhateverIsAnsweredWithThem(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, x := range []struct {
			name    string
			weights device.Forms
		}{{"llama-tied-gqa", 0}, {"gpt2-erf-untied", 0}, {"llama-tied-gqa", device.FormQ8}, {"gpt2-erf-untied", device.FormQ4}} {
			name, g := x.name, modeltest.Load(t, x.name)
			s := dev.Stream(device.StreamCompute)
			m := answering(t, dev, g, x.weights)
			defer m.Close()
			const sequences, prompt = 3, 4
			next := func(i, at int) int32 { return g.IDs[(at+3*i)%g.SeqLen] }
			alone, err := m.NewDecoder(g.SeqLen)
			if err != nil {
				t.Fatal(err)
			}
			defer alone.Close()
			var want [sequences][]float32
			texts := [sequences][]int32{}
			for i := range sequences {
				for at := range prompt + i {
					texts[i] = append(texts[i], next(i, at))
				}
				if _, err := alone.Prefill(s, texts[i], eval.Resident{}); err != nil {
					t.Fatal(err)
				}
				for at := range 3 {
					logits, err := alone.Decode(s, next(i, prompt+i+at), eval.Resident{})
					if err != nil {
						t.Fatal(err)
					}
					want[i] = append(want[i], logits...)
				}
			}
			together, err := m.NewDecoderOf(sequences)
			if err != nil {
				t.Fatal(err)
			}
			defer together.Close()
			var list []*model.KVCache
			for i := range sequences {
				one, err := m.NewKVCache(g.SeqLen)
				if err != nil {
					t.Fatal(err)
				}
				defer one.Close()
				if _, err := together.Begin(s, one, texts[i], eval.Resident{}); err != nil {
					t.Fatal(err)
				}
				list = append(list, one)
			}
			vocab := g.Config.Vocab
			for at := range 3 {
				ids := []int32{next(0, prompt+at), next(1, prompt+1+at), next(2, prompt+2+at)}
				got, err := together.Next(s, list, ids, eval.Resident{})
				if err != nil {
					t.Fatal(err)
				}
				for i := range sequences {
					if !slices.Equal(got[i*vocab:(i+1)*vocab], want[i][at*vocab:(at+1)*vocab]) {
						t.Fatalf("%s: sequence %d has other logits after token %d than alone", name, i, at)
					}
				}
			}
		}
	})
}

func TestWeightsInFewBitsChangeLittle(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		g := modeltest.Load(t, "llama-tied-gqa")
		var whole []float32
		for _, x := range []struct {
			weights device.Forms
			limit   float64
		}{{0, 0}, {device.FormQ8, 0.05}, {device.FormQ4, 0.5}} {
			s := dev.Stream(device.StreamCompute)
			m, err := model.New(dev, g.Config, model.Options{DType: device.F32, SeqLen: g.SeqLen, Sequences: 1, ForwardOnly: true, Weights: x.weights})
			if err != nil {
				t.Fatal(err)
			}
			defer m.Close()
			if err := m.LoadWeights(s, modeltest.Weights{Model: g.Config}); err != nil {
				t.Fatal(err)
			}
			got := forwardLogits(t, dev, m, g.IDs[:g.SeqLen])
			if x.weights == 0 {
				whole = got
				continue
			}
			if diff := distance(got, whole); !(diff > 0 && diff < x.limit) {
				t.Errorf("weights %b: logits differ by %.2g of the largest, want more than 0 and less than %g", x.weights, diff, x.limit)
			}
		}
	})
}

// A prompt whose beginning another sequence has read gets the logits and the caches that it has alone.
func TestAPromptThatBeginsLikeAnotherHasTheSameBits(t *testing.T) {
	eachPath(t, func(t *testing.T, dev device.Device) {
		for _, name := range []string{"llama-tied-gqa", "gpt2-erf-untied", "mistral-window"} {
			for _, dt := range []device.DType{device.F32, device.BF16} {
				likeAnother(t, dev, name, dt)
			}
		}
	})
}

func likeAnother(t *testing.T, dev device.Device, name string, dt device.DType) {
	const common, tokens = 128, 200
	g := modeltest.Load(t, name)
	g.Config.MaxPositions = 256
	s := dev.Stream(device.StreamCompute)
	m, err := model.New(dev, g.Config, model.Options{DType: dt, SeqLen: 256, Sequences: 1, ForwardOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.LoadWeights(s, modeltest.Weights{Model: g.Config}); err != nil {
		t.Fatal(err)
	}
	d, err := m.NewDecoderOf(1)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	var caches [3]*model.KVCache
	pool := m.NewKVPool()
	for i := range caches {
		if caches[i], err = pool.NewCache(256); err != nil {
			t.Fatal(err)
		}
		defer caches[i].Close()
	}
	first, second := make([]int32, tokens), make([]int32, tokens)
	for i := range first {
		first[i] = g.IDs[i%len(g.IDs)]
		if second[i] = first[i]; i >= common+5 {
			second[i] = g.IDs[(i+1)%len(g.IDs)]
		}
	}
	begin := func(cache *model.KVCache, ids []int32, known int) []float32 {
		var logits []float32
		for i := range known / device.PageRows {
			cache.Share(i, caches[0].Page(i))
		}
		err := d.Extend(s, cache, ids[known:], eval.Resident{}, 1, func(last []float32) { logits = slices.Clone(last) })
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			next, err := d.Next(s, []*model.KVCache{cache}, ids[:1], eval.Resident{})
			if err != nil {
				t.Fatal(err)
			}
			logits = append(logits, next...)
		}
		return logits
	}
	begin(caches[0], first, 0)
	want := begin(caches[1], second, 0)
	if got := begin(caches[2], second, d.Aligned(common+5)); !slices.Equal(got, want) {
		t.Errorf("%s, %v: other logits than when the whole prompt is read", name, dt)
	}
	if caches[0].Close(); pool.Pages() != 8 {
		t.Errorf("%d pages for two caches of four", pool.Pages())
	}
}

package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// Context returns what the layers of a model make of some tokens: their keys and values, by layer, in the form of
// [config.PrefixName]. A prefix that begins so does what the tokens would do, in sequences of up to seqLen tokens. Only one
// layer's weights are in memory at a time.
func Context(dev device.Device, src config.Weights, dt device.DType, seqLen int, tokens []int32) ([][]float32, error) {
	if err := src.Config().CheckPrefix(); err != nil {
		return nil, err
	}
	w := fewTokens{src, tokens}
	m, err := New(dev, w.Config(), Options{DType: dt, SeqLen: seqLen, Sequences: 1, ForwardOnly: true, LayerSlots: 1})
	if err != nil {
		return nil, err
	}
	defer m.Close()
	own := arena{dev: dev}
	defer own.free()
	c, n := m.cfg, len(tokens)
	cols := c.KVHeads * c.HeadDim
	both, err := own.tensor(device.KindStaging, device.F32, n, 2*cols)
	if err != nil {
		return nil, err
	}
	s := dev.Stream(device.StreamCompute)
	ids, found := make([]int32, n), make([][]float32, c.Layers)
	for i := range ids {
		ids[i] = int32(i)
	}
	if err := m.load(s, 0, Batch{IDs: ids, CuDocs: []int32{0, int32(n)}}); err != nil {
		return nil, err
	}
	m.afterAttention = func(layer int, k, v device.Tensor) {
		found[layer] = make([]float32, n*2*cols)
		dev.Cast(s, both.ColRange(0, cols), k)
		dev.Cast(s, both.ColRange(cols, 2*cols), v)
		dev.Download(s, device.HostBytes(found[layer]), both.Buf)
	}
	if err := m.forward(s, 1, &fromFiles{m: m, s: s, src: w}); err != nil {
		return nil, err
	}
	return found, s.Record().Wait()
}

// fewTokens is a model with a vocabulary of a few of its tokens, at both ends.
type fewTokens struct {
	config.Weights
	tokens []int32
}

func (w fewTokens) Config() config.Config {
	c := w.Weights.Config()
	c.Vocab, c.Tied, c.BOS, c.Pad, c.EOS = len(w.tokens), true, -1, -1, nil
	return c
}

func (w fewTokens) ReadRange(name string, off int64, dst []float32) error {
	c := w.Weights.Config()
	if name != c.EmbeddingName() {
		return w.Weights.ReadRange(name, off, dst)
	}
	for width := int64(c.Hidden); len(dst) > 0; {
		n := min(int64(len(dst)), width-off%width)
		if err := w.Weights.ReadRange(name, int64(w.tokens[off/width])*width+off%width, dst[:n]); err != nil {
			return err
		}
		dst, off = dst[n:], off+n
	}
	return nil
}

// fromFiles are the hooks of a run that reads each bucket's weights when it comes to them.
type fromFiles struct {
	m   *Model
	s   device.Stream
	src config.Weights
}

func (f *fromFiles) NeedWeights(bucket, _ int) error {
	return f.m.copyFrom(f.s, f.src, func(l *loader) error {
		if err := l.own(bucket, f.m.cfg.Groups()[bucket]); err != nil {
			return err
		}
		f.m.repack(f.s, bucket)
		return nil
	})
}

func (f *fromFiles) NeedGrad(int) error       { return nil }
func (f *fromFiles) GradReady(int, int) error { return nil }

package model

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/nf4"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// quantized are the matrices of the layers in four bits an element, beside which adapters are trained. The working
// weights of only one layer are in memory; they are made from the four bits whenever a run reaches another layer.
type quantized struct {
	layers [][]quantizedTensor // by bucket; nil for buckets that are not quantized
	at     int                 // the bucket whose working weights are in memory; 0: none
}

// quantizedTensor is one tensor of a layer.
type quantizedTensor struct {
	config.Tensor
	at    int // the tensor's first element in the bucket
	codes device.Quantized
	whole device.Tensor // [1, n] the values of a vector or router, which is not quantized; else none
}

func (m *Model) newQuantized() error {
	if !m.opt.Quantize {
		return nil
	}
	if !m.opt.Adapter.Enabled() && !m.opt.Base {
		return fmt.Errorf("weights in four bits cannot be trained, only adapters beside them")
	}
	q := &quantized{layers: make([][]quantizedTensor, len(m.layout.elems))}
	m.quantized = q
	for b, g := range m.cfg.Groups() {
		if b < 1 || b > m.cfg.Layers {
			continue
		}
		at := 0
		for _, t := range g.Tensors {
			x := quantizedTensor{Tensor: t, at: at}
			if err := m.newQuantizedTensor(b, &x); err != nil {
				return err
			}
			q.layers[b] = append(q.layers[b], x)
			at += int(t.Elements())
		}
	}
	return nil
}

// CheckQuantized refuses an adapter beside which matrices of the layers are trained that [Options].Quantize keeps in four
// bits an element.
func CheckQuantized(c config.Config, a adapter.Config) error {
	groups, err := a.Own(c)
	if err != nil {
		return err
	}
	layers := c.Groups()[1 : 1+c.Layers]
	for _, g := range groups {
		if !slices.ContainsFunc(layers, func(layer config.Group) bool { return layer.Name == g.Name }) {
			continue
		}
		if i := slices.IndexFunc(g.Tensors, coarse); i >= 0 {
			return fmt.Errorf("%s is kept in four bits an element, which cannot be trained; leave it out, or keep the base as it is (model.quantize: none)", g.Tensors[i].Name)
		}
	}
	return nil
}

// coarse tells whether a layer's tensor is kept in four bits an element.
func coarse(t config.Tensor) bool { return !t.Vector && !t.Role.Routes() }

func (m *Model) newQuantizedTensor(bucket int, x *quantizedTensor) (err error) {
	n := int(x.Elements())
	if home, ok := m.layout.homes[x.Name]; ok { // it is trained
		at := m.trainedPart.grads.places[part{bucket, x.Role, x.Bias}].bucket
		x.whole = m.trainedPart.apart[at].ColRange(int(home), int(home)+n)
		return nil
	}
	if !coarse(x.Tensor) {
		x.whole, err = m.mem.tensor(device.KindWeights, m.opt.DType, 1, n)
		return err
	}
	codes, scales, nested := nf4.Sizes(n)
	if x.codes.Codes, err = m.mem.bytes(device.KindWeights, int64(codes)); err != nil {
		return err
	}
	if x.codes.Scales, err = m.mem.bytes(device.KindWeights, int64(scales)); err != nil {
		return err
	}
	x.codes.Nested, err = m.mem.tensor(device.KindWeights, device.F32, 1, nested)
	return err
}

// coded is implemented by weights whose files may have matrices in the codes of package nf4.
type coded interface {
	// NF4 returns the matrix in its codes; ok is false if the files have it in another form.
	NF4(name string) (a nf4.Array, ok bool, err error)
}

// array returns a tensor in four bits an element: in the codes of the files if they have such, else quantized here.
func (l *loader) array(t config.Tensor) (a nf4.Array, err error) {
	if files, is := l.src.(coded); is {
		if a, ok, err := files.NF4(t.Name); ok || err != nil {
			return a, err
		}
	}
	n := int(t.Elements())
	if len(l.host) < n {
		l.host = make([]float32, n)
	}
	if err := l.src.ReadRange(t.Name, 0, l.host[:n]); err != nil {
		return a, err
	}
	return nf4.Quantize(l.host[:n]), nil
}

// quantized fills the tensors of a layer that is kept in four bits.
func (l *loader) quantized(bucket int) error {
	for i := range l.m.quantized.layers[bucket] {
		x := &l.m.quantized.layers[bucket][i]
		if !x.whole.IsZero() {
			if err := l.tensor(x.whole, 0, x.Tensor); err != nil {
				return err
			}
			continue
		}
		a, err := l.array(x.Tensor)
		if err != nil {
			return fmt.Errorf("reading %s: %w", x.Name, err)
		}
		dev := l.m.dev
		dev.Upload(l.s, x.codes.Codes, a.Codes)
		if a.Scales != nil {
			dev.Upload(l.s, x.codes.Scales, a.Scales)
		} else { // the files have scales of fp32
			x.codes.Scales = device.Buf{}
			if x.codes.Nested, err = l.m.mem.tensor(device.KindWeights, device.F32, 1, len(a.Nested)); err != nil {
				return err
			}
		}
		dev.Upload(l.s, x.codes.Nested.Buf, device.HostBytes(a.Nested))
		x.codes.Offset = a.Offset
	}
	return nil
}

// restore makes a layer's working weights, unless they are in memory already.
func (m *Model) restore(s device.Stream, bucket int) {
	q := m.quantized
	if q == nil || q.layers[bucket] == nil || q.at == bucket {
		return
	}
	for i := range q.layers[bucket] {
		x := &q.layers[bucket][i]
		to := m.weights.flat[bucket].ColRange(x.at, x.at+int(x.Elements()))
		if x.whole.IsZero() {
			m.dev.Dequantize(s, to, x.codes)
		} else {
			m.dev.Cast(s, to, x.whole)
		}
	}
	m.repack(s, bucket)
	q.at = bucket
}

package model

import (
	"fmt"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// stagingElems is how many elements are read and converted at a time.
const stagingElems = 1 << 20

// LoadWeights fills and packs all of the model's own weights from src, whose configuration must be the model's. Only
// stagingElems elements are in the host's memory at a time, or one matrix that is quantized.
func (m *Model) LoadWeights(s device.Stream, src config.Weights) error {
	return m.copyFrom(s, src, func(l *loader) error {
		for b, g := range m.cfg.Groups() {
			if m.quantized != nil && m.quantized.layers[b] != nil {
				if err := l.quantized(b); err != nil {
					return err
				}
				m.quantized.at = 0
				continue
			}
			if err := l.own(b, g); err != nil {
				return err
			}
			m.repack(s, b)
			m.discard(s, b)
		}
		return nil
	})
}

// discard gives back the memory of matrices that are kept in few bits, unless adapters may ask for their lengths.
func (m *Model) discard(s device.Stream, bucket int) {
	d, ok := m.dev.(device.Discards)
	if !ok || m.opt.Weights == 0 || m.opt.Base || m.lora != nil && m.lora.stale != nil {
		return
	}
	if bucket >= 1 && bucket <= m.cfg.Layers {
		for _, p := range m.products(bucket - 1) {
			if w := m.layout.view(m.weights.flat, part{bucket, p.role, false}, p.out); !w.IsZero() {
				d.Discard(s, w.Buf)
			}
		}
	}
	if bucket == m.layout.head && !m.cfg.Tied {
		d.Discard(s, m.layout.view(m.weights.flat, m.headPart(), m.cfg.Vocab).Buf)
	}
}

// LoadAdapter fills and packs the matrices of [Options].Adapter from src, which has them under the names of
// [adapter.Module].
func (m *Model) LoadAdapter(s device.Stream, src config.Weights) error {
	groups, err := m.opt.Adapter.Beside(m.cfg)
	if err != nil || m.lora == nil {
		return err
	}
	return m.copyFrom(s, src, func(l *loader) error {
		for b, g := range groups {
			b += m.lora.before
			if err := l.group(m.lora.flat[b], g); err != nil {
				return err
			}
			m.Repack(s, b)
		}
		return nil
	})
}

// loader copies tensors from a source to the device.
type loader struct {
	m     *Model
	s     device.Stream
	src   config.Weights
	stage device.Buf // of stagingElems elements
	host  []float32  // of at least as many
}

// copyFrom calls f with a loader, and waits until everything that it copied has arrived.
func (m *Model) copyFrom(s device.Stream, src config.Weights, f func(l *loader) error) error {
	stage, err := m.dev.Alloc(stagingElems*4, device.KindStaging)
	if err != nil {
		return fmt.Errorf("model: %w", err)
	}
	defer m.dev.Free(stage)
	if err := f(&loader{m, s, src, stage, make([]float32, stagingElems)}); err != nil {
		return err
	}
	return s.Record().Wait()
}

// own fills the weights of one of the model's own buckets.
func (l *loader) own(bucket int, g config.Group) error {
	flat := l.m.weights.flat[bucket]
	if l.m.trainedPart == nil {
		return l.group(flat, g)
	}
	for _, t := range g.Tensors {
		if err := l.tensor(flat, l.m.layout.homes[t.Name], t); err != nil {
			return err
		}
	}
	if b := l.m.trainedPart.bucket[bucket]; b >= 0 {
		size := flat.DT.Size()
		for _, x := range l.m.trainedPart.mixed[b] {
			l.m.dev.Copy(l.s, flat.Buf.Slice(x.from*size, x.len*size), flat.Buf.Slice(x.to*size, x.len*size))
		}
	}
	return nil
}

// group fills a bucket's flat weights, in which the tensors of a group stand one after the other.
func (l *loader) group(flat device.Tensor, g config.Group) error {
	var at int64
	for _, t := range g.Tensors {
		if err := l.tensor(flat, at, t); err != nil {
			return err
		}
		at += t.Elements()
	}
	return nil
}

// tensor fills a tensor that begins at element at of a bucket's flat weights.
func (l *loader) tensor(flat device.Tensor, at int64, t config.Tensor) error {
	for off, n := int64(0), t.Elements(); off < n; off += stagingElems {
		values := l.host[:min(stagingElems, n-off)]
		if err := l.src.ReadRange(t.Name, off, values); err != nil {
			return fmt.Errorf("reading %s: %w", t.Name, err)
		}
		// The staging memory is used again at once, so the copy before this one must have ended.
		if err := l.s.Record().Wait(); err != nil {
			return err
		}
		l.m.dev.Upload(l.s, l.stage.Slice(0, int64(len(values))*4), device.HostBytes(values))
		to := int(at + off)
		l.m.dev.Cast(l.s, flat.ColRange(to, to+len(values)), device.Make(l.stage, device.F32, 1, len(values)))
	}
	return nil
}

package model

import (
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// sharedKV are the keys and values of a layer that later layers attend to, see [config.Config.KeysFrom]. They have memory of
// their own in each lane, because checkpointing keeps nothing else of that layer. The layer and all its readers have the same
// tensors; other layers have none.
type sharedKV struct {
	kv   device.Tensor // [N, 2K] keys | values, normed and rotated
	grad device.Tensor // [N, 2K] the sum of the readers' gradients, from the last reader down
	last bool          // the layer is the last reader
}

// newSharedKV allocates the keys and values that a lane's layers share.
func (m *Model) newSharedKV(l *lane) error {
	for i := m.cfg.Layers - 1; i >= 0 && m.layers[i].KV == config.SharedKV; i-- {
		own, from := &l.acts.layers[i].shared, &l.acts.layers[m.cfg.KeysFrom(i)].shared
		if !from.kv.IsZero() {
			*own = *from
			continue
		}
		list := []tensorSpec{{&from.kv, m.opt.DType, m.rows(), 2 * m.layers[i].KeyCols()}}
		if !m.opt.ForwardOnly {
			list = append(list, tensorSpec{&from.grad, m.opt.DType, m.rows(), 2 * m.layers[i].KeyCols()})
		}
		if err := l.mem.tensors(device.KindActivations, list); err != nil {
			return err
		}
		*own = sharedKV{from.kv, from.grad, true}
	}
	return nil
}

// halves views keys | values as two tensors.
func halves(kv device.Tensor) (k, v device.Tensor) {
	return kv.ColRange(0, kv.Cols/2), kv.ColRange(kv.Cols/2, kv.Cols)
}

// shareKV keeps a layer's own keys and values, if it has readers.
func (m *Model) shareKV(s device.Stream, i int, a sharedKV, k, v device.Tensor) {
	if a.kv.IsZero() || m.layers[i].KV == config.SharedKV {
		return
	}
	toK, toV := halves(a.kv)
	m.dev.Cast(s, toK, k)
	m.dev.Cast(s, toV, v)
}

// readerGrad is where a reader's attention writes the gradient at the keys and values.
func (a sharedKV) readerGrad(x scratch) device.Tensor {
	if a.last {
		return a.grad
	}
	return x.dkv
}

// shareKVBackward adds a reader's gradient to the sum, or the sum to the gradients of the layer that has the keys and values.
func (m *Model) shareKVBackward(s device.Stream, i int, a sharedKV, x scratch, dk, dv device.Tensor) {
	switch {
	case a.kv.IsZero() || a.last:
	case m.layers[i].KV == config.SharedKV:
		m.dev.Add(s, a.grad, a.grad, x.dkv)
	default:
		sumK, sumV := halves(a.grad)
		m.dev.Add(s, dk, dk, sumK)
		m.dev.Add(s, dv, dv, sumV)
	}
}

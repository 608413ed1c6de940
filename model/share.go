package model

import (
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// layerSpecs lists the tensors of x that a layer of shape l needs.
type layerSpecs[T any] func(l config.Layer, x *T) []tensorSpec

// share allocates tensors that layers use in turn, each as large as the layer needs it that needs the most. views[i] gets them
// in the shape of layers[i]; those that this layer does not need are left as they are.
func share[T any](mem *arena, layers []config.Layer, views []T, specs layerSpecs[T]) error {
	var room T
	var list []tensorSpec
	for _, l := range layers {
		for _, t := range specs(l, &room) {
			switch at := slices.IndexFunc(list, func(other tensorSpec) bool { return other.dst == t.dst }); {
			case at < 0:
				list = append(list, t)
			case t.bytes() > list[at].bytes():
				list[at] = t
			}
		}
	}
	if err := mem.tensors(device.KindActivations, list); err != nil {
		return err
	}
	for i, l := range layers {
		borrow(l, &views[i], &room, specs)
	}
	return nil
}

// borrow makes the tensors of x views of those of from.
func borrow[T any](l config.Layer, x, from *T, specs layerSpecs[T]) {
	theirs := specs(l, from)
	for j, t := range specs(l, x) {
		*t.dst = device.Make(theirs[j].dst.Buf.Slice(0, t.bytes()), t.dt, t.rows, t.cols)
	}
}

func (t tensorSpec) bytes() int64 { return int64(t.rows) * int64(t.cols) * t.dt.Size() }

// widest is the largest value that f has for a layer.
func (m *Model) widest(f func(config.Layer) int) (most int) {
	for _, l := range m.layers {
		most = max(most, f(l))
	}
	return most
}

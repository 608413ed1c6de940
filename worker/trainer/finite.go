package trainer

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/shard"
)

// All workers skip a step whose loss or gradient is not finite. Only a rank's own worker can see whether that rank
// computed the NaN or infinity, and in which layer: in the forward's output of each layer, and in the gradients
// before they were added to those of other ranks. The worker searches them only after the decision has said that the
// step is not finite, so a good step costs nothing.

// NotFinite says where NaN or infinity began in the computation of a rank.
type NotFinite struct {
	Rank    shard.Rank
	Layer   string // the bucket's name; "" if only the sums of all ranks show it, see [Result]
	Forward bool   // whether it is in the layer's output; else the forward and the loss are finite, and a gradient is not
	Once    bool   // whether the same computation gives finite numbers when it is repeated
}

// String names the layer.
func (n NotFinite) String() string {
	switch {
	case n.Once:
		return "and not when the same is computed again: look at its memory and processor"
	case n.Forward:
		return "first in the forward of " + n.Layer
	case n.Layer == "":
		return "in the backward"
	}
	return "first in the backward of " + n.Layer
}

// sound tells whether a rank itself has computed only finite numbers, given the norms of the pieces that it owns and
// the norm of its gradient at the model's input. NaN or infinity in the backward reaches the model's input, unless
// only the gradients of weights have it. So, if the sums are not finite, sound also looks at the gradients of the
// two buckets that were computed last, which every ZeRO stage still has whole.
func (t *Trainer) sound(r *rank, norms []float64, input float64) (bool, error) {
	if !finite(r.loss, []float64{input}) {
		return false, nil
	}
	if finite(0, norms) {
		return true, nil
	}
	for _, b := range t.order[max(0, len(t.order)-2):] {
		if ok, err := t.allFinite(r.grads.Flat[b]); err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

// locate finds where NaN or infinity began in what the ranks here have computed, in a step that was just skipped for
// that reason. Weights and gradients are still those of that step.
func (t *Trainer) locate() (found []NotFinite, err error) {
	for at, r := range slices.Backward(t.ranks) {
		x, ok := NotFinite{Rank: r.id, Forward: true}, true
		switch {
		case finite(r.loss, nil):
			x.Forward = false
			x.Layer, ok, err = t.firstBackward(r)
		case t.together():
			x.Layer, err = t.firstOfMany(at)
		default:
			x.Layer, x.Once, err = t.firstAgain(r, at == len(t.ranks)-1 && t.base == nil)
		}
		if err != nil {
			return nil, err
		}
		if ok {
			found = append(found, x)
		}
	}
	slices.Reverse(found)
	return found, nil
}

// infiniteStream is the first layer after which the residual stream of a micro-batch is not finite, "" if there is
// none.
func (t *Trainer) infiniteStream(lane int) (string, error) {
	for layer := range t.cfg.Model.Layers + 1 {
		if ok, err := t.allFinite(t.model.Residual(layer, lane)); err != nil || !ok {
			return t.cfg.Model.Groups()[layer].Name, err // the first group is the embedding
		}
	}
	return "", nil
}

// end is the name of the bucket after the last layer.
func (t *Trainer) end() string {
	return t.cfg.Model.Groups()[t.cfg.Model.Layers+1].Name
}

// firstOfMany finds the layer in which a rank's forward stopped being finite, where its micro-batches have run
// together and their activations are all still in memory.
func (t *Trainer) firstOfMany(at int) (string, error) {
	for lane, w := range t.work {
		if w.Cell != at {
			continue
		}
		if layer, err := t.infiniteStream(lane); err != nil || layer != "" {
			return layer, err
		}
	}
	return t.end(), nil
}

// firstAgain finds that layer where micro-batches run one after the other: in the activations of the last one, or by
// running all of them again.
func (t *Trainer) firstAgain(r *rank, left bool) (layer string, once bool, err error) {
	if left {
		if layer, err = t.infiniteStream(0); err != nil || layer != "" {
			return layer, false, err
		}
	}
	for j := range t.microsOf(r) {
		t.model.ResetLoss(t.stream)
		if err := t.model.Evaluate(t.stream, r.batch.slice(j, t.cfg.Batch.Micro), device.Tensor{}, t); err != nil {
			return "", false, err
		}
		if layer, err = t.infiniteStream(0); err != nil || layer != "" {
			return layer, false, err
		}
		if loss, err := t.model.Loss(t.stream, 0); err != nil || !finite(loss, nil) {
			return t.end(), false, err
		}
	}
	return "", true, nil
}

// firstBackward finds the last bucket in which a rank's own gradient is not finite, if there is any. Where gradients
// share their memory, only some are left: they show that there is such a bucket, but not which one it is.
func (t *Trainer) firstBackward(r *rank) (layer string, found bool, err error) {
	left, last := t.order, -1
	if t.together() {
		left = t.order[max(0, len(t.order)-2):]
	}
	for _, b := range left {
		ok, err := t.allFinite(r.grads.Flat[b])
		if err != nil {
			return "", false, err
		}
		if !ok {
			last = max(last, b)
		}
	}
	if last < 0 {
		ok, err := t.allFinite(t.input(r))
		return "", !ok, err
	}
	if t.together() {
		return "", true, nil
	}
	return t.table.Bucket(last).Name, true, nil
}

// allFinite tells whether every element of a tensor is finite.
func (t *Trainer) allFinite(x device.Tensor) (bool, error) {
	size := x.DT.Size()
	for lo, n := int64(0), int64(x.Rows)*int64(x.Cols); lo < n; lo += stretchElems {
		part := x.Buf.Slice(lo*size, min(stretchElems, n-lo)*size)
		le := t.scratch(int(part.Bytes()))
		t.dev.Download(t.stream, le, part)
		if err := t.stream.Record().Wait(); err != nil {
			return false, err
		}
		if !finiteBytes(x.DT, le) {
			return false, nil
		}
	}
	return true, nil
}

// finiteBytes tells whether all little-endian floats are finite: the exponent of the others is all ones.
func finiteBytes(dt device.DType, le []byte) bool {
	switch dt {
	case device.F32:
		for ; len(le) > 0; le = le[4:] {
			if binary.LittleEndian.Uint32(le)&0x7f800000 == 0x7f800000 {
				return false
			}
		}
	case device.BF16:
		for ; len(le) > 0; le = le[2:] {
			if binary.LittleEndian.Uint16(le)&0x7f80 == 0x7f80 {
				return false
			}
		}
	default:
		panic(fmt.Sprintf("trainer: %v is neither gradient nor activation", dt))
	}
	return true
}

package eval

import (
	"fmt"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
)

// Result is a loss over held-out tokens.
type Result struct {
	Loss    float64 `json:"loss"`    // mean negative log-likelihood of a target token, in nats
	Targets int64   `json:"targets"` // number of tokens with a loss
}

// Losses are sums of token losses: one for each block of [device.BlockRows] rows of a sequence, in order.
type Losses struct {
	Blocks  []float64
	Targets int64
}

// Sum is the loss of all tokens so far. Several workers may measure parts of the data. If their losses are added in
// the order of the sequences, block by block, the sum has the same bits as one run of the model over all sequences.
type Sum struct {
	Loss    float64
	Targets int64
}

// Add adds the losses of the next sequences.
func (s *Sum) Add(l Losses) {
	for _, x := range l.Blocks {
		s.Loss += x
	}
	s.Targets += l.Targets
}

// Result is the mean loss of all tokens that were added.
func (s Sum) Result() (Result, error) {
	if s.Targets == 0 {
		return Result{}, fmt.Errorf("held-out data has no target tokens: nothing to measure")
	}
	return Result{s.Loss / float64(s.Targets), s.Targets}, nil
}

// Meter measures the losses of micro-batches, one after the other.
type Meter struct {
	model  *model.Model
	dev    device.Device
	stream device.Stream
	hooks  model.Hooks
	nll    device.Buf // loss of each row, F32
	host   []float32
	seqLen int
}

// NewMeter makes a meter for micro-batches with at most the given number of sequences.
func NewMeter(dev device.Device, s device.Stream, m *model.Model, hooks model.Hooks, sequences, seqLen int) (*Meter, error) {
	x := &Meter{model: m, dev: dev, stream: s, hooks: hooks, host: make([]float32, sequences*seqLen), seqLen: seqLen}
	var err error
	x.nll, err = dev.Alloc(int64(len(x.host))*4, device.KindStaging)
	return x, err
}

// Close frees the meter's memory.
func (x *Meter) Close() { x.dev.Free(x.nll) }

// Rows computes the loss of each row of a micro-batch that has a target. They are valid until the next call.
func (x *Meter) Rows(b model.Batch) ([]float32, error) {
	n := len(b.Targets)
	rows := device.Make(x.nll.Slice(0, int64(n)*4), device.F32, 1, n)
	if err := x.model.Evaluate(x.stream, b, rows, x.hooks); err != nil {
		return nil, err
	}
	x.dev.Download(x.stream, device.HostBytes(x.host[:n]), rows.Buf)
	return x.host[:n], x.stream.Record().Wait()
}

// LastRows are the losses of the rows of the micro-batch that was measured last, as [Meter.Rows] returns them.
func (x *Meter) LastRows() []float32 { return x.host }

// Measure computes the losses of a micro-batch.
func (x *Meter) Measure(b model.Batch) (Losses, error) {
	n := len(b.Targets)
	rows, err := x.Rows(b)
	if err != nil {
		return Losses{}, err
	}
	var l Losses
	for sequence := 0; sequence < n; sequence += x.seqLen {
		for lo := sequence; lo < sequence+x.seqLen; lo += device.BlockRows {
			var sum float64
			for r := lo; r < min(lo+device.BlockRows, sequence+x.seqLen); r++ {
				if b.Targets[r] >= 0 {
					sum += float64(rows[r])
					l.Targets++
				}
			}
			l.Blocks = append(l.Blocks, sum)
		}
	}
	return l, nil
}

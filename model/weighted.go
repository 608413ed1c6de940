package model

import (
	"errors"

	"github.com/skein-ml/skein/device"
)

// weigh brings the losses of the current lane's rows to the host, and returns the weights that its batch gives them: the
// zero Tensor if it gives none. The head runs once more for that, so the loss cell of such a batch means nothing.
func (m *Model) weigh(s device.Stream, w Work) (device.Tensor, error) {
	if w.Batch.Weigh == nil {
		return device.Tensor{}, nil
	}
	if !m.opt.Weighted {
		return device.Tensor{}, errors.New("model: built without room for the weights of rows")
	}
	in, v := &m.now.inputs, m.now.view
	rows := device.Make(in.weights.Buf.Slice(0, int64(v.n)*4), device.F32, 1, v.n)
	m.dev.HeadLoss(s, device.HeadLossArgs{
		X: m.finalNorm(s), W: m.weights.head, Targets: v.targets, Seq: m.opt.SeqLen, Cap: float32(m.cfg.LogitCap), Loss: m.lanes[w.Cell].loss, NLL: rows,
	}, m.ws)
	m.dev.Download(s, device.HostBytes(in.hostLosses[:v.n]), rows.Buf)
	if err := s.Record().Wait(); err != nil {
		return device.Tensor{}, err
	}
	w.Batch.Weigh(in.hostLosses[:v.n], in.hostWeights[:v.n])
	m.dev.Upload(s, rows.Buf, device.HostBytes(in.hostWeights[:v.n]))
	return rows, nil
}

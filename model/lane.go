package model

import (
	"slices"

	"github.com/skein-ml/skein/device"
)

// lane is the memory of one micro-batch while several run together, layer by layer: its inputs, the activations that
// its forward keeps for its backward, and the gradient of its residual stream. All lanes share weights, scratch and
// workspace, and also the activations that checkpointing computes again.
type lane struct {
	mem    arena
	inputs inputs
	view   batchView
	origin Origin // of the training batch
	acts   activations
	dh     device.Tensor // [N, C] gradient of the residual stream
	loss   device.Tensor // [1, 1] F64
	host   [1]float64    // the host's copy of loss, see Loss
}

// SetLanes allocates memory for n micro-batches that run together, see [Model.TrainTogether]. A new model has memory
// for one. The model must not run meanwhile.
func (m *Model) SetLanes(n int) error {
	for len(m.lanes) > max(n, 1) {
		last := len(m.lanes) - 1
		m.lanes[last].mem.free()
		m.lanes = m.lanes[:last]
	}
	for len(m.lanes) < n {
		l := &lane{mem: arena{dev: m.dev}}
		m.lanes = append(m.lanes, l)
		if err := m.newInputs(l); err != nil {
			return err
		}
		if err := m.newActivations(l); err != nil {
			return err
		}
	}
	m.enter(0)
	return nil
}

// enter makes a lane the current lane.
func (m *Model) enter(at int) {
	m.now = m.lanes[at]
	m.scratch.dh = m.now.dh
}

// newLayerActs allocates the activations of a lane's layers that specs lists. If checkpointing computes them again, all layers of
// all lanes share them, and lane 0 has them. Else the layers before the first one to which a backward comes use the memory of
// that layer.
func (m *Model) newLayerActs(l *lane, specs layerSpecs[layerActs], again bool) error {
	all := l.acts.layers
	if again && l != m.lanes[0] {
		for i := range all {
			borrow(m.layers[i], &all[i], &m.lanes[0].acts.layers[i], specs)
		}
		return nil
	}
	n := min(m.first+1, len(all))
	if again || m.opt.ForwardOnly {
		n = len(all)
	}
	err := share(&l.mem, m.layers[:n], all[:n], specs)
	for i := n; i < len(all) && err == nil; i++ {
		err = l.mem.tensors(device.KindActivations, specs(m.layers[i], &all[i]))
	}
	return err
}

// newActivations allocates the activations that a lane keeps.
func (m *Model) newActivations(l *lane) error {
	c, n, dt, a := m.cfg, m.rows(), m.opt.DType, &l.acts
	a.layers = slices.Repeat([]layerActs{{mid: m.scratch.side}}, c.Layers)
	a.input = make([]device.Tensor, c.Layers)
	if err := m.newLayerActs(l, m.keptSpecs, m.opt.Checkpointing == CheckpointFull); err != nil {
		return err
	}
	if err := m.newLayerActs(l, m.innerSpecs, m.opt.Checkpointing != CheckpointNone); err != nil {
		return err
	}
	if err := m.newSharedKV(l); err != nil {
		return err
	}
	list := []tensorSpec{{&a.stats, device.F32, n, m.statsCols()}, {&l.loss, device.F64, 1, 1}, {&l.dh, dt, n, c.Hidden}}
	list = append(list, m.perLayerInputSpecs(&a.perLayer)...)
	if !m.opt.ForwardOnly {
		list = append(list, tensorSpec{&a.final, dt, n, c.Hidden})
		for i := range a.input {
			list = append(list, tensorSpec{&a.input[i], dt, n, c.Hidden})
		}
		list = append(list, m.lowSpecs(a)...)
	}
	if err := l.mem.tensors(device.KindActivations, list); err != nil {
		return err
	}
	if m.opt.ForwardOnly { // nothing is kept for a backward, so two buffers in turn hold the residual stream
		for i := range a.input {
			a.input[i] = []device.Tensor{m.scratch.c2, l.dh}[i%2]
		}
		a.final = []device.Tensor{m.scratch.c2, l.dh}[c.Layers%2]
	}
	return nil
}

// ResetLoss sets the loss cells to zero.
func (m *Model) ResetLoss(s device.Stream) {
	for _, l := range m.lanes {
		m.dev.Fill(s, l.loss, 0)
	}
}

// KeepLoss copies a loss cell to dst [1, 1] F64, so that the host can read it together with other numbers.
func (m *Model) KeepLoss(s device.Stream, dst device.Tensor, cell int) {
	m.dev.Copy(s, dst.Buf, m.lanes[cell].loss.Buf)
}

// Loss waits for the stream and returns a loss cell: the sum of token losses since ResetLoss, of the micro-batches
// that use this cell.
func (m *Model) Loss(s device.Stream, cell int) (float64, error) {
	l := m.lanes[cell]
	m.dev.Download(s, device.HostBytes(l.host[:]), l.loss.Buf)
	err := s.Record().Wait()
	return l.host[0], err
}

package model

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
)

// Several adapters are trained over one base by models that share its weights. In one pass, their micro-batches lie
// one after the other: each product with the base's weights is one for all rows, and each adapter is applied to its
// own rows. No row's result depends on other rows, so every adapter gets the bits that it has alone.

// shared is what models over one base share, besides memory that any of them uses while it runs.
type shared struct {
	ids, targets, cu []int32       // the batches of a pass, one after the other
	losses           device.Tensor // [1, N] F32, of all tokens of a pass
	host             []float32     // the host's copy of losses
	directed         device.Tensor // [N, widest out] gradients at products that DoRA or IA3 scales; none before the first such model
	thin             []device.Thin // of all models of a pass
}

// MultiAdapterBatch is the micro-batch of one of the models that run in one pass.
type MultiAdapterBatch struct {
	Model *Model // that [Model.Beside] has returned
	Batch Batch
	Grads *Grads
	Hooks Hooks

	lo, hi int // its rows in the pass
}

// Beside returns a model with the same weights and another adapter, for micro-batches of up to that many sequences. m
// was made with [Options].Base, and is closed after all models beside it. All of them share the memory in which they
// compute, so only one runs at a time.
func (m *Model) Beside(a adapter.Config, sequences int) (_ *Model, err error) {
	if !m.opt.Base || !a.Enabled() || len(a.Also) > 0 || sequences > m.opt.Sequences {
		return nil, fmt.Errorf("model: an adapter needs a base with room for %d sequences, and trains no part of it", sequences)
	}
	if m.shared == nil {
		if err := m.newShared(); err != nil {
			return nil, fmt.Errorf("model: %w", err)
		}
	}
	b := *m
	b.opt.Base, b.opt.Adapter = false, a
	b.mem, b.weights.all, b.lanes = arena{dev: m.dev}, nil, nil
	b.weights.layers = slices.Clone(m.weights.layers)
	defer func() {
		if err != nil {
			b.Close()
		}
	}()
	for _, build := range []func() error{b.newDropout, b.newAdapters, b.growWorkspace, func() error { // the workspace has to do for a whole pass
		b.opt.Sequences = sequences
		return b.newLowScratch()
	}} {
		if err := build(); err != nil {
			return nil, fmt.Errorf("model: %w", err)
		}
	}
	if a.Scales() && m.shared.directed.IsZero() {
		if err := m.newDirected(); err != nil {
			return nil, fmt.Errorf("model: %w", err)
		}
	}
	l := &lane{mem: arena{dev: m.dev}, inputs: m.lanes[0].inputs, acts: m.lanes[0].acts, dh: m.lanes[0].dh}
	b.lanes = []*lane{l}
	b.enter(0)
	err = l.mem.tensors(device.KindActivations, append(b.lowSpecs(&l.acts), tensorSpec{&l.loss, device.F64, 1, 1}))
	return &b, err
}

func (m *Model) newShared() (err error) {
	n := m.rows()
	m.shared = &shared{ids: make([]int32, 0, n), targets: make([]int32, 0, n), host: make([]float32, n)}
	m.shared.losses, err = m.mem.tensor(device.KindActivations, device.F32, 1, n)
	return err
}

// newDirected allocates what models with DoRA or IA3 share.
func (m *Model) newDirected() (err error) {
	out := 0
	for _, p := range m.allProducts() {
		out = max(out, p.out, p.in)
	}
	m.shared.directed, err = m.mem.tensor(device.KindWorkspace, m.opt.DType, m.rows(), out)
	return err
}

// Joins tells whether the micro-batches of two models can run in one pass: their adapters have to be of one kind and beside
// the same products, whatever their ranks.
func (m *Model) Joins(other *Model) bool {
	if m == other {
		return true
	}
	if m.shared == nil || m.shared != other.shared || m.opt.Adapter.DoRA != other.opt.Adapter.DoRA || m.opt.Adapter.IA3 != other.opt.Adapter.IA3 {
		return false
	}
	for i := range m.weights.layers {
		for p := range productCount {
			a, b := &m.weights.layers[i].lora[p], &other.weights.layers[i].lora[p]
			if a.none() != b.none() || (a.ia3 == nil) != (b.ia3 == nil) {
				return false
			}
		}
	}
	return true
}

// TrainMultiAdapter is [Model.Train] for micro-batches of several models in one pass. Each model must join the first one,
// and all batches together must fit into the base's. losses are the sums of token losses of each batch.
func TrainMultiAdapter(s device.Stream, list []MultiAdapterBatch, scale float32, losses []float64) error {
	m := list[0].Model
	own := m.ws
	m.multiAdapter = list
	defer func() {
		m.multiAdapter, m.ws = nil, own
		for _, j := range list {
			j.Model.training = false
		}
	}()
	for _, j := range list {
		j.Model.training, j.Model.now.origin = true, j.Batch.Origin
		if j.Model.ws.Bytes() > m.ws.Bytes() { // the widest adapter needs the most
			m.ws = j.Model.ws
		}
	}
	if err := m.loadMultiAdapter(s); err != nil {
		return err
	}
	for _, j := range list {
		if j.Model.opt.Adapter.Scales() {
			j.Model.scratch.directed = j.of(m.shared.directed)
		}
	}
	if len(list) == 1 {
		m.multiAdapter = nil // it runs as it does alone
	}
	hooks := make(eachHooks, len(list))
	for i, j := range list {
		hooks[i] = j.Model.wrapHooks(s, j.Hooks)
	}
	if err := m.forward(s, 1, hooks); err != nil {
		return err
	}
	g := m.gradViews(list[0].Grads) // its gradients of adapters are used for the first batch alone, and no others are
	nll := m.shared.losses.ColRange(0, m.now.view.n)
	m.headLoss(s, scale, m.now.loss, nll, device.Tensor{}, device.Tensor{})
	m.dev.Download(s, device.HostBytes(m.shared.host[:nll.Cols]), nll.Buf.Slice(0, int64(nll.Cols)*4))
	m.headNormGrad(s, g)
	for i := m.cfg.Layers - 1; i >= m.lowest(); i-- {
		if err := m.needBoth(i+1, m.before(i), hooks); err != nil {
			return err
		}
		m.backward(s, i, &g.layers[i])
		if err := hooks.GradReady(i+1, 0); err != nil {
			return err
		}
	}
	if err := s.Record().Wait(); err != nil {
		return err
	}
	for i, j := range list {
		losses[i] = m.sumLosses(j.lo, j.hi)
	}
	return nil
}

// sumLosses adds the losses of rows in the order in which [device.Tokens].HeadLoss does.
func (m *Model) sumLosses(lo, hi int) (all float64) {
	for seq := lo; seq < hi; seq += m.opt.SeqLen {
		for at := seq; at < seq+m.opt.SeqLen; at += device.BlockRows {
			var block float64
			for _, x := range m.shared.host[at:min(at+device.BlockRows, seq+m.opt.SeqLen)] {
				block += float64(x)
			}
			all += block
		}
	}
	return all
}

// loadMultiAdapter uploads the batches of a pass, one after the other.
func (m *Model) loadMultiAdapter(s device.Stream) error {
	x := m.shared
	x.ids, x.targets, x.cu = x.ids[:0], x.targets[:0], append(x.cu[:0], 0)
	for i := range m.multiAdapter {
		j := &m.multiAdapter[i]
		if j.Batch.Targets == nil {
			return errors.New("model: a training batch needs targets")
		}
		if err := j.Model.check(j.Batch); err != nil {
			return err
		}
		j.lo = len(x.ids)
		x.ids, x.targets = append(x.ids, j.Batch.IDs...), append(x.targets, j.Batch.Targets...)
		for _, d := range j.Batch.CuDocs[1:] {
			x.cu = append(x.cu, int32(j.lo)+d)
		}
		j.hi = len(x.ids)
	}
	if len(x.ids) > len(x.host) {
		return fmt.Errorf("model: %d rows in one pass, room for %d", len(x.ids), len(x.host))
	}
	m.upload(s, 0, Batch{IDs: x.ids, Targets: x.targets, CuDocs: x.cu})
	return nil
}

// eachOf calls f for each model of a pass, with its adapters beside the product of l, which are the first model's.
func (m *Model) eachOf(l *lowRank, f func(j *MultiAdapterBatch, own *lowRank)) {
	list := m.multiAdapter
	m.multiAdapter = nil
	defer func() { m.multiAdapter = list }()
	for i := range list {
		f(&list[i], &list[i].Model.weights.layers[l.layer].lora[l.product])
	}
}

// linearEach is linear for a pass of several models: one product with W for all rows, and the adapters of each for its own.
func (m *Model) linearEach(s device.Stream, y, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) {
	switch {
	case !l.scaled() && m.sums() != nil:
		if l.dora != nil || !m.linearMultiAdapter(s, y, x, w, device.Epilogue{Bias: bias}, l) {
			m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) { j.Model.linear(s, j.of(y), j.of(x), w, bias, own) })
		}
	case l.scaled():
		m.dev.Linear(s, y, x, w, device.Epilogue{Bias: bias}, m.ws)
		m.scaleEach(s, y, device.Tensor{}, l, func(own *lowRank) *columnFactors { return &own.ia3.columnFactors })
	case l.dora != nil:
		m.adaptEach(s, y, x, l)
		m.dev.Linear(s, y, x, w, device.Epilogue{Add: y}, m.ws)
		m.scaleEach(s, y, bias, l, func(own *lowRank) *columnFactors { return &own.dora.columnFactors })
	default:
		m.adaptEach(s, y, x, l)
		m.dev.Linear(s, y, x, w, device.Epilogue{Bias: bias, Add: y}, m.ws)
	}
}

// linearOntoEach is linearOnto for a pass of several models, on a device that adds adapters within sums.
func (m *Model) linearOntoEach(s device.Stream, y, h, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) {
	if m.linearMultiAdapter(s, y, x, w, device.Epilogue{Bias: bias, Add: h}, l) {
		return
	}
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		if j.Model.linearOnto(s, j.of(y), j.of(h), j.of(x), w, bias, own) {
			return
		}
		out := j.of(m.scratch.c1)
		j.Model.linear(s, out, j.of(x), w, bias, own)
		m.dev.Add(s, j.of(y), out, j.of(h))
	})
}

// linearMultiAdapter is one product with W for all rows, in whose sums the adapters of each model continue those of its own rows.
// If it returns false, the device cannot do this for all of them, and y is not written.
func (m *Model) linearMultiAdapter(s device.Stream, y, x device.Tensor, w device.Weight, e device.Epilogue, l *lowRank) bool {
	if m.linearWithin(s, y, x, w, e, l) {
		return true
	}
	m.shared.thin = m.shared.thin[:0]
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		j.Model.project(s, j.of(x), own)
		for _, t := range j.Model.thin(j.hi-j.lo, own) {
			t.Row = j.lo
			m.shared.thin = append(m.shared.thin, t)
		}
	})
	return m.sums().LinearThin(s, y, x, w, e, m.shared.thin, m.ws)
}

// linearDXEach is linearDX for a pass of several models, on a device that adds adapters within sums.
func (m *Model) linearDXEach(s device.Stream, dx, dy device.Tensor, w device.Weight, l *lowRank) {
	m.shared.thin = m.shared.thin[:0]
	drops := false
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		drops = drops || j.Model.dropsInputs()
		m.shared.thin = append(m.shared.thin, device.Thin{X: j.Model.lowDY(j.hi-j.lo, own), W: own.a, Row: j.lo})
	})
	if drops || !m.sums().LinearDXThin(s, dx, dy, w, m.shared.thin, m.ws) {
		m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) { j.Model.linearDX(s, j.of(dx), j.of(dy), w, own) })
	}
}

// of returns the rows of a model in a tensor of all rows of a pass.
func (j *MultiAdapterBatch) of(t device.Tensor) device.Tensor { return t.RowRange(j.lo, j.hi) }

// adaptEach writes to y what the adapters of each model add to its rows.
func (m *Model) adaptEach(s device.Stream, y, x device.Tensor, l *lowRank) {
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		j.Model.project(s, j.of(x), own)
		j.Model.adapt(s, j.of(y), j.Model.thin(j.hi-j.lo, own))
	})
}

// scaleEach multiplies the columns of each model's rows by the factors that f returns of its adapters, and adds a bias.
func (m *Model) scaleEach(s device.Stream, y, bias device.Tensor, l *lowRank, f func(own *lowRank) *columnFactors) {
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		rows := j.of(y)
		m.lora.columns.ScaleColumns(s, rows, rows, f(own).scale, bias)
	})
}

// gradsOf are the gradients of a model's adapters beside the product of l.
func (j *MultiAdapterBatch) gradsOf(l *lowRank) *lowRankGrads {
	return &j.Model.gradViews(j.Grads).layers[l.layer].lora[l.product]
}

// adaptBackwardEach is adaptBackward for the rows of each model of a pass.
func (m *Model) adaptBackwardEach(s device.Stream, dy, x device.Tensor, w device.Weight, l *lowRank) device.Tensor {
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) {
		j.Model.adaptBackward(s, j.of(dy), j.of(x), w, own, j.gradsOf(l))
	})
	if l.dora != nil || l.scaled() {
		return m.shared.directed.RowRange(0, dy.Rows).ColRange(0, dy.Cols) // where each model has left its rows
	}
	return dy
}

// adaptDXEach is adaptDX for the rows of each model of a pass.
func (m *Model) adaptDXEach(s device.Stream, dx device.Tensor, l *lowRank) {
	m.eachOf(l, func(j *MultiAdapterBatch, own *lowRank) { j.Model.adaptDX(s, j.of(dx), own) })
}

// eachHooks passes the calls of a pass on to the hooks of each model.
type eachHooks []Hooks

func (e eachHooks) each(f func(Hooks) error) error {
	for _, h := range e {
		if err := f(h); err != nil {
			return err
		}
	}
	return nil
}

func (e eachHooks) NeedWeights(bucket, next int) error {
	return e.each(func(h Hooks) error { return h.NeedWeights(bucket, next) })
}

func (e eachHooks) NeedGrad(bucket int) error {
	return e.each(func(h Hooks) error { return h.NeedGrad(bucket) })
}

func (e eachHooks) GradReady(bucket, _ int) error {
	return e.each(func(h Hooks) error { return h.GradReady(bucket, 0) })
}

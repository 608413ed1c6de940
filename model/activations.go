package model

import (
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// activations are the results that a forward keeps for its backward.
type activations struct {
	final  device.Tensor // [N, C] the last layer's output
	stats  device.Tensor // [N, S] of the final norm
	layers []layerActs   // by layer; layers share the memory of what checkpointing does not keep
	input  []device.Tensor
	lora   []device.Tensor // by layer: x·Aᵀ of all its adapters [N, ranks], whatever checkpointing keeps; none without adapters

	perLayer perLayerInputs
}

// layerActs are one layer's kept activations, besides its input.
type layerActs struct {
	qkv                    device.Tensor // [N, Q+2K]; q and k are rotated here, unless they are in qk
	qk                     device.Tensor // [N, Q+K] after norm and rotation, and the values if they are normed; none if queries and keys have no norm
	statsQ, statsK, statsV device.Tensor // of the norms on queries, keys and values, [heads·N, 1] each
	o                      device.Tensor // [N, Q] attention's output
	raw                    device.Tensor // like o: before a gate, and before the norm of linear attention; else none
	lse                    device.Tensor // [H, N]
	mid                    device.Tensor // [N, C] the residual stream after attention; in scratch if the MLP does not read it
	attn, mlp              branch        // the results of attention and MLP, before the norms that follow them
	inner                  device.Tensor // [N, U] before the activation
	stats1, stats2         device.Tensor // [N, S]
	experts                expertActs    // of a layer with experts
	beside                 besideActs
	perLayer               perLayerActs
	shared                 sharedKV
	latent                 latentActs
}

// scratch is memory that one layer uses while it is computed. Its contents are not needed afterwards.
type scratch struct {
	c1, c2 device.Tensor // [N, C]
	f      device.Tensor // [N, F]; none in a layer without an MLP
	q      device.Tensor // [N, Q]
	dqkv   device.Tensor // [N, Q+2K]
	dqk    device.Tensor // [N, Q+K] gradients before the norm on queries and keys, else none
	side   device.Tensor // [N, C] the middle of a layer whose MLP does not read it, and a second gradient in the backward; else none
	dh     device.Tensor // [N, C] gradient of the residual stream
	lowX   device.Tensor // [N, widest A] x·Aᵀ of the adapters beside one product, in a model that runs only forward
	lowDY  device.Tensor // [N, widest A] the gradient of x·Aᵀ, in others

	dkv             device.Tensor // [N, 2K] gradients at keys and values that are another layer's
	p, dp           device.Tensor // [N, P] a layer's own embedding after its gate, and the gradient there
	perLayer        device.Tensor // [N, L·P] while per-layer embeddings are made
	dSinks, dAlphas device.Tensor // [N, H] and [N, 2] F32: each row's part of the gradients of sinks and of xIELU

	dropped device.Tensor // [N, widest input] what is left of an adapter's input; none without dropout there

	// With DoRA: a part of B·A in F32, the rows of B for it, and a product that the backward computes again [N, widest out].
	// IA3 has the last of them alone.
	delta, wideB, directed device.Tensor

	experts expertScratch
	latent  latentScratch
}

// keptSpecs lists the activations of a layer that only full checkpointing computes again.
func (m *Model) keptSpecs(l config.Layer, x *layerActs) []tensorSpec {
	c, n, dt := m.cfg, m.rows(), m.opt.DType
	list := []tensorSpec{{&x.stats1, device.F32, n, m.statsCols()}, {&x.stats2, device.F32, n, m.statsCols()}}
	if l.Mixer != config.NoMixer {
		list = append(list, tensorSpec{&x.qkv, dt, n, l.MixerInCols()}, tensorSpec{&x.o, dt, n, l.MixerOutCols()})
	}
	if !c.Parallel {
		list = append(list, tensorSpec{&x.mid, dt, n, c.Hidden})
	}
	for _, after := range []struct {
		p    normParts
		kept *branch
	}{{m.weights.layers[0].attnAfter, &x.attn}, {m.weights.layers[0].mlpAfter, &x.mlp}} {
		if !after.p.none() {
			list = append(list, m.branchSpecs(after.kept)...)
		}
	}
	if c.ExpertsBesideMLP {
		list = slices.Concat(list, m.branchSpecs(&x.beside.dense), m.branchSpecs(&x.beside.sparse))
	}
	list = append(list, m.perLayerSpecs(l, &x.perLayer)...)
	return append(list, m.mixerSpecs(l, x)...)
}

// branchSpecs lists what the norm after a branch keeps.
func (m *Model) branchSpecs(x *branch) []tensorSpec {
	return []tensorSpec{{&x.out, m.opt.DType, m.rows(), m.cfg.Hidden}, {&x.stats, device.F32, m.rows(), m.statsCols()}}
}

// innerSpecs lists the activations of a layer that selective checkpointing computes again too.
func (m *Model) innerSpecs(l config.Layer, x *layerActs) (list []tensorSpec) {
	if l.MLP > 0 {
		list = append(list, tensorSpec{&x.inner, m.opt.DType, m.rows(), l.InnerCols()})
	}
	if l.Experts {
		list = append(list, m.expertSpecs(&x.experts)...)
	}
	return list
}

// scratchSpecs lists the scratch tensors that depend on a layer's shape.
func (m *Model) scratchSpecs(l config.Layer, x *scratch) (list []tensorSpec) {
	n, dt := m.rows(), m.opt.DType
	if l.MLP > 0 {
		list = append(list, tensorSpec{&x.f, dt, n, l.MLP})
	}
	if l.Experts {
		list = append(list, m.expertScratchSpecs(&x.experts)...)
	}
	if !m.opt.ForwardOnly && l.Mixer != config.NoMixer {
		list = append(list, tensorSpec{&x.q, dt, n, l.MixerOutCols()}, tensorSpec{&x.dqkv, dt, n, l.MixerInCols()})
	}
	if l.PerLayer > 0 {
		list = append(list, tensorSpec{&x.p, dt, n, l.PerLayer}, tensorSpec{&x.dp, dt, n, l.PerLayer})
	}
	if m.cfg.Act == config.XIELU && !m.opt.ForwardOnly {
		list = append(list, tensorSpec{&x.dAlphas, device.F32, n, 2})
	}
	return append(list, m.attentionScratchSpecs(l, x)...)
}

func (m *Model) newScratch() error {
	c, n, dt := m.cfg, m.rows(), m.opt.DType
	x := &m.scratch
	list := []tensorSpec{{&x.c1, dt, n, c.Hidden}, {&x.c2, dt, n, c.Hidden}}
	if c.Parallel {
		list = append(list, tensorSpec{&x.side, dt, n, c.Hidden})
	}
	if c.PerLayerWidth > 0 {
		list = append(list, tensorSpec{&x.perLayer, dt, n, m.perLayerCols()})
	}
	if err := m.mem.tensors(device.KindActivations, list); err != nil {
		return err
	}
	m.layerScratch = slices.Repeat([]scratch{*x}, c.Layers)
	if err := share(&m.mem, m.layers, m.layerScratch, m.scratchSpecs); err != nil {
		return err
	}
	return m.newLowScratch()
}

// scratchOf views the first n rows of the scratch in the shape of layer i.
func (m *Model) scratchOf(i, n int) scratch {
	x := m.layerScratch[i]
	x.dh = m.scratch.dh
	return x.rows(n)
}

// newLowScratch allocates the scratch of adapters, if the model has any.
func (m *Model) newLowScratch() error {
	if m.lora == nil {
		return nil
	}
	x := &m.scratch.lowDY
	if m.opt.ForwardOnly {
		x = &m.scratch.lowX
	}
	var list []tensorSpec
	if m.lora.widest > 0 {
		list = append(list, tensorSpec{x, m.opt.DType, m.rows(), m.lora.widest})
	}
	if m.masks != nil && m.opt.Adapter.Dropout > 0 {
		in := 0
		for _, x := range m.lora.modules {
			in = max(in, x.In)
		}
		list = append(list, tensorSpec{&m.scratch.dropped, m.opt.DType, m.rows(), in})
	}
	if err := m.mem.tensors(device.KindActivations, list); err != nil || m.lora.stale == nil {
		return err
	}
	return m.newDirectionScratch()
}

// newWorkspace allocates the workspace, which all operations use one after the other.
func (m *Model) newWorkspace() error {
	t, err := m.mem.tensor(device.KindWorkspace, device.F32, 1, int(m.workspaceNeed()/4)+16)
	m.ws = t.Buf
	return err
}

// growWorkspace replaces a workspace that is too small.
func (m *Model) growWorkspace() error {
	if m.workspaceNeed() <= m.ws.Bytes() {
		return nil
	}
	return m.newWorkspace()
}

// workspaceNeed is the size of the workspace in bytes.
func (m *Model) workspaceNeed() int64 {
	c := m.cfg
	base := device.Shape{Rows: m.rows(), Seq: m.opt.SeqLen, DT: m.opt.DType, DocTokensMax: m.opt.SeqLen, Forms: m.productForms()}
	if m.lora != nil {
		base.Thin = m.lora.widest
	}
	need := m.expertsNeed()
	ask := func(op device.Op, in, out int) {
		sh := base
		sh.In, sh.Out = in, out
		need = max(need, m.dev.Need(op, sh))
		if op == device.OpLinearDW || op == device.OpHeadLoss {
			sh.Seq = m.groupRows()
			need = max(need, m.dev.Need(op, sh))
		}
	}
	products := func(list ...product) {
		for _, p := range list {
			ask(device.OpLinear, p.in, p.out)
			if !m.opt.ForwardOnly {
				ask(device.OpLinearDX, p.in, p.out)
				ask(device.OpLinearDW, p.in, p.out)
			}
		}
	}
	products(m.allProducts()...)
	if cols := m.perLayerCols(); cols > 0 {
		products(product{config.PerLayerProjection, cols, c.Hidden})
		if !m.opt.ForwardOnly {
			ask(device.OpNormGrad, cols, cols)
			ask(device.OpEmbedGrad, cols, c.Vocab)
		}
	}
	base.Forms = 0 // the head is too large to be packed for one product
	products(append(m.lora.products(), product{config.Head, c.Vocab, c.Hidden})...)
	ask(device.OpHeadLoss, c.Hidden, c.Vocab)
	if !m.opt.ForwardOnly {
		ask(m.normGradOp(), c.Hidden, c.Hidden)
		ask(device.OpEmbedGrad, max(c.Hidden, m.widest(config.Layer.KeyCols)), c.Vocab)
	}
	for _, l := range c.LayerShapes() {
		need = max(need, m.mixerNeed(l, base))
	}
	return need
}

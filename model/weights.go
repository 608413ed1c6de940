package model

import (
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// part names a tensor of a bucket.
type part struct {
	bucket int
	role   config.Role
	bias   bool
}

// place is where a tensor begins in a bucket, in elements. If a layer has several tensors of a role, it is the
// place of the first.
type place struct {
	bucket     int
	off        int64
	rows, cols int
}

// layout is the flat layout of record: the tensors of a group one after the other, in the order of
// [config.Config.Groups], without gaps. Padding follows after the last tensor; only code that cuts buckets into
// pieces uses it. Where some tensors are frozen, the layout is that of [newChosen].
type layout struct {
	elems     []int64 // per bucket, without padding
	places    map[part]place
	homes     map[string]int64 // where each tensor begins in its bucket, if they do not follow one after the other
	head      int              // bucket of the LM head's dense gradient
	norm      int              // bucket of the final norm
	positions int              // bucket of a learned table of positions, 0 without one
	perLayer  int              // bucket of the weights that make per-layer embeddings, 0 without them
}

func newLayout(cfg config.Config) layout {
	l := layout{places: map[part]place{}}
	for b, g := range cfg.Groups() {
		var off int64
		for _, t := range g.Tensors {
			if p := (part{b, t.Role, t.Bias}); l.places[p].rows == 0 {
				l.places[p] = place{b, off, t.Rows, t.Cols}
			}
			off += t.Elements()
			switch t.Role {
			case config.FinalNorm:
				l.norm = b
			case config.Head:
				l.head = b
			case config.Positions:
				l.positions = b
			case config.PerLayerEmbedding:
				l.perLayer = b
			}
		}
		l.elems = append(l.elems, off)
	}
	return l
}

// view views tensors that lie one after the other, from tensor p on, as one matrix with the given number of rows. It
// is the zero Tensor if the model has no p.
func (l layout) view(flat []device.Tensor, p part, rows int) device.Tensor {
	at, ok := l.places[p]
	if !ok {
		return device.Tensor{}
	}
	f := flat[at.bucket]
	size := f.DT.Size()
	return device.Make(f.Buf.Slice(at.off*size, int64(rows)*int64(at.cols)*size), f.DT, rows, at.cols)
}

// vector is like view for vectors that lie one after the other; cols is their length together, 0 for that of p
// alone.
func (l layout) vector(flat []device.Tensor, p part, cols int) device.Tensor {
	at, ok := l.places[p]
	if !ok {
		return device.Tensor{}
	}
	if cols == 0 {
		cols = at.cols
	}
	f := flat[at.bucket]
	size := f.DT.Size()
	return device.Make(f.Buf.Slice(at.off*size, int64(cols)*size), f.DT, 1, cols)
}

// Weights are the working weights: flat buckets in the layout of record, which a trainer fills, and the matrices
// that are packed from them.
type Weights struct {
	flat  []device.Tensor // per bucket [1, elems]
	all   []device.Weight
	packs []device.WeightRows // memory for arguments

	embed     device.Tensor // [V, C]
	positions device.Tensor // [positions, C] or none
	norm      normParts
	head      device.Weight // [V, C]
	perLayer  perLayerWeights
	layers    []layerWeights
}

// layerWeights are one layer's weights; q|k|v and gate|up are one matrix each.
type layerWeights struct {
	layerNorms
	scalars
	qkv, out, inner, down                 device.Weight
	queryUp, keyValueUp                   device.Weight       // of latent attention; nil: none
	qkvBias, outBias, innerBias, downBias device.Tensor       // [1, out] or none
	noBias                                device.Tensor       // none: that of the other products
	experts                               *expertWeights      // instead of inner and down; nil: none
	mixer                                 device.MixerWeights // of a recurrent mixer
	prefix                                device.Tensor       // [virtual tokens, 2K] trained keys and values, or none
	sinks                                 device.Tensor       // [1, H] or none
	perLayerGate, perLayerOut             device.Weight       // [P, C] and [C, P]; nil: none

	lora [productCount]lowRank // adapters beside the matrices
}

// Bucket is the flat working weights of trained bucket b, [1, elems] in the model's type and padded as the options
// say. The trainer fills them before it calls [Model.Repack]. With LayerSlots, other layers use the same memory at
// other times.
func (m *Model) Bucket(b int) device.Tensor {
	switch {
	case m.lora != nil && b >= m.lora.before:
		return m.lora.flat[b]
	case m.trainedPart != nil && !m.trainedPart.apart[b].IsZero():
		return m.trainedPart.apart[b]
	case m.trainedPart != nil:
		return m.weights.flat[m.trainedPart.own[b]].ColRange(0, int(m.padded(m.trainedPart.elems[b])))
	}
	return m.weights.flat[b]
}

// GradOrder lists the trained buckets in the order in which a run adds to their gradients.
func GradOrder(cfg config.Config, trained adapter.Method) []int {
	groups, _ := trained.Groups(cfg) // the caller reports the error when it makes the table of buckets
	var order []int
	own := cfg.Groups()
	for _, b := range newLayout(cfg).gradOrder(cfg) {
		for _, name := range []string{own[b].Name, adapter.GroupName(b - 1)} { // bucket 1 is the first layer
			if at := slices.IndexFunc(groups, func(g config.Group) bool { return g.Name == name }); at >= 0 {
				order = append(order, at)
			}
		}
	}
	return order
}

// gradOrder lists the model's own buckets in the order in which a run adds to their gradients.
func (l layout) gradOrder(cfg config.Config) (order []int) {
	if cfg.Tied {
		order = append(order, l.head)
	}
	order = append(order, l.norm)
	for b := cfg.Layers; b >= 1; b-- {
		order = append(order, b)
	}
	if !cfg.Rotary() {
		order = append(order, l.positions)
	}
	if l.perLayer > 0 {
		order = append(order, l.perLayer)
	}
	if !cfg.Tied {
		order = append(order, 0)
	}
	return order
}

func (m *Model) newWeights() error {
	w := &m.weights
	w.flat = make([]device.Tensor, len(m.layout.elems))
	slots := m.opt.LayerSlots
	rooms := make([]device.Tensor, len(m.layout.elems)) // memory of flat weights; with experts, layers of different sizes may share it
	for b, n := range m.layout.elems {
		if slots > 0 && b > slots && b <= m.cfg.Layers { // bucket 1 is the first layer
			rooms[b] = rooms[b-slots]
		} else {
			var err error
			if rooms[b], err = m.mem.tensor(device.KindWeights, m.opt.DType, 1, int(m.padded(m.room(b)))); err != nil {
				return err
			}
		}
		w.flat[b] = rooms[b].ColRange(0, int(m.padded(n)))
	}
	if err := m.newConstants(); err != nil {
		return err
	}
	c := m.cfg
	w.embed = m.layout.view(w.flat, part{0, config.Embedding, false}, c.EmbeddingRows())
	w.positions = m.layout.view(w.flat, part{m.layout.positions, config.Positions, false}, c.MaxPositions)
	var err error
	if w.norm, err = m.newNorm(m.layout.norm, config.FinalNorm); err != nil {
		return err
	}
	if w.head, err = m.newHead(m.layout.view(w.flat, m.headPart(), c.Vocab)); err != nil {
		return err
	}
	if err := m.newPerLayerWeights(); err != nil {
		return err
	}
	w.layers = make([]layerWeights, c.Layers)
	for i := range w.layers {
		if before := m.alike(i); before >= 0 {
			w.layers[i] = w.layers[before]
			continue
		}
		if err := m.newLayerWeights(i+1, &w.layers[i]); err != nil {
			return err
		}
	}
	return nil
}

// padded is the length of a bucket's flat weights.
func (m *Model) padded(elems int64) int64 {
	if align := int64(m.opt.BucketAlign); align > 0 {
		return (elems + align - 1) / align * align
	}
	return elems
}

// room is the number of elements of bucket b, or of the largest bucket that shares its memory.
func (m *Model) room(b int) int64 {
	most, slots := m.layout.elems[b], m.opt.LayerSlots
	if slots > 0 && b >= 1 && b <= m.cfg.Layers {
		for ; b <= m.cfg.Layers; b += slots {
			most = max(most, m.layout.elems[b])
		}
	}
	return most
}

// alike is an earlier layer of the same shape that shares its memory with layer i; -1: none.
func (m *Model) alike(i int) int {
	if slots := m.opt.LayerSlots; slots > 0 {
		for at := i - slots; at >= 0; at -= slots {
			if m.layers[at] == m.layers[i] {
				return at
			}
		}
	}
	return -1
}

// headPart is the matrix of the LM head, which is the embedding if the two are tied.
func (m *Model) headPart() part {
	if m.cfg.Tied {
		return part{0, config.Embedding, false}
	}
	return part{m.layout.head, config.Head, false}
}

func (m *Model) newLayerWeights(bucket int, w *layerWeights) (err error) {
	if w.layerNorms, err = m.newLayerNorms(bucket); err != nil {
		return err
	}
	flat := m.weights.flat
	for _, p := range m.products(bucket - 1) {
		bias, weight := w.of(p.role)
		*bias = m.layout.vector(flat, part{bucket, p.role, true}, p.out)
		src := m.layout.view(flat, part{bucket, p.role, false}, p.out)
		if src.IsZero() {
			continue // a layer with experts has no MLP
		}
		if *weight, err = m.newLayerWeight(bucket, src, m.productForms()); err != nil {
			return err
		}
	}
	w.mixer = m.layout.mixerVectors(flat, bucket)
	w.prefix = m.layout.view(flat, part{bucket, config.Prefix, false}, m.cfg.VirtualTokens)
	w.sinks = m.layout.vector(flat, part{bucket, config.Sinks, false}, 0)
	if err := m.newScalars(bucket, &w.scalars); err != nil {
		return err
	}
	w.experts, err = m.newExperts(bucket)
	return err
}

// product is one of a layer's matrices [out, in], named by its first tensor.
type product struct {
	role    config.Role
	out, in int
}

// The products of a layer, in the order of [Model.products].
const (
	productQKV = iota
	productOut
	productInner
	productDown
	productQueryUp
	productKeyValueUp
	productPerLayerGate
	productPerLayerOut
	productCount
)

// products are a layer's matrices as they are multiplied: q|k|v and gate|up are one matrix each. Those that the layer lacks are
// empty.
func (m *Model) products(layer int) [productCount]product {
	l, hidden := m.layers[layer], m.cfg.Hidden
	return [productCount]product{{config.Query, l.MixerInCols(), hidden}, {config.Output, hidden, l.MixerOutCols()},
		{config.Inner, l.InnerCols(), hidden}, {config.Down, hidden, l.MLP},
		{config.QueryUp, l.QueryCols(), l.Latent.QueryRank}, {config.KeyValueUp, l.KeyValueUpCols(), l.Latent.KVRank},
		{config.PerLayerGate, l.PerLayer, hidden}, {config.PerLayerOutput, hidden, l.PerLayer}}
}

// allProducts lists the different products of all layers.
func (m *Model) allProducts() (list []product) {
	for i := range m.layers {
		for _, p := range m.products(i) {
			if p.out > 0 && p.in > 0 && !slices.Contains(list, p) {
				list = append(list, p)
			}
		}
	}
	return list
}

func (w *layerWeights) of(r config.Role) (bias *device.Tensor, weight *device.Weight) {
	switch r {
	case config.Query:
		return &w.qkvBias, &w.qkv
	case config.Output:
		return &w.outBias, &w.out
	case config.QueryUp:
		return &w.noBias, &w.queryUp
	case config.KeyValueUp:
		return &w.noBias, &w.keyValueUp
	case config.Inner:
		return &w.innerBias, &w.inner
	case config.PerLayerGate:
		return &w.noBias, &w.perLayerGate
	case config.PerLayerOutput:
		return &w.noBias, &w.perLayerOut
	default:
		return &w.downBias, &w.down
	}
}

// newLowWeight makes a weight of an adapter's matrix. While it is trained, products pack what they need of it, which takes less
// time than to write copies after each step and to read them.
func (m *Model) newLowWeight(src device.Tensor) (device.Weight, error) {
	var how device.Forms
	if !m.opt.ForwardOnly && m.opt.DType == device.BF16 {
		how = device.FormRows | device.FormFrugal
	}
	return m.pack(src, !m.opt.ForwardOnly, how)
}

// newHead makes the head's weight, which is the largest matrix. So its backward goes without a copy.
func (m *Model) newHead(src device.Tensor) (device.Weight, error) {
	how := m.opt.Weights
	if how == device.FormQ4 {
		how = device.FormQ8 // logits suffer most from four bits
	}
	how |= m.productForms()
	if m.opt.Quantize {
		how = device.FormFrugal
	}
	return m.pack(src, !m.opt.ForwardOnly, how)
}

// productForms is how the matrices of [Model.products] are kept.
func (m *Model) productForms() device.Forms {
	if m.repacksForMany() {
		return device.FormRows | device.FormFrugal
	}
	return 0
}

// repacksForMany tells whether every step would make packed copies of the matrices anew, and each product has so many rows
// that it can as well pack them itself. ADRs 0017 and 0074 have the times.
func (m *Model) repacksForMany() bool {
	frozen := m.opt.Adapter.Enabled() || m.opt.Base
	return !m.opt.ForwardOnly && !frozen && m.rows() >= device.BlockRows
}

// newLayerWeight makes a weight of a layer's matrix. No backward comes to the layers before the first one with trained
// weights. Where layers share their memory, all have the same forms.
func (m *Model) newLayerWeight(bucket int, src device.Tensor, how device.Forms) (device.Weight, error) {
	how |= m.opt.Weights
	if m.opt.Quantize && m.rows() <= frugalRows {
		how = device.FormRows | device.FormFrugal
	}
	return m.pack(src, !m.opt.ForwardOnly && (m.opt.LayerSlots > 0 || bucket > m.first), how)
}

// frugalRows is the most rows of a micro-batch with which layers in four bits do without copies. Such copies are made anew in
// each forward and backward, which takes longer than to read so few rows' products without them.
const frugalRows = 1024

func (m *Model) pack(src device.Tensor, backward bool, how device.Forms) (device.Weight, error) {
	forms := device.FormForward | how
	if backward {
		forms |= device.FormDX
	}
	w, err := m.dev.NewWeight(src, forms)
	if err == nil {
		m.weights.all = append(m.weights.all, w)
	}
	return w, err
}

// Repack updates the packed weights of trained bucket b from its flat weights.
func (m *Model) Repack(s device.Stream, b int) {
	if m.lora != nil && b >= m.lora.before {
		m.lora.repack(m.dev, s, b)
		return
	}
	if m.trainedPart != nil {
		if !m.trainedPart.apart[b].IsZero() {
			m.quantized.at = 0 // a run that comes to the layer makes its weights anew
			return
		}
		if b = m.spread(s, b); b == 0 && !m.trains(part{0, config.Embedding, false}) {
			return // a prompt, which is in no packed weight
		}
		if tokens := m.opt.Adapter.Tokens; b == 0 && len(tokens) > 0 {
			list := m.weights.packs[:0]
			for _, id := range m.headTokens() {
				list = append(list, device.WeightRows{W: m.weights.head, Lo: int(id), Hi: int(id) + 1})
			}
			m.weights.packs = list
			m.dev.Pack(s, list...)
			return
		}
	}
	m.repack(s, b)
}

// repack updates the packed weights of one of the model's own buckets.
func (m *Model) repack(s device.Stream, b int) {
	w := &m.weights
	if b == m.layout.norm {
		m.repackNorm(s, w.norm, part{b, config.FinalNorm, false})
	}
	if b == m.layout.head {
		m.packAll(s, w.head)
	}
	if b > 0 && b == m.layout.perLayer {
		m.repackPerLayer(s)
	}
	if b >= 1 && b <= m.cfg.Layers {
		l := &w.layers[b-1]
		m.repackNorms(s, &l.layerNorms, b)
		m.packAll(s, l.qkv, l.out, l.inner, l.down, l.queryUp, l.keyValueUp, l.perLayerGate, l.perLayerOut)
		m.repackScalars(s, &l.scalars, b)
		m.repackExperts(s, l.experts)
	}
}

// packAll packs all rows of those weights that there are.
func (m *Model) packAll(s device.Stream, weights ...device.Weight) {
	list := m.weights.packs[:0]
	for _, w := range weights {
		if w != nil {
			list = append(list, device.AllRows(w))
		}
	}
	m.weights.packs = list
	m.dev.Pack(s, list...)
}

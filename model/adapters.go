package model

import (
	"errors"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// adapters are the matrices of LoRA, which are trained while the model's own weights stay unchanged. Their buckets
// are the last groups of [adapter.Config.Groups]; what is listed by bucket has nothing for those before.
type adapters struct {
	before  int                   // buckets of the model's own tensors, see [trainedPart]
	flat    []device.Tensor       // by bucket [1, elems]
	weights [][]device.WeightRows // all rows of all matrices
	bucket  []int                 // by the model's own bucket: the trained bucket that has its adapters, -1 for none
	places  map[string]flatPlace
	modules []adapter.Module
	widest  int           // columns of the widest x·Aᵀ
	kept    []int         // by layer: columns of x·Aᵀ of all its products
	thin    []device.Thin // memory for arguments, as are the next two
	within  []device.Low
	grads   []device.WeightGrad
	columns device.Columns // of the device, for DoRA and IA3
	stale   []bool         // by bucket: whether the adapters have changed since their directions or factors were computed; nil for plain LoRA
}

// flatPlace is the place of a tensor in the trained buckets.
type flatPlace struct {
	bucket int
	off    int64
	cols   int
}

// lowRank is the adapters beside one product x·Wᵀ. The matrix W may hold several modules side by side.
type lowRank struct {
	a     device.Weight // [sum of ranks, in]
	parts []lowRankPart

	layer, product int
	kept           int         // the first column of x·Aᵀ in what is kept of the layer
	dora           *directions // nil: plain LoRA
	ia3            *factors    // nil: no IA3, else there are no matrices

	forward, backward device.Low // without columns and rows, see setWithin; a factor of 0 says that there is none
}

// lowRankPart is the adapter of one module.
type lowRankPart struct {
	a     device.Weight // [rank, in], the module's own rows; nil without dropout
	b     device.Weight // [out, rank]
	scale float32
	out   int    // the module's first column in the product
	at    int    // the module's first column in x·Aᵀ
	place uint64 // of its masks
}

// lowRankGrads are the gradients of the matrices in lowRank.
type lowRankGrads struct {
	a      device.Tensor
	b      []device.Tensor
	change []device.Tensor // of DoRA and IA3 [1, out]
}

// none tells whether there are no matrices of LoRA.
func (l *lowRank) none() bool { return l == nil || l.a == nil }

// productOf returns the product of a layer to which a module belongs, and the module's first column there.
func (m *Model) productOf(layer int, r config.Role) (product, column int) {
	l := m.layers[layer]
	if !l.Plain() && r >= config.Query && r <= config.Gate {
		return productQKV, l.InColumn(r)
	}
	q, kv := l.QueryInCols(), l.KeyCols()
	switch r {
	case config.Query:
		return productQKV, 0
	case config.Key:
		return productQKV, q
	case config.Value:
		return productQKV, q + kv
	case config.Output:
		return productOut, 0
	case config.QueryUp:
		return productQueryUp, 0
	case config.KeyValueUp:
		return productKeyValueUp, 0
	case config.Up:
		return productInner, l.MLP
	case config.Inner:
		return productInner, 0
	case config.PerLayerGate:
		return productPerLayerGate, 0
	case config.PerLayerOutput:
		return productPerLayerOut, 0
	default:
		return productDown, 0
	}
}

// newAdapters allocates the adapters, if the model has any.
func (m *Model) newAdapters() error {
	if !m.opt.Adapter.Enabled() {
		return nil
	}
	modules, err := m.opt.Adapter.Modules(m.cfg)
	if err != nil {
		return err
	}
	groups, err := m.opt.Adapter.Beside(m.cfg)
	if err != nil {
		return err
	}
	before := 0
	if m.trainedPart != nil {
		before = len(m.trainedPart.own)
	}
	l := &adapters{before: before, flat: make([]device.Tensor, before), modules: modules, places: map[string]flatPlace{}, bucket: slices.Repeat([]int{-1}, len(m.layout.elems))}
	m.lora, l.kept = l, make([]int, m.cfg.Layers)
	for b, g := range groups {
		n := int64(0)
		for _, t := range g.Tensors {
			l.places[t.Name] = flatPlace{before + b, n, t.Cols}
			n += t.Elements()
		}
		flat, err := m.mem.tensor(device.KindWeights, m.opt.DType, 1, int(m.padded(n)))
		if err != nil {
			return err
		}
		l.flat = append(l.flat, flat)
	}
	l.weights = make([][]device.WeightRows, len(l.flat))
	if m.opt.Adapter.Scales() {
		if m.opt.ForwardOnly {
			return errors.New("DoRA and IA3 run forward only when they are merged into the weights")
		}
		var ok bool
		if l.columns, ok = device.ColumnsOf(m.dev); !ok {
			return errors.New("this device has neither DoRA nor IA3: train plain LoRA (method: lora, without adapter.dora), or train on the processor")
		}
		l.stale = make([]bool, len(l.flat))
	}
	if err := m.eachProduct(m.newLowRank); err != nil || m.trainedPart != nil {
		return err
	}
	return m.newUnusedNorms()
}

// eachProduct calls f for the modules of each adapted product, in the order of record.
func (m *Model) eachProduct(f func(layer, product int, modules []adapter.Module) error) error {
	for rest := m.lora.modules; len(rest) > 0; {
		layer, n := rest[0].Layer, 1
		product, _ := m.productOf(layer, rest[0].Role)
		for ; n < len(rest) && rest[n].Layer == layer; n++ {
			if p, _ := m.productOf(layer, rest[n].Role); p != product {
				break
			}
		}
		if err := f(layer, product, rest[:n]); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

// newLowRank makes the adapters beside one product of a layer.
func (m *Model) newLowRank(layer, product int, modules []adapter.Module) error {
	l, w := m.lora, &m.weights.layers[layer].lora[product]
	w.layer, w.product = layer, product
	if m.opt.Adapter.IA3 {
		return m.newFactors(w, modules)
	}
	bucket := l.places[modules[0].A()].bucket
	l.bucket[layer+1] = bucket // bucket 0 is the embedding
	add := func(src device.Tensor) (device.Weight, error) {
		x, err := m.newLowWeight(src)
		if err == nil {
			l.weights[bucket] = append(l.weights[bucket], device.AllRows(x))
		}
		return x, err
	}
	ranks := 0
	for _, x := range modules {
		b, err := add(l.view(l.flat, x.B(), x.Out))
		if err != nil {
			return err
		}
		_, column := m.productOf(layer, x.Role)
		part := lowRankPart{b: b, scale: float32(x.Scale), out: column, at: ranks, place: placeOfModule(x.Name)}
		if m.masks != nil && m.opt.Adapter.Dropout > 0 {
			if part.a, err = add(l.view(l.flat, x.A(), x.Rank)); err != nil {
				return err
			}
		}
		w.parts = append(w.parts, part)
		ranks += x.Rank
	}
	l.widest = max(l.widest, ranks)
	w.kept = l.kept[layer]
	l.kept[layer] += ranks
	var err error
	if w.a, err = add(l.view(l.flat, modules[0].A(), ranks)); err != nil {
		return err
	}
	w.setWithin()
	if !m.opt.Adapter.DoRA {
		return nil
	}
	return m.newDirections(w, modules)
}

// view is a matrix in flat buckets: it begins with the named tensor and has the given number of rows.
func (l *adapters) view(flat []device.Tensor, name string, rows int) device.Tensor {
	p := l.places[name]
	f := flat[p.bucket]
	size := f.DT.Size()
	return device.Make(f.Buf.Slice(p.off*size, int64(rows)*int64(p.cols)*size), f.DT, rows, p.cols)
}

func (l *adapters) repack(dev device.Device, s device.Stream, bucket int) {
	if l.stale != nil {
		l.stale[bucket] = true
	}
	dev.Pack(s, l.weights[bucket]...)
}

// products are the products with A and with B, which decide the size of the workspace.
func (l *adapters) products() []product {
	if l == nil || l.widest == 0 {
		return nil
	}
	var list []product
	for _, m := range l.modules {
		list = append(list, product{m.Role, l.widest, m.In}, product{m.Role, m.Rank, m.In}, product{m.Role, m.Out, m.Rank})
	}
	return list
}

// unusedGrads are the views of a model whose own tensors are not trained. The gradients of norms are written to memory that
// is never read.
func (m *Model) unusedGrads() *gradViews {
	unused := func(p normParts) normParts {
		if !p.w.IsZero() {
			p.w = m.unusedNorm(0, p.w.Cols)
		}
		if !p.b.IsZero() {
			p.b = m.unusedNorm(1, p.b.Cols)
		}
		return p
	}
	v := &gradViews{norm: unused(m.weights.norm), layers: make([]layerGrads, m.cfg.Layers)}
	for i := range v.layers {
		v.layers[i].layerNorms = m.weights.layers[i].layerNorms
		_ = v.layers[i].each(func(p *normParts, _ config.Role) error { // f returns no error
			*p = unused(*p)
			return nil
		})
	}
	return v
}

// addAdapters adds the views of the adapters' gradients.
func (m *Model) addAdapters(v *gradViews, g *Grads) {
	_ = m.eachProduct(func(layer, product int, modules []adapter.Module) error { // f returns no error
		low, ranks := &v.layers[layer].lora[product], 0
		if m.opt.Adapter.IA3 {
			for _, x := range modules {
				low.change = append(low.change, m.lora.view(g.Flat, x.Factors(), 1))
			}
			return nil
		}
		for _, x := range modules {
			low.b = append(low.b, m.lora.view(g.Flat, x.B(), x.Out))
			if m.opt.Adapter.DoRA {
				low.change = append(low.change, m.lora.view(g.Flat, x.Change(), 1))
			}
			ranks += x.Rank
		}
		low.a = m.lora.view(g.Flat, modules[0].A(), ranks)
		return nil
	})
}

// lowSpecs describes what a lane keeps of its adapters.
func (m *Model) lowSpecs(a *activations) (list []tensorSpec) {
	if m.lora == nil {
		return nil
	}
	a.lora = make([]device.Tensor, m.cfg.Layers)
	for i, ranks := range m.lora.kept {
		if ranks > 0 {
			list = append(list, tensorSpec{&a.lora[i], m.opt.DType, m.rows(), ranks})
		}
	}
	return list
}

// keptLow is the memory for x·Aᵀ of a product, which the backward needs again.
func (m *Model) keptLow(rows int, l *lowRank) device.Tensor {
	ranks, _ := l.a.Shape()
	if m.opt.ForwardOnly {
		return m.scratch.lowX.RowRange(0, rows).ColRange(0, ranks)
	}
	return m.now.acts.lora[l.layer].RowRange(0, rows).ColRange(l.kept, l.kept+ranks)
}

// rescale multiplies the columns of each part by its scale.
func (m *Model) rescale(s device.Stream, h device.Tensor, l *lowRank) {
	for i := 0; i < len(l.parts); {
		from, scale := l.parts[i].at, l.parts[i].scale
		for i < len(l.parts) && l.parts[i].scale == scale {
			i++
		}
		to := h.Cols
		if i < len(l.parts) {
			to = l.parts[i].at
		}
		if scale != 1 {
			part := h.ColRange(from, to)
			m.dev.Scale(s, part, part, scale, device.Tensor{})
		}
	}
}

// columns returns the columns of h and of the product that belong to a part.
func (p *lowRankPart) columns(h, product device.Tensor) (ofH, ofProduct device.Tensor) {
	out, rank := p.b.Shape()
	return h.ColRange(p.at, p.at+rank), product.ColRange(p.out, p.out+out)
}

// linear: y = x·Wᵀ + bias, with the adapters beside W.
func (m *Model) linear(s device.Stream, y, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) {
	if m.multiAdapter != nil && l != nil && (l.a != nil || l.scaled()) {
		m.linearEach(s, y, x, w, bias, l)
		return
	}
	if l != nil && l.dora != nil {
		m.adaptedLinear(s, y, x, w, device.Tensor{}, l)
		m.lora.columns.ScaleColumns(s, y, y, l.dora.scale, bias)
		return
	}
	if l.none() {
		m.dev.Linear(s, y, x, w, device.Epilogue{Bias: bias}, m.ws)
		if l.scaled() {
			m.lora.columns.ScaleColumns(s, y, y, l.ia3.scale, device.Tensor{})
		}
		return
	}
	m.adaptedLinear(s, y, x, w, bias, l)
}

// adaptedLinear: y = x·Wᵀ + bias + what the matrices beside W add.
func (m *Model) adaptedLinear(s device.Stream, y, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) {
	if !m.linearWithin(s, y, x, w, device.Epilogue{Bias: bias}, l) {
		m.project(s, x, l)
		m.beside(s, y, x, w, bias, l)
	}
}

// sums returns the device if it adds the adapters' products to larger ones without rounding them first.
func (m *Model) sums() device.ThinSums {
	if d, ok := m.dev.(device.ThinSums); ok && !d.ThinRounds(m.opt.DType) {
		return d
	}
	return nil
}

// linearOnto: y = h + x·Wᵀ + bias, with the adapters beside W, rounded once. It returns false, and y is not written, if
// the device or the kind of adapter needs a rounding before h is added.
func (m *Model) linearOnto(s device.Stream, y, h, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) bool {
	e := device.Epilogue{Bias: bias, Add: h}
	if l.none() && !l.scaled() {
		m.dev.Linear(s, y, x, w, e, m.ws)
		return true
	}
	d := m.sums()
	if d == nil || l.scaled() || l.dora != nil {
		return false
	}
	if m.multiAdapter != nil {
		m.linearOntoEach(s, y, h, x, w, bias, l)
		return true
	}
	if m.linearWithin(s, y, x, w, e, l) {
		return true
	}
	m.project(s, x, l)
	return d.LinearThin(s, y, x, w, e, m.thin(x.Rows, l), m.ws)
}

// beside: y = x·Wᵀ + bias + what the adapters add, for which project was called before.
func (m *Model) beside(s device.Stream, y, x device.Tensor, w device.Weight, bias device.Tensor, l *lowRank) {
	thin := m.thin(x.Rows, l)
	if d, ok := m.dev.(device.ThinSums); ok && d.LinearThin(s, y, x, w, device.Epilogue{Bias: bias}, thin, m.ws) {
		return
	}
	m.adapt(s, y, thin)
	m.dev.Linear(s, y, x, w, device.Epilogue{Bias: bias, Add: y}, m.ws)
}

// project computes x·Aᵀ, with the scale of each part.
func (m *Model) project(s device.Stream, x device.Tensor, l *lowRank) {
	h := m.keptLow(x.Rows, l)
	if m.dropsInputs() {
		m.projectDropped(s, h, x, l)
	} else {
		m.dev.Linear(s, h, x, l.a, device.Epilogue{}, m.ws)
	}
	m.rescale(s, h, l)
}

// thin returns the products of what project has computed with each B.
func (m *Model) thin(rows int, l *lowRank) []device.Thin {
	h := m.keptLow(rows, l)
	m.lora.thin = m.lora.thin[:0]
	for i := range l.parts {
		p := &l.parts[i]
		_, rank := p.b.Shape()
		m.lora.thin = append(m.lora.thin, device.Thin{X: h.ColRange(p.at, p.at+rank), W: p.b, At: p.out})
	}
	return m.lora.thin
}

// adapt writes to y what the adapters beside a product add to it.
func (m *Model) adapt(s device.Stream, y device.Tensor, thin []device.Thin) {
	done := 0
	fill := func(to int) {
		if done < to {
			m.dev.Fill(s, y.ColRange(done, to), 0)
		}
	}
	for _, t := range thin {
		out, _ := t.W.Shape()
		fill(t.At)
		done = t.At + out
		m.dev.Linear(s, y.ColRange(t.At, done), t.X, t.W, device.Epilogue{}, m.ws)
	}
	fill(y.Cols)
}

// adaptBackward adds the gradients of the adapters beside a product of x with W; dy is the gradient at its result. It
// returns that at x·Wᵀ, which is another with DoRA and IA3. The gradient at x·Aᵀ stays in scratch for linearDX.
func (m *Model) adaptBackward(s device.Stream, dy, x device.Tensor, w device.Weight, l *lowRank, g *lowRankGrads) device.Tensor {
	if l.none() && !l.scaled() {
		return dy
	}
	if m.multiAdapter != nil {
		return m.adaptBackwardEach(s, dy, x, w, l)
	}
	if l.scaled() {
		return m.outputFactorsBackward(s, dy, x, w, l, g)
	}
	if l.dora != nil {
		dy = m.directionsBackward(s, dy, x, w, l, g)
	}
	m.matricesBackward(s, dy, x, l, g)
	return dy
}

// matricesBackward adds the gradients of the matrices beside a product of x.
func (m *Model) matricesBackward(s device.Stream, dy, x device.Tensor, l *lowRank, g *lowRankGrads) {
	m.resultBackward(s, dy, l, g)
	m.inputBackwardLow(s, x, l, g)
}

// resultBackward adds the gradients of the matrices B beside a product, and computes that at x·Aᵀ.
func (m *Model) resultBackward(s device.Stream, dy device.Tensor, l *lowRank, g *lowRankGrads) {
	h, dh := m.keptLow(dy.Rows, l), m.lowDY(dy.Rows, l)
	for i := range l.parts {
		p := &l.parts[i]
		from, at := p.columns(h, dy)
		m.dev.LinearDW(s, g.b[i], device.Tensor{}, at, from, m.opt.SeqLen, m.ws)
		to, _ := p.columns(dh, dy)
		m.dev.LinearDX(s, to, at, p.b, device.Epilogue{}, m.ws)
	}
	m.rescale(s, dh, l)
}

// inputBackwardLow adds the gradient of the matrix A beside a product of x, after resultBackward.
func (m *Model) inputBackwardLow(s device.Stream, x device.Tensor, l *lowRank, g *lowRankGrads) {
	dh := m.lowDY(x.Rows, l)
	if m.dropsInputs() {
		m.droppedDW(s, g.a, dh, x, l)
	} else {
		m.dev.LinearDW(s, g.a, device.Tensor{}, dh, x, m.opt.SeqLen, m.ws)
	}
}

// lowDY is the memory for the gradient at x·Aᵀ.
func (m *Model) lowDY(rows int, l *lowRank) device.Tensor {
	ranks, _ := l.a.Shape()
	return m.scratch.lowDY.RowRange(0, rows).ColRange(0, ranks)
}

// linearDX: dx = dy·W, with the part of the adapters beside W, for which adaptBackward was called before.
func (m *Model) linearDX(s device.Stream, dx, dy device.Tensor, w device.Weight, l *lowRank) {
	if l.none() {
		m.dev.LinearDX(s, dx, dy, w, device.Epilogue{}, m.ws)
		return
	}
	if m.multiAdapter != nil && m.sums() != nil {
		m.linearDXEach(s, dx, dy, w, l)
		return
	}
	if m.multiAdapter == nil && !m.dropsInputs() {
		m.lora.thin = append(m.lora.thin[:0], device.Thin{X: m.lowDY(dx.Rows, l), W: l.a})
		if d, ok := m.dev.(device.ThinSums); ok && d.LinearDXThin(s, dx, dy, w, m.lora.thin, m.ws) {
			return
		}
	}
	m.adaptDX(s, dx, l)
	m.dev.LinearDX(s, dx, dy, w, device.Epilogue{Add: dx}, m.ws)
}

// adaptDX writes the adapters' part of the gradient at x to dx.
func (m *Model) adaptDX(s device.Stream, dx device.Tensor, l *lowRank) {
	if m.multiAdapter != nil {
		m.adaptDXEach(s, dx, l)
		return
	}
	if m.dropsInputs() {
		m.droppedDX(s, dx, m.lowDY(dx.Rows, l), l)
		return
	}
	m.dev.LinearDX(s, dx, m.lowDY(dx.Rows, l), l.a, device.Epilogue{}, m.ws)
}

// lowest is the first layer with weights that are trained: the backward ends there.
func (m *Model) lowest() int {
	if m.shared != nil {
		return m.lora.modules[0].Layer // m.first is that of the base
	}
	return m.first
}

// trainedHooks passes the calls for trained buckets on to a trainer's hooks, and leaves out all others.
type trainedHooks struct {
	Hooks
	m *Model
	s device.Stream
}

// wrapHooks wraps a trainer's hooks for a run, which calls them with the model's own buckets.
func (m *Model) wrapHooks(s device.Stream, h Hooks) Hooks {
	if m.lora == nil && m.trainedPart == nil {
		return h
	}
	m.hooks = trainedHooks{h, m, s}
	return &m.hooks
}

// NeedWeights implements [Hooks]. All weights have memory of their own, so it announces no next bucket.
func (h *trainedHooks) NeedWeights(bucket, _ int) error {
	if err := h.each(bucket, func(b int) error { return h.Hooks.NeedWeights(b, -1) }); err != nil {
		return err
	}
	h.m.restore(h.s, bucket)
	h.m.direct(h.s, bucket-1)
	return nil
}

// each calls f for the trained buckets that belong to one of the model's own.
func (h *trainedHooks) each(own int, f func(bucket int) error) error {
	for _, b := range h.m.trainedBuckets(own) {
		if b < 0 {
			continue
		}
		if err := f(b); err != nil {
			return err
		}
	}
	return nil
}

func (h *trainedHooks) NeedGrad(bucket int) error {
	return h.each(bucket, h.Hooks.NeedGrad)
}

func (h *trainedHooks) GradReady(bucket, at int) error {
	return h.each(bucket, func(b int) error { return h.Hooks.GradReady(b, at) })
}

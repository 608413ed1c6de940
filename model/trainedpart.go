package model

import (
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/config"
)

// trainedPart is the part of the model's own tensors that is trained, if not all of it is, see [adapter.Freeze] and
// [adapter.Config].Also. Their buckets come before those of adapters. Each
// trained bucket is the beginning of one of the model's own buckets, whose frozen tensors follow it:
//
//	trained tensors │ padding │ frozen tensors, and q | k | v or gate | up if only some of them are trained
type trainedPart struct {
	grads  layout  // of the trained tensors, in their gradients
	bucket []int   // by the model's own bucket: the trained bucket, -1 for none
	own    []int   // by trained bucket: the model's own
	elems  []int64 // by trained bucket, without padding
	// mixed are the trained tensors that are multiplied as one matrix with frozen ones, and trained rows of the embedding, by
	// trained bucket. Their weights are copied to where that matrix is.
	mixed  [][]mixed
	column device.Tensor // [widest product, 1] whose gradient is not used, see [Model.weightGrad]
	// apart are the trained buckets that do not lie in the model's own, because those are made anew in each run, see
	// [quantized]; none for others.
	apart []device.Tensor
}

// mixed is a trained tensor that stands in its bucket and beside frozen ones.
type mixed struct {
	from, to, len int64
}

// block tells which tensors of a bucket are used as one matrix, or added as one bias: those with equal blocks.
func block(t config.Tensor) part {
	switch t.Role {
	case config.Prompt:
		t.Role = config.Embedding
	case config.Key, config.Value, config.Gate:
		t.Role = config.Query
	case config.Up:
		t.Role = config.Inner
	case config.ExpertUp:
		t.Role = config.ExpertInner
	}
	return part{role: t.Role, bias: t.Bias}
}

// choose finds the first layer with trained weights, and arranges the model's own weights if some of them are frozen.
func (m *Model) choose() error {
	trains := m.opt.Freeze.Groups
	switch {
	case m.opt.Adapter.Enabled():
		modules, err := m.opt.Adapter.Modules(m.cfg)
		if err != nil {
			return err
		}
		if m.first = modules[0].Layer; len(m.opt.Adapter.Also)+len(m.opt.Adapter.Tokens) == 0 {
			return nil
		}
		trains = m.opt.Adapter.OfModel
		if m.opt.Quantize {
			if err := CheckQuantized(m.cfg, m.opt.Adapter); err != nil {
				return err
			}
		}
	case m.opt.Freeze.Enabled():
		m.first = m.cfg.Layers
	default:
		return nil
	}
	groups, err := trains(m.cfg)
	if err != nil {
		return err
	}
	trained := map[string]bool{}
	for _, g := range groups {
		for _, t := range g.Tensors {
			trained[t.Name] = true
		}
	}
	c := &trainedPart{grads: layout{places: map[part]place{}}}
	m.trainedPart, m.layout.homes = c, map[string]int64{}
	for b, g := range m.cfg.Groups() {
		if err := m.arrange(b, g.Tensors, trained); err != nil {
			return err
		}
		switch {
		case c.bucket[b] < 0:
		case b == 0 || b == m.layout.positions || b == m.layout.perLayer: // the gradient has to reach the input
			m.first = 0
		case b <= m.cfg.Layers:
			m.first = min(m.first, b-1)
		}
	}
	widest := max(m.cfg.Hidden, m.cfg.Experts)
	for _, p := range m.allProducts() {
		widest = max(widest, p.out)
	}
	if c.column, err = m.mem.tensor(device.KindWorkspace, device.F32, widest, 1); err != nil {
		return err
	}
	return m.newUnusedNorms()
}

// arrange gives the tensors of one of the model's own buckets their places, in the weights and in the gradients.
func (m *Model) arrange(b int, tensors []config.Tensor, trained map[string]bool) error {
	c, at, end := m.trainedPart, map[string]int64{}, int64(0)
	for _, t := range tensors {
		if trained[t.Name] {
			p := part{b, t.Role, t.Bias}
			if _, ok := c.grads.places[p]; !ok {
				c.grads.places[p] = place{len(c.own), end, t.Rows, t.Cols}
			}
			at[t.Name] = end
			end += t.Elements()
		}
	}
	tokens := m.opt.Adapter.Tokens
	if b > 0 {
		tokens = nil
	}
	if len(tokens) > 0 { // their rows are all that is trained of this bucket
		c.grads.places[part{0, config.Embedding, false}] = place{0, 0, len(tokens), m.cfg.Hidden}
		end = int64(len(tokens) * m.cfg.Hidden)
	}
	c.bucket = append(c.bucket, -1)
	if end > 0 {
		c.bucket[b] = len(c.own)
		c.own, c.elems, c.mixed, c.apart = append(c.own, b), append(c.elems, end), append(c.mixed, nil), append(c.apart, device.Tensor{})
	}
	if m.opt.Quantize && b >= 1 && b <= m.cfg.Layers {
		return m.arrangeApart(b, tensors, at)
	}
	end = m.padded(end)
	placed := map[part]bool{}
	for len(tensors) > 0 {
		n := 1
		for n < len(tensors) && block(tensors[n]) == block(tensors[0]) {
			n++
		}
		whole := !slices.ContainsFunc(tensors[:n], func(t config.Tensor) bool { return !trained[t.Name] })
		for _, t := range tensors[:n] {
			home := end
			if whole {
				home = at[t.Name]
			} else if end += t.Elements(); trained[t.Name] {
				tb := c.bucket[b]
				c.mixed[tb] = append(c.mixed[tb], mixed{at[t.Name], home, t.Elements()})
			}
			m.layout.homes[t.Name] = home
			if p := (part{b, t.Role, t.Bias}); !placed[p] {
				m.layout.places[p], placed[p] = place{b, home, t.Rows, t.Cols}, true
			}
		}
		tensors = tensors[n:]
	}
	for i, id := range tokens {
		width := int64(m.cfg.Hidden)
		c.mixed[0] = append(c.mixed[0], mixed{int64(i) * width, m.layout.homes[m.cfg.EmbeddingName()] + int64(id)*width, width})
	}
	m.layout.elems[b] = end
	return nil
}

// arrangeApart gives the trained tensors of a quantized layer, which begin at the given places, memory of their own.
func (m *Model) arrangeApart(b int, tensors []config.Tensor, at map[string]int64) (err error) {
	for _, t := range tensors {
		if home, ok := at[t.Name]; ok {
			m.layout.homes[t.Name] = home
		}
	}
	if tb := m.trainedPart.bucket[b]; tb >= 0 {
		m.trainedPart.apart[tb], err = m.mem.tensor(device.KindWeights, m.opt.DType, 1, int(m.padded(m.trainedPart.elems[tb])))
	}
	return err
}

// spread copies the weights of a trained bucket that are also needed beside frozen ones, and returns the number of the
// model's own bucket.
func (m *Model) spread(s device.Stream, bucket int) int {
	own := m.trainedPart.own[bucket]
	flat := m.weights.flat[own]
	size := flat.DT.Size()
	for _, x := range m.trainedPart.mixed[bucket] {
		m.dev.Copy(s, flat.Buf.Slice(x.to*size, x.len*size), flat.Buf.Slice(x.from*size, x.len*size))
	}
	return own
}

// gradLayout is the layout of the gradients of the model's own tensors.
func (m *Model) gradLayout() layout {
	if m.trainedPart != nil {
		return m.trainedPart.grads
	}
	return m.layout
}

// trains tells whether a tensor of the model's own is trained.
func (m *Model) trains(p part) bool {
	_, ok := m.gradLayout().places[p]
	return ok && (m.lora == nil || m.trainedPart != nil)
}

// trainedBuckets are the trained buckets that belong to one of the model's own, -1 for none: that of its own tensors, and
// that of its adapters.
func (m *Model) trainedBuckets(own int) (buckets [2]int) {
	buckets = [2]int{-1, -1}
	if m.trainedPart != nil {
		buckets[0] = m.trainedPart.bucket[own]
	}
	if m.lora != nil {
		buckets[1] = m.lora.bucket[own]
	}
	return buckets
}

// gradPart is the gradient of some rows of a product's matrix, and of its bias: those columns of the product whose
// tensors are trained alike.
type gradPart struct {
	w, b   device.Tensor // none: it is not trained
	lo, hi int           // the columns
	first  config.Role   // of their tensors
}

// gradParts are the gradients of one of a layer's products.
func (m *Model) gradParts(flat []device.Tensor, bucket int, p product) (parts []gradPart) {
	l := m.gradLayout()
	roles := 1
	switch p.role {
	case config.Query:
		roles = 4
	case config.Inner:
		roles = 2
	}
	at := 0
	for r := p.role; r < p.role+config.Role(roles); r++ {
		own, ok := m.layout.places[part{bucket, r, false}]
		if !ok {
			break // the family has one matrix for several roles, or the layer has experts
		}
		_, w := l.places[part{bucket, r, false}]
		_, b := l.places[part{bucket, r, true}]
		lo, first := at, r
		at += own.rows
		if n := len(parts); n > 0 && parts[n-1].hi == lo && parts[n-1].w.IsZero() != w && parts[n-1].b.IsZero() != b {
			lo, first = parts[n-1].lo, parts[n-1].first
			parts = parts[:n-1]
		}
		if !w && !b {
			continue
		}
		parts = append(parts, gradPart{
			w: l.view(flat, part{bucket, first, false}, at-lo), b: l.vector(flat, part{bucket, first, true}, at-lo), lo: lo, hi: at, first: first,
		})
	}
	return parts
}

// weightGrad adds the gradients of a product's matrix and bias, as far as they are trained.
func (m *Model) weightGrad(s device.Stream, parts []gradPart, dy, x device.Tensor) {
	m.weightGradOver(s, parts, dy, x, m.groupRows())
}

// weightGradOver is weightGrad with sums over so many rows at once.
func (m *Model) weightGradOver(s device.Stream, parts []gradPart, dy, x device.Tensor, seq int) {
	for _, p := range parts {
		w, x := p.w, x
		if w.IsZero() { // the product with one column of x costs next to nothing
			w, x = m.trainedPart.column.RowRange(0, p.hi-p.lo), x.ColRange(0, 1)
		}
		m.dev.LinearDW(s, w, p.b, dy.ColRange(p.lo, p.hi), x, seq, m.ws)
	}
}

package peft

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// change is how an adapter changes one tensor of its base. Strings are names of tensors in the adapter's file, ""
// for none.
type change struct {
	config.Tensor        // the tensor in the merged model
	from          string // the base's tensor that is changed; for a head that was tied, this is the embedding

	whole  string // replaces the whole tensor
	tokens string // replaces the rows whose numbers are in ids
	ids    []int64

	a, b      string // add scale·B·A
	table     bool   // the tensor is an embedding, for which the file has A and B transposed
	rank      int64
	scale     float64
	bias      string // adds scale·bias
	magnitude string // scales each row to this length, after the other changes
	gate      string // multiplies each row, or with gateIn each column, by a number, after the other changes
	gateIn    bool
}

// matcher finds the tensors that an adapter changes.
type matcher struct {
	*Folder
	config  config.Config // of the merged model
	tied    bool          // whether the base's head is its embedding
	tensors map[string]config.Tensor
	changes map[string]*change // by the tensor's name
	vision  int                // modules of the adapter that are outside the text part
}

// match finds the tensor of a model that each of the adapter's tensors changes, and checks the shapes.
func (f *Folder) match(c config.Config) (*matcher, error) {
	m := &matcher{Folder: f, config: c, tied: c.Tied, tensors: map[string]config.Tensor{}, changes: map[string]*change{}}
	m.config.Tied = false // ends decides whether the two stay one matrix
	for _, t := range m.config.Tensors() {
		m.tensors[t.Name] = t
	}
	for _, module := range slices.Sorted(maps.Keys(f.modules)) {
		if config.OutsideText(module) {
			m.vision++
		} else if c.Unused(config.TextName(module) + ".") { // older versions of transformers have such modules
			continue
		} else if err := m.module(module, f.modules[module]); err != nil {
			return nil, err
		}
	}
	if m.vision > 0 && len(m.changes) == 0 {
		return nil, errors.New("it changes only the vision encoder, and only the text part of a model is computed here; merge it with peft")
	}
	if err := m.ends(); err != nil {
		return nil, err
	}
	return m, m.config.Validate()
}

// named finds the base's tensor of a module. Some files leave out the model's prefix in the module's name, and
// those for a multimodal model have one of its own.
func (m *matcher) named(module, ending string) (config.Tensor, bool) {
	module = m.config.OwnName(config.TextName(module))
	for _, name := range []string{module + ending, m.config.Trunk() + module + ending} {
		if name == m.config.OtherHead() {
			name = m.config.UntiedHead()
		}
		if t, ok := m.tensors[name]; ok {
			return t, true
		}
	}
	return config.Tensor{}, false
}

// of is the change of a tensor. A new one changes nothing yet.
func (m *matcher) of(t config.Tensor) *change {
	if m.changes[t.Name] == nil {
		m.changes[t.Name] = &change{Tensor: t, from: t.Name}
	}
	return m.changes[t.Name]
}

func (m *matcher) module(module string, p parts) error {
	if t, ok := m.named(module, string(partCorrection)); ok && p[partCorrection] != "" {
		m.of(t).whole = p[partCorrection]
		if err := m.shaped(p[partCorrection], t, t.FileShape()...); err != nil || len(p) == 1 {
			return err
		}
	}
	t, ok := m.named(module, string(partWeight))
	if !ok {
		return fmt.Errorf("it is for another base: it changes %s, and a %s model of %d layers has no such module", clip(module), m.config.Family, m.config.Layers)
	}
	c := m.of(t)
	for _, part := range allParts {
		name := p[part]
		if name == "" {
			continue
		}
		var err error
		switch part {
		case partA, partB, partTableA, partTableB, partCorrection:
			continue // A and B are handled together below, and the last one above
		case partWeight:
			c.whole, err = name, m.replaces(c, name)
		case partFrozen:
			if !slices.Equal(m.file.Shape(name), t.FileShape()) { // else it is the base's own tensor
				c.whole, err = name, m.replaces(c, name)
			}
		case partTokens:
			err = m.tokenRows(c, module, name)
		case partMagnitude:
			c.magnitude, err = name, m.shaped(name, t, int64(t.Rows))
		case partGate:
			err = m.gates(c, module, name)
		default:
			err = m.biases(c, module, part, name)
		}
		if err != nil {
			return err
		}
	}
	return m.products(c, module, p)
}

// shaped checks that a tensor of the adapter has the shape that the base asks for.
func (m *matcher) shaped(name string, t config.Tensor, want ...int64) error {
	got := m.file.Shape(name)
	switch {
	case slices.Equal(got, want):
		return nil
	case slices.Contains(got, 0):
		return fmt.Errorf("tensor %q is empty: it was saved before the parts of its training were gathered; save it again", name)
	}
	return fmt.Errorf("it is for another base: its tensor %q has shape %v, where %s of the base, %v, asks for %v", name, got, t.Name, t.FileShape(), want)
}

// replaces notes a tensor that was trained whole. An embedding or head may have another number of rows than in the
// base.
func (m *matcher) replaces(c *change, name string) error {
	want := c.FileShape()
	if got := m.file.Shape(name); (c.Role == config.Embedding || c.Role == config.Head) && len(got) == 2 && got[0] > 0 && got[1] == want[1] && got[0] < 1<<31 {
		c.Rows = int(got[0])
		return nil
	}
	return m.shaped(name, c.Tensor, want...)
}

// tokenRows finds the rows of the embedding that a tensor replaces.
func (m *matcher) tokenRows(c *change, module, name string) error {
	for _, list := range m.settings.tokens {
		if list.module == "" || module == list.module || strings.HasSuffix(module, "."+list.module) {
			c.ids = list.ids
		}
	}
	for _, id := range c.ids {
		if id < 0 || id >= int64(c.Rows) {
			return fmt.Errorf("trainable_token_indices: token %d is not in the base's vocabulary of %d", id, c.Rows)
		}
	}
	c.tokens = name
	return m.shaped(name, c.Tensor, int64(len(c.ids)), int64(c.Cols))
}

// gates notes the factors of IA3. There is one for each output of a module, bias included, or one for each input.
func (m *matcher) gates(c *change, module, name string) error {
	c.gate = name
	if c.gateIn = slices.Equal(m.file.Shape(name), []int64{1, int64(c.Cols)}); c.gateIn {
		return nil
	}
	if bias, ok := m.named(module, string(partBias)); ok {
		m.of(bias).gate = name
	}
	return m.shaped(name, c.Tensor, int64(c.Rows), 1)
}

// biases notes biases. They were trained whole, or as a part of B.
func (m *matcher) biases(c *change, module string, part part, name string) error {
	t, ok := m.named(module, string(partBias))
	if !ok {
		return fmt.Errorf("tensor %q is a bias, and %s of the base has none to add it to: no merged model can hold it", name, c.Name)
	}
	bias := m.of(t)
	if part == partBBias {
		bias.bias = name
	} else {
		bias.whole = name
	}
	return m.shaped(name, t, int64(t.Cols))
}

// products notes the matrices A and B of LoRA.
func (m *matcher) products(c *change, module string, p parts) error {
	a, b := partA, partB
	if p[partTableA] != "" || p[partTableB] != "" {
		a, b, c.table = partTableA, partTableB, true
	}
	if p[a] == "" && p[b] == "" {
		if p[partMagnitude] != "" || p[partBBias] != "" {
			return fmt.Errorf("%s has an adapter without its matrices A and B; save it again", c.Name)
		}
		return nil
	}
	if p[a] == "" || p[b] == "" {
		return fmt.Errorf("%s has only one of the matrices A and B; save the adapter again", c.Name)
	}
	c.a, c.b = p[a], p[b]
	shape, in, out := m.file.Shape(c.a), int64(c.Cols), int64(c.Rows)
	if c.table {
		in, out = out, in // A has a column for each token
	}
	c.rank = 1
	if len(shape) == 2 {
		c.rank = shape[0]
	}
	if err := m.shaped(c.a, c.Tensor, c.rank, in); err != nil {
		return err
	}
	if err := m.shaped(c.b, c.Tensor, out, c.rank); err != nil {
		return err
	}
	c.scale = m.settings.scale(module, c.rank)
	if bias := m.changes[strings.TrimSuffix(c.Name, ".weight")+".bias"]; bias != nil {
		bias.scale = c.scale
	}
	switch {
	case m.settings.dora && p[partMagnitude] == "":
		return fmt.Errorf("use_dora is set, and %s has no lora_magnitude_vector; save the adapter again", c.Name)
	case !m.settings.dora && p[partMagnitude] != "":
		return fmt.Errorf("%s has a lora_magnitude_vector, and use_dora is not set; the two files belong to different adapters", c.Name)
	case c.table && m.settings.dora:
		return fmt.Errorf("%s is an embedding with DoRA, which is not computed here; merge the adapter with peft", c.Name)
	}
	return nil
}

// ends decides whether embedding and head of the merged model are one matrix or two, and how many tokens they have.
func (m *matcher) ends() error {
	embedding, head := m.changes[m.config.EmbeddingName()], m.changes[m.config.UntiedHead()]
	if m.tied {
		only := embedding != nil && embedding.tokens != "" && embedding.whole == "" && embedding.a == ""
		if embedding == nil && head == nil || m.settings.tied || only && head == nil {
			m.config.Tied = true
			delete(m.changes, m.config.UntiedHead())
		} else {
			m.of(m.tensors[m.config.UntiedHead()]).from = m.config.EmbeddingName()
			head = m.changes[m.config.UntiedHead()]
		}
	}
	rows := [2]int{m.config.Vocab, m.config.Vocab}
	for i, c := range []*change{embedding, head} {
		if c != nil {
			rows[i] = c.Rows
		}
	}
	if rows[0] != rows[1] && !m.config.Tied {
		return fmt.Errorf("its embedding has %d rows and the head %d; save both with the adapter (modules_to_save)", rows[0], rows[1])
	}
	if rows[0] != m.config.Vocab && m.config.PerLayerWidth > 0 {
		return fmt.Errorf("its embedding has %d rows and the base's %s has %d; name a base that was saved after its embeddings were resized",
			rows[0], m.config.PerLayerName(), m.config.Vocab)
	}
	m.config.Vocab = rows[0]
	return nil
}

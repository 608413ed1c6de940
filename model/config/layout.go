package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Tensor is one parameter tensor of the model.
type Tensor struct {
	Name string // its Hugging Face name
	Role Role
	Bias bool // the bias of its role's module, else the weight
	Part Part // which matrix of the module's adapter it is, if any
	// Rows and Cols are [out, in], row-major; a vector has Rows = 1.
	Rows, Cols int
	Vector     bool // stored with one dimension in files
	Decay      bool // weight decay applies to the tensor: to all but norms and biases
	Transposed bool // files of Hugging Face store the tensor as [in, out]; it is [out, in] everywhere else
	// ByHead is the number of heads if files of Hugging Face store query, key and value of the first head, then
	// those of the second, and so on. Everywhere else all queries come first. ByHead is 0 for other tensors.
	ByHead int
	// Taps is the length of a convolution whose weight this vector is. Files store it as [channels, 1, Taps].
	Taps int
	// Mixer is the recurrent mixer to which the tensor belongs, if any.
	Mixer Mixer
	// ByExpert is the number of experts if the tensor is a vector that files store as a matrix, with a row for each expert.
	ByExpert int
}

// Role is what a tensor does in the model.
type Role uint8

// The roles. If a family has one matrix for query, key and value, its role is Query. A matrix for gate and up, or
// the first one of an MLP without a gate, has the role Inner.
const (
	Embedding Role = iota
	Positions
	FinalNorm
	Head
	Prompt // the vectors of a trained prompt, see Config.VirtualTokens
	Prefix // a layer's keys and values for the virtual tokens, see Config.Prefix
	// These three make per-layer embeddings, see [UnlikeLayers].PerLayerWidth.
	PerLayerEmbedding
	PerLayerProjection
	PerLayerNorm

	// The roles in a layer follow, in the order of record.
	AttentionNorm // before attention
	Query
	Key
	Value
	Gate // see [HeadGate]. In a recurrent mixer, the roles from Query to Gate are the matrices of its first product, in order
	QueryNorm
	KeyNorm
	Conv // these five are the vectors of a recurrent mixer
	MixerNorm
	ALog
	StepBias
	Skip
	QueryUp // of latent attention, where Query and Key are the products that make its two vectors
	KeyValueUp
	Sinks // [heads]
	Output
	AttentionNormAfter
	MLPNorm // before the MLP
	Inner   // gate
	Up
	ActAbove // the parameters of xIELU, a number each: α₊ and α₋, which are trained, then β and ε
	ActBelow
	ActBeta
	ActEps
	Down
	MLPNormAfter
	PerLayerGate // these three add the layer's own embedding
	PerLayerOutput
	PerLayerNormAfter
	LayerScalar // a factor on the layer's output, which is not trained

	// A layer with experts beside its MLP has these too, see [UnlikeLayers].ExpertsBesideMLP.
	DenseNormAfter
	ExpertsNorm
	ExpertsNormAfter
	RouterNorm
	ExpertScale // [experts] factors on the shares

	// A layer with experts has these. Inner, Up and Down are its shared expert, if it has one.
	SharedGate     // [1, hidden] the gate of the shared expert
	CorrectionBias // see [CorrectionTerms]
	Router
	ExpertInner
	ExpertUp
	ExpertDown
	ExpertInnerBias
	ExpertDownBias
	roleCount
)

// Part says which part of an adapter a tensor is.
type Part uint8

// The parts of adapters: LoRA adds x·Aᵀ·Bᵀ to a module's product, and IA3 multiplies it by factors.
const (
	NoAdapter  Part = iota // the tensor is one of the model's own
	LoRAA                  // A [rank, in]
	LoRAB                  // B [out, rank]
	DoRAChange             // [out] by how much DoRA has changed the length of each row of the module's matrix
	IA3Change              // [out] or [in] by how much the factors of IA3 on the module's outputs or inputs differ from 1
	TokenRows              // [tokens, hidden] rows of the embedding that are trained by themselves, and replace those of the model
)

// modules are the names of a layer's modules by role, "" for none.
type modules [roleCount]string

// names are the names of a family's tensors, without .weight and .bias.
type names struct {
	embedding, positions, finalNorm, head string
	layer                                 string // prefix of layer %d
	modules                               modules
	shared                                modules // the names of a shared expert, where they differ from those of an MLP
	stacks                                stackNames
	otherHead                             string // another name that some files use for the head, "" for none
	otherTrunk                            string // what some files and adapters have in place of the trunk, "" for nothing
	transposed                            bool   // files hold the layers' matrices as [in, out]
	byHead                                bool   // see Tensor.ByHead
}

// Elements is the number of parameters in t.
func (t Tensor) Elements() int64 { return int64(t.Rows) * int64(t.Cols) }

// Shape is [Rows, Cols], or [Cols] for a vector.
func (t Tensor) Shape() []int64 {
	if t.Vector {
		return []int64{int64(t.Cols)}
	}
	return []int64{int64(t.Rows), int64(t.Cols)}
}

// FileShape is the tensor's shape in files of Hugging Face.
func (t Tensor) FileShape() []int64 {
	if t.Taps > 0 {
		return []int64{int64(t.Cols / t.Taps), 1, int64(t.Taps)}
	}
	if n := int64(t.Cols / CorrectionTerms); t.Role == CorrectionBias && strings.Contains(t.Name, ".moe_statics.") {
		return []int64{1, n} // ERNIE's
	} else if t.Role == CorrectionBias {
		return []int64{n}
	}
	switch {
	case t.Transposed:
		return []int64{int64(t.Cols), int64(t.Rows)}
	case t.ByExpert > 0:
		return []int64{int64(t.ByExpert), int64(t.Cols / t.ByExpert)}
	case t.Role == ActBeta || t.Role == ActEps:
		return []int64{}
	}
	return t.Shape()
}

// PromptName is the name of the vectors of a trained prompt, as peft has it.
const PromptName = "prompt_embeddings"

// PrefixName is the name of a layer's trained keys and values, [virtual tokens, keys | values]. All of them have
// PrefixNames in common.
func PrefixName(layer int) string { return fmt.Sprintf("%s.%d", PrefixNames, layer) }

// PrefixNames begins the names of trained keys and values.
const PrefixNames = "prefix"

// Group is a set of tensors whose gradients become complete together and are reduced together: one gradient bucket.
// The tensors lie one after another without gaps.
type Group struct {
	Name    string // "embedding", "layer.7", "norm" (tied head) or "head", "positions", "per-layer embedding"
	Tensors []Tensor
}

// Elements is the number of parameters in g.
func (g Group) Elements() int64 {
	var n int64
	for _, t := range g.Tensors {
		n += t.Elements()
	}
	return n
}

// Groups is the layout of record, from which pieces, moments, mirrors and checkpoint ranges are all cut: changing it
// changes every golden hash. The order is the embedding, the layers, then the final norm, followed by the head
// unless it is tied. In a layer q|k|v lie side by side, so that they multiply as one matrix, and so do gate|up. A
// learned table of positions comes last: its gradient, which is dense, becomes complete after that of the first
// layer, and by then the head's part of a tied embedding is already being reduced. The same holds for
// per-layer embeddings.
func (c Config) Groups() []Group {
	n := families[c.Family].names
	groups := make([]Group, 0, c.Layers+3)
	groups = append(groups, Group{Name: "embedding", Tensors: []Tensor{matrix(Embedding, n.embedding, c.Vocab, c.Hidden)}})
	if c.VirtualTokens > 0 && !c.Prefix {
		prompt := Tensor{Name: PromptName, Role: Prompt, Rows: c.VirtualTokens, Cols: c.Hidden, Decay: true}
		groups[0].Tensors = append(groups[0].Tensors, prompt)
	}
	for i := range c.Layers {
		layer := Group{Name: fmt.Sprintf("layer.%d", i), Tensors: c.layer(i)}
		if c.Prefix {
			layer.Tensors = append(layer.Tensors, Tensor{Name: PrefixName(i), Role: Prefix, Rows: c.VirtualTokens, Cols: 2 * c.Layer(i).KeyCols(), Decay: true})
		}
		groups = append(groups, layer)
	}
	return append(groups, c.lastGroups()...)
}

// lastGroups are the groups after those of the layers.
func (c Config) lastGroups() (groups []Group) {
	n := families[c.Family].names
	last := Group{Name: "norm", Tensors: c.norm(nil, FinalNorm, n.finalNorm, c.Hidden)}
	if !c.Tied {
		last.Name = "head"
		last.Tensors = append(last.Tensors, matrix(Head, n.head, c.Vocab, c.Hidden))
	}
	groups = append(groups, last)
	if c.LearnedPositions {
		groups = append(groups, Group{Name: "positions", Tensors: []Tensor{matrix(Positions, n.positions, c.MaxPositions, c.Hidden)}})
	}
	if c.PerLayerWidth > 0 {
		groups = append(groups, c.perLayerGroup())
	}
	return groups
}

// layer lists the tensors of layer i in the order of record.
func (c Config) layer(i int) []Tensor {
	n := families[c.Family].names
	t := &layerTensors{c: c, l: c.Layer(i), names: n, prefix: fmt.Sprintf(n.layer, i)}
	if t.l.Experts {
		t.names = n.renamed(n.shared)
	}
	t.mixer()
	t.norm(AttentionNormAfter, c.Hidden)
	if t.l.HasMLP() {
		t.norm(MLPNorm, c.Hidden)
	}
	if t.l.MLP > 0 {
		t.mlp()
	}
	if t.l.Experts {
		t.list = c.experts(t.list, t.prefix)
		t.expertBiases()
	}
	t.norm(MLPNormAfter, c.Hidden)
	t.unlike()
	t.mixerVectors()
	t.parameter(Sinks, t.l.Heads) // short vectors come last, so that the matrices stay aligned
	t.xielu()
	return t.list
}

// layerTensors collects the tensors of one layer.
type layerTensors struct {
	c      Config
	l      Layer
	names  names
	prefix string
	list   []Tensor
}

// norm appends a norm, if the family has one in that role.
func (t *layerTensors) norm(r Role, cols int) {
	if name := t.names.modules[r]; name != "" {
		t.list = t.c.norm(t.list, r, t.prefix+name, cols)
	}
}

// parameter appends a vector that is no module's weight or bias, if the family has one in that role.
func (t *layerTensors) parameter(r Role, cols int) {
	if name := t.names.modules[r]; name != "" {
		t.list = append(t.list, vector(r, t.prefix+name, cols))
	}
}

// product appends matrices that lie side by side, and then their biases.
func (t *layerTensors) product(bias bool, in int, first Role, rows ...int) {
	for j, r := range rows {
		x := matrix(first+Role(j), t.prefix+t.names.modules[first+Role(j)], r, in)
		x.Transposed = t.names.transposed
		t.list = append(t.list, x)
	}
	for j, r := range rows {
		if bias {
			t.list = append(t.list, vector(first+Role(j), t.prefix+t.names.modules[first+Role(j)]+".bias", r))
		}
	}
}

func (t *layerTensors) attention() {
	if t.l.Latent.Enabled() {
		t.latent()
		return
	}
	c, q, kv, first := t.c, t.l.QueryCols(), t.l.KeyCols(), len(t.list)
	if t.names.fused(Query) {
		t.product(c.AttentionBias, c.Hidden, Query, q+2*kv)
	} else {
		t.product(c.AttentionBias, c.Hidden, Query, []int{q, kv, kv}[:1+t.l.KVMatrices()]...)
	}
	for j := range t.list[first:] {
		if t.names.byHead {
			t.list[first+j].ByHead = t.l.Heads
		}
	}
	switch c.QKNorm {
	case EachHead:
		t.norm(QueryNorm, t.l.HeadDim)
		if t.l.KV != SharedKV {
			t.norm(KeyNorm, t.l.HeadDim)
		}
	case AllOfThem:
		t.norm(QueryNorm, q)
		t.norm(KeyNorm, kv)
	}
	t.product(c.OutputBias, q, Output, c.Hidden)
}

func (t *layerTensors) mlp() {
	c := t.c
	if t.l.Gated && !t.names.fused(Inner) {
		t.product(c.MLPBias, c.Hidden, Inner, t.l.MLP, t.l.MLP)
	} else {
		t.product(c.MLPBias, c.Hidden, Inner, t.l.InnerCols())
	}
	t.product(c.MLPBias, t.l.MLP, Down, c.Hidden)
}

// Tensors lists every tensor of the model in the order of Groups.
func (c Config) Tensors() []Tensor {
	var ts []Tensor
	for _, g := range c.Groups() {
		ts = append(ts, g.Tensors...)
	}
	return ts
}

// EmbeddingRows is the number of rows that the embedding has with the vectors of a trained prompt, which follow those of the
// vocabulary.
func (c Config) EmbeddingRows() int {
	if c.Prefix {
		return c.Vocab
	}
	return c.Vocab + c.VirtualTokens
}

// Params is the number of trained parameters; a tied head counts once.
func (c Config) Params() int64 {
	n := int64(c.Vocab) * int64(c.Hidden)
	for _, g := range c.lastGroups() {
		n += g.Elements()
	}
	each := map[Layer]int64{}
	for i := range c.Layers {
		l := c.Layer(i)
		if each[l] == 0 {
			each[l] = Group{Tensors: c.layer(i)}.Elements()
		}
		n += each[l]
	}
	return n
}

// EmbeddingName is the name of the embedding's tensor.
func (c Config) EmbeddingName() string { return families[c.Family].names.embedding + ".weight" }

// PositionsName is the name of a learned table of positions, "" without one.
func (c Config) PositionsName() string {
	if !c.LearnedPositions {
		return ""
	}
	return families[c.Family].names.positions + ".weight"
}

// HeadName is the name of the head's tensor, which is the embedding's if the two are tied.
func (c Config) HeadName() string {
	if c.Tied {
		return c.EmbeddingName()
	}
	return c.UntiedHead()
}

// UntiedHead is the name that the head's tensor has if it is not tied.
func (c Config) UntiedHead() string { return families[c.Family].names.head + ".weight" }

// OtherHead is another name that an untied head may have in files, "" for none.
func (c Config) OtherHead() string {
	if other := families[c.Family].names.otherHead; other != "" {
		return other + ".weight"
	}
	return ""
}

// Trunk is the prefix of the names of all tensors but the head's.
func (c Config) Trunk() string { return families[c.Family].names.trunk() }

// OwnName returns the name of a tensor or module with [Config.Trunk] in place of the other prefix that transformers has for the
// family: that of the whole model in Qwen 3.5's text part, and that of Nemotron's modules in memory.
func (c Config) OwnName(name string) string {
	n := families[c.Family].names
	if rest, ok := strings.CutPrefix(name, n.otherTrunk); ok && n.otherTrunk != "" {
		return n.trunk() + rest
	}
	return name
}

// norm appends a norm's weight and, if the model's norms have one, its bias.
func (c Config) norm(ts []Tensor, r Role, name string, n int) []Tensor {
	ts = append(ts, vector(r, name+".weight", n))
	if c.NormBias {
		ts = append(ts, vector(r, name+".bias", n))
	}
	return ts
}

func matrix(r Role, module string, out, in int) Tensor {
	return Tensor{Name: module + ".weight", Role: r, Rows: out, Cols: in, Decay: true}
}

func vector(r Role, name string, n int) Tensor {
	return Tensor{Name: name, Role: r, Bias: name[len(name)-len(".bias"):] == ".bias", Rows: 1, Cols: n, Vector: true}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

package config

import "fmt"

// Stack is a tensor of files that holds one product of all experts of a layer: gate | up, or down.
type Stack struct {
	Name       string
	Experts    [][]Tensor // the matrices of each expert, whose rows follow each other
	Transposed bool       // each expert's part is stored as [in, out]
}

// stackNames are a family's names of stacks, after the layer's prefix.
type stackNames struct {
	inner, down string
	transposed  bool
	always      bool // transformers reads nothing else; other families have a tensor for each matrix in their published files
}

// fusedExperts are the names under which transformers 5 keeps experts in memory, and some programs save them.
var fusedExperts = stackNames{inner: "mlp.experts.gate_up_proj", down: "mlp.experts.down_proj"}

// Shape is the stack's shape in files.
func (s Stack) Shape() []int64 {
	first := s.Experts[0][0]
	out, in := int64(len(s.Experts[0])*first.Rows), int64(first.Cols)
	if s.Transposed {
		out, in = in, out
	}
	return []int64{int64(len(s.Experts)), out, in}
}

// Stacks lists the stacks that files may have in place of the experts' matrices, and tells whether an export has them.
func (c Config) Stacks() (stacks []Stack, exported bool) {
	n := families[c.Family].names
	for i := range c.Layers {
		if n.stacks.inner == "" || !c.ExpertsAt(i) {
			continue
		}
		prefix := fmt.Sprintf(n.layer, i)
		inner, down := Stack{Name: prefix + n.stacks.inner, Transposed: n.stacks.transposed}, Stack{Name: prefix + n.stacks.down, Transposed: n.stacks.transposed}
		for _, t := range c.layer(i) {
			switch last := len(inner.Experts) - 1; t.Role {
			case ExpertInner:
				inner.Experts = append(inner.Experts, []Tensor{t})
			case ExpertUp:
				inner.Experts[last] = append(inner.Experts[last], t)
			case ExpertDown:
				down.Experts = append(down.Experts, []Tensor{t})
			}
		}
		stacks = append(stacks, inner, down)
	}
	return stacks, n.stacks.always
}

// Package adapter describes which part of a model a job trains, if not all of it: the small matrices of LoRA beside
// the model's own matrices, which stay unchanged.
package adapter

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/spelling"
	"github.com/skein-ml/skein/model/config"
)

// Config describes an adapter. LoRA adds Scale·(x·Aᵀ)·Bᵀ to the products x·Wᵀ of a model's layers and trains A and B; IA3 multiplies them by
// factors. The zero Config means that there is no adapter.
type Config struct {
	Rank  int
	Alpha float64
	// RankStabilized: the scale is Alpha/√Rank (rsLoRA), else Alpha/Rank.
	RankStabilized bool
	// DoRA: the rows of W + Scale·B·A keep the lengths of those of W, but for a change that is trained too.
	DoRA bool
	// Dropout is the share of the elements of A's input that the training drops.
	Dropout float64
	// IA3: instead of A and B, a factor for each output of a module is trained, or for each input of the MLP's last one.
	// Targets and Layers are its only other settings, and without Targets some modules have factors, as in peft.
	IA3 bool
	// Targets are the modules with adapters, by their Hugging Face name or its end after a dot, such as q_proj;
	// none: all matrices of the layers.
	Targets []string
	// Layers are the layers that have adapters; nil: all.
	Layers []int
	// Also are parts of the model itself that are trained beside the adapter: whole modules that have none.
	Also Selection
	// Tokens are those whose rows of the embedding are trained beside the adapter, ascending. Where the head is the
	// embedding, they are its rows too.
	Tokens []int32
	// Ranks and Alphas replace Rank and Alpha for some modules, which are named as in Targets.
	Ranks  map[string]int
	Alphas map[string]float64
}

// Module is one matrix of a model with its adapter.
type Module struct {
	Name    string // of the module, such as model.layers.0.self_attn.q_proj
	Layer   int
	Role    config.Role
	In, Out int
	Rank    int
	Scale   float64
	ByHead  int // of the module's matrix, see [config.Tensor]; the rows of B have the same order as those of the matrix
}

// A is the name of the matrix [Rank, In], as in peft without its prefix.
func (m Module) A() string { return m.Name + ".lora_A.weight" }

// B is the name of the matrix [Out, Rank].
func (m Module) B() string { return m.Name + ".lora_B.weight" }

// Change is the name of the vector [Out] that DoRA trains beside A and B: by how much each row of W is longer than at
// first. It begins with zero, where the numbers of bf16 are dense; peft has the lengths themselves.
func (m Module) Change() string { return m.Name + ".lora_magnitude_change" }

// Enabled tells whether there is an adapter at all.
func (a Config) Enabled() bool { return a.Rank > 0 || a.IA3 }

// Scales tells whether the products themselves are multiplied by what is trained.
func (a Config) Scales() bool { return a.DoRA || a.IA3 }

// Modules lists the adapted matrices of a model in the order of its layout. If a name in the settings fits no
// matrix, the error says so.
func (a Config) Modules(c config.Config) ([]Module, error) {
	if a.Rank < 1 && !a.IA3 {
		return nil, fmt.Errorf("rank %d: must be at least 1; 16 is usual", a.Rank)
	}
	for _, layer := range a.Layers {
		if layer < 0 || layer >= c.Layers {
			return nil, fmt.Errorf("layer %d: the model has layers 0 to %d", layer, c.Layers-1)
		}
	}
	var modules []Module
	var names []string
	used := map[string]bool{}
	for i, g := range c.Groups() {
		layer := i - 1 // the first group is the embedding
		for _, t := range g.Tensors {
			if !Adaptable(t) || layer < 0 || layer >= c.Layers {
				continue
			}
			m := Module{Name: strings.TrimSuffix(t.Name, ".weight"), Layer: layer, Role: t.Role, In: t.Cols, Out: t.Rows, ByHead: t.ByHead}
			names = append(names, m.Name)
			if !a.targets(m, used) || len(a.Targets) == 0 && (!usualTarget(c, m) || a.LostInPEFT(c, m)) || a.Layers != nil && !slices.Contains(a.Layers, layer) {
				continue
			}
			if a.IA3 {
				if len(a.Targets) > 0 || usualFactors(c, m) {
					modules = append(modules, m)
				}
				continue
			}
			if err := a.size(&m, used); err != nil {
				return nil, err
			}
			modules = append(modules, m)
		}
	}
	for _, name := range a.named() {
		if !used[name] {
			return nil, fmt.Errorf("%s: no adapted matrix of the layers has this name%s", name, nearest(name, names))
		}
	}
	if len(modules) == 0 {
		return nil, errors.New("no matrix is left to adapt: name more targets or layers")
	}
	return modules, nil
}

// Adaptable tells whether a matrix can have an adapter: all matrices of the layers can, except routers and experts,
// as in peft.
func Adaptable(t config.Tensor) bool {
	return !t.Vector && t.Role >= config.AttentionNorm && t.Role < config.Router && !t.Role.Routes()
}

// usualTarget tells whether a matrix has an adapter if the settings name no targets. Gates with a row for each head are too narrow
// for one. The fused kernels of Mamba-2 pass by an adapter on its output, so that peft refuses one.
func usualTarget(c config.Config, m Module) bool {
	switch mixer := c.MixerAt(m.Layer); {
	case m.Role == config.Gate, mixer == config.GatedDeltaNet && m.Role == config.Value:
		return false
	case mixer == config.Mamba2:
		return m.Role != config.Output
	}
	return true
}

// fusingFamilies are those in which peft takes every target of LoRA that ends in gate_proj, up_proj or down_proj for the routed
// experts, and that have MLPs of these names too.
var fusingFamilies = []string{"deepseek_v2", "deepseek_v3", "ernie4_5_moe", "glm4_moe", "glm4_moe_lite", "hunyuan_v1_moe"}

// LostInPEFT tells whether peft would load the adapter without a module. Such a module is adapted only by name.
func (a Config) LostInPEFT(c config.Config, m Module) bool {
	return !a.IA3 && m.Role >= config.Inner && m.Role <= config.Down && slices.Contains(fusingFamilies, c.Family)
}

// targets tells whether a module has an adapter, and marks the names in the settings that fit it.
func (a Config) targets(m Module, used map[string]bool) bool {
	found := len(a.Targets) == 0
	for _, t := range a.Targets {
		if Matches(m.Name, t) {
			used[t], found = true, true
		}
	}
	return found
}

// size sets a module's rank and scale.
func (a Config) size(m *Module, used map[string]bool) error {
	alpha := a.Alpha
	m.Rank = a.Rank
	var by [2]string
	for name, rank := range a.Ranks {
		if Matches(m.Name, name) {
			if by[0] != "" {
				return fmt.Errorf("%s: both %s and %s name its rank; leave one out", m.Name, min(by[0], name), max(by[0], name))
			}
			m.Rank, by[0], used[name] = rank, name, true
		}
	}
	for name, value := range a.Alphas {
		if Matches(m.Name, name) {
			if by[1] != "" {
				return fmt.Errorf("%s: both %s and %s name its alpha; leave one out", m.Name, min(by[1], name), max(by[1], name))
			}
			alpha, by[1], used[name] = value, name, true
		}
	}
	if most := min(m.In, m.Out); m.Rank < 1 || m.Rank > most {
		return fmt.Errorf("rank %d: %s is a matrix of %d × %d, so its rank is from 1 to %d", m.Rank, m.Name, m.Out, m.In, most)
	}
	if !(alpha > 0) || math.IsInf(alpha, 0) {
		return fmt.Errorf("alpha %v: must be a positive number; twice the rank is usual", alpha)
	}
	m.Scale = alpha / float64(m.Rank)
	if a.RankStabilized {
		m.Scale = alpha / math.Sqrt(float64(m.Rank))
	}
	return nil
}

// named lists all names of modules in the adapter's settings, in a fixed order.
func (a Config) named() []string {
	names := slices.Clone(a.Targets)
	for name := range a.Ranks {
		names = append(names, name)
	}
	for name := range a.Alphas {
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Matches tells whether a name fits a module: it is the module's full name, or the end of it after a dot.
func Matches(module, name string) bool {
	return module == name || strings.HasSuffix(module, "."+name)
}

// nearest is advice for a name that fits no module: the most similar one that exists.
func nearest(name string, modules []string) string {
	var ends []string
	for _, m := range modules {
		if end := m[strings.LastIndexByte(m, '.')+1:]; !slices.Contains(ends, end) {
			ends = append(ends, end)
		}
	}
	best, least := "", len(name)/2+1
	for _, end := range ends {
		if d := spelling.Distance(name, end); d < least {
			best, least = end, d
		}
	}
	if best != "" {
		return fmt.Sprintf("; did you mean %s?", best)
	}
	return "; there are " + strings.Join(ends, ", ")
}

// Groups are the tensors that a job trains, in the order of record: those of the model itself, which are all of them
// without an adapter, and then those of the adapter.
func (a Config) Groups(c config.Config) ([]config.Group, error) {
	if !a.Enabled() {
		return c.Groups(), nil
	}
	own, err := a.OfModel(c)
	if err != nil {
		return nil, err
	}
	beside, err := a.Beside(c)
	return append(own, beside...), err
}

// GroupName is the name of the group that has a layer's adapters.
func GroupName(layer int) string { return fmt.Sprintf("adapter.%d", layer) }

// Beside are the tensors of the adapter, by layer. In a layer, the A of matrices that are multiplied as one lie side by
// side.
func (a Config) Beside(c config.Config) ([]config.Group, error) {
	modules, err := a.Modules(c)
	if err != nil {
		return nil, err
	}
	var groups []config.Group
	for len(modules) > 0 {
		layer := modules[0].Layer
		n := 0
		for n < len(modules) && modules[n].Layer == layer {
			n++
		}
		g := config.Group{Name: GroupName(layer)}
		if a.IA3 {
			for _, m := range modules[:n] {
				g.Tensors = append(g.Tensors, config.Tensor{Name: m.Factors(), Role: m.Role, Part: config.IA3Change, Vector: true, Rows: 1, Cols: m.FactorCount()})
			}
			groups, modules = append(groups, g), modules[n:]
			continue
		}
		for _, m := range modules[:n] {
			g.Tensors = append(g.Tensors, config.Tensor{Name: m.A(), Role: m.Role, Part: config.LoRAA, Rows: m.Rank, Cols: m.In, Decay: true})
		}
		for _, m := range modules[:n] {
			g.Tensors = append(g.Tensors, config.Tensor{Name: m.B(), Role: m.Role, Part: config.LoRAB, Rows: m.Out, Cols: m.Rank, Decay: true})
		}
		if a.DoRA {
			for _, m := range modules[:n] {
				g.Tensors = append(g.Tensors, config.Tensor{Name: m.Change(), Role: m.Role, Part: config.DoRAChange, Vector: true, Rows: 1, Cols: m.Out})
			}
		}
		groups = append(groups, g)
		modules = modules[n:]
	}
	return groups, nil
}

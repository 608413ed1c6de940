package gguf

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// The values of expert_gating_func.
const (
	gatingSoftmax = 1
	gatingSigmoid = 2
)

// blocksMax bounds the lists that are made by layer before the configuration is validated.
const blocksMax = 1 << 12

// readExperts reads the numbers of experts. As in llama.cpp, the shares of a token's experts add up to 1 in all
// architectures but OLMoE.
func (f *File) readExperts(m *metadata, c *config.Config) {
	c.Experts, c.TokenExperts, c.ExpertsNormed = m.need(m.own("expert_count")), m.need(m.own("expert_used_count")), c.Family != "olmoe"
	c.ExpertMLP = m.integer(m.own("expert_feed_forward_length"), c.MLP)
}

// readShared is readExperts for architectures with a shared expert, and with layers that have no experts.
func (f *File) readShared(m *metadata, c *config.Config) {
	normed := c.ExpertsNormed // as the family has it
	f.readExperts(m, c)
	c.ExpertsNormed = normed
	c.SharedMLP = m.integer(m.own("expert_shared_feed_forward_length"), m.integer(m.own("expert_shared_count"), 1)*c.ExpertMLP)
	step, first := m.integer(m.own("interleave_moe_layer_step"), 1), m.integer(m.own("leading_dense_block_count"), 0)
	if step < 1 {
		m.fail("metadata %s is %d; it must be positive", m.own("interleave_moe_layer_step"), step)
	} else if c.Layers > 0 && c.Layers <= blocksMax {
		c.Dense = config.SparseLayers(c.Layers, step, first, c.Layers)
	}
}

// readRouting is readShared for the architectures whose metadata describes the router.
func (f *File) readRouting(m *metadata, c *config.Config) {
	f.readShared(m, c)
	c.ExpertsNormed, c.RoutedScale = m.boolean(m.own("expert_weights_norm"), false), m.factor("expert_weights_scale")
	if c.RoutedScale == 0 {
		c.RoutedScale = 1
	}
	if groups, used := m.integer(m.own("expert_group_count"), 1), m.integer(m.own("expert_group_used_count"), 1); groups > 1 && used != groups {
		c.ExpertGroups, c.TokenGroups = groups, used
	}
	switch gating := m.integer(m.own("expert_gating_func"), 0); gating {
	case 0: // older files; only routers with sigmoids have a bias
		c.Sigmoid = f.has(fmt.Sprintf("blk.%d.exp_probs_b.bias", c.Layers-1))
	case gatingSoftmax, gatingSigmoid:
		c.Sigmoid = gating == gatingSigmoid
	default:
		m.fail("%w: metadata %s is %d; softmax (1) and sigmoid (2) are computed here", config.ErrUnsupported, m.own("expert_gating_func"), gating)
	}
}

func (f *File) readGLMExperts(m *metadata, c *config.Config) {
	f.readRouting(m, c)
	if f.has("blk.0.attn_q_norm.weight") {
		c.QKNorm = config.EachHead
	}
}

func (f *File) readGraniteExperts(m *metadata, c *config.Config) {
	f.readGranite(m, c)
	f.readExperts(m, c)
}

// readLlama4 gives the model what llama.cpp knows by the architecture: its attention, and that Maverick has no norms on heads.
func (f *File) readLlama4(m *metadata, c *config.Config) {
	f.readShared(m, c)
	f.readSmolLM(m, c)
	c.Chunks, c.UnitHeads = config.Chunks{Size: 8192, Step: 8192, Growth: 0.1}, c.Experts != 128
	if _, ok := m.get(m.own("attention.sliding_window")); ok {
		m.fail("%w: metadata %s is given; only the attention of Scout and Maverick is read", config.ErrUnsupported, m.own("attention.sliding_window"))
	}
}

// experts writes the numbers of experts, and what else the architecture says of them.
func (m *metaWriter) experts(c config.Config) {
	m.own("expert_count", c.Experts)
	m.own("expert_used_count", c.TokenExperts)
	m.own("expert_feed_forward_length", c.ExpertMLP)
	step, first, _ := c.SparseRange()
	switch m.arch {
	case "qwen2moe", "hunyuan-moe", "qwen35moe", "granitehybrid":
		m.own("expert_shared_feed_forward_length", c.SharedMLP)
	case "ernie4_5-moe":
		m.own("expert_shared_feed_forward_length", c.SharedMLP)
		m.own("leading_dense_block_count", first)
		m.own("interleave_moe_layer_step", step)
	case "llama4":
		m.own("interleave_moe_layer_step", first+1)
	case "glm4moe", "deepseek2":
		m.own("expert_shared_count", c.SharedMLP/c.ExpertMLP)
		m.own("leading_dense_block_count", first)
		m.own("expert_gating_func", map[bool]int{false: gatingSoftmax, true: gatingSigmoid}[c.Sigmoid])
		m.own("expert_weights_norm", c.ExpertsNormed)
		m.own("expert_weights_scale", c.RoutedScale)
		if c.ExpertGroups > 0 && c.Sigmoid { // llama.cpp counts a group as its best two experts, and DeepSeek V2 as its best one
			m.own("expert_group_count", c.ExpertGroups)
			m.own("expert_group_used_count", c.TokenGroups)
		}
	}
}

// correction finds a correction bias, which a file has as one vector.
func (f *File) correction(name string, want config.Tensor) (source, error) {
	t, err := f.vector(name, int64(f.config.Experts))
	s := source{tensor: t, join: func(off int64, dst []float32) error {
		bias := make([]float32, f.config.Experts)
		err := f.readStored(source{tensor: t}, 0, bias)
		copy(dst, config.SplitCorrection(bias)[off:])
		return err
	}}
	s.shape = want.Shape()
	return s, err
}

// vector is [File.find] for n numbers that a converter may have left in a matrix of one row.
func (f *File) vector(name string, n int64) (tensor, error) {
	if slices.Equal(f.header.tensors[name].shape, []int64{1, n}) {
		return f.find(name, 1, n)
	}
	return f.find(name, n)
}

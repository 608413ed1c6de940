package gguf

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// This file has the architectures with recurrent layers.

// architectureOf is [Architecture] for one model. Granite 4 has another where it has recurrent layers.
func architectureOf(c config.Config) string {
	if name := Architecture(c.Family); name != "granite" || !c.Recurrent() {
		return name
	}
	return "granitehybrid"
}

// mixerNames are the names of a recurrent mixer's modules, where they differ from those in names.
var mixerNames = map[config.Mixer]map[config.Role]string{
	config.GatedDeltaNet: {config.Query: "attn_qkv", config.Key: "attn_gate", config.Value: "ssm_beta", config.Output: "ssm_out"},
	config.Mamba2:        {config.Query: "ssm_in", config.Output: "ssm_out"},
	config.ShortConv:     {config.Query: "shortconv.in_proj", config.Output: "shortconv.out_proj", config.Conv: "shortconv.conv"},
}

// mixerName is the name of a tensor of a recurrent mixer in group i.
func mixerName(i int, t config.Tensor) string {
	name := fmt.Sprintf("blk.%d.%s", i-1, cmp.Or(mixerNames[t.Mixer][t.Role], names[t.Role]))
	switch {
	case t.Role == config.ALog || t.Role == config.Skip:
		return name
	case t.Bias || t.Role == config.StepBias:
		return name + ".bias"
	}
	return name + ".weight"
}

// mixerShape is the shape that such a tensor has in a file.
func mixerShape(x config.Linear, t config.Tensor) []int64 {
	switch {
	case t.Taps > 0:
		return []int64{int64(t.Cols / t.Taps), int64(t.Taps)}
	case t.Mixer == config.Mamba2 && (t.Role == config.ALog || t.Role == config.Skip):
		return []int64{int64(t.Cols), 1}
	case t.Mixer == config.Mamba2 && t.Role == config.MixerNorm:
		return []int64{int64(x.KeyHeads), int64(t.Cols / x.KeyHeads)}
	}
	return t.Shape()
}

// storedRun returns where a file has element at of such a tensor, and how many follow it there in order. Heads of a Gated DeltaNet
// that read one key head are neighbours here. In a file, the first head of every key head comes first, then the second.
func storedRun(x config.Linear, t config.Tensor, at int64) (stored, n int64) {
	// The tensor is lines of so many elements. In each, a block for every head follows some other elements.
	line, block := t.Elements(), t.Elements()/int64(x.Heads)
	switch {
	case t.Mixer != config.GatedDeltaNet, t.Role == config.MixerNorm, t.Role == config.Output && t.Part == config.LoRAB:
		return at, line - at
	case t.Role == config.Output:
		line, block = int64(t.Cols), int64(x.ValueDim)
	case t.Role == config.Query || t.Role == config.Conv:
		block = line / int64(x.Channels()) * int64(x.ValueDim)
	}
	in := at%line - (line - int64(x.Heads)*block)
	if in < 0 {
		return at, -in
	}
	head, group := in/block, int64(x.Heads/x.KeyHeads)
	return at + (head%group*int64(x.KeyHeads)+head/group-head)*block, block - in%block
}

// mixerPart is the tensor of a file that holds one of a recurrent mixer. Files have −e^A_log.
func (f *File) mixerPart(i int, t config.Tensor) part {
	return part{mixerName(i, t), mixerShape(f.config.Linear, t), func(x []float32) []float32 {
		y := make([]float32, len(x))
		for at := int64(0); at < int64(len(x)); {
			stored, n := storedRun(f.config.Linear, t, at)
			at += int64(copy(y[stored:stored+n], x[at:]))
		}
		for j := 0; t.Role == config.ALog && j < len(y); j++ {
			y[j] = -float32(math.Exp(float64(y[j])))
		}
		return y
	}}
}

// mixerSource finds a tensor of a recurrent mixer.
func (f *File) mixerSource(name string, want config.Tensor) (source, error) {
	t, err := f.find(name, mixerShape(f.config.Linear, want)...)
	s := source{tensor: t, join: func(off int64, dst []float32) error {
		for rest := dst; len(rest) > 0; {
			stored, n := storedRun(f.config.Linear, want, off)
			n = min(n, int64(len(rest)))
			if err := f.readStored(source{tensor: t}, stored, rest[:n]); err != nil {
				return err
			}
			rest, off = rest[n:], off+n
		}
		for j := 0; want.Role == config.ALog && j < len(dst); j++ {
			dst[j] = float32(math.Log(-float64(dst[j])))
		}
		return nil
	}}
	s.shape = want.Shape()
	return s, err
}

// gateAndUp finds the two matrices of a file that a family has as one.
func (f *File) gateAndUp(name string, want config.Tensor) (source, error) {
	gate, err := f.find(name, int64(want.Rows/2), int64(want.Cols))
	up, upErr := f.find(strings.Replace(name, "ffn_gate", "ffn_up", 1), int64(want.Rows/2), int64(want.Cols))
	s := source{tensor: gate, join: func(off int64, dst []float32) error {
		half := want.Elements() / 2
		n := min(max(half-off, 0), int64(len(dst)))
		return cmp.Or(f.readStored(source{tensor: gate}, off, dst[:n]), f.readStored(source{tensor: up}, off+n-half, dst[n:]))
	}}
	s.shape = want.Shape()
	return s, cmp.Or(err, upErr)
}

// readMixers finds the recurrent layers and their sizes. Where a file marks them as layers without key heads, the number of
// the other layers' key heads takes the place of that list.
func (f *File) readMixers(m *metadata, c *config.Config) {
	if f.arch.mixer == config.Attention || c.Layers < 1 || c.Layers > blocksMax {
		return
	}
	keyHeads, _ := m.values[m.own("attention.head_count_kv")].(numbers)
	listed, _ := m.get(m.own("attention.recurrent_layers"))
	marks, _ := listed.(numbers)
	interval := m.integer(m.own("full_attention_interval"), 4)
	c.Mixers = make([]config.Mixer, c.Layers)
	for i := range c.Mixers {
		recurrent := f.arch.mixer == config.GatedDeltaNet && interval > 0 && (i+1)%interval != 0
		if len(marks.raw) > 0 && i < marks.len() {
			recurrent = marks.at(i) == true
		} else if len(keyHeads.raw) > 0 && i < keyHeads.len() {
			if recurrent = keyHeads.at(i) == int64(0) || keyHeads.at(i) == uint64(0); !recurrent {
				m.values[m.own("attention.head_count_kv")] = keyHeads.at(i)
			}
		}
		if recurrent {
			c.Mixers[i] = f.arch.mixer
		}
	}
	linear := f.readLinear(m, c)
	first := slices.Index(c.Mixers, f.arch.mixer)
	if first < 0 {
		c.Mixers = nil
		return
	}
	c.Linear = linear
	c.Linear.ConvBias = f.arch.mixer == config.Mamba2 && f.has(fmt.Sprintf("blk.%d.ssm_conv1d.bias", first))
}

func (f *File) readLinear(m *metadata, c *config.Config) config.Linear {
	if f.arch.mixer == config.ShortConv {
		return config.Linear{Heads: 1, ValueDim: c.Hidden, Taps: m.need(m.own("shortconv.l_cache"))}
	}
	m.get(m.own("rope.dimension_sections")) // in a text, all sections have the token's position
	ssm := func(key string) int { return m.need(m.own("ssm." + key)) }
	x := config.Linear{Heads: ssm("time_step_rank"), KeyHeads: ssm("group_count"), KeyDim: ssm("state_size"), Taps: ssm("conv_kernel")}
	width, needed := ssm("inner_size"), 2*c.Hidden
	if f.arch.mixer == config.GatedDeltaNet {
		needed = x.Heads * x.KeyDim
	}
	if x.ValueDim = width / max(x.Heads, 1); width != needed {
		m.fail("metadata %s is %d; llama.cpp computes only %d with the other sizes", m.own("ssm.inner_size"), width, needed)
	} else if x.KeyDim > 0 && width%x.KeyDim != 0 {
		m.fail("metadata %s is %d; llama.cpp computes only divisors of %d", m.own("ssm.state_size"), x.KeyDim, width)
	}
	return x
}

func (f *File) readQwenExperts(m *metadata, c *config.Config) {
	f.readShared(m, c)
	c.MLP = c.SharedMLP
}

func (f *File) readGraniteHybrid(m *metadata, c *config.Config) {
	f.readGranite(m, c)
	if !m.boolean(m.own("rope.scaling.finetuned"), true) && c.Layers > 0 && c.Layers <= blocksMax { // here it says whether anything is rotated
		c.Unrotated = slices.Repeat([]bool{true}, c.Layers)
	}
	shared := m.integer(m.own("expert_shared_feed_forward_length"), 0)
	if m.integer(m.own("expert_count"), 0) > 0 {
		f.readExperts(m, c)
		c.MLP, c.SharedMLP = shared, shared
	}
}

// keyHeads is the value of attention.head_count_kv for a model whose attention has so many.
func (m *metaWriter) keyHeads(c config.Config, heads int) any {
	if mixer := archs[m.arch].mixer; mixer == config.Attention || mixer == config.GatedDeltaNet {
		return heads
	}
	list := make([]int32, c.Layers)
	for i := range list {
		list[i] = int32(c.Layer(i).KVHeads)
	}
	return list
}

// mixers writes what readMixers reads, but for the key heads.
func (m *metaWriter) mixers(c config.Config) {
	x := c.Linear
	switch archs[m.arch].mixer {
	case config.ShortConv:
		m.own("shortconv.l_cache", x.Taps)
		return
	case config.GatedDeltaNet:
		pairs := int32(c.RotaryDims() / 2)
		m.own("rope.dimension_sections", []int32{(pairs + 2) / 3, (pairs + 1) / 3, pairs / 3, 0})
		m.own("full_attention_interval", slices.Index(append(slices.Clone(c.Mixers), config.Attention), config.Attention)+1)
	case config.Mamba2:
		m.own("rope.scaling.finetuned", c.RotatedAt(0))
	default:
		return
	}
	m.own("ssm.conv_kernel", x.Taps)
	m.own("ssm.state_size", x.KeyDim)
	m.own("ssm.group_count", x.KeyHeads)
	m.own("ssm.time_step_rank", x.Heads)
	m.own("ssm.inner_size", x.Width())
}

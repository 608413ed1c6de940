package gguf

import (
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// llama.cpp computes latent attention on the latent vector itself, as one key head of KVRank + RopeDim elements. For that a file has
// the matrix that makes keys and values in two: attn_k_b [heads, KVRank, unrotated], each head transposed, and attn_v_b [heads,
// ValueDim, KVRank]. Older files have it whole, as attn_kv_b, and describe the heads as config.json does.

// latentNames are the names of the modules of latent attention that have others in plain attention.
var latentNames = map[config.Role]string{
	config.QueryNorm: "attn_q_a_norm", config.QueryUp: "attn_q_b", config.Key: "attn_kv_a_mqa", config.KeyNorm: "attn_kv_a_norm", config.KeyValueUp: "attn_kv_b",
}

// readLatent reads the sizes of heads in the architecture deepseek2.
func (f *File) readLatent(m *metadata, c *config.Config) {
	size := func(key string) int { return m.integer(m.own(key+"_mla"), m.need(m.own(key))) }
	c.KVHeads, c.HeadDim = c.Heads, size("attention.key_length")
	c.Latent = config.Latent{QueryRank: m.integer(m.own("attention.q_lora_rank"), 0), KVRank: m.need(m.own("attention.kv_lora_rank")),
		RopeDim: m.need(m.own("rope.dimension_count")), ValueDim: size("attention.value_length")}
}

// readDeepSeek tells V2 from V3, as which GLM-4.7-Flash is read too.
func (f *File) readDeepSeek(m *metadata, c *config.Config) {
	f.readRouting(m, c)
	if c.Interleaved = true; !c.Sigmoid {
		c.Family = "deepseek_v2"
	}
}

// heads writes the numbers and sizes of key heads.
func (m *metaWriter) heads(c config.Config) {
	heads, key, value := c.KVHeads, c.HeadDim, c.HeadDim
	if l := c.Latent; l.Enabled() {
		heads, key, value = 1, l.KVRank+l.RopeDim, l.KVRank
		m.own("attention.q_lora_rank", l.QueryRank)
		m.own("attention.kv_lora_rank", l.KVRank)
		m.own("attention.key_length_mla", c.HeadDim)
		m.own("attention.value_length_mla", l.ValueDim)
	}
	m.own("attention.head_count_kv", m.keyHeads(c, heads))
	m.own("attention.key_length", key)
	m.own("attention.value_length", value)
}

// latentParts are the two tensors of a file for the matrix that is named attn_kv_b.
func latentParts(c config.Config, name string) (keys, values part) {
	rank, plain, value := c.Latent.KVRank, c.HeadDim-c.Latent.RopeDim, c.Latent.ValueDim
	each := (plain + value) * rank
	keys = part{strings.Replace(name, "_kv_b", "_k_b", 1), []int64{int64(c.Heads), int64(rank), int64(plain)}, func(x []float32) (y []float32) {
		for h := range c.Heads {
			y = append(y, transposed(x[h*each:], plain, rank)...)
		}
		return y
	}}
	values = part{strings.Replace(name, "_kv_b", "_v_b", 1), []int64{int64(c.Heads), int64(value), int64(rank)}, func(x []float32) (y []float32) {
		for h := range c.Heads {
			y = append(y, x[h*each+plain*rank:(h+1)*each]...)
		}
		return y
	}}
	return keys, values
}

// transposed returns the transpose of the matrix [rows, cols] with which x begins.
func transposed(x []float32, rows, cols int) []float32 {
	y := make([]float32, rows*cols)
	for i := range y {
		y[i] = x[i%rows*cols+i/rows]
	}
	return y
}

// keysAndValues finds the two parts of the matrix that is named attn_kv_b. It is read a head at a time.
func (f *File) keysAndValues(name string, want config.Tensor) (source, error) {
	k, v := latentParts(f.config, name)
	keys, err := f.find(k.name, k.shape...)
	if err != nil {
		return source{}, err
	}
	values, err := f.find(v.name, v.shape...)
	rank, plain := k.shape[1], k.shape[2]
	ofKeys, ofValues := rank*plain, rank*v.shape[1]
	s := source{tensor: values, join: func(off int64, dst []float32) error {
		for head := make([]float32, ofKeys+ofValues); len(dst) > 0; {
			h := off / int64(len(head))
			if err := f.readStored(source{tensor: keys}, h*ofKeys, head[:ofKeys]); err != nil {
				return err
			}
			if err := f.readStored(source{tensor: values}, h*ofValues, head[ofKeys:]); err != nil {
				return err
			}
			copy(head, transposed(head, int(rank), int(plain)))
			n := copy(dst, head[off%int64(len(head)):])
			dst, off = dst[n:], off+int64(n)
		}
		return nil
	}}
	s.shape = want.Shape()
	return s, err
}

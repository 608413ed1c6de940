package gguf

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/model/config"
)

// arch describes how the models of one GGUF architecture are read and written here.
type arch struct {
	family string // model_type
	// permuted: the rows of Q and K are stored in pairs that are rotated together.
	permuted bool
	qkv      bool // q, k and v are one matrix, attn_qkv
	inner    bool // gate and up are one matrix, ffn_up
	partial  bool // only a part of each head may be rotated
	// wide is the number of layers of the one model size whose scores are divided by the root of Hidden/Heads
	// instead of the root of the head's size. The file does not say so; llama.cpp recognizes that model by the
	// number of layers too.
	wide int
	// full: one in so many layers has no window or, in SmolLM3, no rotation; 0: none.
	full  int
	mixer config.Mixer                                 // of the layers that have no attention
	names map[config.Role]string                       // of modules that have others than in most architectures
	read  func(f *File, m *metadata, c *config.Config) // reads features that only this architecture has; nil: there are none
}

var archs = map[string]arch{
	"llama":    {family: "llama", permuted: true},
	"qwen2":    {family: "qwen2"},
	"qwen3":    {family: "qwen3"},
	"qwen3moe": {family: "qwen3_moe", read: (*File).readExperts},
	"olmoe":    {family: "olmoe", read: (*File).readExperts},
	"gemma2":   {family: "gemma2", wide: 46, full: 2, read: (*File).readGemma},
	"gemma3":   {family: "gemma3_text", wide: 62, full: 6, read: (*File).readGemma},
	"gpt2":     {family: "gpt2", qkv: true},
	"gptneox":  {family: "gpt_neox", qkv: true, partial: true, read: (*File).readNeoX},
	"phi3":     {family: "phi3", qkv: true, inner: true, partial: true, read: (*File).readPhi},
	"olmo2":    {family: "olmo2", full: 4, read: (*File).readOLMo},
	"granite":  {family: "granite", permuted: true, read: (*File).readGranite},
	"smollm3":  {family: "smollm3", permuted: true, full: 4, read: (*File).readSmolLM},
	"cohere2":  {family: "cohere2", full: 4, read: (*File).readCohere},
	"glm4":     {family: "glm4", inner: true, partial: true},

	"ernie4_5":      {family: "ernie4_5"},
	"seed_oss":      {family: "seed_oss", names: normAfterAttention},
	"mistral3":      {family: "ministral3", permuted: true},
	"exaone4":       {family: "exaone4", full: 4, read: (*File).readEXAONE},
	"hunyuan-dense": {family: "hunyuan_v1_dense"},
	"granitemoe":    {family: "granitemoe", permuted: true, read: (*File).readGraniteExperts},
	"qwen2moe":      {family: "qwen2_moe", read: (*File).readShared},
	"ernie4_5-moe":  {family: "ernie4_5_moe", read: (*File).readShared},
	"hunyuan-moe":   {family: "hunyuan_v1_moe", read: (*File).readShared},
	"glm4moe":       {family: "glm4_moe", partial: true, names: normAfterAttention, read: (*File).readGLMExperts},
	"llama4":        {family: "llama4_text", full: 4, read: (*File).readLlama4},
	"deepseek2":     {family: "deepseek_v3", names: latentNames, read: (*File).readDeepSeek},

	"qwen35":        {family: "qwen3_5_text", mixer: config.GatedDeltaNet, partial: true, names: normAfterAttention},
	"qwen35moe":     {family: "qwen3_5_moe_text", mixer: config.GatedDeltaNet, partial: true, names: normAfterAttention, read: (*File).readQwenExperts},
	"lfm2":          {family: "lfm2", mixer: config.ShortConv, names: map[config.Role]string{config.FinalNorm: "token_embd_norm"}},
	"granitehybrid": {family: "granitemoehybrid", mixer: config.Mamba2, permuted: true, read: (*File).readGraniteHybrid},
}

// normAfterAttention is another name of the norm before the MLP.
var normAfterAttention = map[config.Role]string{config.MLPNorm: "post_attention_norm"}

// guests are the families that are written in the architecture of another.
var guests = map[string]string{
	"mistral": "llama", "mixtral": "llama", "olmo3": "olmo2", "granitemoehybrid": "granite", "deepseek_v2": "deepseek2", "glm4_moe_lite": "deepseek2",
}

// mixtral describes files of the architecture llama that have experts.
var mixtral = arch{family: "mixtral", permuted: true, read: (*File).readExperts}

// windows gives a window to all layers except every full-th, or to those that the file lists.
func (f *File) windows(m *metadata, c *config.Config) {
	pattern, listed := m.values[m.own("attention.sliding_window_pattern")].(numbers)
	if listed = listed && pattern.len() == c.Layers; listed {
		m.get(m.own("attention.sliding_window_pattern"))
	}
	if window := m.integer(m.own("attention.sliding_window"), 0); window > 0 && c.Layers > 0 && c.Layers < 1<<12 {
		c.Window = make([]int, c.Layers)
		for i := range c.Window {
			if listed && pattern.at(i) == true || !listed && (f.arch.full == 0 || (i+1)%f.arch.full != 0) {
				c.Window[i] = window
			}
		}
	}
}

func (f *File) readGemma(m *metadata, c *config.Config) {
	c.QueryScalar = c.HeadDim
	if c.Layers == f.arch.wide && c.Heads > 0 {
		c.QueryScalar = c.Hidden / c.Heads
	}
	c.AttentionCap, c.LogitCap = m.number(m.own("attn_logit_softcapping"), 0), m.number(m.own("final_logit_softcapping"), 0)
	f.windows(m, c)
	if c.Family == "gemma3_text" {
		c.LocalTheta = m.number(m.own("rope.freq_base_swa"), 10000)
	}
}

func (f *File) readNeoX(m *metadata, c *config.Config) {
	c.Parallel = m.boolean(m.own("use_parallel_residual"), true)
}

func (f *File) readPhi(m *metadata, c *config.Config) { f.windows(m, c) }

func (f *File) readGranite(m *metadata, c *config.Config) {
	c.AttentionMultiplier, c.EmbeddingMultiplier = m.factor("attention.scale"), m.factor("embedding_scale")
	c.ResidualMultiplier, c.LogitsScaling = m.factor("residual_scale"), m.factor("logit_scale")
	// Granite 4 has the sizes of experts and state-space layers even if it has none. If it had, their tensors would be refused.
	for key := range strings.FieldsSeq("expert_shared_feed_forward_length ssm.conv_kernel ssm.state_size ssm.group_count ssm.inner_size ssm.time_step_rank") {
		m.get(m.own(key))
	}
	if !m.boolean(m.own("rope.scaling.finetuned"), true) && f.arch.mixer == config.Attention {
		m.fail("%w: metadata %s is false, so nothing is rotated; choose the model's Hugging Face folder", config.ErrUnsupported, m.own("rope.scaling.finetuned"))
	}
}

func (f *File) readSmolLM(_ *metadata, c *config.Config) {
	if c.Layers < f.arch.full || c.Layers > 1<<12 {
		return
	}
	c.Unrotated = make([]bool, c.Layers)
	for i := range c.Unrotated {
		c.Unrotated[i] = (i+1)%f.arch.full == 0
	}
}

func (f *File) readCohere(m *metadata, c *config.Config) {
	c.LogitScale = m.factor("logit_scale")
	f.windows(m, c)
	if slices.Contains(c.Window, 0) {
		for _, w := range c.Window {
			c.Unrotated = append(c.Unrotated, w == 0)
		}
	}
}

// readOLMo tells OLMo 3 from OLMo 2 by its window.
func (f *File) readOLMo(m *metadata, c *config.Config) {
	if f.windows(m, c); c.Window != nil {
		c.Family, c.LocalTheta = "olmo3", m.number(m.own("rope.freq_base_swa"), m.number(m.own("rope.freq_base"), 10000))
	}
}

// readEXAONE gives windows to the one model size that has them in llama.cpp.
func (f *File) readEXAONE(m *metadata, c *config.Config) {
	if f.windows(m, c); c.Layers != 64 {
		c.Window = nil
	}
	for _, w := range c.Window {
		c.Unrotated = append(c.Unrotated, w == 0)
	}
}

// readYarn reads what some architectures add to yarn. Each has its own unit for the same key.
func (f *File) readYarn(m *metadata, r *config.RopeScaling) {
	const key = "rope.scaling.yarn_log_multiplier"
	switch m.arch {
	case "deepseek2":
		r.MScaleAllDim = shortest(10 * m.factor(key))
		r.MScale = r.MScaleAllDim
	case "mistral3":
		r.QueryBeta = m.factor("attention.temperature_scale")
		if r.MScaleAllDim = m.factor(key); r.MScaleAllDim != 0 {
			r.MScale = 1
		}
	}
}

// shortest is the number with the fewest digits that is the same fp32 as x.
func shortest(x float64) float64 {
	short, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'g', -1, 32), 64) // cannot fail: the text was just printed
	return short
}

// factor reads a number of the architecture; 0: none. GGUF has it as fp32, and config.json with the fewest digits
// that give the same fp32.
func (m *metadata) factor(key string) float64 { return shortest(m.number(m.own(key), 0)) }

// readLongFactors reads the divisors of longrope, which are stored in two tensors.
func (f *File) readLongFactors(m *metadata, c *config.Config) error {
	r := config.RopeScaling{Kind: "longrope", OriginalMaxPositions: m.need(m.own("rope.scaling.original_context_length"))}
	for _, x := range []struct {
		tensor string
		to     *[]float64
	}{{shortFactors, &r.ShortFactors}, {longFactors, &r.LongFactors}} {
		values, err := f.divisors(x.tensor, c.RotaryDims()/2)
		if err != nil {
			return err
		}
		for _, v := range values {
			*x.to = append(*x.to, shortest(float64(v)))
		}
	}
	m.number(m.own("rope.scaling.attn_factor"), 0) // the value follows from the two lengths
	r.Factor = max(1, float64(c.MaxPositions)/float64(max(1, r.OriginalMaxPositions)))
	c.Rope = r
	return m.err
}

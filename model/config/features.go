package config

import "math"

// Features describe how a model's layers compute, apart from their sizes. Numbers are kept as config.json has them;
// the methods of [Config] turn them into factors.
type Features struct {
	// Norms are RMSNorms with a weight, unless a field here says otherwise. Which norms a layer has, before and
	// after attention and MLP, follows from its tensors.
	LayerNorm   bool // the mean is subtracted first, as in LayerNorm
	NormBias    bool // LayerNorms have a bias
	NormPlusOne bool // the norm multiplies by 1 + its weight
	NormExact   bool // a norm's result is rounded once, after the product with the weight; else before that product too
	QKNorm      Span // which part of queries and keys is normed together
	UnitHeads   bool // in layers that rotate, each head of queries and keys is normed after that, without a weight
	QKNormLast  bool // that norm comes after the rotation; else before it

	OutputGate OutputGate // on the result of attention
	Sinks      bool       // each head of attention has one more score, a trained number, that brings no value
	UnlikeLayers

	Gated         bool // MLPs are down(act(gate) ⊙ up), else down(act(up))
	Act           Activation
	AttentionBias bool // biases on q, k and v
	OutputBias    bool // bias on o
	MLPBias       bool // biases on all products of the MLP
	Parallel      bool // attention and MLP read the same residual stream, and both results are added to it together
	Tied          bool // the head is the embedding and has no matrix of its own

	// With ClampedGLU, the activation is g·σ(GLUAlpha·g)·(u + 1) of gate and up, which are clamped at GLULimit.
	ClampedGLU         bool
	GLUAlpha, GLULimit float64

	// A layer with experts has a router in place of its MLP, and one MLP for each of the router's rows. Each token
	// goes through the few experts that the router finds most probable.
	Experts       int  // experts of a layer; 0: none
	TokenExperts  int  // experts that compute each token
	ExpertMLP     int  // inner width of an expert, f
	ExpertsNormed bool // the shares of a token's experts are scaled to add up to 1; else they are the router's scores
	Routing

	LearnedPositions bool    // a table of positions is added to the embedding, and queries and keys are not rotated
	Interleaved      bool    // the rotation pairs neighbouring elements; else elements that are half of the rotated part apart
	RotaryShare      float64 // the share of a head that is rotated, from its first element on; 0: all

	ScaledEmbedding     bool    // the embedding is multiplied by √Hidden
	EmbeddingMultiplier float64 // factor on the embedding; 0: none
	ResidualMultiplier  float64 // factor on what is added to the residual stream; 0: none
	AttentionMultiplier float64 // factor on the scores; 0: see QueryScalar
	QueryScalar         int     // scores are divided by its root; 0: by the root of HeadDim
	AttentionCap        float64 // scores s become cap·tanh(s/cap); 0: they stay as they are
	LogitCap            float64 // the same for logits
	LogitScale          float64 // factor on the logits; 0: none
	LogitsScaling       float64 // divisor of the logits; 0: none
}

// Span is the range of elements that a norm takes together.
type Span string

// The spans of norms on queries and keys.
const (
	NoNorm    Span = ""
	EachHead  Span = "head"
	AllOfThem Span = "all" // all heads of a row together
)

// Activation is the function in an MLP.
type Activation string

// The activations. GELUTanh is the approximation of GELU by tanh.
const (
	SiLU     Activation = "silu"
	GELU     Activation = "gelu"
	GELUTanh Activation = "gelu_pytorch_tanh"
	ReLU2    Activation = "relu2" // only without a gate
	XIELU    Activation = "xielu" // with parameters in each layer, see [ActAbove]
)

// activations maps the names in config.json to activations.
var activations = map[string]Activation{
	"silu": SiLU, "swish": SiLU, "gelu": GELU, "gelu_pytorch_tanh": GELUTanh, "gelu_new": GELUTanh, "relu2": ReLU2, "xielu": XIELU,
}

// Rotary tells whether queries and keys are rotated by their positions. Models without a rotation add a learned
// table of positions to the embedding.
func (c Config) Rotary() bool { return !c.LearnedPositions }

// RotaryDims is how many elements of a head are rotated, 0 without rotation.
func (c Config) RotaryDims() int {
	switch {
	case !c.Rotary():
		return 0
	case c.Latent.Enabled():
		return c.Latent.RopeDim
	case c.RotaryShare == 0:
		return c.HeadDim
	}
	return int(float64(c.HeadDim) * c.RotaryShare)
}

// AttentionScale is the factor on the scores of queries and keys.
func (c Config) AttentionScale() float64 {
	switch {
	case c.AttentionMultiplier != 0:
		return c.AttentionMultiplier
	case c.Latent.Enabled():
		return c.Rope.latentScale() / math.Sqrt(float64(c.HeadDim))
	case c.QueryScalar != 0:
		return 1 / math.Sqrt(float64(c.QueryScalar))
	}
	return 1 / math.Sqrt(float64(c.HeadDim))
}

// EmbeddingScale is the factor on the embedding, before that factor is rounded to the weights' type.
func (c Config) EmbeddingScale() float64 {
	if c.ScaledEmbedding {
		return math.Sqrt(float64(c.Hidden))
	}
	return orOne(c.EmbeddingMultiplier)
}

// ResidualScale is the factor on what attention and MLP add to the residual stream.
func (c Config) ResidualScale() float64 { return orOne(c.ResidualMultiplier) }

// LogitFactor is the factor on the logits, before their cap.
func (c Config) LogitFactor() float64 { return orOne(c.LogitScale) / orOne(c.LogitsScaling) }

func orOne(x float64) float64 {
	if x == 0 {
		return 1
	}
	return x
}

// WindowAt is the attention window of a layer in positions, 0 for none.
func (c Config) WindowAt(layer int) int {
	if c.Window == nil {
		return 0
	}
	return c.Window[layer]
}

// ExpertsAt tells whether a layer has experts.
func (c Config) ExpertsAt(layer int) bool {
	return c.Experts > 0 && (c.Dense == nil || !c.Dense[layer])
}

// HasDense tells whether any layer has an MLP instead of experts.
func (c Config) HasDense() bool { return c.Experts == 0 || c.Dense != nil }

// RotatedAt tells whether a layer rotates queries and keys.
func (c Config) RotatedAt(layer int) bool {
	return c.Rotary() && (c.Unrotated == nil || !c.Unrotated[layer])
}

// Package config says what a model is, resolved from its config.json: its sizes, its position embedding, its biases
// and norms, and the table of its tensors. Gradient buckets, pieces and checkpoints are cut from the tensors in the
// order of that table.
//
// A Config is complete: every default of the family has been filled in, so that no other package has to know what an
// absent key means. Parse refuses, by name, every setting that would make our arithmetic differ from the model's
// own.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
)

// ErrUnsupported is wrapped by the errors for valid models that cannot be trained faithfully here.
var ErrUnsupported = errors.New("unsupported model")

// Weights is a model's configuration and tensors, wherever they are stored. Tensor names are those of Hugging Face,
// exactly as in Config().Groups(). Methods may be called from several goroutines, Close last and once.
type Weights interface {
	Config() Config
	// Shape is the shape of the named tensor as [Tensor.Shape] has it, or nil if there is
	// no such tensor.
	Shape(name string) []int64
	// ReadRange fills dst with the len(dst) elements of the named tensor that
	// begin at element elemOff, in row-major order, converted to fp32. Every
	// value is finite, or the error names the tensor and the element.
	ReadRange(name string, elemOff int64, dst []float32) error
	Close() error
}

// Config describes one decoder-only transformer.
type Config struct {
	Family string // model_type of config.json, one of [Supported]
	// Multimodal is set if this is the text part of a model with images. Family is then that of the text part.
	Multimodal Multimodal

	Layers       int
	Hidden       int // width of the residual stream, d
	MLP          int // inner width of the MLP, f
	Heads        int // query heads, H
	KVHeads      int // key and value heads, K; Heads is a multiple of it
	HeadDim      int // D; Heads·HeadDim need not be Hidden
	Vocab        int // rows of the embedding and of the head
	MaxPositions int // longest sequence
	// VirtualTokens is the number of vectors of a trained prompt. They stand before each document, and behind the
	// embedding's rows: their ids begin at Vocab. No file of a model has any.
	VirtualTokens int
	// Prefix says that the virtual tokens are trained keys and values of every layer (prefix tuning), and no vectors behind
	// the embedding.
	Prefix bool

	Features
	Latent Latent
	Chunks Chunks

	NormEps   float32 // ε of every norm
	RopeTheta float64 // base of the rotary frequencies; 0 without them
	Rope      RopeScaling
	// LocalTheta is the base of the rotary frequencies in layers with a window, where no scaling applies; 0: these
	// layers rotate like the others.
	LocalTheta float64

	// Window holds for each layer how many positions a query attends to, itself included (i−w < j ≤ i), or 0 for
	// all. It is nil if no layer has a window.
	Window []int

	// Unrotated holds for each layer whether its queries and keys are not rotated. It is nil if all layers rotate
	// them, or none does.
	Unrotated []bool

	// Dense holds, in a model with experts, for each layer whether it has an MLP instead of experts. It is nil if no
	// layer has an MLP.
	Dense []bool

	// PredictionLayers is the number of layers for multi-token prediction that files may have after the model's own. They are
	// neither computed nor trained.
	PredictionLayers int

	// Mixers holds the mixer of each layer. It is nil if all have attention. Linear has the sizes of the recurrent ones.
	Mixers []Mixer
	Linear Linear

	// EOS are the tokens that end an answer: the ids of config.json, then those that only generation_config.json
	// names. They, BOS and Pad lie in [0, Vocab); -1 stands for a BOS or Pad that the model lacks.
	EOS      []int32
	BOS, Pad int32

	InitStd float64 // standard deviation of random initial weights
}

// RopeScaling says how rotary frequencies are stretched for sequences that are longer than those on which the model
// was first trained. Fields that the kind does not use are zero.
type RopeScaling struct {
	Kind   string  // "default", "linear", "dynamic", "llama3", "yarn", "longrope" or "proportional"
	Factor float64 // all kinds but default; at least 1

	// Share, with proportional, is that of a head's pairs that turn, from the fastest on. The others have the frequency 0.
	Share float64

	LowFreqFactor, HighFreqFactor float64 // llama3

	OriginalMaxPositions int // llama3, yarn, longrope

	BetaFast, BetaSlow    float64 // yarn: rotations at the two ends of the ramp
	AttentionFactor       float64 // yarn, longrope: multiplies cos and sin; 0 = derived from Factor
	MScale, MScaleAllDim  float64 // yarn: used to derive AttentionFactor; 0 = absent
	ExactCorrectionBounds bool    // yarn: "truncate": false, the ramp's ends are not whole numbers

	// QueryBeta, with yarn, makes queries grow at far positions, see [Config.QueryFactor]; 0: they do not.
	QueryBeta float64

	// ShortFactors and LongFactors divide the frequencies of longrope, one number for each frequency: ShortFactors
	// in sequences of up to OriginalMaxPositions, LongFactors in longer ones.
	ShortFactors, LongFactors []float64
}

// These limits on sizes are far above any published model. They keep every product of two sizes, and the parameter
// count, inside an int64.
const (
	layersMax    = 1 << 12
	widthMax     = 1 << 22 // Hidden, MLP
	headsMax     = 1 << 14
	headDimMax   = 1 << 12
	vocabMax     = 1 << 26
	positionsMax = 1 << 30
)

// Validate reports the first contradiction in c, in the words of config.json.
func (c Config) Validate() error {
	if _, ok := families[c.Family]; !ok {
		return unknownFamily(c.Family)
	}
	for _, f := range []struct {
		key        string
		value, max int
	}{
		{"num_hidden_layers", c.Layers, layersMax},
		{"hidden_size", c.Hidden, widthMax},
		{"intermediate_size", c.MLP, widthMax},
		{"num_attention_heads", c.Heads, headsMax},
		{"num_key_value_heads", c.KVHeads, headsMax},
		{"head_dim", c.HeadDim, headDimMax},
		{"vocab_size", c.Vocab, vocabMax},
		{"max_position_embeddings", c.MaxPositions, positionsMax},
	} {
		if f.value < 1 || f.value > f.max {
			return fmt.Errorf("%s is %d; it must be from 1 to %d", c.key(f.key), f.value, f.max)
		}
	}
	if families[c.Family].manyHeads && (c.KVHeads != c.Heads || c.Heads*c.HeadDim != c.Hidden) {
		return fmt.Errorf("%d heads of %d on %d key heads: a %s model has as many key heads as query heads, and together they are %s (%d) wide",
			c.Heads, c.HeadDim, c.KVHeads, c.Family, c.key("hidden_size"), c.Hidden)
	}
	if c.Heads%c.KVHeads != 0 {
		return fmt.Errorf("num_attention_heads (%d) is not a multiple of num_key_value_heads (%d)", c.Heads, c.KVHeads)
	}
	if !(c.NormEps > 0) || c.NormEps >= 1 {
		return fmt.Errorf("%s is %g; it must lie between 0 and 1", c.key("rms_norm_eps"), c.NormEps)
	}
	if !(c.InitStd > 0) || c.InitStd > 1 {
		return fmt.Errorf("initializer_range is %g; it must lie between 0 and 1", c.InitStd)
	}
	if err := cmp.Or(c.validateLatent(), c.validateChunks()); err != nil {
		return err
	}
	if err := c.validateRope(); err != nil {
		return err
	}
	if err := c.validateFeatures(); err != nil {
		return err
	}
	if err := c.validateWindow(); err != nil {
		return err
	}
	if err := cmp.Or(c.validateUnlikeLayers(), c.validateClamp(), c.validateExperts()); err != nil {
		return err
	}
	if err := c.validateMixers(); err != nil {
		return err
	}
	return c.validateTokens()
}

func (c Config) validateRope() error {
	switch {
	case !c.Rotary() && (c.RopeTheta != 0 || c.LocalTheta != 0 || c.Rope.Kind != ""):
		return fmt.Errorf("a %s model has no rotary positions", c.Family)
	case !c.Rotary():
		return nil
	case c.RotaryDims()%2 != 0 || c.RotaryDims() < 2:
		return fmt.Errorf("%d elements of a head are rotated (head_dim is %d); it must be an even number", c.RotaryDims(), c.HeadDim)
	case !(c.RopeTheta > 1) || c.RopeTheta > math.MaxFloat32:
		return fmt.Errorf("rope_theta is %g; it must be greater than 1", c.RopeTheta)
	}
	if local := families[c.Family].ropes; local != (c.LocalTheta != 0) || local && !(c.LocalTheta > 1) || c.LocalTheta > math.MaxFloat32 {
		return fmt.Errorf("the rotation's base in layers with a window is %g: a Gemma 3, Gemma 4 or OLMo 3 model has one of its own, greater than 1, and no other family", c.LocalTheta)
	}
	if c.Rope.Kind == "longrope" && (len(c.Rope.ShortFactors) != c.RotaryDims()/2 || len(c.Rope.LongFactors) != c.RotaryDims()/2) {
		return fmt.Errorf("rope short_factor has %d numbers and long_factor %d; %d elements of a head are rotated, so each must have %d",
			len(c.Rope.ShortFactors), len(c.Rope.LongFactors), c.RotaryDims(), c.RotaryDims()/2)
	}
	if c.Unrotated != nil && (families[c.Family].rotation == everyLayer || len(c.Unrotated) != c.Layers || !slices.Contains(c.Unrotated, true)) {
		return fmt.Errorf("%d layers of a %s model are said to be rotated or not: Unrotated must be nil, or name each of %d", len(c.Unrotated), c.Family, c.Layers)
	}
	switch rule := families[c.Family].rotation; {
	case c.Unrotated == nil:
	case rule == windowOrAllLayers && c.Window == nil, rule == allOrNoLayers && slices.Contains(c.Unrotated, false):
		return fmt.Errorf("the config.json of a %s model cannot say that these layers are not rotated; check sliding_window and layer_types", c.Family)
	}
	if beta := c.Rope.QueryBeta; !(beta >= 0) || beta > 1<<10 || beta != 0 && (c.Family != "ministral3" || c.Rope.Kind != "yarn") {
		return fmt.Errorf("llama_4_scaling_beta is %g; a ministral3 model with rope_type yarn has one from 0 to %d, and no other", beta, 1<<10)
	}
	return c.Rope.validate()
}

func (c Config) validateWindow() error {
	if c.Window == nil {
		return nil
	}
	rule := families[c.Family].windows
	if rule == noWindows {
		return fmt.Errorf("a %s model has no attention window", c.Family)
	}
	if len(c.Window) != c.Layers {
		return fmt.Errorf("layer_types has %d entries, but num_hidden_layers is %d", len(c.Window), c.Layers)
	}
	window := 0
	for i, w := range c.Window {
		if w < 0 || w > positionsMax {
			return fmt.Errorf("sliding_window is %d in layer %d; it must be from 1 to %d", w, i, positionsMax)
		}
		if rule.alike() && w != c.Window[0] {
			return fmt.Errorf("sliding_window is %d in layer %d; in a %s model all layers have the same", w, i, c.Family)
		}
		if w > 0 && window > 0 && w != window {
			return fmt.Errorf("sliding_window is %d in layer %d but %d before; one model has one window", w, i, window)
		}
		window = max(window, w)
	}
	if window == 0 {
		return errors.New("the attention window of every layer is 0; Window must be nil then")
	}
	return nil
}

func (c Config) validateTokens() error {
	check := func(key string, id int32, absentIsFine bool) error {
		if absentIsFine && id == -1 {
			return nil
		}
		if id < 0 || int(id) >= c.Vocab {
			return fmt.Errorf("%s is %d, outside the vocabulary of %d tokens", key, id, c.Vocab)
		}
		return nil
	}
	for _, id := range c.EOS {
		if err := check("eos_token_id", id, false); err != nil {
			return err
		}
	}
	if err := check("bos_token_id", c.BOS, true); err != nil {
		return err
	}
	return check("pad_token_id", c.Pad, true)
}

package config

import "slices"

// Layer is the shape of one layer. Its tensors, its products and the activations that it keeps follow from it and from
// the model's [Features]. So two layers that are equal have the same layout, and can use the same memory in turn.
type Layer struct {
	Mixer                   Mixer
	Heads, KVHeads, HeadDim int // of attention
	Latent                  Latent
	Gate                    OutputGate
	Linear                  Linear // of a recurrent mixer
	KV                      KV

	MLP     int  // inner width of the MLP; 0: the layer has none
	Gated   bool // the MLP's first product is gate | up
	Experts bool // the layer has a router and experts

	PerLayer int // width of the layer's own embedding of a token; 0: it has none
}

// Mixer is the part of a layer in which tokens see each other.
type Mixer uint8

// The mixers.
const (
	Attention Mixer = iota
	GatedDeltaNet
	Mamba2
	ShortConv
	NoMixer // the layer is an MLP or experts alone
)

// KV says which matrices a layer has for keys and values.
type KV uint8

// The ways to keys and values.
const (
	OwnKV    KV = iota // a matrix for each
	KeysOnly           // the product of the keys is that of the values too
	SharedKV           // none: the layer attends to those of an earlier one, see [Config.KeysFrom]
)

// Layer returns the shape of layer i.
func (c Config) Layer(i int) Layer {
	l := Layer{Heads: c.Heads, KVHeads: c.KVHeads, HeadDim: c.HeadDim, Latent: c.Latent, Gated: c.Gated, Experts: c.ExpertsAt(i)}
	if l.MLP = c.SharedMLP; !l.Experts {
		l.MLP = c.MLP
	}
	c.shapeUnlike(i, &l)
	return c.withMixer(i, l)
}

// LayerShapes lists the different shapes that the model's layers have, in the order of their first layers.
func (c Config) LayerShapes() (shapes []Layer) {
	for i := range c.Layers {
		if l := c.Layer(i); !slices.Contains(shapes, l) {
			shapes = append(shapes, l)
		}
	}
	return shapes
}

// QueryCols is the width of the queries of all heads, Q.
func (l Layer) QueryCols() int { return l.Heads * l.HeadDim }

// KeyCols is the width of the keys of all heads, K, and that of the values.
func (l Layer) KeyCols() int { return l.KVHeads * l.HeadDim }

// MixerInCols is the number of columns of the product that the mixer reads: q | k | v for attention.
func (l Layer) MixerInCols() int {
	if !l.Plain() {
		return l.InColumn(Output)
	}
	if l.Latent.Enabled() {
		return l.QueryInCols() + l.Latent.KVRank + l.Latent.RopeDim
	}
	return l.QueryCols() + l.KVMatrices()*l.KeyCols()
}

// KVMatrices is the number of matrices that the layer has for keys and values.
func (l Layer) KVMatrices() int { return [...]int{OwnKV: 2, KeysOnly: 1, SharedKV: 0}[l.KV] }

// MixerOutCols is the width of the mixer's result, which the output product reads.
func (l Layer) MixerOutCols() int {
	if l.Mixer != Attention {
		return l.Linear.Width()
	}
	if l.Latent.Enabled() {
		return l.Heads * l.Latent.ValueDim
	}
	return l.QueryCols()
}

// InnerCols is the number of columns of the MLP's first product: 2·MLP for gate | up, or MLP without a gate.
func (l Layer) InnerCols() int {
	if l.Gated {
		return 2 * l.MLP
	}
	return l.MLP
}

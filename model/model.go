// Package model runs transformers forward and backward on a [device.Device], layer
// by layer: each layer's forward and backward stand side by side in one file.
//
// The model is single-device code. It knows nothing of ranks, rings or pieces: it
// reads working weights from flat buckets, adds gradients to flat buckets, and
// tells its [Hooks] when it needs a bucket and when a bucket's gradient is complete.
package model

// Names of axes in this package:
// N rows of a micro-batch (sequences times T), T tokens of a sequence, C hidden size,
// Q = heads·D, K = kvHeads·D, D head size, F MLP width, V vocabulary, U columns of the MLP's
// first product (2F with a gate, else F), S numbers that a norm keeps of a row.

import (
	"fmt"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
)

// Checkpointing says which activations of a layer are kept for its backward.
type Checkpointing uint8

// The modes. None keeps a layer's input, its projections and what the MLP's activation is
// of; Selective computes the latter again, which is more than half of the bytes for one
// of the forward's products; Full keeps only the layer's input and runs its forward again. All give the same bits.
const (
	CheckpointNone Checkpointing = iota
	CheckpointSelective
	CheckpointFull
)

// Options size a model's buffers.
type Options struct {
	DType         device.DType // type of weights and activations: F32 or BF16
	SeqLen        int          // T, tokens of one sequence
	Sequences     int          // most sequences in one micro-batch
	Group         int          // sequences whose weight gradient is one product, on a device with WholeSequences; 0: one
	Checkpointing Checkpointing
	ForwardOnly   bool // the model runs no backward and needs no gradient buffers
	SlotsMax      int  // most distinct ids that a rank reads in one step; 0: tokens of a micro-batch
	BucketAlign   int  // each bucket's flat weights are padded to a multiple of this many elements; 0: no padding
	// LayerSlots is the number of layers whose weights fit into memory: layer i shares its memory with layers i ±
	// LayerSlots, i ± 2·LayerSlots, … 0: every layer has memory of its own.
	LayerSlots int
	// Adapter is trained in place of the model's own weights, which keep the values that [Model.LoadWeights] sets.
	Adapter adapter.Config
	// Base says that only the models run that [Model.Beside] returns. Adapter is then the zero Config.
	Base bool
	// Freeze says which of the model's own weights are trained, if there is no adapter. The others keep their values
	// too.
	Freeze adapter.Freeze
	// Quantize keeps the matrices of the layers in four bits an element, see package nf4. They cannot be trained.
	Quantize bool
	// Weights keeps the matrices of a model that runs only forward in few bits, see [device.FormsCoded]; 0: in DType. Those
	// of experts, adapters and the embedding stay as they are.
	Weights device.Forms
	// Weighted makes room for batches with [Batch].Weigh.
	Weighted bool
	// Smoothing is the share of each target that all tokens of the vocabulary have alike in the training.
	Smoothing float64
	// Dropout is the share of the results of attention and MLP that the training drops before they join the residual
	// stream. That of the adapters' inputs is in Adapter.
	Dropout float64
}

// Hooks are called by a running model, in fixed order, from the goroutine that runs it. An error ends the run
// between two layers. Bucket numbers are those of the trained buckets, see [GradOrder].
type Hooks interface {
	// NeedWeights is called before a bucket's weights are used in a forward or a backward. When it returns, they
	// must be packed and current. next is the bucket that is needed after this one, or -1: its memory may be written
	// from this call on, because other weights in it are no longer needed.
	NeedWeights(bucket, next int) error
	// NeedGrad is called before a run adds to a bucket's gradients.
	NeedGrad(bucket int) error
	// GradReady is called when micro-batch at of the run has made its last addition to a bucket's gradient. The
	// sparse rows of the embedding become complete after all buckets.
	GradReady(bucket, at int) error
}

// Model is one set of weights on one device with the buffers to run them.
type Model struct {
	cfg config.Config
	dev device.Device
	opt Options
	mem arena

	layout      layout
	layers      []config.Layer // the shape of each layer
	weights     Weights
	lora        *adapters    // nil: the model's own weights are trained
	trainedPart *trainedPart // nil: all of them, or adapters
	first       int          // no backward comes to the layers before this one
	hooks       trainedHooks // memory for wrapHooks

	multiAdapter []MultiAdapterBatch // the micro-batches of the current run, if they are of several models; see multiadapter.go
	quantized    *quantized          // nil: the layers' weights are not quantized
	lanes        []*lane             // one for each micro-batch that can run together
	now          *lane               // the current lane
	scratch      scratch
	layerScratch []scratch // by layer: views of scratch in its shape
	ws           device.Buf
	ropes        []device.Tensor // [positions, rotated elements] F32, cos then sin; a second table is for layers with a window if they rotate differently
	ones         device.Tensor   // [1, widest norm] F32, for norms that add 1 to their weight, or have none

	chunks             chunkConstants
	latentRows         latentRows
	zeroIDs            device.Tensor // [1, N] I32 zeros, for layers with a factor on their output
	noBias, noBiasGrad device.Tensor // [1, C] for LayerNorms without a bias
	unusedNorms        device.Tensor // [2, widest norm] where frozen norms write their gradients, if there are any
	one                [1]Work       // memory for the argument of TrainTogether in Train
	shared             *shared       // of models that [Model.Beside] returned; else nil

	masks    device.Dropouts // of the device; nil: no dropout
	training bool            // whether the current run is one with dropout, if the model has any

	afterAttention func(layer int, k, v device.Tensor) // [Context] reads keys and values with it; nil in other runs
}

// New allocates a model. Its weights are undefined until each bucket's flat weights have been filled and
// [Model.Repack] was called.
func New(dev device.Device, cfg config.Config, opt Options) (_ *Model, err error) {
	if err := Supported(cfg); err != nil {
		return nil, err
	}
	if opt.SeqLen < 1 || opt.Sequences < 1 {
		return nil, fmt.Errorf("model: %d sequences of %d tokens cannot be run", opt.Sequences, opt.SeqLen)
	}
	if opt.SeqLen > cfg.MaxPositions {
		return nil, fmt.Errorf("sequence length %d is beyond the model's %d positions: --set data.sequenceLength=%[2]d", opt.SeqLen, cfg.MaxPositions)
	}
	if opt.SlotsMax == 0 {
		opt.SlotsMax = opt.SeqLen * opt.Sequences
	}
	opt.SlotsMax = max(opt.SlotsMax, cfg.VirtualTokens)
	if opt.Quantize {
		opt.LayerSlots = 1
	}
	m := &Model{cfg: cfg, dev: dev, opt: opt, mem: arena{dev: dev}, layout: newLayout(cfg)}
	for i := range cfg.Layers {
		m.layers = append(m.layers, cfg.Layer(i))
	}
	defer func() {
		if err != nil {
			m.Close()
		}
	}()
	for _, build := range []func() error{m.choose, m.newWeights, m.newQuantized, m.newDropout, m.newAdapters, m.newScratch, m.newWorkspace, m.newRopes, m.newLatentRows, m.newChunks, func() error { return m.SetLanes(1) }} {
		if err := build(); err != nil {
			return nil, fmt.Errorf("model: %w", err)
		}
	}
	return m, nil
}

// Supported refuses a configuration that devices need not be able to run.
func Supported(cfg config.Config) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	for _, l := range cfg.LayerShapes() {
		if l.HeadDim > device.HeadDimMax {
			return fmt.Errorf("head_dim is %d, this release trains heads of up to %d", l.HeadDim, device.HeadDimMax)
		}
	}
	return nil
}

// Config is the model's configuration.
func (m *Model) Config() config.Config { return m.cfg }

// Close frees the model's memory.
func (m *Model) Close() {
	for _, w := range m.weights.all {
		m.dev.FreeWeight(w)
	}
	m.weights.all = nil
	for _, l := range m.lanes {
		l.mem.free()
	}
	m.lanes = nil
	m.mem.free()
}

// rows is N, the number of rows, of the largest micro-batch.
func (m *Model) rows() int { return m.opt.SeqLen * m.opt.Sequences }

// arena is a list of allocations that are freed together.
type arena struct {
	dev  device.Device
	bufs []device.Buf
}

func (a *arena) bytes(k device.Kind, n int64) (device.Buf, error) {
	b, err := a.dev.Alloc(n, k)
	if err == nil {
		a.bufs = append(a.bufs, b)
	}
	return b, err
}

func (a *arena) tensor(k device.Kind, dt device.DType, rows, cols int) (device.Tensor, error) {
	b, err := a.dev.Alloc(int64(rows)*int64(cols)*dt.Size(), k)
	if err != nil {
		return device.Tensor{}, err
	}
	a.bufs = append(a.bufs, b)
	return device.Make(b, dt, rows, cols), nil
}

// tensors allocates one tensor per destination, all of one kind.
func (a *arena) tensors(k device.Kind, list []tensorSpec) error {
	for _, t := range list {
		x, err := a.tensor(k, t.dt, t.rows, t.cols)
		if err != nil {
			return err
		}
		*t.dst = x
	}
	return nil
}

type tensorSpec struct {
	dst        *device.Tensor
	dt         device.DType
	rows, cols int
}

func (a *arena) free() {
	for _, b := range a.bufs {
		a.dev.Free(b)
	}
	a.bufs = nil
}

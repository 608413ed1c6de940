package shard

import (
	"fmt"
	"math"
	"strings"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/optim"
)

// Checkpointing says which activations are kept for the backward, and which are computed again.
type Checkpointing int

// The modes. Selective does not keep gate and up; full keeps only the input of each layer.
const (
	KeepAll Checkpointing = iota
	KeepSome
	KeepInputs
)

// ModelUse says how a worker runs the model.
type ModelUse struct {
	Stage         Stage
	Checkpointing Checkpointing
	MicroBatch    int // sequences of one forward and backward
	Together      int // micro-batches that run together, layer by layer
}

// ModelBytes is the memory that the model takes on one worker.
type ModelBytes struct{ Weights, Activations, Workspace int64 }

// MemoryInput has everything on which the memory of a worker depends. All counts are positive.
type MemoryInput struct {
	Table     Table
	GradOrder []int // the buckets in the order of the backward
	Hidden    int   // width of the embedding
	// Model measures the memory of the model itself, so that this package need not know its layers.
	Model         func(ModelUse) ModelBytes
	Stage         Stage
	Mirror        bool // whether the job has protect: mirror
	WorkersMin    int  // fewest and most workers that the job may run on
	WorkersMax    int
	MicroBatch    int // sequences of one forward and backward
	MicroBatches  int // micro-batches of a rank in one step
	Group         int // the job's train.gradientGroup, of which MicroBatch is a multiple
	Checkpointing Checkpointing
	SparseRows    int   // most distinct ids that a rank reads in a step, which are rows of the embedding's sparse gradient
	WireBF16      bool  // whether the ring keeps copies in bf16
	Offload       bool  // whether the job has resources.offload
	Offloads      bool  // whether its devices have memory of their own, so that this has an effect
	Budget        int64 // what a worker may use of its memory, 0: no limit; it matters with Disk only
	Disk          int64 // what it may use of its disk for the optimizer's state
	DiskStaging   int64 // memory through which that state passes
	// Fewer returns the same job with fewer ranks, each with gradients of its own. ok is false if the job cannot
	// have that number of ranks. Fewer may be nil.
	Fewer func(worldSize int) (MemoryInput, bool)
	// Lighter are jobs that learn the same data in another way, in less memory, the nearest first. They are advised where
	// nothing else makes the job fit.
	Lighter []Lighter
}

// Lighter is another way to learn the same data.
type Lighter struct {
	Advice string                     // the settings that choose it
	Input  func() (MemoryInput, bool) // ok is false if the job cannot learn so
}

// Memory is the number of bytes on one worker, by part.
type Memory struct {
	Workers int // number of workers for which the other fields hold
	Ranks   int // ranks on the worker

	Weights     int64 // working weights, packed; in stage 3 only those of two layers and of the ends of the model
	Gradients   int64 // gradients of each hosted rank: all or, from stage 2 on, those of two buckets
	Reduced     int64 // reduced gradients of the pieces held, until they are applied
	Optimizer   int64 // fp32 master weights, and what the optimizer keeps beside them
	Mirrors     int64 // the same for mirrored ranks, and their reduced gradients
	Staging     int64 // two buckets that are being sent round the ring
	Activations int64 // activations kept from forward to backward, and gradients inside the current layer
	Workspace   int64 // workspace of the current operation: mostly the logits of a chunk of tokens
	Offloaded   int64 // optimizer state in the machine's memory beside a GPU; no part of the total
	OnDisk      int64 // optimizer state, also of mirrored ranks, that memory has no room for; no part of the total
}

// Part is one line of a memory table.
type Part struct {
	Name  string
	Bytes int64
}

// Parts lists the parts in a fixed order, with names for the user.
func (m Memory) Parts() []Part {
	return []Part{
		{"weights", m.Weights}, {"gradients", m.Gradients}, {"reduced gradients", m.Reduced},
		{"optimizer", m.Optimizer}, {"mirrors", m.Mirrors}, {"ring staging", m.Staging},
		{"activations", m.Activations}, {"workspace", m.Workspace},
	}
}

// Total is the sum of all parts.
func (m Memory) Total() int64 {
	var n int64
	for _, p := range m.Parts() {
		n += p.Bytes
	}
	return n
}

// ModelState is the part of the total that does not depend on the number of tokens in a micro-batch: weights,
// gradients, optimizer and mirrors.
func (m Memory) ModelState() int64 {
	return m.Weights + m.Gradients + m.Reduced + m.Optimizer + m.Mirrors
}

// WorstMemory is the memory of the worker that needs most, in the worst allowed placement on WorkersMin to
// WorkersMax workers.
func WorstMemory(in MemoryInput) Memory {
	worst := MemoryOn(in, in.WorkersMin)
	for workers := in.WorkersMin + 1; workers <= min(in.WorkersMax, in.Table.WorldSize()); workers++ {
		if m := MemoryOn(in, workers); m.Total() > worst.Total() {
			worst = m
		}
	}
	return worst
}

// MemoryOn is the memory of the worker that needs most when the job runs on the given number of workers, which is at
// most the world size.
func MemoryOn(in MemoryInput, workers int) Memory {
	worldSize := in.Table.WorldSize()
	ranks := int64(ceilDiv(worldSize, workers))
	padded, segment := in.Table.Padded(), in.Table.SegmentElems()
	m := Memory{Workers: workers, Ranks: int(ranks)}
	sparse := 4 * int64(in.SparseRows) * int64(in.Hidden+1) * ranks // the rows and their ids
	m.Gradients = 4*padded*ranks + sparse
	most, all := in.Table.StateWords()
	m.Reduced, m.Optimizer = 4*segment*ranks, 4*most*ranks
	if in.Stage == StageReplicated {
		m.Reduced, m.Optimizer = 4*padded, 4*all
	} else if in.Mirror && workers > 1 {
		m.Mirrors = m.Optimizer + m.Reduced // half of the ranks of each neighbour
	}
	if in.Offload && in.Offloads {
		m.Offloaded, m.Optimizer = m.Optimizer, 0
		if m.Mirrors > 0 {
			m.Offloaded, m.Mirrors = 2*m.Offloaded, m.Reduced
		}
	}
	if worldSize == 1 {
		m.Reduced = 0 // the gradients are the sums
	}
	use := ModelUse{Stage: in.Stage, Checkpointing: in.Checkpointing, MicroBatch: in.MicroBatch, Together: 1}
	if in.Stage >= StageGradients && worldSize > 1 {
		m.Gradients = 4*in.Table.Window(in.GradOrder)*ranks + sparse
		use.Together = int(ranks) * in.MicroBatches
	}
	if workers > 1 {
		m.Staging = 2 * 4 * in.Table.BucketMax()
	}
	if in.WireBF16 {
		m.Staging += 2 * in.Table.BucketMax() / int64(worldSize)
	}
	model := in.Model(use)
	m.Weights, m.Activations, m.Workspace = model.Weights, model.Activations, model.Workspace
	if over := m.Total() - in.Budget; in.Budget > 0 && in.Disk > 0 && over > 0 {
		m.Workspace += in.DiskStaging
		m.toDisk(min(over+in.DiskStaging, in.Disk))
	}
	return m
}

// toDisk puts so much of the optimizer's state on the disk, or all of it.
func (m *Memory) toDisk(bytes int64) {
	state := m.Optimizer
	own := min(bytes, state)
	m.OnDisk, m.Optimizer = own, m.Optimizer-own
	if m.Mirrors > 0 { // as much state again, and sums
		mirrored := min(bytes-own, state)
		m.OnDisk, m.Mirrors = m.OnDisk+mirrored, m.Mirrors-mirrored
	}
}

// CheckMemory refuses a job whose worst placement needs more than budget bytes on a worker. The error names the
// largest parts, and the single changes with which the job would fit.
func CheckMemory(in MemoryInput, budget int64) error {
	in.Budget = budget
	m := WorstMemory(in)
	if m.Total() <= budget {
		return nil
	}
	largest := m.Parts()[0]
	for _, p := range m.Parts() {
		if p.Bytes > largest.Bytes {
			largest = p
		}
	}
	return fmt.Errorf("a worker needs %s and has %s (largest part: %s, %s; %d of %d ranks on one worker%s): %s",
		console.Bytes(m.Total()), console.Bytes(budget), largest.Name, console.Bytes(largest.Bytes), m.Ranks, in.Table.WorldSize(), padding(in.Table), remedy(in, budget))
}

// padding says so if most of what the ranks keep of the buckets is padding, as with a small adapter on many ranks.
func padding(t Table) string {
	if t.Padded() < 4*t.Params() {
		return ""
	}
	return fmt.Sprintf("; each of them fills the %d trained numbers up to %d, because every part is cut into %d pieces of at least %d", t.Params(), t.Padded(), t.WorldSize(), Align)
}

// remedy names the changes of which each alone would make the job fit.
func remedy(in MemoryInput, budget int64) string {
	var fit []string
	try := func(advice string, change func(*MemoryInput)) {
		with := in
		change(&with)
		if WorstMemory(with).Total() <= budget {
			fit = append(fit, advice)
		}
	}
	if in.Stage == StageReplicated {
		try("--set cluster.zero=1", func(c *MemoryInput) { c.Stage = StageOptimizer })
	}
	if in.Stage < StageGradients {
		try("--set cluster.zero=2", func(c *MemoryInput) { c.Stage = StageGradients })
	}
	if in.Stage < StageWeights {
		try("--set cluster.zero=3", func(c *MemoryInput) { c.Stage = StageWeights })
	}
	if in.MicroBatch > 1 {
		try(in.singleSequences(), func(c *MemoryInput) { c.MicroBatch = 1 })
	}
	if in.Checkpointing == KeepAll {
		try("--set train.activationCheckpointing=selective", func(c *MemoryInput) { c.Checkpointing = KeepSome })
	}
	if in.Checkpointing != KeepInputs {
		try("--set train.activationCheckpointing=full", func(c *MemoryInput) { c.Checkpointing = KeepInputs })
	}
	if in.Offloads && !in.Offload {
		try("--set resources.offload=true", func(c *MemoryInput) { c.Offload = true })
	}
	if in.DiskStaging > 0 {
		with := in
		with.Disk = math.MaxInt64
		if m := WorstMemory(with); m.Total() <= budget {
			const unit = 1e9 // also what an SSD reads or writes in a second, about
			fit = append(fit, fmt.Sprintf("--set resources.disk=%dGB (a step then reads and writes %s there, which takes about %d s)",
				m.OnDisk*21/20/unit+1, console.Bytes(m.OnDisk), 2*m.OnDisk/unit+1))
		}
	}
	if in.Table.Optimizer() == optim.AdamW {
		try("--set train.optimizer.name=adamw8bit", func(c *MemoryInput) { c.Table = c.Table.For(optim.AdamW8) })
	}
	for workers := in.WorkersMin + 1; workers <= in.WorkersMax; workers++ {
		if len(fit) > 0 {
			break
		}
		try(fmt.Sprintf("--set cluster.workers.min=%d", workers), func(c *MemoryInput) { c.WorkersMin = workers })
	}
	for worldSize := in.Table.WorldSize() - 1; worldSize >= in.WorkersMin && in.Fewer != nil; worldSize-- {
		if with, ok := in.Fewer(worldSize); ok && WorstMemory(with).Total() <= budget {
			fit = append(fit, fmt.Sprintf("--set cluster.worldSize=%d, which no more workers can share", worldSize))
			break
		}
	}
	for _, l := range in.Lighter {
		if len(fit) > 0 {
			break
		}
		if with, ok := l.Input(); ok && WorstMemory(with).Total() <= budget {
			fit = append(fit, l.Advice)
		}
	}
	if len(fit) == 0 {
		return "use a smaller model, shorter sequences (--set data.sequenceLength=N), or machines with more memory"
	}
	return strings.Join(fit, ", or ")
}

// singleSequences is how a user asks for micro-batches of one sequence.
func (in MemoryInput) singleSequences() string {
	if in.Group > 1 {
		return "--set train.microBatch=1 --set train.gradientGroup=1"
	}
	return "--set train.microBatch=1"
}

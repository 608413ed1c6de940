// Package forecast says how a job would run on GPUs that are not there: whether it fits, with which settings it is
// fastest, and how long a step takes. Memory is what the trainer would allocate; time is a model (docs/SCALE.md).
package forecast

import (
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/admit"
)

// DefaultShare is the share of a card's rate that products are taken to reach, if nothing else is said.
const DefaultShare = 0.4

// spare is the share of a card's memory that the driver and its kernels need.
const spare = 0.06

// Cluster is the machines that a job would have.
type Cluster struct {
	Card    Card
	Nodes   int
	PerNode int     // GPUs in each machine
	Network float64 // between machines, Gbit/s in each direction
	Share   float64 // of the card's rate that the job's products reach
	Ring    float64 // bytes a second that the processors beside a GPU pass on, such as RingRate
	Mirror  bool    // whether each worker keeps the state of another one; Of sets it
	// Fixed tells whether a key of the job file keeps the job's value, where the fastest one would be chosen; nil: none does.
	Fixed func(key string) bool

	params, trained, tokens int64   // of the job
	buckets, share          int     // share: sequences of a rank in a step
	wireBytes, sumBytes     float64 // of a gradient on its way round, and of a sum that goes to all
	rows                    float64
}

// GPUs is the number of cards.
func (c Cluster) GPUs() int { return c.Nodes * c.PerNode }

// Validate names the first value that is not possible.
func (c Cluster) Validate() error {
	switch {
	case c.Nodes < 1 || c.PerNode < 1 || c.Nodes > shard.WorldSizeMax || c.PerNode > shard.WorldSizeMax || c.GPUs() > shard.WorldSizeMax:
		return fmt.Errorf("%d machines with %d GPUs each: a job has 1 to %d GPUs", c.Nodes, c.PerNode, shard.WorldSizeMax)
	case !(c.Network > 0): // NaN too
		return fmt.Errorf("a network of %g Gbit/s carries nothing", c.Network)
	case !(c.Share > 0 && c.Share <= 1):
		return fmt.Errorf("%g of a card's rate: it is a share above 0 and up to 1", c.Share)
	case !(c.Ring > 0):
		return fmt.Errorf("workers that pass on %g GB/s get nowhere", c.Ring/1e9)
	}
	return nil
}

// option is a choice of what changes memory and time, but not the weights' bits.
type option struct {
	stage shard.Stage
	micro int
	again jobspec.ActivationCheckpointing
	// offload keeps the optimizer's state in the machine's memory.
	offload bool
}

// Result is how a job would run.
type Result struct {
	WorldSize int // at most the number of GPUs, and a divisor of the global batch
	Fits      bool
	// The rest is of the fastest settings that fit, or of those that need the least memory.
	Stage         shard.Stage
	MicroBatch    int
	Checkpointing jobspec.ActivationCheckpointing
	Offload       bool
	Memory        shard.Memory
	Limit         int64 // bytes of a card that a job may have
	Time          Time
	Tokens        int64 // of a step
	// Crossings is how often what goes round the ring passes the network of each machine, where that makes it slower; else 1.
	Crossings int
}

// card answers questions about a device as a GPU would: no weight is packed.
type card struct{ device.Device }

func (c card) Info() device.Info {
	info := c.Device.Info()
	info.PackedCopies, info.Offloads = [2]int{}, true
	return info
}

// Of finds the fastest way to run a job. Only sizes are asked of dev.
func Of(dev device.Device, c config.Config, job *jobspec.Job, on Cluster) (best Result, err error) {
	if err := on.Validate(); err != nil {
		return best, err
	}
	if on.Fixed == nil {
		on.Fixed = func(string) bool { return false }
	}
	job = admit.CountedTokens(job)
	world := min(on.GPUs(), job.Train.GlobalBatch)
	if on.Fixed("cluster.worldSize") {
		world = min(world, job.Cluster.WorldSize)
	}
	for job.Train.GlobalBatch%world != 0 {
		world--
	}
	share := job.Train.GlobalBatch / world
	on.PerNode = max(1, world/on.Nodes)
	on.Nodes = (world + on.PerNode - 1) / on.PerNode
	on.describe(c, job, share)
	limit := int64(on.Card.Memory * 1e9 * (1 - spare))
	micros := slices.DeleteFunc(divisors(share), func(m int) bool { return m%job.Train.Group() != 0 })
	if len(micros) == 0 {
		return best, fmt.Errorf("train.gradientGroup: is %d, and each of %d ranks has %d sequences of a step", job.Train.Group(), world, share)
	}
	if m := int(job.Train.MicroBatch); m > 0 && on.Fixed("train.microBatch") {
		if share%m != 0 {
			return best, fmt.Errorf("train.microBatch: is %d, and each of %d ranks has %d sequences of a step", m, world, share)
		}
		micros = []int{m}
	}
	for _, o := range options(job, on.Fixed) {
		for _, o.micro = range micros {
			with := *job
			with.Cluster.WorldSize, with.Cluster.Zero, with.Train.ActivationCheckpointing, with.Resources.Offload = world, new(int(o.stage)), o.again, o.offload
			memory, trained, err := admit.MemoryOn(card{dev}, c, &with, world, o.micro)
			if err != nil {
				return best, err
			}
			on.trained = trained
			r := Result{
				WorldSize: world, Fits: memory.Total() <= limit, Stage: o.stage, MicroBatch: o.micro, Checkpointing: o.again, Offload: o.offload,
				Memory: memory, Limit: limit, Time: timeOf(on, workOf(c, trained, job.Data.SequenceLength), o), Tokens: on.tokens, Crossings: 1,
			}
			if on.link() < on.Ring {
				r.Crossings = on.crossings()
			}
			if best.WorldSize == 0 || r.better(best) {
				best = r
			}
			if r.Fits { // fewer sequences at a time are no faster
				break
			}
		}
	}
	return best, nil
}

// describe notes what of a job counts for the time of its steps.
func (c *Cluster) describe(model config.Config, job *jobspec.Job, share int) {
	c.params, c.tokens = model.Params(), int64(job.Train.GlobalBatch)*int64(job.Data.SequenceLength)
	c.buckets, c.share, c.wireBytes, c.Mirror = model.Layers+2, share, 4, job.Cluster.Protect == jobspec.ProtectMirror
	c.sumBytes = 4
	switch job.Cluster.Wire {
	case jobspec.WireBF16:
		c.wireBytes = 2
	case jobspec.WireFP8:
		c.wireBytes, c.sumBytes = 257./256, 257./256
	}
	read := share * job.Data.SequenceLength
	if most := admit.MethodOf(job).EmbeddingRows(model, read); most > 0 {
		c.rows = min(float64(most), rowsOf(float64(read), model.Vocab)) * float64(model.Hidden)
	}
}

// divisors are those of n, the largest first.
func divisors(n int) (list []int) {
	for d := n; d >= 1; d-- {
		if n%d == 0 {
			list = append(list, d)
		}
	}
	return list
}

// options are all choices but that of the micro-batch.
func options(job *jobspec.Job, fixed func(key string) bool) (list []option) {
	for _, offload := range []bool{false, true} {
		for stage := shard.StageReplicated; stage <= shard.StageWeights; stage++ {
			for _, again := range []jobspec.ActivationCheckpointing{jobspec.ActivationCheckpointingNone, jobspec.ActivationCheckpointingSelective, jobspec.ActivationCheckpointingFull} {
				other := fixed("resources.offload") && offload != job.Resources.Offload ||
					fixed("cluster.zero") && int(stage) != *job.Cluster.Zero || fixed("train.activationCheckpointing") && again != job.Train.ActivationCheckpointing
				if !other {
					list = append(list, option{stage: stage, again: again, offload: offload})
				}
			}
		}
	}
	return list
}

// better tells whether to take r: one that fits, then the faster one, or else the smaller one.
func (r Result) better(than Result) bool {
	switch {
	case r.Fits != than.Fits:
		return r.Fits
	case r.Fits:
		return r.Time.Step < than.Time.Step
	}
	return r.Memory.Total() < than.Memory.Total()
}

package forecast

import (
	"fmt"
	"strings"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/shard"
)

// waitsMost is the share of a step above which a plan says that its workers wait for each other.
const waitsMost = 0.5

// Notes says what in a job costs much of its time, and what would shorten it.
func (r Result) Notes(job *jobspec.Job) (notes []string) {
	if waits := 1 - (r.Time.Compute+r.Time.Update)/r.Time.Step; waits > waitsMost {
		ways := []string{"a larger train.globalBatch"}
		if job.Cluster.Wire == jobspec.WireFP32 {
			ways = append(ways, "--set cluster.wire=bf16")
		}
		if job.Method == jobspec.MethodFull {
			ways = append(ways, "--set method=lora")
		}
		notes = append(notes, fmt.Sprintf("%.0f %% of a step waits for gradients and weights of other workers; %s would shorten that", 100*waits, oneOf(ways)))
	}
	if r.Crossings > 1 {
		notes = append(notes, fmt.Sprintf("with cluster.protect=mirror neighbours are on different machines, so that every byte passes each network %d times; checkpoint passes it once", r.Crossings))
	}
	return notes
}

func oneOf(ways []string) string {
	last := len(ways) - 1
	if last == 0 {
		return ways[0]
	}
	return strings.Join(ways[:last], ", ") + " or " + ways[last]
}

// TooLong says that a single sequence is more than a GPU of a cluster has room for, so that no number of GPUs helps; nil if
// it is not.
func TooLong(dev device.Device, c config.Config, job *jobspec.Job, on Cluster) error {
	// As many GPUs as can be, with a sequence each.
	with := *job
	with.Train.GlobalBatch, with.Cluster.WorldSize, with.Train.MicroBatch, with.Train.GradientGroup = shard.WorldSizeMax, shard.WorldSizeMax, 0, 0
	on.Nodes, on.PerNode = shard.WorldSizeMax, 1
	r, err := Of(dev, c, &with, on)
	if err != nil || r.Fits {
		return err
	}
	needed, sequence := r.Memory.Total(), r.Memory.Activations+r.Memory.Workspace
	fits := 0
	for n := 1; n < job.Data.SequenceLength && needed-sequence+int64(n)*(sequence/int64(job.Data.SequenceLength)) <= r.Limit; n *= 2 {
		fits = n
	}
	if fits == 0 {
		return nil
	}
	return fmt.Errorf("with one sequence of %d tokens a GPU needs %s, and it has %s: more GPUs do not help, because a sequence is on one GPU; --set data.sequenceLength=%d, or GPUs with more memory",
		job.Data.SequenceLength, console.Bytes(needed), console.Bytes(r.Limit), fits)
}

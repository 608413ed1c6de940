package forecast

import (
	"math"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/shard"
)

// Constants of the model of time. docs/SCALE.md says how they were measured.
const (
	// hopSeconds is how long a small message takes from one worker of the ring to the next.
	hopSeconds = 50e-6
	// stepSeconds is the processor time of a worker for a step that it takes with others, and frameSeconds that for each
	// message that it passes on, beside arithmetic and the messages' bytes.
	stepSeconds  = 4e-3
	frameSeconds = 25e-6
	// PassRate is how many bytes of the ring a processor receives, adds and sends in a second. RingRate is that of a worker
	// that has processors enough: it receives and sends at the same time.
	PassRate = 1.5e9
	RingRate = 2 * PassRate
	// hostLink is how fast a GPU exchanges data with the machine's memory, in bytes a second.
	hostLink = 25e9
)

// backwardShare is the part of a step's arithmetic during which gradients can already be sent.
const backwardShare = 2. / 3

// work is the arithmetic of a model for one token, in multiply-adds.
type work struct {
	products  float64 // weights that a token meets in a forward
	gateUp    float64 // those of them that selective checkpointing has multiplied twice
	attention float64 // scores and sums, of a token in the middle of its sequence
	trained   float64 // weights whose gradient is needed
}

func workOf(c config.Config, trained int64, tokens int) (w work) {
	mlps := 0.
	for layer := range c.Layers {
		l := c.Layer(layer)
		w.products += float64(c.Hidden*(l.MixerInCols()+l.MixerOutCols()) + l.Latent.QueryRank*l.QueryCols() + l.Latent.KVRank*l.KeyValueUpCols())
		w.products += float64(3 * c.Hidden * l.PerLayer) // its gate, its output, and its part of the projection
		mlp := float64(c.Hidden * l.MLP)
		if l.Experts {
			mlp += float64(c.Hidden * c.ExpertMLP * c.TokenExperts)
		}
		mlps += mlp
		met := float64(tokens)
		if window := c.WindowAt(layer); window > 0 {
			met = min(met, 2*float64(window))
		}
		w.attention += float64(3 * l.Linear.Width() * l.Linear.KeyDim) // linear attention passes its state two or three times
		w.attention += float64(l.QueryCols()) * met                    // half of the sequence comes before a token, for scores and for sums
	}
	w.gateUp = 2 * mlps
	w.products += 3*mlps + float64(c.Hidden*c.Vocab)
	w.trained = min(float64(trained), w.products)
	return w
}

// perToken is the number of floating-point operations for one token, forward and backward.
func (w work) perToken(again jobspec.ActivationCheckpointing) float64 {
	forward := w.products + w.attention
	adds := forward + (w.products + 2*w.attention) + w.trained
	switch again {
	case jobspec.ActivationCheckpointingFull:
		adds += forward
	case jobspec.ActivationCheckpointingSelective:
		adds += w.gateUp
	}
	return 2 * adds
}

// Load is what a step gives its workers to do and to send, in bytes and seconds.
type Load struct {
	Arithmetic float64 // seconds that one worker alone would take for all of it
	Update     float64 // seconds of the optimizer on each worker
	Gradients  float64 // bytes of all trained weights' gradients
	Weights    float64 // bytes of the weights that go to all
	Rows       float64 // bytes of the rows of the embedding that one worker has used: they go to all others
	Buckets    int
	Stage      shard.Stage
	Micros     int // micro-batches of a worker, one after the other
}

// Ring is the workers of a job and what is between them.
type Ring struct {
	Workers int
	Link    float64 // bytes a second from each worker to the next: the slowest of the ring
	Rate    float64 // bytes a second that the processors of one worker pass on
	Hop     float64 // seconds of a small message to the next worker
	// Shared is how many processors all workers share, for arithmetic and messages; 0: each has its own, and messages
	// cost its GPU nothing.
	Shared int
}

// Time is how long a step takes, by part, in seconds.
type Time struct {
	Compute float64 `json:"compute"`
	Reduce  float64 `json:"reduce"` // gradients round the ring, most of it during the backward
	Gather  float64 `json:"gather"` // weights to all, beside the next forward from stage 1 on
	Update  float64 `json:"update"`
	Vote    float64 `json:"vote"` // messages that go round one after the other: the last sums, votes, decision, first weights
	Step    float64 `json:"step"`
}

// StepTime is the model of a step's time; docs/SCALE.md has it as a table.
func StepTime(l Load, r Ring) (t Time) {
	n := float64(r.Workers)
	t.Compute, t.Update = l.Arithmetic/n, l.Update
	part, gathers := (n-1)/n, 1.
	if l.Stage == shard.StageWeights {
		gathers = 2
	}
	var messages float64 // processor time of a worker for those of a step
	send := func(bytes, frames float64) float64 {
		if r.Workers == 1 {
			return 0
		}
		own := bytes/r.Rate + frames*frameSeconds
		if messages += own; r.Shared > 0 {
			return bytes / r.Link
		}
		return max(bytes/r.Link, own)
	}
	pieces := float64(l.Buckets) * (n - 1)
	t.Reduce = send(part*l.Gradients, pieces) + send((n-1)*l.Rows, n-1)
	t.Gather = send(gathers*part*l.Weights, gathers*pieces)
	t.Vote = 4*(n-1)*r.Hop + send(0, n/2)
	if r.Shared > 0 {
		if r.Workers > 1 {
			messages += stepSeconds
		}
		t.Compute = (l.Arithmetic + n*messages) / min(n, float64(r.Shared))
		t.Update *= max(1, n/float64(r.Shared))
	}
	// The first weights are needed at once, and the last gradients come when all is computed.
	beside := func(took, meanwhile float64) float64 { return max(took-meanwhile, took/float64(l.Buckets)) }
	backward, forward := backwardShare*t.Compute, (1-backwardShare)*t.Compute
	if l.Stage < shard.StageGradients { // only the last micro-batch completes gradients, and the first one needs all weights
		backward, forward = backward/float64(max(1, l.Micros)), forward/float64(max(1, l.Micros))
	}
	t.Step = t.Compute + t.Update + t.Vote
	switch l.Stage {
	case shard.StageReplicated: // all workers have the sums before they vote
		t.Step += beside(t.Reduce, backward) + t.Gather
	case shard.StageWeights: // the backward needs the weights too
		t.Step += beside(t.Reduce+t.Gather/2, backward) + beside(t.Gather/2, forward)
	default:
		t.Step += beside(t.Reduce, backward) + beside(t.Gather, forward)
	}
	return t
}

// rowsOf estimates how many rows of the embedding so many tokens of text use: the more there are, the fewer are new.
func rowsOf(tokens float64, vocabulary int) float64 {
	return min(tokens, 8*math.Pow(tokens, 0.6), float64(vocabulary))
}

// timeOf is how long a step takes on a cluster.
func timeOf(c Cluster, w work, o option) Time {
	n := float64(c.GPUs())
	l := Load{
		Arithmetic: w.perToken(o.again) * float64(c.tokens) / (c.Card.TFLOPS * 1e12 * c.Share),
		Gradients:  c.wireBytes * float64(c.trained), Weights: 2 * float64(c.trained), Rows: 4 * c.rows, Buckets: c.buckets, Stage: o.stage, Micros: c.share / max(1, o.micro),
	}
	state := float64(c.trained)
	switch o.stage {
	case shard.StageReplicated:
		l.Weights = c.sumBytes * float64(c.trained) // the sums
	case shard.StageWeights:
		l.Weights = 2 * float64(c.params)
	}
	if o.stage != shard.StageReplicated {
		state /= n
	}
	l.Update = 28 * state / (c.Card.Bandwidth * 1e9)
	if o.offload {
		l.Update = 28 * state / hostLink
	}
	return StepTime(l, Ring{Workers: c.GPUs(), Link: c.link(), Rate: c.Ring, Hop: hopSeconds})
}

// link is how many bytes a second each worker can send to the next. Workers of a machine are neighbours, so that each
// byte passes a machine's network once; but mirrors stand on other machines, and so do all neighbours then.
func (c Cluster) link() float64 {
	if c.Nodes == 1 {
		return math.Inf(1)
	}
	return c.Network / 8 * 1e9 / float64(c.crossings())
}

// crossings is how often what goes round the ring passes the network of a machine.
func (c Cluster) crossings() int {
	if c.Mirror && c.Nodes > 1 {
		return c.PerNode
	}
	return 1
}

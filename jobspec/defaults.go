package jobspec

import (
	"reflect"
	"strings"

	"github.com/skein-ml/skein/optim"
)

// Limits of a job file. The rest of the program has to be correct only within them, and they find a zero too many
// before it leads to a huge allocation.
const (
	worldSizeMax      = WorldSizeMax
	sequenceLengthMin = 8
	sequenceLengthMax = 1 << 20
	globalBatchMax    = 1 << 20
	stepsMax          = 1 << 30
	threadsMax        = 1024
	exactMatchMax     = 1 << 16
	maxNewTokensMax   = 1 << 16
	promptsMax        = 256
	shardBytesMin     = 1 << 20 // a smaller limit for safetensors files is most likely a mistake
	memoryBytesMin    = 64 << 20
	priorityMax       = 100 // the lowest priority is −100
	rankMax           = 1 << 12
	alphaMax          = 1 << 20
	virtualTokensMax  = 256
	trainTokensMax    = 4096
	replayShareMax    = 0.9
	replayTextsMax    = 1 << 20
)

// Adapts tells whether the method trains an adapter beside a model's matrices.
func (m Method) Adapts() bool { return m == MethodLoRA || m == MethodIA3 }

// Precedes tells whether the method trains virtual tokens, which stand before each document.
func (m Method) Precedes() bool { return m == MethodPrompt || m == MethodPrefix }

// EnsureDefaults sets every field that was left out. It never changes a field that was given, and a second call
// changes nothing. Fields without a sensible default (name, model, data, learning rate, steps or epochs) stay empty,
// and Validate asks for them.
func (j *Job) EnsureDefaults() {
	setDefault(&j.Kind, KindFineTune)
	if len(j.Adapters) > 0 && len(j.each) == 0 {
		for _, e := range j.Adapters {
			m := j.alone(e)
			m.EnsureDefaults()
			j.each = append(j.each, m)
		}
		setDefault(&j.Method, MethodLoRA)
	}
	if j.Method == "" && j.Adapter.VirtualTokens > 0 {
		j.Method = MethodPrompt
	}
	if j.Method == "" && !reflect.ValueOf(j.Adapter).IsZero() {
		j.Method = MethodLoRA
	}
	setDefault(&j.Method, MethodFull)
	j.ensureLossDefaults()
	j.Adapter.AlsoTrain = separated(j.Adapter.AlsoTrain)
	switch j.Method {
	case MethodLoRA:
		j.ensureAdapterDefaults()
	case MethodIA3:
		j.Adapter.Targets = separated(j.Adapter.Targets)
		setDefault(&j.Train.Optimizer.LearningRate, 5e-3)
		setDefaultPtr(&j.Train.Optimizer.WeightDecay, 0)
	case MethodPrompt: // vectors are few and far from where they have to go
		setDefault(&j.Adapter.VirtualTokens, 20)
		setDefault(&j.Train.Optimizer.LearningRate, 3e-2)
		setDefaultPtr(&j.Train.Optimizer.WeightDecay, 0)
	case MethodPrefix:
		setDefault(&j.Adapter.VirtualTokens, 20)
		setDefault(&j.Train.Optimizer.LearningRate, 1e-2)
		setDefaultPtr(&j.Train.Optimizer.WeightDecay, 0)
	}
	j.Data.ensureDefaults()
	j.Cluster.ensureDefaults()
	j.Train.ensureDefaults(j.Cluster.WorldSize)
	j.ensureStopDefaults()
	setDefault(&j.Eval.MaxNewTokens, 64)
	setDefault(&j.Checkpoint.Keep, 3)
	if j.Checkpoint.Store == "" {
		j.Checkpoint.Store, j.ownStore = "./checkpoints", true
	}
	if j.Name != "" {
		setDefault(&j.Output.Export, "./"+j.Name)
	}
	setDefault(&j.Output.DType, DTypeBF16)
	setDefault(&j.Output.MaxShard, 5<<30)
}

// ensureAdapterDefaults sets the values on which most guides agree: adapters for all matrices, no weight decay, and
// ten times the learning rate of full tuning.
func (j *Job) ensureAdapterDefaults() {
	a := &j.Adapter
	a.Targets, a.ModuleRanks, a.ModuleAlphas = separated(a.Targets), separated(a.ModuleRanks), separated(a.ModuleAlphas)
	if len(a.Targets) == 1 && a.Targets[0] == "all-linear" { // peft's word for what is adapted anyway
		a.Targets = nil
	}
	setDefault(&j.Adapter.Rank, 16)
	setDefault(&j.Adapter.Alpha, 2*float64(j.Adapter.Rank))
	setDefault(&j.Train.Optimizer.LearningRate, j.Train.Optimizer.Rule().Rates.Adapter.Default)
	setDefaultPtr(&j.Train.Optimizer.WeightDecay, 0)
}

// separated cuts texts at commas, as people write lists on a command line. Regular expressions between slashes stay whole.
func separated[T ~[]string](texts T) (list T) {
	for _, text := range texts {
		if strings.HasPrefix(text, "/") {
			list = append(list, text)
			continue
		}
		for part := range strings.SplitSeq(text, ",") {
			list = append(list, strings.TrimSpace(part))
		}
	}
	return list
}

// separatedPtr is separated for a list that may not be given.
func separatedPtr[T ~[]string](texts *T) *T {
	if texts == nil || len(*texts) == 0 {
		return nil
	}
	list := separated(*texts)
	return &list
}

func (d *Data) ensureDefaults() {
	setDefault(&d.SequenceLength, 512)
	setDefaultPtr(&d.Packing, true)
	setDefault(&d.TooLong, TooLongSplit)
	setDefaultPtr(&d.Shuffle, true)
	if d.Replay.Writes() {
		setDefault(&d.Replay.Texts, 200)
	}
}

func (c *Cluster) ensureDefaults() {
	setDefault(&c.WorldSize, 1)
	setDefault(&c.Workers.Min, 1)
	setDefault(&c.Workers.Max, c.WorldSize)
	setDefaultPtr(&c.Zero, 1)
	setDefault(&c.Protect, ProtectCheckpoint)
	setDefault(&c.Wire, WireFP32)
}

func (t *Train) ensureDefaults(worldSize int) {
	setDefault(&t.GlobalBatch, worldSize)
	setDefault(&t.Precision, PrecisionBF16)
	setDefault(&t.NumericClass, Auto)
	setDefault(&t.ActivationCheckpointing, ActivationCheckpointingNone)
	o := &t.Optimizer
	o.RateFactors, t.Freeze, t.Only = separatedPtr(o.RateFactors), separatedPtr(t.Freeze), separatedPtr(t.Only)
	setDefault(&o.Name, optim.AdamW.Name)
	for _, x := range o.settings() {
		if usual, ok := o.Rule().Defaults[x.key]; ok {
			setDefaultPtr(x.value, usual)
		}
	}
	setDefaultPtr(&o.Clip, 1.0)
	if o.Rule() != optim.AdamW { // the rate of AdamW is asked for
		setDefault(&o.LearningRate, o.Rule().Rates.Full.Default)
	}
	setDefault(&t.Schedule.Kind, ScheduleConstant)
	if t.Schedule.Kind == ScheduleWSD && t.Schedule.DecaySteps == 0 {
		setDefault(&t.Schedule.DecayRatio, 0.1)
	}
}

// Rule is the optimizer that is named, or AdamW if there is none of that name.
func (o *Optimizer) Rule() *optim.Rule {
	if r := optim.Find(o.Name); r != nil {
		return r
	}
	return optim.AdamW
}

// setting is a setting that only some optimizers have.
type setting struct {
	key   string
	value **float64
}

func (o *Optimizer) settings() []setting {
	return []setting{{"beta1", &o.Beta1}, {"beta2", &o.Beta2}, {"epsilon", &o.Epsilon}, {"weightDecay", &o.WeightDecay}}
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

func setDefaultPtr[T any](field **T, value T) {
	if *field == nil {
		*field = &value
	}
}

// WorldSizeMax is the largest cluster.worldSize.
const WorldSizeMax = 1024

package jobspec

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// The versions of the resolved spec. The version is a part of both hashes, because the same settings mean something
// else in another version. A job keeps the version with which it began.
const (
	versionFirst = 1
	// versionFloor changes the schedules linear and cosine: they would reach the floor in the step after the last
	// one, so that every step has an effect. In version 1, the last step has the floor as its rate. Jobs with other
	// schedules still have version 1.
	versionFloor = 2
)

// version is the version of new jobs with the schedule.
func (s Schedule) version() int {
	if s.Kind == ScheduleConstant {
		return versionFirst
	}
	return versionFloor
}

// Versions lists the versions that this build can run, the newest first.
var Versions = []int{versionFloor, versionFirst}

// As returns the job as it would be resolved in another version, if its schedule exists in that version.
func (r *Resolved) As(version int) *Resolved {
	as := *r
	as.Version = min(version, r.Job.Train.Schedule.version())
	return &as
}

// FloorStep is the step at which a falling schedule reaches its floor.
func (r *Resolved) FloorStep() int64 {
	steps := int64(r.Job.Train.Steps)
	if r.Version >= versionFloor {
		steps++
	}
	return steps
}

// Facts are values that are known only once the model is open, the data are prepared and the machine was examined.
type Facts struct {
	ModelHash    string // hash of the imported weights
	DataHash     string // hash of the prepared training sequences
	Sequences    int64  // number of training sequences
	NumericClass string // kernels and their revision, such as "amx-bf16 r1"
	MicroBatch   int    // sequences in one forward and backward; must divide a rank's share

	// TrainTokens are the numbers of the tokens in adapter.trainTokens; nil: the job has them already.
	TrainTokens *Tokens
	// AlsoTrain is adapter.alsoTrain of a job with data.chatTemplate, whose tokens may need the head trained, and may be among
	// TrainTokens; nil: the job has it already.
	AlsoTrain *Names
	// NF4 says that the model's files have its matrices in four bits. An adapter's job without model.quantize keeps them so.
	NF4 bool

	// LossHash is the hash of what train.loss reads beside the sequences: the prompts, or a reference of its own.
	LossHash string

	HeldOut        int64 // number of held-out sequences
	HeldOutTargets int64 // number of tokens in them that have a loss
}

// Resolved is a job in which every "auto" was replaced by a value when the job was admitted. This form is logged,
// hashed, and stored in checkpoints and in the record of how a model was made.
type Resolved struct {
	Version   int    `json:"version"`
	Job       Job    `json:"job"`
	ModelHash string `json:"modelHash"`
	DataHash  string `json:"dataHash"`
	Sequences int64  `json:"sequences"`
	LossHash  string `json:"lossHash,omitempty"` // see [Facts]

	// Revisions maps names on the hub, such as "models/Qwen/Qwen3-0.6B", to the commits for which they stood. So a
	// job that continues reads the same bytes.
	Revisions map[string]string `json:"revisions,omitempty"`

	// HeldOut is the number of held-out sequences, and HeldOutTargets that of their tokens with a loss, of a job whose
	// settings for measuring depend on them.
	HeldOut        int64 `json:"heldOut,omitempty"`
	HeldOutTargets int64 `json:"heldOutTargets,omitempty"`
}

// Resolve sets all values that the job left open. The job must be valid.
func (j *Job) Resolve(f Facts) (*Resolved, error) {
	if f.Sequences < int64(j.Train.StepSamples()) {
		return nil, fmt.Errorf("data.train: %d sequences are fewer than one global batch of %d; give more data, shorter sequences (--set data.sequenceLength=N) or a smaller batch (--set train.globalBatch=%d)",
			f.Sequences, j.Train.StepSamples(), max(f.Sequences, 1)*int64(max(1, j.Train.Loss.Group)))
	}
	perRank := j.Train.GlobalBatch / j.Cluster.WorldSize
	if f.MicroBatch < 1 || perRank%f.MicroBatch != 0 {
		return nil, fmt.Errorf("train.microBatch: %d does not divide the %d sequences of a rank", f.MicroBatch, perRank)
	}
	if group := j.Train.Group(); f.MicroBatch%group != 0 {
		return nil, fmt.Errorf("train.microBatch: %d is no multiple of train.gradientGroup %d", f.MicroBatch, group)
	}
	r := &Resolved{Version: j.Train.Schedule.version(), Job: *j, ModelHash: f.ModelHash, DataHash: f.DataHash, Sequences: f.Sequences, LossHash: f.LossHash}
	if f := j.fetched; f != nil {
		r.Revisions = f.Revisions
		r.Job.Model.Base, r.Job.Data.Train, r.Job.Data.Validation.Paths = f.asked.Model.Base, f.asked.Data.Train, f.asked.Data.Validation.Paths
		r.Job.Data.Replay.From = f.asked.Data.Replay.From
	}
	r.Job.dir, r.Job.fetched = "", nil
	r.Job.resolveModel(f)
	t := &r.Job.Train
	t.MicroBatch, t.NumericClass = MicroBatch(f.MicroBatch), f.NumericClass
	if t.Steps == 0 {
		total, batch := r.Samples(), int64(t.StepSamples())
		if total > stepsMax*batch {
			return nil, fmt.Errorf("train.epochs: %g epochs of %d sequences are more than %d steps; give fewer", t.Epochs, f.Sequences, stepsMax)
		}
		t.Steps = int((total + batch - 1) / batch)
	}
	if share := t.Schedule.WarmupRatio; share > 0 {
		t.Schedule.WarmupSteps = int(math.Ceil(share * float64(t.Steps)))
	}
	if w := t.Schedule.WarmupSteps; w > t.Steps {
		return nil, fmt.Errorf("train.schedule.warmupSteps: is %d of %d steps: the learning rate would never reach its peak; warm up for fewer: --set train.schedule.warmupSteps=%d", w, t.Steps, t.Steps/10)
	}
	if err := t.Schedule.resolveDecay(t.Steps); err != nil {
		return nil, err
	}
	return r, r.resolveMeasuring(f)
}

// resolveModel sets the keys that follow from the model's files.
func (j *Job) resolveModel(f Facts) {
	if f.TrainTokens != nil && len(*f.TrainTokens) > 0 && (len(j.Adapter.TrainTokens) > 0 || j.Data.ChatTemplate != "") {
		j.Adapter.TrainTokens = *f.TrainTokens
	}
	if f.AlsoTrain != nil && j.Data.ChatTemplate != "" {
		j.Adapter.AlsoTrain = *f.AlsoTrain
	}
	if f.NF4 && j.Method.Adapts() && j.Model.Quantize == "" {
		j.Model.Quantize = QuantizeNF4
	}
}

// Facts returns the facts with which the job was resolved. Resolving the job file with them gives the same settings.
func (r *Resolved) Facts() Facts {
	j := r.Job
	return Facts{
		ModelHash: r.ModelHash, DataHash: r.DataHash, Sequences: r.Sequences, LossHash: r.LossHash, HeldOut: r.HeldOut, HeldOutTargets: r.HeldOutTargets,
		NumericClass: j.Train.NumericClass, MicroBatch: int(j.Train.MicroBatch),
		TrainTokens: &j.Adapter.TrainTokens, AlsoTrain: &j.Adapter.AlsoTrain, NF4: j.Model.NF4(),
	}
}

// resolveDecay sets how many steps the decay of wsd takes.
func (s *Schedule) resolveDecay(steps int) error {
	if s.Kind != ScheduleWSD {
		return nil
	}
	rest := steps - s.WarmupSteps
	if s.DecayRatio > 0 {
		s.DecaySteps = min(int(math.Ceil(float64(s.DecayRatio*float64(steps)))), rest)
	}
	if s.DecaySteps < 1 || s.DecaySteps > rest {
		return fmt.Errorf("train.schedule.decaySteps: is %d, and %d of %d steps are left after the warm-up; take fewer", s.DecaySteps, rest, steps)
	}
	return nil
}

// Samples is the number of sequences that a job with epochs reads, at least one. It is 0 for a job with a number of
// steps, in which no step is incomplete.
func (r *Resolved) Samples() int64 {
	epochs := r.Job.Train.Epochs
	if epochs == 0 {
		return 0
	}
	return max(1, int64(math.Round(min(epochs*float64(r.Sequences), math.MaxInt64/2))))
}

// Canonical returns the resolved spec as JSON with sorted keys and no spaces. The same job always gives the same
// bytes, whatever the order of keys in its file.
func (r *Resolved) Canonical() []byte {
	var tree any
	dec := json.NewDecoder(bytes.NewReader(mustJSON(r)))
	dec.UseNumber() // a float64 would round the seed
	if err := dec.Decode(&tree); err != nil {
		panic(fmt.Sprintf("jobspec: our own JSON does not parse: %v", err))
	}
	return mustJSON(tree)
}

// Hash identifies the resolved spec. It is the sha256 of Canonical, in hex.
func (r *Resolved) Hash() string { return hashHex(r.Canonical()) }

// Term is a setting that has an effect on the bits of the weights.
type Term struct{ Path, Value string }

// Names of terms that do not come directly from the job file.
const (
	termModel = "model (hash of the weights)"
	termData  = "data (hash of the training sequences)"
	termLoss  = "train.loss (hash of its prompts or its reference)"
	TermClass = "train.numericClass"
)

// Arithmetic lists all settings that decide the bits of the weights after any given step, in a fixed order. The
// other settings (names and paths, micro-batch, checkpointing, ZeRO stage, workers, threads, evaluation, output)
// cannot change these bits, and tests of the trainer check that. The number of steps is in the list only if the
// schedule depends on it, so a job with a constant schedule can be made longer. Epochs are in the list if they are
// given, because the last batch at their end has to be filled up.
func (r *Resolved) Arithmetic() []Term {
	j := &r.Job
	t, o, s := j.Train, j.Train.Optimizer, j.Train.Schedule
	terms := []Term{
		{"version", strconv.Itoa(r.Version)},
		{"kind", j.Kind},
		{"method", string(j.Method)},
		{termModel, r.ModelHash},
		{"data.sequenceLength", strconv.Itoa(j.Data.SequenceLength)},
		{termData, r.DataHash},
		{"data.shuffle", strconv.FormatBool(*j.Data.Shuffle)},
		{"train.globalBatch", strconv.Itoa(t.GlobalBatch)},
		{"train.precision", string(t.Precision)},
		{TermClass, t.NumericClass},
		{"train.optimizer.name", o.Name},
		{"train.optimizer.learningRate", exact(o.LearningRate)},
		{"train.optimizer.beta1", exactIf(o.Beta1)},
		{"train.optimizer.beta2", exactIf(o.Beta2)},
		{"train.optimizer.epsilon", exactIf(o.Epsilon)},
		{"train.optimizer.weightDecay", exactIf(o.WeightDecay)},
		{"train.optimizer.clip", exact(*o.Clip)},
		{"train.schedule.kind", string(s.Kind)},
		{"train.schedule.warmupSteps", strconv.Itoa(s.WarmupSteps)},
		{"train.schedule.floor", exact(s.Floor)},
		{"train.seed", strconv.FormatUint(t.Seed, 10)},
		{"cluster.worldSize", strconv.Itoa(j.Cluster.WorldSize)},
		{"cluster.wire", string(j.Cluster.Wire)},
	}
	if j.Method.Precedes() {
		terms = append(terms, Term{"adapter.virtualTokens", strconv.Itoa(j.Adapter.VirtualTokens)})
	}
	terms = append(terms, j.Adapter.terms(j.Method)...)
	if j.Method.Adapts() && j.Model.NF4() {
		terms = append(terms, Term{"model.quantize", j.Model.Quantize})
	}
	return slices.Concat(terms, t.termsGiven(), t.Loss.terms(r.LossHash))
}

// termsGiven lists settings of which each is a term only where it has an effect, so that other jobs keep their hash.
func (t Train) termsGiven() (terms []Term) {
	o, s := t.Optimizer, t.Schedule
	for _, x := range []struct {
		path  string
		names Names
	}{{"train.freeze", t.Freeze.List()}, {"train.only", t.Only.List()}} {
		if len(x.names) > 0 {
			terms = append(terms, Term{x.path, strings.Join(x.names, ",")})
		}
	}
	if t.Group() > 1 {
		terms = append(terms, Term{"train.gradientGroup", strconv.Itoa(t.Group())})
	}
	if d := o.LayerDecay; d != 0 && d != 1 {
		terms = append(terms, Term{"train.optimizer.layerDecay", exact(d)})
	}
	if o.RateFactors != nil {
		terms = append(terms, Term{"train.optimizer.rateFactors", strings.Join(*o.RateFactors, ",")})
	}
	if s.Kind != ScheduleConstant {
		terms = append(terms, Term{"train.steps", strconv.Itoa(t.Steps)})
	}
	if s.Kind == ScheduleWSD {
		terms = append(terms, Term{"train.schedule.decaySteps", strconv.Itoa(s.DecaySteps)})
	}
	for _, x := range []struct {
		path  string
		value float64
	}{{"train.labelSmoothing", t.LabelSmoothing}, {"train.dropout", t.Dropout}, {"train.epochs", t.Epochs}} {
		if x.value != 0 {
			terms = append(terms, Term{x.path, exact(x.value)})
		}
	}
	return terms
}

// terms lists the settings of an adapter that have an effect on its bits.
func (a Adapter) terms(m Method) (terms []Term) {
	targets, layers := Term{"adapter.targets", strings.Join(a.Targets, ",")}, Term{"adapter.layers", string(a.Layers)}
	switch m {
	case MethodIA3:
		terms = []Term{targets, layers}
	case MethodLoRA:
		terms = []Term{
			{"adapter.rank", strconv.Itoa(a.Rank)}, {"adapter.alpha", exact(a.Alpha)}, {"adapter.rankStabilized", strconv.FormatBool(a.RankStabilized)},
			targets, layers, {"adapter.moduleRanks", strings.Join(a.ModuleRanks, ",")}, {"adapter.moduleAlphas", strings.Join(a.ModuleAlphas, ",")},
		}
	}
	if len(a.AlsoTrain) > 0 {
		terms = append(terms, Term{"adapter.alsoTrain", strings.Join(a.AlsoTrain, ",")})
	}
	if len(a.TrainTokens) > 0 {
		terms = append(terms, Term{"adapter.trainTokens", strings.Join(a.TrainTokens, ",")})
	}
	if a.DoRA { // a term of its own, so that other jobs keep their hash
		terms = append(terms, Term{"adapter.dora", "true"})
	}
	if a.Dropout != 0 {
		terms = append(terms, Term{"adapter.dropout", exact(a.Dropout)})
	}
	return terms
}

// ArithmeticHash is the hash of Arithmetic: two jobs with equal hashes have equal weights at every step that both
// reach.
func (r *Resolved) ArithmeticHash() string {
	var b strings.Builder
	for _, t := range r.Arithmetic() {
		fmt.Fprintf(&b, "%s=%s\n", t.Path, t.Value)
	}
	return hashHex([]byte(b.String()))
}

// Difference is a setting that has an effect on the bits and differs between two jobs. "" means that the setting
// does not apply to one of them.
type Difference struct{ Path, Was, Is string }

func (d Difference) String() string {
	if d.Is == "" {
		return fmt.Sprintf("%s was %s and no longer counts", d.Path, brief(d.Was))
	}
	return fmt.Sprintf("%s was %s and is %s", d.Path, brief(d.Was), brief(d.Is))
}

// Asked tells whether the difference is in the job file itself. Other settings depend on files and on the machine.
func (d Difference) Asked() bool {
	return !slices.Contains([]string{"version", termModel, termData, termLoss, TermClass}, d.Path)
}

// OfFiles tells whether the difference is in the model or the data.
func (d Difference) OfFiles() bool {
	return d.Path == termModel || d.Path == termData || d.Path == termLoss
}

// Differences lists the settings that give this job other bits than saved.
func (r *Resolved) Differences(saved *Resolved) []Difference {
	theirs := map[string]string{}
	for _, t := range saved.Arithmetic() {
		theirs[t.Path] = t.Value
	}
	var differ []Difference
	for _, t := range r.Arithmetic() {
		if was, ok := theirs[t.Path]; !ok || was != t.Value {
			differ = append(differ, Difference{t.Path, was, t.Value})
		}
		delete(theirs, t.Path)
	}
	for _, path := range slices.Sorted(maps.Keys(theirs)) {
		differ = append(differ, Difference{path, theirs[path], ""})
	}
	return differ
}

// MayContinue tells whether this job may continue from a checkpoint of the job saved. If not, the error names every
// setting that differs, with both values.
func (r *Resolved) MayContinue(saved *Resolved) error {
	differ := r.Differences(saved)
	if len(differ) == 0 {
		return nil
	}
	texts := make([]string, len(differ))
	for i, d := range differ {
		texts[i] = d.String()
	}
	made := "job file"
	switch was, is := saved.Job.Train.NumericClass, r.Job.Train.NumericClass; {
	case len(differ) == 1 && differ[0].Path == termData:
		made = "data and the version of skein" // another version may tokenize the same rows in another way
	case was == is:
	case kernels(was) == kernels(is):
		made = "version of skein" // the same job file has other bits in this version
	case strings.Contains(was, "-lt") && strings.HasPrefix(is, "cuda"):
		made = "version of cuBLASLt (SKEIN_CUBLASLT can name it)"
	}
	return fmt.Errorf("the checkpoint belongs to another job: %s; use another store with --set checkpoint.store=FOLDER, or the %s it was made with", strings.Join(texts, "; "), made)
}

// kernels returns a numeric class without its revision.
func kernels(class string) string {
	name, _, _ := strings.Cut(class, " ")
	return name
}

// ParseResolved reads the result of Canonical. An unknown key or version is an error, because ignoring it would give
// other bits.
func ParseResolved(b []byte) (*Resolved, error) {
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.DisallowUnknownFields()
	var r Resolved
	if err := dec.Decode(&r); err != nil {
		return nil, fmt.Errorf("resolved spec: %w", err)
	}
	if dec.More() {
		return nil, fmt.Errorf("resolved spec: more than one JSON value")
	}
	if r.Version < versionFirst || r.Version > versionFloor {
		return nil, fmt.Errorf("resolved spec: version %d, this build reads versions %d to %d", r.Version, versionFirst, versionFloor)
	}
	r.Job.EnsureDefaults() // the program that wrote it may have left out fields
	if err := r.asWritten().Validate(); err != nil {
		return nil, fmt.Errorf("resolved spec: %w", err)
	}
	return &r, nil
}

// asWritten returns the job with values that a job file can have, so that Validate can check it. For example, a job
// file cannot have "amx-bf16 r1"; and if it has epochs, it has no steps, and with a share of warm-up steps it has no
// number of them.
func (r *Resolved) asWritten() *Job {
	j := r.Job
	j.Train.NumericClass = Auto
	if j.Train.Epochs != 0 {
		j.Train.Steps = 0
	}
	if j.Train.Schedule.WarmupRatio != 0 {
		j.Train.Schedule.WarmupSteps = 0
	}
	if j.Train.Schedule.DecayRatio != 0 {
		j.Train.Schedule.DecaySteps = 0
	}
	return &j
}

// exactIf is exact, or "" for a setting that the optimizer does not have.
func exactIf(x *float64) string {
	if x == nil {
		return ""
	}
	return exact(*x)
}

// exact writes a float in such a way that reading it gives the same bits.
func exact(x float64) string { return strconv.FormatFloat(x, 'g', -1, 64) }

// brief shortens a hash for messages.
func brief(s string) string {
	switch {
	case s == "":
		return "absent"
	case len(s) > 24:
		return s[:12] + "…"
	}
	return s
}

func hashHex(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func mustJSON(v any) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		panic(fmt.Sprintf("jobspec: a validated spec does not encode: %v", err))
	}
	return bytes.TrimRight(b.Bytes(), "\n")
}

func mustUnmarshal(b []byte, v any) {
	if err := json.Unmarshal(b, v); err != nil {
		panic(fmt.Sprintf("jobspec: our own JSON does not parse: %v", err))
	}
}

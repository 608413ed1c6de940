package jobspec

import (
	"fmt"
	"math"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/mlflow"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/optim"
)

// Problem is one mistake in a job, with the key that has it.
type Problem struct {
	Path    string // such as "train.optimizer.learningRate"; empty for the file as a whole
	Message string // what is wrong and what to do
	Source  string // "job.yaml:14"; empty for a job that was not read from a file
}

func (p Problem) String() string {
	return strings.Join(slices.DeleteFunc([]string{p.Source, p.Path, p.Message}, func(s string) bool { return s == "" }), ": ")
}

// Invalid is the error for a job that cannot run. It lists every problem, each on a line of its own.
type Invalid struct{ Problems []Problem }

func (e *Invalid) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// Validate reports all conflicts at once, each with its consequence. It checks only the settings themselves; the
// model, the data and the machine are checked when they are opened. EnsureDefaults must be called first. The error
// is an *Invalid.
func (j *Job) Validate() error {
	var c checker
	if len(j.Adapters) > 0 {
		c.entries(j)
		return c.err()
	}
	c.oneOf("kind", j.Kind, []string{KindFineTune}, nil)
	c.that(nameShape.MatchString(j.Name) && len(j.Name) <= nameMax, "name", "is %s; it must be 1 to 63 lower-case letters, digits and dashes, beginning and ending with a letter or digit", shown(j.Name))
	c.oneOf("method", string(j.Method), []string{string(MethodFull), string(MethodLoRA), string(MethodIA3), string(MethodPrompt), string(MethodPrefix)}, later{
		"qlora": "is method lora with model.quantize: nf4", "dora": "is method lora with adapter.dora: true", "rslora": "is method lora with adapter.rankStabilized: true",
		"prompttuning": "is method prompt", "prompt-tuning": "is method prompt", "prompt_tuning": "is method prompt",
		"prefixtuning": "is method prefix", "prefix-tuning": "is method prefix", "prefix_tuning": "is method prefix",
		"bitfit": "is method full with train.only: biases", "freeze": "is method full with train.freeze, or with train.only: last 4 layers",
	})
	c.adapter(j)
	c.path("model.base", j.Model.Base)
	c.that(!ownerless.MatchString(j.Model.Base), "model.base", "%q names a revision, but not whose model it is; write OWNER/NAME@REVISION, or ./%s for a folder", j.Model.Base, j.Model.Base)
	c.data(&j.Data)
	c.train(j)
	c.loss(j)
	c.cluster(&j.Cluster)
	c.eval(j)
	c.stopEarly(j)
	c.that(j.Checkpoint.Keep >= 1, "checkpoint.keep", "is %d; keep at least 1, or there is nothing to go on from", j.Checkpoint.Keep)
	c.path("checkpoint.store", j.Checkpoint.Store)
	c.path("output.export", j.Output.Export)
	if j.Output.TensorBoard != "" {
		c.path("output.tensorboard", j.Output.TensorBoard)
	}
	c.tracking(&j.Output)
	if overBase := j.Output.Export != "" && filepath.Clean(j.Output.Export) == filepath.Clean(j.Model.Base); overBase && j.Output.Export == "./"+j.Name {
		c.that(false, "name", "is %s, so the result would go to %s, the folder of the base model; choose another name, or another folder with --set output.export=FOLDER", j.Name, j.Output.Export)
	} else {
		c.that(!overBase, "output.export", "is the folder of the base model; name a new one")
	}
	c.oneOf("output.dtype", string(j.Output.DType), []string{string(DTypeBF16), string(DTypeFP32)}, nil)
	c.that(j.Output.MaxShard >= shardBytesMin, "output.maxShard", "is %s; the smallest is 1MiB", j.Output.MaxShard)
	c.that(j.Resources.Memory == 0 || j.Resources.Memory >= memoryBytesMin, "resources.memory", "is %s; the smallest is 64MiB", j.Resources.Memory)
	c.between("resources.threads", j.Resources.Threads, 0, threadsMax)
	return c.err()
}

var nameShape = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)

// later maps words that are not supported yet to advice for the user.
type later map[string]string

type checker struct{ problems []Problem }

// err is the error that lists the problems, nil if there are none.
func (c *checker) err() error {
	if len(c.problems) > 0 {
		return &Invalid{c.problems}
	}
	return nil
}

// that adds a problem if ok is false.
func (c *checker) that(ok bool, path, format string, args ...any) {
	if !ok {
		c.problems = append(c.problems, Problem{Path: path, Message: fmt.Sprintf(format, args...)})
	}
}

func (c *checker) oneOf(path, word string, known []string, planned later) {
	if advice, ok := planned[word]; ok {
		c.that(false, path, "%s: %s", word, advice)
		return
	}
	c.that(slices.Contains(known, word), path, "is %s; known here: %s", shown(word), strings.Join(known, ", "))
}

func (c *checker) between(path string, n, lo, hi int) {
	c.that(lo <= n && n <= hi, path, "is %d; it must be between %d and %d", n, lo, hi)
}

func (c *checker) path(path, value string) {
	c.that(value != "", path, "is missing; give a path")
	c.that(!strings.ContainsRune(value, 0), path, "holds a NUL character")
	if hub.Named(value) {
		_, err := hub.Parse(value)
		c.that(err == nil, path, "%v", err)
		c.that(strings.HasPrefix(path, "model.") || strings.HasPrefix(path, "data."), path, "is %s, and nothing is written to a hub; give a path", shown(value))
		return
	}
	if m := page.FindStringSubmatch(value); m != nil {
		c.that(false, path, "is the address %s; write %s%s, and it is fetched", shown(value), hub.Prefix, m[1])
		return
	}
	if at := inBucket.FindStringSubmatch(value); at != nil {
		c.that(at[1] != "", path, "is %s, which names no bucket; write %s://BUCKET/FOLDER", shown(value), vfs.Scheme(value))
		c.that(path != "output.tensorboard", path, "is %s, and these files grow with each step, which is not possible in a bucket; give a path", shown(value))
		return
	}
	c.that(!address.MatchString(value), path, "is %s, and only files, folders and buckets (s3://, gs://, az://) are read and written here; give a path, such as that of a folder where it is mounted", shown(value))
}

// inBucket matches the address of an object store, and then the name of a bucket.
var inBucket = regexp.MustCompile(`^(?:s3|gs|az)://([A-Za-z0-9][\w.-]*)?`)

// address matches the beginning of a URL. A single letter before the colon is a Windows drive, and ./s3:/bucket is a
// path.
var address = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]+:/`)

// page matches the URL of a repository on Hugging Face's hub.
var page = regexp.MustCompile(`^(?:hf://|https?://(?:huggingface\.co|hf\.co)/)(?:datasets/|models/)?([A-Za-z0-9][\w.-]*/[\w.-]+)`)

// ownerless matches a name with a revision but without an owner, which is neither a path nor a name on the hub.
var ownerless = regexp.MustCompile(`^[^/:]*@[^/]*$`)

func (c *checker) tracking(o *Output) {
	if o.MLflow != "" && o.MLflow != Environment {
		_, err := mlflow.Address(o.MLflow)
		c.that(err == nil, "output.mlflow", "%v; or write %s, and set MLFLOW_TRACKING_URI where the job runs", err, Environment)
	}
	c.that(o.Experiment == "" || o.MLflow != "", "output.experiment", "is for output.mlflow, which is not given")
	c.that(len(o.Experiment) <= experimentBytesMax, "output.experiment", "has %d bytes; %d is the most", len(o.Experiment), experimentBytesMax)
}

// experimentBytesMax is the longest name of an experiment that MLflow takes.
const experimentBytesMax = 500

func (c *checker) adapter(j *Job) {
	a := j.Adapter
	if j.Model.Quantize != "" {
		c.oneOf("model.quantize", j.Model.Quantize, []string{QuantizeNF4, QuantizeNone}, nil)
		c.that(j.Method.Adapts(), "model.quantize", "is for method lora: weights in four bits cannot be trained themselves")
	}
	if j.Method.Precedes() {
		vectors := a.VirtualTokens
		a.VirtualTokens = 0
		c.that(reflect.ValueOf(a).IsZero(), "adapter", "has settings of method lora; with method %s there is virtualTokens alone", j.Method)
		c.between("adapter.virtualTokens", vectors, 1, virtualTokensMax)
		c.that(vectors > virtualTokensMax || vectors <= j.Data.SequenceLength/2, "adapter.virtualTokens", "is %d of data.sequenceLength %d, and every text has them; leave at least half of it to the text", vectors, j.Data.SequenceLength)
		c.that(j.Train.Optimizer.LayerDecay == 0 || j.Method == MethodPrefix, "train.optimizer.layerDecay", "has no meaning with method prompt: its vectors are in no layer")
		c.that(!j.Output.Merged, "output.merged", "is for method lora: a %s is no part of a model's weights", j.Method)
		return
	}
	if j.Method == MethodIA3 {
		a.Targets, a.Layers, a.AlsoTrain = nil, "", nil
		c.that(reflect.ValueOf(a).IsZero(), "adapter", "has settings of another method; with method ia3 there are targets, layers and alsoTrain alone")
		return
	}
	if j.Method != MethodLoRA {
		c.that(reflect.ValueOf(a).IsZero(), "adapter", "is given, and method %s trains none; set method to lora, or remove the section", j.Method)
		c.that(!j.Output.Merged, "output.merged", "is for method lora: with method %s the model is whole anyway", j.Method)
		return
	}
	c.that(a.VirtualTokens == 0, "adapter.virtualTokens", "is for methods prompt and prefix")
	c.between("adapter.rank", a.Rank, 1, rankMax)
	c.that(a.Alpha > 0 && a.Alpha <= alphaMax, "adapter.alpha", "is %g; it must be more than 0 and at most %g", a.Alpha, float64(alphaMax))
	c.that(inUnit(a.Dropout), "adapter.dropout", "is %g; it must be at least 0 and below 1, and 0.05 is usual", a.Dropout)
	c.that(!slices.Contains(a.TrainTokens, ""), "adapter.trainTokens", "has an empty entry; remove it")
	c.that(len(a.TrainTokens) <= trainTokensMax, "adapter.trainTokens", "has %d entries, and %d are the most; adapter.alsoTrain: [embedding] trains all rows", len(a.TrainTokens), trainTokensMax)
	ranks, err := a.ModuleRanks.Numbers()
	c.that(err == nil, "adapter.moduleRanks", "%v", err)
	for name, r := range ranks {
		c.that(r >= 1 && r <= rankMax && r == math.Trunc(r), "adapter.moduleRanks", "is %g for %s; it must be a whole number between 1 and %d", r, name, rankMax)
	}
	alphas, err := a.ModuleAlphas.Numbers()
	c.that(err == nil, "adapter.moduleAlphas", "%v", err)
	for name, x := range alphas {
		c.that(x > 0 && x <= alphaMax, "adapter.moduleAlphas", "is %g for %s; it must be more than 0 and at most %g", x, name, float64(alphaMax))
	}
}

func (c *checker) data(d *Data) {
	c.that(len(d.Train) > 0, "data.train", "is missing; give a data file, a glob, a folder or a list")
	for _, p := range d.Train {
		c.path("data.train", p)
	}
	for _, p := range d.Validation.Paths {
		c.path("data.validation", p)
	}
	share := d.Validation.Share
	c.that(share == 0 && !math.Signbit(share) || share > 0 && share <= 0.5, "data.validation", "is a share of %g%%; it must be more than 0%% and at most 50%%", share*100)
	c.between("data.sequenceLength", d.SequenceLength, sequenceLengthMin, sequenceLengthMax)
	c.oneOf("data.tooLong", string(d.TooLong), []string{string(TooLongSplit), string(TooLongTruncate), string(TooLongDrop)}, nil)
	c.columns(&d.Columns)
	c.template(d.Template, d.Columns)
	c.replay(&d.Replay)
	if d.SampleBy != "" {
		c.oneOf("data.sampleBy", d.SampleBy, []string{"line", "paragraph", "document"}, nil)
	}
	if d.TemplateIsFile() {
		c.that(strings.ContainsAny(d.ChatTemplate, "./") && !hub.Named(d.ChatTemplate), "data.chatTemplate", "is %s; it must be %s, or the path of a file such as ./chat_template.jinja", shown(d.ChatTemplate), ChatML)
		c.path("data.chatTemplate", d.ChatTemplate)
	}
	if d.Learn != "" {
		c.oneOf("data.learn", d.Learn, []string{"answers", "last", "all"}, nil)
	}
	c.that(d.MaxBadLines >= 0, "data.maxBadLines", "is %d; 0 stops at the first malformed line", d.MaxBadLines)
}

func (c *checker) replay(r *Replay) {
	c.that(r.Share >= 0 && r.Share <= replayShareMax, "data.replay.share", "is %g; it must be more than 0 and at most %g, and 0.1 is usual", r.Share, replayShareMax)
	c.between("data.replay.texts", r.Texts, 0, replayTextsMax)
	if !r.Enabled() {
		c.that(len(r.From) == 0 && !r.Ask && r.Texts == 0, "data.replay.share", "is missing; say which share of the target tokens is to come from other texts, such as 0.1")
		return
	}
	for _, p := range r.From {
		c.path("data.replay.from", p)
	}
	c.that(len(r.From) > 0 || !r.Ask, "data.replay.ask", "is true, and data.replay.from names no questions; leave ask out, and the model writes the questions, too")
	c.that(r.Writes() || r.Texts == 0, "data.replay.texts", "is for texts that the model writes, and data.replay.from has others")
}

// columns refuses columns that belong to different kinds of examples.
func (c *checker) columns(d *Columns) {
	kinds := 0
	for _, names := range [][]string{{d.Messages}, {d.Question, d.Input, d.Answer, d.History}, {d.Prompt, d.Completion}, {d.Text}} {
		if strings.Join(names, "") != "" {
			kinds++
		}
	}
	c.that(kinds <= 1, "data.columns", "makes two things of a row; give messages, or question and answer, or prompt and completion, or text")
}

func (c *checker) train(j *Job) {
	t := &j.Train
	switch {
	case t.Steps != 0 && t.Epochs != 0:
		c.that(false, "train.steps", "steps and epochs are both given; they would fight over the length of the run, so give one")
	case t.Steps == 0 && t.Epochs == 0:
		c.that(false, "train.steps", "is missing; give --set train.steps=N or --set train.epochs=N")
	}
	c.between("train.steps", t.Steps, 0, stepsMax)
	c.that(t.Epochs >= 0 && t.Epochs <= 1e6, "train.epochs", "is %g; it must be more than 0 and at most 1e6", t.Epochs)
	c.batches(t, j.Cluster.WorldSize)
	c.oneOf("train.precision", string(t.Precision), []string{string(PrecisionBF16), string(PrecisionFP32), string(PrecisionHigh)}, nil)
	c.that(classShape.MatchString(t.NumericClass), "train.numericClass", "is %s; it is auto, or the name of kernels that skein doctor lists", shown(t.NumericClass))
	if isHigh := t.NumericClass == high || strings.HasSuffix(t.NumericClass, "-"+high); t.NumericClass != Auto {
		c.that(isHigh == (t.Precision == PrecisionHigh), "train.numericClass", "is %s, but train.precision is %s: kernels that end with -high are for precision high, and for that alone; leave it at auto", shown(t.NumericClass), t.Precision)
	}
	c.oneOf("train.activationCheckpointing", string(t.ActivationCheckpointing), []string{string(ActivationCheckpointingNone), string(ActivationCheckpointingSelective), string(ActivationCheckpointingFull)}, nil)
	c.that(t.LabelSmoothing >= 0 && t.LabelSmoothing < 1, "train.labelSmoothing", "is %g; it must be at least 0 and below 1, and 0.1 is usual", t.LabelSmoothing)
	c.that(inUnit(t.Dropout), "train.dropout", "is %g; it must be at least 0 and below 1, and 0.1 is usual", t.Dropout)
	c.optimizer(&t.Optimizer)
	c.that(t.Freeze == nil || t.Only == nil, "train.only", "and freeze both say what is trained; give one")
	for _, x := range []struct {
		key   string
		names Names
	}{{"train.freeze", t.Freeze.List()}, {"train.only", t.Only.List()}} {
		instead := "with method %s all weights of the model stay as they are"
		if j.Method.Adapts() {
			instead = "with method %s, adapter.alsoTrain names parts of the model that are trained beside the adapter"
		}
		c.that(len(x.names) == 0 || j.Method == MethodFull, x.key, "is for method full: "+instead, j.Method)
	}
	s := t.Schedule
	c.oneOf("train.schedule.kind", string(s.Kind), []string{string(ScheduleConstant), string(ScheduleLinear), string(ScheduleCosine), string(ScheduleWSD)}, nil)
	c.between("train.schedule.warmupSteps", s.WarmupSteps, 0, stepsMax)
	c.that(t.Steps == 0 || s.WarmupSteps <= t.Steps, "train.schedule.warmupSteps", "is %d of %d steps: the learning rate would never reach its peak; warm up for fewer: --set train.schedule.warmupSteps=%d", s.WarmupSteps, t.Steps, t.Steps/10)
	c.that(s.WarmupRatio >= 0 && s.WarmupRatio <= 1, "train.schedule.warmupRatio", "is %g; it is a share of the steps, between 0 and 1", s.WarmupRatio)
	c.that(s.WarmupRatio == 0 || s.WarmupSteps == 0, "train.schedule.warmupRatio", "and warmupSteps both say how long the warm-up is; give one")
	c.decay(t)
	c.that(s.Floor >= 0 && s.Floor <= 1, "train.schedule.floor", "is %g; it is a share of learningRate, between 0 and 1", s.Floor)
	c.that(s.Floor == 0 || s.Kind != ScheduleConstant, "train.schedule.floor", "has no meaning with kind constant; leave it out")
}

// decay checks the last part of schedule wsd.
func (c *checker) decay(t *Train) {
	const steps, ratio = "train.schedule.decaySteps", "train.schedule.decayRatio"
	s := t.Schedule
	c.between(steps, s.DecaySteps, 0, stepsMax)
	c.that(s.DecayRatio >= 0 && s.DecayRatio <= 1, ratio, "is %g; it is a share of the steps, between 0 and 1", s.DecayRatio)
	c.that(s.DecayRatio == 0 || s.DecaySteps == 0, ratio, "and decaySteps both say how long the rate falls; give one")
	c.that(s.DecaySteps == 0 || s.Kind == ScheduleWSD, steps, "is for kind wsd alone; leave it out")
	c.that(s.DecayRatio == 0 || s.Kind == ScheduleWSD, ratio, "is for kind wsd alone; leave it out")
	c.that(t.Steps == 0 || s.DecaySteps <= t.Steps-s.WarmupSteps || s.DecaySteps > stepsMax || s.WarmupSteps > t.Steps, steps,
		"is %d, and %d steps after the warm-up are left; take fewer", s.DecaySteps, t.Steps-s.WarmupSteps)
}

var classShape = regexp.MustCompile(`^[a-z0-9]+([-.][a-z0-9]+)*$`)

func (c *checker) batches(t *Train, worldSize int) {
	c.between("train.globalBatch", t.GlobalBatch, 1, globalBatchMax)
	if worldSize < 1 || t.GlobalBatch < 1 {
		return
	}
	perRank := t.GlobalBatch / worldSize
	if perRank*worldSize != t.GlobalBatch {
		nearest := fmt.Sprint((perRank + 1) * worldSize)
		if perRank > 0 {
			nearest = fmt.Sprintf("%d or %s", perRank*worldSize, nearest)
		}
		c.that(false, "train.globalBatch", "is %d, which cluster.worldSize %d does not divide: ranks would train on unequal shares; use %s", t.GlobalBatch, worldSize, nearest)
		return
	}
	m := int(t.MicroBatch)
	c.that(m >= 0, "train.microBatch", "is %d; give auto or a number from 1 up", m)
	c.that(m <= 0 || perRank%m == 0, "train.microBatch", "is %d, which does not divide the %d sequences of a rank (globalBatch %d / worldSize %d); use auto or one of %s",
		m, perRank, t.GlobalBatch, worldSize, divisors(perRank))
	group := t.Group()
	c.that(t.GradientGroup >= 0 && perRank%group == 0, "train.gradientGroup", "is %d, which does not divide the %d sequences of a rank (globalBatch %d / worldSize %d); use one of %s",
		t.GradientGroup, perRank, t.GlobalBatch, worldSize, divisors(perRank))
	c.that(m <= 0 || perRank%group != 0 || m%group == 0, "train.microBatch", "is %d, and has to hold whole groups of %d sequences (train.gradientGroup); use auto or a multiple of %[2]d", m, group)
}

func (c *checker) optimizer(o *Optimizer) {
	const at = "train.optimizer."
	c.oneOf(at+"name", o.Name, optim.Names(), nil)
	for _, x := range o.settings() {
		_, has := o.Rule().Defaults[x.key]
		c.that(has || *x.value == nil, at+x.key, "has no meaning with %s; leave it out", o.Name)
	}
	c.rates(o)
	lr := o.LearningRate
	c.that(lr > 0 && lr <= 10, at+"learningRate", "%s", learningRateFault(lr))
	for _, v := range []struct {
		key    string
		value  *float64
		ok     func(float64) bool
		bounds string
	}{
		{"beta1", o.Beta1, inUnit, "at least 0 and below 1"},
		{"beta2", o.Beta2, inUnit, "at least 0 and below 1"},
		{"epsilon", o.Epsilon, func(x float64) bool { return x > 0 && x <= 1 }, "more than 0 and at most 1: with 0, a weight whose gradient is zero divides by zero"},
		{"weightDecay", o.WeightDecay, func(x float64) bool { return x >= 0 && x <= 10 }, "between 0 and 10"},
		{"clip", o.Clip, func(x float64) bool { return x >= 0 && !math.IsInf(x, 1) }, "0 (off) or more, and finite"},
	} {
		if v.value != nil {
			c.that(v.ok(*v.value), at+v.key, "is %g; it must be %s", *v.value, v.bounds)
		}
	}
}

// rates checks the factors on the learning rate.
func (c *checker) rates(o *Optimizer) {
	c.that(o.LayerDecay == 0 || o.LayerDecay > 0 && o.LayerDecay <= 1, "train.optimizer.layerDecay", "is %g; it must be more than 0 and at most 1", o.LayerDecay)
	factors, err := o.RateFactors.Numbers()
	c.that(err == nil, "train.optimizer.rateFactors", "%v", err)
	for name, x := range factors {
		c.that(x > 0 && x <= 1e4, "train.optimizer.rateFactors", "is %g for %s; it must be more than 0 and at most 1e4", x, name)
	}
}

func inUnit(x float64) bool { return x >= 0 && x < 1 }

func learningRateFault(lr float64) string {
	switch {
	case lr == 0:
		return "is missing or 0, and with 0 no weight changes; give one, for full fine-tuning 1e-5 to 3e-4"
	case math.IsNaN(lr):
		return "is NaN, and every weight would become NaN at step 1; give a number such as 3e-4"
	case lr < 0:
		return fmt.Sprintf("is %g; a negative rate climbs the loss, give a number such as 3e-4", lr)
	}
	return fmt.Sprintf("is %g, and weights would leave the range of fp32; give a number such as 3e-4", lr)
}

func (c *checker) cluster(cl *Cluster) {
	c.between("cluster.worldSize", cl.WorldSize, 1, worldSizeMax)
	c.that(cl.Workers.Min >= 1, "cluster.workers.min", "is %d; a job needs at least 1 worker", cl.Workers.Min)
	c.that(cl.Workers.Max >= 1, "cluster.workers.max", "is %d; a job needs at least 1 worker", cl.Workers.Max)
	c.that(cl.Workers.Min <= cl.Workers.Max, "cluster.workers.min", "is %d, more than cluster.workers.max %d: no number of workers would do; lower it or raise max, which is worldSize if left out", cl.Workers.Min, cl.Workers.Max)
	c.that(cl.Workers.Max <= cl.WorldSize, "cluster.workers.max", "is %d, more than cluster.worldSize %d: a worker hosts at least one rank, so the rest would idle; lower it or raise worldSize", cl.Workers.Max, cl.WorldSize)
	if cl.Zero != nil {
		stage := *cl.Zero
		c.that(stage >= 0 && stage <= 3, "cluster.zero", "is %d; the stages are 0, 1, 2 and 3", stage)
	}
	c.oneOf("cluster.protect", string(cl.Protect), []string{string(ProtectCheckpoint), string(ProtectMirror)}, nil)
	c.between("cluster.priority", cl.Priority, -priorityMax, priorityMax)
	c.oneOf("cluster.wire", string(cl.Wire), []string{string(WireFP32), string(WireBF16), string(WireFP8)}, nil)
}

func (c *checker) eval(j *Job) {
	e := &j.Eval
	c.between("eval.exactMatch", e.ExactMatch, 0, exactMatchMax)
	c.between("eval.maxNewTokens", e.MaxNewTokens, 1, maxNewTokensMax)
	c.that(len(e.Prompts) <= promptsMax, "eval.prompts", "holds %d prompts; at most %d", len(e.Prompts), promptsMax)
	none := j.Data.Validation.IsZero()
	c.that(!none || e.Every == 0, "eval.every", "asks for held-out loss, but data.validation is missing; add it or leave this out")
	c.that(!none || e.ExactMatch == 0, "eval.exactMatch", "asks for held-out examples, but data.validation is missing; add it or leave this out")
}

// shown quotes a word, or says that there is none.
func shown(word string) string {
	if word == "" {
		return "missing"
	}
	return fmt.Sprintf("%q", word)
}

// divisors lists the divisors of n, but at most the 8 largest.
func divisors(n int) string {
	var found []string
	for d := n; d >= 1 && len(found) < 8; d-- {
		if n%d == 0 {
			found = append(found, fmt.Sprint(d))
		}
	}
	return strings.Join(found, ", ")
}

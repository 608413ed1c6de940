// Package jobspec has the type of a job, its defaults, the strict reader for YAML, the validation, and the resolved
// form, whose hash identifies the job's arithmetic. The command line, the coordinator and the Kubernetes operator
// all use this package.
//
// The life of a spec:
//
//	Read      YAML → Job; an unknown or ill-typed key is an error with its line
//	(Job).EnsureDefaults, Validate   zero means default; every conflict is named
//	(Job).Resolve                    every "auto" becomes a number, once, at admission
//	(Resolved).Hash, Arithmetic      what the job is; what fixes its bits
package jobspec

import (
	"path/filepath"

	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/vfs"
)

// KindFineTune is the only kind of job.
const KindFineTune = "FineTune"

// Job has the user's settings for a job. If zero is a meaningful value of a field, the field is a pointer: nil means
// the default, and EnsureDefaults replaces every nil. The json tag is the key in the job file and in the resolved
// spec; the doc tag is the key's text in docs/JOBFILE.md.
type Job struct {
	Kind       string     `json:"kind" doc:"FineTune, the only kind"`
	Name       string     `json:"name" doc:"lower-case letters, digits and dashes; names the run and its default output folder"`
	Model      Model      `json:"model"`
	Data       Data       `json:"data"`
	Method     Method     `json:"method" doc:"full (all weights, or those that train.freeze or train.only selects), lora, ia3, prompt or prefix; see docs/ADAPTERS.md"`
	Adapter    Adapter    `json:"adapter,omitzero"`
	Adapters   Entries    `json:"adapters,omitempty" doc:"several adapters to train at once over one base"`
	Train      Train      `json:"train"`
	Eval       Eval       `json:"eval"`
	Cluster    Cluster    `json:"cluster"`
	Checkpoint Checkpoint `json:"checkpoint"`
	Output     Output     `json:"output"`
	Resources  Resources  `json:"resources"`

	// Sweep is the search that the job file asks for; nil: none. The other fields are then those of one of its trials.
	Sweep *Sweep `json:"-"`
	// TrialOf is the id of the sweep whose trial the job is in a cluster. It is no key of the job file. Older workers, which
	// would not stop at a rung, refuse a job that has it.
	TrialOf string `json:"trialOf,omitempty" file:"-"`

	// dir is the folder of the job file, from which its relative paths start.
	dir string
	// ownStore tells whether the file names no store: then the job gets a folder of its own in the default store.
	ownStore bool
	// fetched has the local copies of models and data that the job names on the hub; nil: nothing was fetched.
	fetched *Fetched
	// each has the jobs of Adapters, in their order.
	each []*Job
}

// Fetched has the local copies of the models and data that a job names on the hub.
type Fetched struct {
	Base              string // path that replaces model.base; empty: it is a path already
	Train, Validation []string
	Replay            []string
	Revisions         map[string]string // see [Resolved]

	asked Job // the job with the hub's names
}

// With returns the job with local paths in place of names on the hub. The resolved job has the names again.
func (j *Job) With(f Fetched) *Job {
	job := *j
	f.asked = *j
	if f.Base != "" {
		job.Model.Base = f.Base
	}
	job.Data.Train, job.Data.Validation.Paths, job.Data.Replay.From, job.fetched = f.Train, f.Validation, f.Replay, &f
	return &job
}

// Fetched tells whether local paths have replaced names on the hub.
func (j *Job) Fetched() bool { return j.fetched != nil }

// Model says which model is trained, and how its weights are kept.
type Model struct {
	Base string `json:"base" doc:"a Hugging Face folder, a GGUF file, or OWNER/NAME on the hub, with @REVISION to pin one"`
	// Quantize is nf4, none, or empty.
	Quantize string `json:"quantize,omitempty" doc:"nf4: keep the layers' weights in 4 bits (QLoRA), with method lora or ia3; none: never; default: as in the model's files"`
}

// NF4 tells whether the matrices of the layers are kept in four bits each.
func (m Model) NF4() bool { return m.Quantize == QuantizeNF4 }

// Data says which examples are trained on, and how they are divided into sequences.
type Data struct {
	Train          Paths      `json:"train" doc:"a path, a glob, a datasets folder, hub:OWNER/NAME, or a list of them; formats are in docs/DATA.md"`
	Validation     Validation `json:"validation,omitzero" doc:"held-out data, given like data.train, or a share of the training data such as 2%; default: none"`
	Replay         Replay     `json:"replay,omitzero"`
	Columns        Columns    `json:"columns,omitzero"`
	Roles          Roles      `json:"roles,omitzero"`
	Template       Template   `json:"template,omitzero"`
	Encoding       string     `json:"encoding,omitempty" doc:"encoding of text files that are not UTF-8 and have no byte-order mark, such as windows-1252 or gb18030"`
	SampleBy       string     `json:"sampleBy,omitempty" doc:"what one example is in plain text files: line, paragraph or document"`
	ChatTemplate   string     `json:"chatTemplate,omitempty" doc:"chat template in place of the model's own, as for a base model: chatml, or the path of a Jinja file; its tokens are added, trained and exported"`
	Learn          string     `json:"learn,omitempty" doc:"loss mask of chats: answers (the assistant's turns; the default), last (its last turn) or all"`
	SequenceLength int        `json:"sequenceLength" doc:"tokens per sequence, at most the model's context length"`
	Packing        *bool      `json:"packing" doc:"true: examples share a sequence, without attending to each other; false: one padded example per sequence"`
	TooLong        TooLong    `json:"tooLong" doc:"split, truncate or drop examples longer than sequenceLength; they are counted and reported"`
	Shuffle        *bool      `json:"shuffle" doc:"true: a new order each epoch, from the seed; false: file order"`
	MaxBadLines    int        `json:"maxBadLines" doc:"how many malformed lines are skipped and reported before preparation fails"`
}

// ChatML is the value of data.chatTemplate for the template of that name.
const ChatML = "chatml"

// TemplateIsFile tells whether data.chatTemplate is a path.
func (d Data) TemplateIsFile() bool { return d.ChatTemplate != "" && d.ChatTemplate != ChatML }

// Replay mixes other texts into the training data, so that the model keeps what it could before. The zero value mixes
// nothing in.
type Replay struct {
	Share float64 `json:"share,omitempty" doc:"share of the trained tokens that is replay data, against forgetting, such as 0.1; the model generates it before training, unless from is set"`
	From  Paths   `json:"from,omitempty" doc:"replay data, given like data.train"`
	Ask   bool    `json:"ask,omitempty" doc:"true: use only the questions in from, and let the model answer them before training"`
	Texts int     `json:"texts,omitempty" doc:"most texts that the model generates; they are repeated as needed; default: 200"`
}

// Enabled tells whether texts are mixed in.
func (r Replay) Enabled() bool { return r.Share != 0 }

// Writes tells whether the model writes the texts itself.
func (r Replay) Writes() bool { return r.Enabled() && (len(r.From) == 0 || r.Ask) }

// Columns maps the parts of an example to columns of the data, if the columns' own names do not show their meaning.
// Only the keys of one kind of example go together: messages; question and answer; prompt and completion; text.
type Columns struct {
	Messages   string `json:"messages,omitempty" doc:"column with a chat, as a list of messages"`
	Tools      string `json:"tools,omitempty" doc:"column with a chat's tools"`
	System     string `json:"system,omitempty" doc:"column with the system prompt"`
	Question   string `json:"question,omitempty" doc:"column with the user's message; the chat template is applied"`
	Input      string `json:"input,omitempty" doc:"column that is appended to the question, on a new line"`
	Answer     string `json:"answer,omitempty" doc:"column with the assistant's answer, which is trained on"`
	History    string `json:"history,omitempty" doc:"column with earlier turns, as a list of question and answer pairs"`
	Prompt     string `json:"prompt,omitempty" doc:"column with a prompt, which is masked from the loss"`
	Completion string `json:"completion,omitempty" doc:"column with the prompt's completion, which is trained on; no chat template is applied"`
	Text       string `json:"text,omitempty" doc:"column with plain text, all of which is trained on"`
	Chosen     string `json:"chosen,omitempty" doc:"with train.loss: column with the better answer of a pair"`
	Rejected   string `json:"rejected,omitempty" doc:"with train.loss: column with the worse answer of a pair"`
	Label      string `json:"label,omitempty" doc:"with train.loss kto: column that says whether the answer is good"`
}

// Roles has the names of the speakers in the data's chats, if they are not the usual ones (user, human; assistant,
// gpt, model; tool, observation; system).
type Roles struct {
	System    Paths `json:"system,omitempty" doc:"the data's names for the system role"`
	User      Paths `json:"user,omitempty" doc:"the data's names for the user role"`
	Assistant Paths `json:"assistant,omitempty" doc:"the data's names for the assistant role"`
	Tool      Paths `json:"tool,omitempty" doc:"the data's names for the role of tool results"`
}

// Adapter describes the adapter that method lora or ia3 trains, or the prompt.
type Adapter struct {
	Rank           int       `json:"rank,omitempty" doc:"LoRA rank; default: 16"`
	Alpha          float64   `json:"alpha,omitempty" doc:"the update is scaled by alpha / rank; default: twice the rank"`
	RankStabilized bool      `json:"rankStabilized,omitempty" doc:"true: scale by alpha / √rank (rsLoRA), for high ranks"`
	DoRA           bool      `json:"dora,omitempty" doc:"true: train magnitude and direction separately (DoRA); steps take longer"`
	Dropout        float64   `json:"dropout,omitempty" doc:"dropout on the adapter's inputs, such as 0.05; default: 0"`
	Targets        Names     `json:"targets,omitempty" doc:"modules to adapt, by name or suffix, such as q_proj or layers.3.mlp.up_proj; default: all linear modules of the layers, or PEFT's with method ia3"`
	Layers         Layers    `json:"layers,omitempty" doc:"layers to adapt, such as 12-23 or 0-3,20; default: all"`
	AlsoTrain      Names     `json:"alsoTrain,omitempty" doc:"modules to train in full (modules_to_save), such as [embedding, norms]; named as in train.only"`
	TrainTokens    Tokens    `json:"trainTokens,omitempty" doc:"tokens whose embedding rows are trained too, by name or id, such as [<|im_start|>, <|im_end|>]"`
	ModuleRanks    PerModule `json:"moduleRanks,omitempty" doc:"ranks by module, such as down_proj=32"`
	ModuleAlphas   PerModule `json:"moduleAlphas,omitempty" doc:"alphas by module"`
	VirtualTokens  int       `json:"virtualTokens,omitempty" doc:"virtual tokens of method prompt or prefix; default: 20"`
}

// Train has the settings of the training. All of them except MicroBatch and ActivationCheckpointing have an effect
// on the bits of the weights.
type Train struct { // lists are pointers: a Train can be compared
	Steps                   int                     `json:"steps,omitempty" doc:"optimizer steps; set this or epochs"`
	Epochs                  float64                 `json:"epochs,omitempty" doc:"passes over the training data; set this or steps"`
	GlobalBatch             int                     `json:"globalBatch" doc:"sequences per step, over all ranks; a multiple of cluster.worldSize"`
	MicroBatch              MicroBatch              `json:"microBatch" doc:"sequences per forward and backward pass on one rank: auto, or a divisor of globalBatch / worldSize; does not affect the result"`
	GradientGroup           int                     `json:"gradientGroup,omitempty" doc:"on GPUs with cuBLASLt, sequences whose weight gradient is one matmul, which is faster; it divides microBatch, and affects the result there; default: 1"`
	Precision               Precision               `json:"precision" doc:"bf16 (with fp32 master weights and accumulation), fp32, or high: fp32 matmuls emulated by three in bf16, on kernels that end with -high"`
	NumericClass            string                  `json:"numericClass" doc:"auto, or the kernels to pin, as skein doctor lists them: amx-bf16, avx512, avx2, generic and others"`
	ActivationCheckpointing ActivationCheckpointing `json:"activationCheckpointing" doc:"none; selective: recompute each layer's first MLP matmul; full: keep only each layer's input. Trades time for memory; does not affect the result"`
	Loss                    Loss                    `json:"loss,omitzero"`
	Optimizer               Optimizer               `json:"optimizer"`
	Schedule                Schedule                `json:"schedule"`
	Seed                    uint64                  `json:"seed" doc:"seed of all randomness"`
	Freeze                  *Names                  `json:"freeze,omitempty" doc:"weights to freeze, such as [embedding, layers 0-19]; selectors are in docs/ADAPTERS.md"`
	Only                    *Names                  `json:"only,omitempty" doc:"instead of freeze: the only weights to train, such as biases (BitFit) or last 4 layers"`
	LabelSmoothing          float64                 `json:"labelSmoothing,omitempty" doc:"label smoothing, such as 0.1; reported losses are unsmoothed"`
	Dropout                 float64                 `json:"dropout,omitempty" doc:"dropout on the outputs of attention and MLP, such as 0.1; default: 0"`
	StopEarly               StopEarly               `json:"stopEarly,omitzero"`
}

// Optimizer names an optimizer of package optim, and has its settings. Those that the optimizer does not have stay nil.
// Weight decay is not applied to norms and biases.
type Optimizer struct {
	Name         string   `json:"name" doc:"one of the optimizers in docs/JOBFILE.md"`
	LearningRate float64  `json:"learningRate" doc:"peak learning rate; with adamw, 1e-5 to 3e-4 suits full fine-tuning, and lora defaults to 2e-4; other optimizers have their own defaults"`
	Beta1        *float64 `json:"beta1,omitempty" doc:"decay of the first moment; the momentum of sgd"`
	Beta2        *float64 `json:"beta2,omitempty" doc:"decay of the second moment"`
	Epsilon      *float64 `json:"epsilon,omitempty" doc:"added to the denominator"`
	WeightDecay  *float64 `json:"weightDecay" doc:"decoupled weight decay; not applied to norms and biases"`
	Clip         *float64 `json:"clip" doc:"maximum global gradient norm; 0 turns clipping off"`
	// LayerDecay and RateFactors are left out of the resolved spec if they are not set, so that the hashes of such jobs
	// stay the same.
	LayerDecay  float64    `json:"layerDecay,omitempty" doc:"layer-wise learning rate decay, from the head down, such as 0.9; default: 1"`
	RateFactors *PerModule `json:"rateFactors,omitempty" doc:"learning rate multipliers, such as [embedding=0.1, layers 0-9=0.5]; selectors are in docs/ADAPTERS.md"`
}

// Schedule says how the learning rate changes during the training.
type Schedule struct {
	Kind        ScheduleKind `json:"kind" doc:"after warmup: constant; linear or cosine, which reach floor one step after the last; or wsd, constant with a final cosine decay"`
	WarmupSteps int          `json:"warmupSteps" doc:"steps of linear warmup; step k of w has k/w of the peak"`
	// WarmupRatio is left out of the resolved spec if it is not set, so that the hashes of such jobs stay the same.
	WarmupRatio float64 `json:"warmupRatio,omitempty" doc:"instead of warmupSteps: a share of all steps, such as 0.03"`
	DecaySteps  int     `json:"decaySteps,omitempty" doc:"steps of the final decay of wsd; default: a tenth of all"`
	DecayRatio  float64 `json:"decayRatio,omitempty" doc:"instead of decaySteps: a share of all steps"`
	Floor       float64 `json:"floor" doc:"final learning rate of linear, cosine and wsd, as a share of the peak"`
}

// Eval says when the model is tested on held-out data, and how.
type Eval struct {
	Every        Steps    `json:"every,omitzero" doc:"how often held-out loss is measured, such as 8 steps, besides before and after training; default: up to 20 times, in a few percent of the time"`
	ExactMatch   int      `json:"exactMatch" doc:"how many held-out examples are answered greedily and scored by exact match: before and after training, and during it within 2 % of the time. Up to five answers are all shown, of more the first three"`
	Prompts      []string `json:"prompts,omitempty" doc:"user messages whose greedy answers are printed before and after training"`
	MaxNewTokens int      `json:"maxNewTokens" doc:"most tokens per answer"`
}

// Cluster says how many logical ranks the job has, and how many workers.
type Cluster struct {
	WorldSize int     `json:"worldSize" doc:"logical ranks, 1 to 1024, and so the most workers; affects the result, and is fixed for the life of the job"`
	Workers   Workers `json:"workers"`
	Zero      *int    `json:"zero" doc:"ZeRO stage: 0 replicates, 1 shards optimizer state, 2 also gradients, 3 also weights; does not affect the result"`
	Protect   Protect `json:"protect" doc:"mirror: two workers hold each rank's state, so losing one costs no step; checkpoint: a lost worker rolls the job back to its last checkpoint"`
	Priority  int     `json:"priority,omitempty" doc:"-100 to 100; a higher priority starts first, and preempts lower ones between steps"`
	Wire      Wire    `json:"wire" doc:"type in which gradients are sent: fp32, bf16, or fp8 for slow networks; affects the result"`
}

// Workers has the smallest and the largest number of processes that host the ranks.
type Workers struct {
	Min int `json:"min" doc:"fewest workers to run on; memory is planned for this many"`
	Max int `json:"max" doc:"most workers, at most worldSize"`
}

// Checkpoint says when training state is saved.
type Checkpoint struct {
	Every Steps  `json:"every,omitzero" doc:"such as 8 steps or 10 minutes; the last step is always saved"`
	Keep  int    `json:"keep" doc:"how many of the newest checkpoints are kept"`
	Store string `json:"store" doc:"folder or bucket URL for checkpoints; default: ./checkpoints/NAME, or NAME-2 for a different job of the same name"`
}

// Output says what is exported at the end.
type Output struct {
	Export string `json:"export" doc:"folder for the result, which must not exist: a Hugging Face model, or a PEFT adapter"`
	// Best is left out of the resolved spec if it is not set, so that the hashes of such jobs stay the same.
	Best     *bool    `json:"best,omitempty" doc:"true: keep the best step on held-out data whatever checkpoint.keep says, and export it instead of the last; default: true with train.stopEarly"`
	Merged   bool     `json:"merged,omitempty" doc:"true: export a full model with the LoRA or IA3 adapter merged in"`
	DType    DType    `json:"dtype" doc:"type of the exported weights: bf16 or fp32"`
	MaxShard ByteSize `json:"maxShard" doc:"largest safetensors file; larger models are sharded"`

	TensorBoard string `json:"tensorboard,omitempty" doc:"TensorBoard log directory; each job gets a subfolder"`
	MLflow      string `json:"mlflow,omitempty" doc:"URL of an MLflow server; or environment, for MLFLOW_TRACKING_URI and MLflow's credential variables where the job runs"`
	Experiment  string `json:"experiment,omitempty" doc:"MLflow experiment; default: MLFLOW_EXPERIMENT_NAME if output.mlflow is environment, otherwise the job's name"`
}

// Environment as output.mlflow stands for the server that the variables of MLflow's own client name.
const Environment = "environment"

// Resources limits what a worker may use. These settings never change the bits.
type Resources struct {
	Memory  ByteSize `json:"memory,omitzero" doc:"memory budget per worker, such as 8GiB; default: the machine's free memory"`
	Threads int      `json:"threads,omitempty" doc:"compute threads per worker; default: one per core"`
	Offload bool     `json:"offload,omitempty" doc:"true: on a GPU, keep optimizer state in host memory; steps take longer"`

	// Disk is for the optimizer's state alone.
	Disk ByteSize `json:"disk,omitzero" doc:"on CPUs, how much optimizer state a worker may spill to disk when memory is short, such as 40GiB; steps take longer; default: none"`
}

// Dir returns the folder from which the job's relative paths start; empty for a job that was not read from a file.
func (j *Job) Dir() string { return j.dir }

// OwnStore tells whether the job names no checkpoint.store. If it runs without a cluster, its store is then a folder
// of its own in Checkpoint.Store. A cluster makes a folder for each job in any case.
func (j *Job) OwnStore() bool { return j.ownStore }

// In returns the job with dir as the folder from which its relative paths start.
func (j *Job) In(dir string) *Job {
	moved := *j
	moved.dir = dir
	return &moved
}

// Path returns p in a form that the process can open. Relative paths start from the folder of the job file, so that
// a job file means the same in every working folder. Names on the hub and addresses are returned unchanged.
func (j *Job) Path(p string) string {
	if p == "" || filepath.IsAbs(p) || j.dir == "" || hub.Named(p) || vfs.Scheme(p) != "" {
		return p
	}
	return filepath.Join(j.dir, p)
}

// Group is how many sequences have their weight gradient computed together. A micro-batch is a multiple of it.
func (t *Train) Group() int { return max(1, t.GradientGroup) }

// high means the fastest kernels of precision high.
const high = "high"

// Kernels says which kernels the job needs: the numeric class that it names, "auto", or "high" for the fastest
// kernels of precision high on the machine.
func (t *Train) Kernels() string {
	if t.Precision == PrecisionHigh && t.NumericClass == Auto {
		return high
	}
	return t.NumericClass
}

package main

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/skein-ml/skein/eval/metric"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/check"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/curve"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/sweep"
	"github.com/skein-ml/skein/worker/inference"
)

// engine does the work of the commands: one engine trains, another, in tests, only notes
// the requests. Every method returns when the work is done or ctx ends, and reports through
// emit, from any goroutine.
type engine interface {
	// Suggest looks at a model and data, and chooses a recipe.
	Suggest(ctx context.Context, c initConfig, emit func(console.Event)) (jobspec.Suggestion, error)
	// Plan estimates the memory, disk and time of a job, without starting it.
	Plan(ctx context.Context, c planConfig, emit func(console.Event)) (*planReport, error)
	// Train runs the job, from the last checkpoint in its store if there is one.
	Train(ctx context.Context, c trainConfig, emit func(console.Event)) error
	// Eval measures a model on held-out data.
	Eval(ctx context.Context, c evalConfig, emit func(console.Event)) error
	// Surprise measures how strange training rows are to a model, one after the other, as many as it can in the time.
	Surprise(ctx context.Context, c inference.SurpriseConfig, emit func(console.Event)) ([]check.Surprise, error)
	// Compare says whether a tuned model is better than its base.
	Compare(ctx context.Context, c compareConfig, emit func(console.Event)) error
	// AnswerPairs has two models answer the same rows.
	AnswerPairs(ctx context.Context, c pairsConfig, emit func(console.Event)) ([]inference.AnswerPair, error)
	// Generate answers prompts; pieces of the answers go to write as they come.
	Generate(ctx context.Context, c generateConfig, write func(string), emit func(console.Event)) error
	// Converse loads a model to talk with. Close it when done.
	Converse(ctx context.Context, c generateConfig, emit func(console.Event)) (talker, error)
	// Export writes a checkpoint as a Hugging Face folder and returns its step.
	Export(ctx context.Context, c exportConfig, emit func(console.Event)) (int64, error)
}

// trainConfig is skein train.
type trainConfig struct {
	Job     *jobspec.Job
	Cache   string // prepared data sets
	Workers int    // processes; 0: this one does it all

	Past     func(adapter string, went *curve.Set) // is told how the job, or one of its adapters, went before; nil: nobody listens
	Opened   func(*client.Client)                  // is told a client of the cluster, if Workers says that there is one; nil: nobody asks
	Registry *prometheus.Registry                  // of that cluster's coordinator; nil: no metrics are kept

	// Of a job with a sweep, see worker.SweepConfig.
	Begins  func(trial string, job *jobspec.Job)
	Changed func(dir string, s sweep.State)
}

// planConfig is skein plan.
type planConfig struct {
	Job       *jobspec.Job
	Cache     string // prepared data sets
	Calibrate bool   // time a step
}

// evalConfig is skein eval.
type evalConfig struct {
	Model          string    // a Hugging Face folder, a GGUF file or an adapter
	Base           string    // of an adapter, if not the one that it names
	Data           []string  // files, globs or folders
	Rows           data.Spec // see rowsFlag
	Cache          string    // prepared data sets
	SequenceLength int
	Precision      jobspec.Precision
	Weights        string // see weightsFlag
	NumericClass   string
	ExactMatch     int // examples to answer and compare
	Metrics        []metric.Metric
	Answers        int // examples to answer and score by Metrics
	Show           int // of those, how many answers to print
	MaxNewTokens   int
	Limit          int // target tokens after which measuring stops; 0: all
	Threads        int
	By             string   // a column, or "file", whose parts of the data are scored by themselves, too
	Save           string   // a CSV file for the answers with their scores
	Tasks          []string // files of lm-eval's tasks

	Mistakes func(inference.Mistakes)         // is told the wrong answers; nil: nobody reviews them
	Answered func(inference.Question, string) // is told every answer; nil: nobody is
}

// generateConfig is skein generate.
type generateConfig struct {
	Model        string
	Base         string              // of an adapter, if not the one that it names
	Adapters     []inference.Adapter // are asked over Model
	Prompts      []string
	Chat         bool   // one conversation, which goes on after the prompts
	System       string // "": the template's own
	Raw          *bool  // true: continue the text as it is; false: ask through the chat template; nil: as the model was trained
	MaxNewTokens int
	Temperature  float64 // 0: greedy
	TopK         int     // 0: all
	TopP         float64 // 1: all
	Seed         uint64
	Schema       []byte // answers are values that it takes; nil: they are free
	Precision    jobspec.Precision
	Weights      string // see weightsFlag
	NumericClass string
	Threads      int
}

// exportConfig is skein export.
type exportConfig struct {
	Store    string // folder of checkpoints
	Step     int64  // -1: the newest
	Dir      string
	DType    jobspec.DType
	MaxShard jobspec.ByteSize
	Here     bool // the folder is only read here, and may have the weights of the base in place of its name
}

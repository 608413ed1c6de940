// Package advise says whether a model should be tuned for a task, before money is spent on it. It tries prompts,
// retrieval and small adapters on the same held-out questions, fits a learning curve, and decides from the results.
//
//	sample.go   rows → held-out questions and training rows
//	prompts.go  the base model with fixed and with retrieved examples; retrieve.go finds the latter
//	tune.go     adapters on growing shares of the rows, and all weights on the largest
//	curve.go    the learning curve; decide.go the advice; cost.go hours and money; text.go the report for people
package advise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval/compare"
	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/pretrained"
)

// Config says what is tried.
type Config struct {
	Model        string
	Data         []string
	Rows         data.Spec      // how rows are read
	Settings     []string       // other keys of the job file, for the trials that train
	Metric       *metric.Metric // nil: one that fits the answers
	Answers      int            // held-out questions; at most a quarter of the rows are
	TrialRows    int            // rows of the largest trial; 0: as many as have trialTokens
	System       string         // a system message for the prompts with examples
	MaxNewTokens int            // 0: twice the longest held-out answer
	AllWeights   bool           // whether all weights of a small model are tried too
	Precision    device.DType
	Machines     []Machine
}

// Way is a way to make a model do a task. The ways are listed from the cheapest to the dearest.
type Way string

// The ways. WayNone is the advice where nothing has helped.
const (
	WayPrompt     Way = "prompt"
	WayRetrieve   Way = "retrieve"
	WayAdapter    Way = "adapter"
	WayAllWeights Way = "all weights"
	WayNone       Way = "none"
)

// Trial is a way that was tried on the held-out questions.
type Trial struct {
	Way    Way              `json:"way"`
	Name   string           `json:"name"`
	Rows   int              `json:"rows"` // that it was shown, could retrieve, or was trained on
	Score  float64          `json:"score"`
	Within compare.Interval `json:"within"`
	Loss   *float64         `json:"loss,omitempty"`         // on the held-out answers, of trials without examples in the prompt
	Prompt float64          `json:"promptTokens,omitempty"` // of a question, on average

	counts [][]float64 // of the metric, a row for each question
	losses [][]float64 // of lossMetric
}

// Report is what was measured, and what follows from it.
type Report struct {
	Rows      int          `json:"rows"` // distinct ones
	Questions int          `json:"questions"`
	Metric    string       `json:"metric,omitempty"`
	Trials    []Trial      `json:"trials"`
	Curve     []Projection `json:"projections"`
	Advice    Advice       `json:"advice"`
	Epochs    int          `json:"epochs,omitempty"` // of the job whose costs are given
	Tokens    int64        `json:"tokens,omitempty"` // that this job reads
	Costs     []Cost       `json:"costs"`
	Notes     []string     `json:"notes,omitempty"`

	open bool // the metric is a loss
}

// RowsMin is the number of distinct rows below which nothing is tried.
const RowsMin = 32

// lossMetric is the mean loss of tokens. Its counts are a sum of losses and a number of tokens.
var lossMetric = metric.Metric{Name: "loss", Open: true, Score: func(s []float64) float64 { return s[0] / max(s[1], 1) }}

// study is a run of the trials.
type study struct {
	Config
	*sample
	env      admit.Env
	dir      string // for the trials' files
	shape    config.Config
	language *pretrained.Language
	metric   metric.Metric
	tokens   []int // of each training row that a trial uses
	longest  int   // tokens of a long row
	context  int   // tokens of a prompt with its answer
	report   Report
	rates    map[Way]float64 // tokens a second of training here
	trained  int64           // parameters of an adapter
}

// Run tries the ways, and gives its advice. It leaves no file behind.
func Run(ctx context.Context, env admit.Env, c Config) (_ *Report, err error) {
	s := &study{Config: c, env: env, rates: map[Way]float64{}}
	if s.sample, err = readSample(ctx, env, c); err != nil {
		return nil, err
	}
	s.report = Report{Rows: s.distinct, Trials: []Trial{}, Curve: []Projection{}, Costs: []Cost{}}
	if s.copies > 0 {
		s.note("%s repeat others exactly, and count once", console.Plural(s.copies, "row"))
	}
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	if len(s.train) < RowsMin {
		s.report.Advice = tooFew(s.distinct)
		return &s.report, nil
	}
	if err := s.prepare(); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(env.CacheDir, 0o755); err != nil {
		return nil, err
	}
	if s.dir, err = os.MkdirTemp(env.CacheDir, "advise-"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(s.dir)) }()
	if err := s.tryPrompts(ctx); err != nil {
		return nil, err
	}
	if err := s.tryTuning(ctx); err != nil {
		return nil, err
	}
	r := &s.report
	e := evidence{metric: s.metric, trials: r.Trials, rows: s.distinct, targets: s.targets(), capacity: s.trained}
	r.Curve = e.projections()
	r.Advice = decide(e)
	s.costs()
	return r, nil
}

// open reads the model's shape and language.
func (s *study) open(ctx context.Context) error {
	path, _, err := admit.FetchModel(ctx, s.env, s.Model, "")
	if err != nil {
		return err
	}
	files, err := pretrained.Open(path)
	if err != nil {
		return err
	}
	defer files.Close()
	if s.Model, err = filepath.Abs(path); err != nil {
		return err
	}
	if files.Template == "" && s.flatten() {
		s.note("the model has no chat template, so chats were tried as prompts with completions; train with --set data.chatTemplate=chatml")
	}
	s.shape = files.Config()
	s.language, err = files.Language()
	return err
}

// prepare holds questions out, and chooses metric and sizes.
func (s *study) prepare() (err error) {
	s.holdOut(s.Answers)
	s.metric = lossMetric
	if s.questions {
		wanted := make([]string, len(s.held))
		for i, e := range s.held {
			wanted[i] = answerOf(e)
		}
		if s.metric, err = compare.Fit(*cmp.Or(s.Metric, new(metric.Fitting(wanted))), wanted); err != nil {
			return err
		}
	} else if s.Metric != nil {
		return errors.New("--metric: the data has no questions with an answer, so only its loss is measured; leave the flag out")
	}
	s.report.Questions, s.report.Metric, s.report.open = len(s.held), s.metric.Name, s.metric.Open
	return s.measureRows()
}

// add scores a trial, and tells of it.
func (s *study) add(t Trial) {
	if !s.questions {
		t.counts = t.losses
	} else if t.losses != nil {
		t.Loss = new(lossMetric.Of(t.losses, nil))
	}
	t.Score, t.Within = s.metric.Of(t.counts, nil), compare.Around(s.metric, t.counts)
	s.report.Trials = append(s.report.Trials, t)
	s.env.Note("%s: %s %s", t.Name, s.metric.Name, number(t.Score, s.metric.Open))
}

func (s *study) note(format string, args ...any) {
	s.report.Notes = append(s.report.Notes, fmt.Sprintf(format, args...))
}

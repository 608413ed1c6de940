package finetuning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/pretrained"
)

// settable are the keys of the job file, or their beginnings, that an operator may set. The others are the request's, or make
// something that can not be served beside its base.
var settable = []string{
	"adapter.rank", "adapter.alpha", "adapter.rankStabilized", "adapter.dropout", "adapter.targets", "adapter.layers", "model.quantize",
	"data.learn", "data.tooLong", "train.microBatch", "train.precision", "train.numericClass", "train.activationCheckpointing",
	"train.optimizer.", "train.schedule.", "resources.", "output.tensorboard", "output.mlflow", "output.experiment", "cluster.priority",
}

const learningRateKey = "train.optimizer.learningRate="

// CheckSettings refuses settings with which no job would run, in the words of `skein serve`.
func CheckSettings(settings []string) error {
	for _, setting := range settings {
		key, _, _ := strings.Cut(setting, "=")
		if !slices.ContainsFunc(settable, func(k string) bool { return key == k || strings.HasSuffix(k, ".") && strings.HasPrefix(key, k) }) {
			return fmt.Errorf("--train-set %s: give KEY=VALUE, with one of %s", setting, strings.ReplaceAll(strings.Join(settable, ", "), ".,", ".*,"))
		}
	}
	r := record{header: header{ID: "job"}, Base: Base{Path: "base", Context: 64}, TrainingFile: "file"}
	p := newRecipe(r, survey{examples: 100, tokens: 1000, longest: 16})
	_, err := jobspec.Read("--train-set", strings.NewReader(p.text(r)), settings...)
	return err
}

// survey is what a recipe follows from.
type survey struct {
	parameters       int64
	room             int   // tokens of a sequence, at most
	examples, tokens int64 // of the training file, as far as they fit a sequence
	longest          int   // tokens of an example of either file, likewise
}

// survey reads and tokenizes a job's files. A fault in them is an [*Error].
func (s *Service) survey(ctx context.Context, r record) (v survey, err error) {
	base, err := pretrained.Open(r.Base.Path)
	if err != nil {
		return v, err
	}
	defer base.Close()
	language, err := base.Language()
	if err != nil {
		return v, err
	}
	v.parameters, v.room = base.Config().Params(), r.Base.Context
	if r.Method == methodDPO { // both answers of a pair share a sequence
		v.room = min(2*v.room, base.Config().MaxPositions)
	}
	for _, p := range [][2]string{{"training_file", r.TrainingFile}, {"validation_file", r.ValidationFile}} {
		param, id := p[0], p[1]
		if id == "" {
			continue
		}
		err := s.measureRows(ctx, r, id, language.Encoder, func(tokens int) {
			tokens = min(tokens, v.room)
			if v.longest = max(v.longest, tokens); param == "training_file" {
				v.examples, v.tokens = v.examples+1, v.tokens+int64(tokens)
			}
		})
		if err != nil {
			return v, invalid(param, "%s", s.forClients(r, err.Error())).withCode(http.StatusBadRequest, "invalid_"+param)
		}
	}
	return v, ctx.Err()
}

// Tokenizing takes many times the memory of a text, so a row and a file are bounded by their text first.
const (
	rowBytesLeast = 1 << 20 // that a row may have
	bytesPerToken = 64      // ordinary text has 4 to 12
	textBytesMax  = 4 * fileBytesMax
	rowOverhead   = 64 // bytes that an empty row counts
)

// measureRows passes on how many tokens each row of a file has.
func (s *Service) measureRows(ctx context.Context, r record, id string, enc data.Encoder, yield func(tokens int)) error {
	rowMax, total := max(rowBytesLeast, bytesPerToken*r.Base.Context), int64(0)
	measure := func(e data.Example) (tokens int, err error) {
		size := rowOverhead + len(e.Text) + len(e.Prompt) + len(e.Completion) + len(e.Tools)
		for _, m := range e.Messages {
			size += rowOverhead + len(m.Content) + len(m.Thoughts) + len(m.ToolCalls) + len(m.Name) + len(m.ToolCallID)
		}
		if total += int64(size); size > rowMax {
			return 0, fmt.Errorf("the row has more than %d MiB of text, far more than the context's %d tokens: shorten it", rowMax>>20, r.Base.Context)
		} else if total > textBytesMax {
			return 0, fmt.Errorf("the file has more than %d GiB of text: train on a sample of it, or with `skein train`", int64(textBytesMax)>>30)
		}
		ids, _, err := admit.Tokens(enc, e)
		return len(ids), err
	}
	var refused error
	err := data.Examples(ctx, vfs.OS, s.dataSpec(id, r.Method == methodDPO), false, func(e data.Example) bool {
		tokens := 0
		for side := &e; side != nil; side = side.Rejected {
			n, err := measure(*side)
			if tokens += n; err != nil {
				refused = &data.RowError{File: e.File, Line: e.Line, Err: err}
				return false
			}
		}
		yield(tokens)
		return ctx.Err() == nil
	})
	return errors.Join(err, refused)
}

// recipe is how a job trains.
type recipe struct {
	hyperparameters
	sequenceLength int
	packing        bool
	globalBatch    int64 // sequences
	steps          int64 // an estimate, with packing
	saveEvery      int64
	epochSteps     int64 // a multiple of saveEvery
	learningRate   float64
}

// newRecipe decides what a request leaves open. "auto" is three epochs, or as many as show 100 to 25,000 examples, in batches that
// make about 1,500 steps.
func newRecipe(r record, v survey) recipe {
	const shownMin, shownMax, stepsUsual, batchUsual, unsavedMax = 100, 25_000, 1500, 8, 50
	p := recipe{hyperparameters: r.Hyperparameters, sequenceLength: min(cmp.Or(v.room, r.Base.Context), (v.longest+15)/16*16)}
	examples := max(1, v.examples)
	p.Epochs = cmp.Or(p.Epochs, auto(min(25, max(ceilDiv(shownMin, examples), min(3, shownMax/examples), 1))))
	p.BatchSize = cmp.Or(p.BatchSize, auto(min(64, max(1, examples*int64(p.Epochs)/stepsUsual))))
	p.Multiplier = cmp.Or(p.Multiplier, 1)

	// Each example has a sequence of its own, so that a batch has exactly batch_size of them, unless most would be padding.
	sequences := examples
	if p.packing = 3*v.tokens < examples*int64(p.sequenceLength); p.packing {
		sequences = max(1, ceilDiv(v.tokens, int64(p.sequenceLength)))
	}
	perSequence := float64(examples) / float64(sequences)
	p.globalBatch = min(sequences, max(1, int64(math.Round(float64(p.BatchSize)/perSequence))))
	p.steps = ceilDiv(sequences*int64(p.Epochs), p.globalBatch)
	epoch := ceilDiv(sequences, p.globalBatch)
	saves := ceilDiv(epoch, unsavedMax)
	p.saveEvery = ceilDiv(epoch, saves)
	p.epochSteps = p.saveEvery * saves

	usual := jobspec.Suggest(jobspec.Seen{Name: r.ID, Parameters: v.parameters, Positions: r.Base.Context, Settings: slices.Concat(r.Settings, []string{"method=lora"})})
	p.learningRate, _ = strconv.ParseFloat(usual.LearningRate, 64) // CheckSettings refuses what is no number
	if r.Method == methodDPO {                                     // a tenth of the rate for examples, as is usual
		p.Beta, p.learningRate = cmp.Or(p.Beta, 0.1), p.learningRate/10
	}
	if !slices.ContainsFunc(r.Settings, isLearningRate) {
		p.learningRate *= min(1, math.Sqrt(float64(p.globalBatch)*perSequence/batchUsual))
	}
	p.learningRate *= float64(p.Multiplier)
	return p
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }

func isLearningRate(setting string) bool { return strings.HasPrefix(setting, learningRateKey) }

// text is the job file, whose paths start from the job's folder.
func (p recipe) text(r record) string {
	base, validation, loss, eval := r.Base.Path, "", "", ""
	if r.Method == methodDPO {
		loss = fmt.Sprintf("\n  loss: {kind: dpo, beta: %.4f}", p.Beta)
	}
	if r.From != "" {
		base = filepath.Join("..", r.From)
	}
	content := func(id string) string { return filepath.Join("..", "..", filesDir, id+".jsonl") }
	if r.ValidationFile != "" {
		validation, eval = "\n  validation: "+content(r.ValidationFile), fmt.Sprintf("eval: {every: %d steps}\n", p.epochSteps)
	}
	return fmt.Sprintf(`name: %s
model: {base: %s}
method: lora
data:
  train: %s%s
  sequenceLength: %d
  packing: %t
  tooLong: truncate
train:
  epochs: %d
  globalBatch: %d
  optimizer: {learningRate: %.2e}
  schedule: {kind: cosine, warmupSteps: %d, floor: 0.1}
  seed: %d%s
%scheckpoint: {every: %d steps, keep: 2, store: ./%s}
output: {export: ./%s}
`, r.ID, jobspec.Quoted(base), content(r.TrainingFile), validation, p.sequenceLength, p.packing, int(p.Epochs), p.globalBatch, p.learningRate,
		p.steps/30, r.Seed, loss, eval, p.saveEvery, storeName, modelName)
}

// jobFile reads a job's file with the settings that it was created with. Resources change no result, and are today's.
func (s *Service) jobFile(r record) (*jobspec.Job, error) {
	resource := func(setting string) bool { return strings.HasPrefix(setting, "resources.") }
	settings := slices.DeleteFunc(slices.Clone(r.Settings), func(x string) bool {
		forExamples := strings.HasPrefix(x, "adapter.dropout=") || strings.HasPrefix(x, "data.learn=") || x == "data.tooLong=split"
		return resource(x) || isLearningRate(x) || forExamples && r.Method == methodDPO
	})
	settings = append(settings, slices.DeleteFunc(slices.Clone(s.Settings), func(x string) bool { return !resource(x) })...)
	return jobspec.ReadFile(s.jobPath(r.ID, jobFileName), settings...)
}

// forClients words a message of the trainer for the caller of a job, who knows files by their ids.
func (s *Service) forClients(r record, text string) string {
	for _, id := range []string{r.TrainingFile, r.ValidationFile} {
		text = strings.ReplaceAll(text, s.contentPath(id), id)
	}
	return forClients(strings.NewReplacer("data.train", "training_file", "data.validation", "validation_file", "data.sequenceLength", "the served context").Replace(text))
}

// dataAdvice is a clause that advises a key of the job file for data, which a request can not set.
var dataAdvice = regexp.MustCompile(`; [^;]*\bdata\.(maxBadLines|columns|roles|encoding|chatTemplate)\b[^;]*`)

func forClients(text string) string {
	return fmt.Sprintf("%.2000s", strings.ReplaceAll(dataAdvice.ReplaceAllString(text, ""), "--set ", "skein serve --train-set "))
}

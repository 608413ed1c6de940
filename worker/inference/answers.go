package inference

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/eval/mistake"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/pretrained"
)

// AnswersConfig says which two models answer which rows.
type AnswersConfig struct {
	Models         [2]string
	Data           []string  // as in EvalConfig
	Rows           data.Spec // as in EvalConfig
	Answers        int       // questions of the data
	Unanswered     bool      // rows that have only a question are asked, too
	SequenceLength int       // 0: compareTokens, or what the models take
	MaxNewTokens   int
	Precision      device.DType
}

// AnswerPair is a row with the answers of both models.
type AnswerPair struct {
	Origin   string          // see [data.Origin]
	Examples [2]data.Example // the row as each model's templates write it; its last turn is the reference, which may be empty
	Answers  [2]mistake.Answer
}

// pairing is two models on their way to answering the same rows.
type pairing struct {
	AnswersConfig
	env     admit.Env
	files   [2]*pretrained.Model // nil: closed
	trained [2]map[data.Key]bool
}

// AnswerPairs has two models answer the same rows, each through the templates of its own training, or else through the other's. Rows
// that one of them was trained on are left out, if there are others.
func AnswerPairs(ctx context.Context, env admit.Env, c AnswersConfig) (pairs []AnswerPair, err error) {
	x := &pairing{AnswersConfig: c, env: env}
	defer func() {
		for _, f := range x.files {
			if f != nil {
				err = errors.Join(err, f.Close())
			}
		}
	}()
	most := compareTokens
	for i, model := range c.Models {
		path, _, err := admit.FetchModel(ctx, env, model, "")
		if err != nil {
			return nil, err
		}
		if x.files[i], err = pretrained.Open(path); err != nil {
			return nil, err
		}
		most = min(most, x.files[i].Config().MaxPositions)
		x.trained[i] = originOf(env.FS, path, x.files[i].Model).questions(ctx, env.FS)
	}
	if x.SequenceLength == 0 {
		x.SequenceLength = most
	}
	if pairs, err = x.read(ctx); err != nil {
		return nil, err
	}
	for i, f := range x.files {
		if other := x.files[1-i].Template; f.Template == "" && other != "" && pairs[0].Examples[i].Schema != data.SchemaCompletion {
			if _, err := f.SetChatTemplate(other); err != nil {
				return nil, fmt.Errorf("%s has no chat template, and cannot take that of %s: %w", c.Models[i], c.Models[1-i], err)
			}
			env.Note("%s has no chat template, so it is asked through that of %s, on which it was not trained", c.Models[i], c.Models[1-i])
		}
	}
	for i := range x.files {
		if err := x.answer(ctx, i, pairs); err != nil {
			return nil, err
		}
	}
	return pairs, nil
}

// specs are the specs by which the two models read the data.
func (x *pairing) specs(ctx context.Context) (specs [2]data.Spec, err error) {
	names, err := admit.FetchData(ctx, x.env, x.Data, source.Validation)
	if err != nil {
		return specs, err
	}
	files, err := data.HeldOut(x.env.FS, names)
	if err != nil {
		return specs, err
	}
	own := [2]bool{}
	for i, f := range x.files {
		m, _ := f.Mapping() // specFor reports the error
		own[i] = !m.IsZero()
		if specs[i], err = specFor(x.env, x.Rows, files, f); err != nil {
			return specs, err
		}
	}
	for i := range specs {
		if !own[i] {
			specs[i] = specs[1-i]
		}
	}
	return specs, nil
}

// read finds the rows to ask.
func (x *pairing) read(ctx context.Context) (fresh []AnswerPair, err error) {
	specs, err := x.specs(ctx)
	if err != nil {
		return nil, err
	}
	var known []AnswerPair
	skipped := 0
	failed := data.Rows(ctx, x.env.FS, specs[1], func(raw []byte, e data.Example, bad error) bool {
		p, trained := AnswerPair{Origin: data.Origin(raw, e.File, e.Line)}, false
		for i := range specs {
			if p.Examples[i], err = x.example(&specs[i], raw); err != nil {
				if err = (&data.RowError{File: e.File, Line: e.Line, Err: err}); bad != nil {
					err = bad
				}
				return false
			}
			p.Examples[i].File, p.Examples[i].Line = e.File, e.Line
			if _, _, _, ok := p.Examples[i].Question(); !ok {
				return true
			}
			question, _ := p.Examples[i].Keys()
			trained = trained || x.trained[i][question]
		}
		if !trained {
			fresh = append(fresh, p)
		} else if skipped++; len(known) < x.Answers {
			known = append(known, p)
		}
		return len(fresh) < x.Answers
	})
	switch err = errors.Join(err, failed); {
	case err != nil:
		return nil, err
	case len(fresh) == 0 && skipped == 0:
		return nil, errors.New("the data has no questions; give chats, or rows with a question or a prompt")
	case len(fresh) == 0:
		x.env.Note("every question is in the training data of one of the models, so their answers tell what they remember; give rows that they have not seen")
		return known, nil
	case skipped > 0:
		x.env.Note("left out: %s that one of the models was trained on", console.Plural(skipped, "question"))
	}
	return fresh, nil
}

// example reads a row. One without an answer gets an empty one, if such rows are asked.
func (x *pairing) example(spec *data.Spec, raw []byte) (data.Example, error) {
	if x.Unanswered {
		return spec.QuestionRow(raw)
	}
	return spec.Row(raw)
}

// answer has one model answer all rows, and closes it.
func (x *pairing) answer(ctx context.Context, side int, pairs []AnswerPair) (err error) {
	files := x.files[side]
	x.files[side] = nil
	m, err := ready(ctx, x.env, x.Models[side], files, x.SequenceLength, evalRows, x.Precision)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	qs := make([]Question, len(pairs))
	for i, p := range pairs {
		if qs[i], err = asQuestion(p.Examples[side], m.Language); err != nil {
			return err
		}
	}
	done, end := x.env.Working(fmt.Sprintf("%s answers %s", x.Models[side], console.Plural(len(qs), "question")))
	defer end()
	answered := int64(0)
	err = m.answerEach(ctx, qs, x.MaxNewTokens, func(i int, a mistake.Answer) {
		pairs[i].Answers[side] = a
		answered++
		done(answered, int64(len(qs)))
	})
	if err == nil && !slices.ContainsFunc(pairs, func(p AnswerPair) bool { return !p.Answers[side].NoRoom }) {
		err = fmt.Errorf("no question leaves room for an answer in %d tokens; raise --sequence-length", m.SeqLen)
	}
	return err
}

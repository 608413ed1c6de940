package admit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model"
)

// Suggest looks at a model and at data for it, and returns a recipe that was tried here: the data is prepared, and
// the job fits this machine. The caller sets the model, the data and the name in seen; relative paths start from dir.
func Suggest(ctx context.Context, env Env, dir string, seen jobspec.Seen) (jobspec.Suggestion, error) {
	if err := survey(ctx, env, dir, &seen); err != nil {
		return jobspec.Suggestion{}, err
	}
	const tries = 4 // a suggestion may change when the sequences are counted, or when the job does not fit
	var s jobspec.Suggestion
	for range tries {
		s = jobspec.Suggest(seen)
		job, err := jobspec.Read("the suggested job", strings.NewReader(s.Text()))
		if err != nil {
			return s, err
		}
		a, err := Job(ctx, env, job.In(dir))
		if IsTooBig(err) && seen.Tight < jobspec.TightMax {
			seen.Tight++
			err = a.Close()
			if err != nil {
				return s, err
			}
			continue
		}
		if err != nil {
			if a != nil {
				err = errors.Join(err, a.Close())
			}
			return s, err
		}
		seen.Examples, seen.Tokens = a.Data.TrainManifest.Report.Examples, a.Data.TrainManifest.Report.Tokens
		if held := a.Data.ValidationManifest; held != nil {
			seen.HeldRows = held.Report.Examples
			if !seen.Apart() {
				seen.Examples += held.Report.Examples
				seen.Tokens += held.Report.Tokens
			}
		}
		seen.Sequences, seen.SequenceTokens = a.Train.Len(), job.Data.SequenceLength
		if err := a.Close(); err != nil {
			return s, err
		}
		again := jobspec.Suggest(seen)
		if again.SequenceLength == s.SequenceLength && again.GlobalBatch == s.GlobalBatch && again.Held == s.Held {
			return again, nil
		}
	}
	return s, nil
}

// survey reads the configuration of the model, and the lengths of some of the examples.
func survey(ctx context.Context, env Env, dir string, seen *jobspec.Seen) error {
	job, err := seen.Asked()
	if err != nil {
		return err
	}
	at, err := Fetch(ctx, env, job.In(dir))
	if err != nil {
		return err
	}
	base, _, err := OpenModel(env.FS, at)
	if err != nil {
		return err
	}
	defer base.Close()
	if err := model.Supported(base.Config()); err != nil {
		return err
	}
	language, err := base.Language()
	if err != nil {
		return err
	}
	seen.Settings = append(slices.Clip(seen.Settings), adopted(base.Model, seen.Settings)...)
	seen.Parameters, seen.Positions = base.Config().Params(), base.Config().MaxPositions
	seen.Loss = job.Train.Loss
	spec := DataSpec(at, "")
	spec.Validation, spec.ValidationShare = nil, 0
	_, end := env.Working("looking at the data")
	defer end()
	const dense, most = 500, 1 << 20 // tokens are counted of each of the first rows, and of fewer and fewer later ones
	var lengths []int
	var sum int64
	var unfit error // of the first row that the model's tokenizer or template refuses
	next := int64(0)
	err = data.Examples(ctx, env.FS, spec, false, func(e data.Example) bool {
		if seen.Examples++; seen.Examples > next {
			next = seen.Examples + int64(len(lengths)/dense)
			if n, err := rowTokens(language.Encoder, e, spec.Purpose); err == nil { // PrepareData reports the other rows
				lengths = append(lengths, n)
				sum += int64(n)
			} else if unfit == nil {
				unfit = &data.RowError{File: e.File, Line: e.Line, Err: err}
			}
			_, _, _, seen.Questions = e.Question()
			seen.Kind = cmp.Or(string(spec.Purpose), kindOf(e.Schema))
		}
		return seen.Examples < most
	})
	if err != nil {
		return err
	}
	if len(lengths) == 0 {
		return cmp.Or(unfit, errors.New("data.train: the files hold no examples that can be read"))
	}
	seen.Lengths = slices.Clone(lengths[:min(len(lengths), dense)]) // neighbours, as they will share sequences
	slices.Sort(lengths)
	seen.Long = lengths[len(lengths)-1-len(lengths)/100] // of fewer than a hundred the longest
	seen.Tokens = seen.Examples * sum / int64(len(lengths))
	return nil
}

// rowTokens is how much of a sequence a row takes.
func rowTokens(enc data.Encoder, e data.Example, purpose data.Purpose) (int, error) {
	ids, _, err := Tokens(enc, e)
	switch {
	case err != nil:
		return 0, err
	case purpose == data.Pairs:
		rejected, _, err := Tokens(enc, *e.Rejected)
		return len(ids) + len(rejected), err
	case purpose == data.Ratings: // with another row's answer, which is about as long, and the mark of a bad one
		return 2*len(ids) + 1, nil
	}
	return len(ids), nil
}

func kindOf(s data.Schema) string {
	return cmp.Or(map[data.Schema]string{data.SchemaText: "texts", data.SchemaCompletion: "prompts with completion"}[s], "chats")
}

// Tokens are the tokens of an example, and which of them are trained on.
func Tokens(enc data.Encoder, e data.Example) (ids []int32, learnt []bool, err error) {
	switch e.Schema {
	case data.SchemaText:
		ids, learnt, _, err = enc.Text(e.Text, 0)
	case data.SchemaCompletion:
		ids, learnt, _, err = enc.Text(e.Prompt+e.Completion, len(e.Prompt))
	default:
		ids, learnt, _, err = enc.Chat(e.Messages, e.Tools)
	}
	return ids, learnt, err
}

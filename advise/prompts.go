package advise

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/inference"
)

// Numbers of examples in a prompt.
const (
	fixedExamples     = 5
	classesMax        = 12 // data with no more distinct answers gets an example of each
	retrievedExamples = 3
)

// tryPrompts asks the base model: alone, with the same examples for all questions, and with the nearest ones for each.
func (s *study) tryPrompts(ctx context.Context) (err error) {
	m, err := inference.Load(ctx, s.env, s.Model, "", s.context, s.Precision)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	if err := s.examine(ctx, m.Model, Trial{Way: WayPrompt, Name: "the model as it is"}, nil); err != nil || !s.questions {
		return err
	}
	rows := slices.DeleteFunc(slices.Clone(s.train), func(e data.Example) bool { return !isQuestion(e) })
	if len(rows) == 0 {
		return nil
	}
	fixed := varied(rows)
	t := Trial{Way: WayPrompt, Name: "prompt with " + console.Plural(len(fixed), "example"), Rows: len(fixed)}
	if err := s.examine(ctx, m.Model, t, func(int) []data.Example { return fixed }); err != nil {
		return err
	}
	questions := make([]string, len(rows))
	for i, e := range rows {
		questions[i] = questionOf(e)
	}
	index, near, looked := newIndex(questions), make([][]data.Example, len(s.held)), make([]string, len(s.held))
	for i, e := range s.held {
		for _, at := range slices.Backward(index.nearest(questionOf(e), retrievedExamples)) { // the nearest stands next to the question
			near[i], looked[i] = append(near[i], rows[at]), answerOf(rows[at])
		}
	}
	s.add(Trial{Way: WayRetrieve, Name: "nearest row's answer, no model", Rows: len(rows), counts: s.counts(looked)})
	t = Trial{Way: WayRetrieve, Name: fmt.Sprintf("prompt with the %d nearest rows", retrievedExamples), Rows: len(rows)}
	return s.examine(ctx, m.Model, t, func(i int) []data.Example { return near[i] })
}

// varied are examples with different answers: one of each class, if the answers are a few classes.
func varied(rows []data.Example) []data.Example {
	var first, again []data.Example
	seen := map[string]bool{}
	for _, e := range rows {
		if answer := answerOf(e); !seen[answer] {
			first, seen[answer] = append(first, e), true
		} else if len(again) < fixedExamples {
			again = append(again, e)
		}
		if len(first) > classesMax {
			return first[:fixedExamples]
		}
	}
	return append(first, again[:min(len(again), max(0, fixedExamples-len(first)))]...)
}

// examine has a model answer the held-out questions, each after its examples, and adds the trial. Without examples it
// measures the loss too.
func (s *study) examine(ctx context.Context, m inference.Model, t Trial, examples func(question int) []data.Example) (err error) {
	done, end := s.env.Working("trying: " + t.Name)
	defer end()
	if examples == nil {
		if t.losses, err = s.losses(ctx, m); err != nil {
			return err
		}
	}
	if s.questions {
		questions := make([]inference.Question, len(s.held))
		for i, e := range s.held {
			if questions[i].IDs, err = s.prompt(m, e, i, examples); err != nil {
				return &data.RowError{File: e.File, Line: e.Line, Err: err}
			}
			t.Prompt += float64(len(questions[i].IDs)) / float64(len(questions))
		}
		answers, answered := make([]string, len(questions)), int64(0)
		err = m.AnswerAll(ctx, questions, s.MaxNewTokens, func(i int, text string) {
			answers[i], answered = text, answered+1
			done(answered, int64(len(questions)))
		})
		if err != nil {
			return err
		}
		t.counts = s.counts(answers)
	}
	s.add(t)
	return nil
}

// prompt asks held-out question i after as many of its examples as leave room for the answer.
func (s *study) prompt(m inference.Model, e data.Example, i int, examples func(int) []data.Example) ([]int32, error) {
	if examples == nil {
		return inference.FewShot(m.Language, "", nil, e)
	}
	for shown := examples(i); ; shown = shown[1:] {
		ids, err := inference.FewShot(m.Language, s.System, shown, e)
		if err != nil || len(shown) == 0 || len(ids)+s.MaxNewTokens <= m.SeqLen {
			return ids, err
		}
	}
}

// counts scores an answer to each held-out question. A model that continues a text goes on to another example after its
// answer, so such an answer ends at an empty line, unless the right one has any.
func (s *study) counts(answers []string) [][]float64 {
	rows := make([][]float64, len(answers))
	for i, text := range answers {
		want := answerOf(s.held[i])
		if s.held[i].Schema == data.SchemaCompletion && !strings.Contains(want, "\n\n") {
			text, _, _ = strings.Cut(text, "\n\n")
		}
		rows[i] = s.metric.Count(text, []string{want})
	}
	return rows
}

// losses are the counts of lossMetric for the held-out rows: of each its last answer, or its text.
func (s *study) losses(ctx context.Context, m inference.Model) ([][]float64, error) {
	rows := make([][]float64, len(s.held))
	var passages []eval.Passage
	var of []int
	for i, e := range s.held {
		ids, mask, err := admit.Tokens(m.Language.Encoder, e)
		if err != nil {
			return nil, &data.RowError{File: e.File, Line: e.Line, Err: err}
		}
		rows[i] = []float64{0, 0}
		if p, ok := lastTargets(ids, mask, m.SeqLen+1); ok {
			passages, of = append(passages, p), append(of, i)
		}
	}
	meter, err := eval.NewMeter(s.env.Device, m.Stream, m.Transformer, m.Hooks, m.Rows, m.SeqLen)
	if err != nil {
		return nil, err
	}
	defer meter.Close()
	sums, err := meter.LogLikelihoods(ctx, passages, func(int) {})
	for i, sum := range sums {
		rows[of[i]] = []float64{-sum, float64(len(passages[i].IDs) - passages[i].From)}
	}
	return rows, err
}

// lastTargets is the passage that scores the last run of trained tokens, within its last `most` tokens.
func lastTargets(ids []int32, mask []bool, most int) (eval.Passage, bool) {
	end := len(ids)
	for end > 0 && !mask[end-1] {
		end--
	}
	from := end
	for from > 0 && mask[from-1] {
		from--
	}
	first := max(0, end-most)
	from = max(from, first+1)
	return eval.Passage{IDs: ids[first:end], From: from - first}, from < end
}

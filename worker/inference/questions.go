package inference

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/eval/mistake"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/pretrained"
)

// Question is a prompt with the answer that the data gives.
type Question struct {
	Text string  `json:"text"` // for people
	IDs  []int32 `json:"ids"`
	Want string  `json:"want"`
}

// Questions returns the first n examples of the validation data that have an answer.
func Questions(ctx context.Context, fsys vfs.FS, spec data.Spec, l *pretrained.Language, n int) ([]Question, error) {
	var list []Question
	var failed error
	if n == 0 {
		return nil, nil
	}
	err := data.Examples(ctx, fsys, spec, true, func(e data.Example) bool {
		var q Question
		if q, failed = asQuestion(e, l); failed != nil {
			return false
		}
		if q.IDs == nil {
			return true
		}
		list = append(list, q)
		return len(list) < n
	})
	if err == nil {
		err = failed
	}
	return list, err
}

// asQuestion is a row as a question. One without an answer has no IDs.
func asQuestion(e data.Example, l *pretrained.Language) (q Question, err error) {
	msgs, prompt, want, ok := e.Question()
	if !ok {
		return q, nil
	}
	q = Question{Text: prompt, Want: strings.TrimSpace(want)}
	if e.Schema == data.SchemaCompletion {
		q.IDs, q.Want, err = l.Completion(prompt, want)
	} else {
		q.Text = msgs[len(msgs)-1].Content
		q.IDs, err = l.Ask(msgs, e.Tools)
	}
	if err != nil {
		return q, fmt.Errorf("%s:%d: %w", e.File, e.Line, err)
	}
	return q, nil
}

// answer is the model's greedy answer. A question too long for the model gets an empty answer.
func (m Model) answer(ctx context.Context, e *engine.Engine, q Question, tokensMax int) (string, error) {
	text, _, err := m.answered(ctx, e, q.IDs, tokensMax)
	return text, err
}

// answered is the model's greedy answer to a prompt, and the number of its tokens: 0 if the prompt is too long.
func (m Model) answered(ctx context.Context, e *engine.Engine, prompt []int32, tokensMax int) (text string, tokens int, err error) {
	if len(prompt) >= m.SeqLen {
		return "", 0, nil
	}
	ids, err := e.Complete(ctx, prompt, m.greedy(tokensMax), nil)
	if err != nil {
		return "", 0, err
	}
	return m.text(ids), len(ids), nil
}

// errStopText ends an answer at a text that ends it.
var errStopText = errors.New("the answer has ended")

// until is the model's greedy answer up to one of several texts that end it.
func (m Model) until(ctx context.Context, e *engine.Engine, prompt []int32, tokensMax int, stop []string) (string, error) {
	ends, end := context.WithCancelCause(ctx)
	defer end(nil)
	var sofar strings.Builder
	stream := m.Language.Tokenizer.NewStream(true)
	ids, err := e.Complete(ends, prompt, m.greedy(tokensMax), func(id int32) {
		sofar.WriteString(stream.Push(id))
		for _, s := range stop {
			if s != "" && strings.Contains(sofar.String(), s) {
				end(errStopText)
			}
		}
	})
	if err != nil && !errors.Is(context.Cause(ends), errStopText) {
		return "", err
	}
	text := m.Language.Tokenizer.Decode(ids, true)
	for _, s := range stop {
		if s != "" {
			text, _, _ = strings.Cut(text, s)
		}
	}
	return text, nil
}

// Ask has a team answer the questions that the evaluation has no answers to yet.
func (m Model) Ask(ctx context.Context, t measure.Team, e *measure.Evaluation, qs []Question, tokensMax int) error {
	if len(e.Answers) >= len(qs) {
		return nil
	}
	if _, of := t.Place(); of == 1 && !m.OneByOne {
		texts := map[int]string{}
		err := m.AnswerAll(ctx, qs[len(e.Answers):], tokensMax, func(i int, text string) { texts[i] = text })
		for i := range len(texts) {
			text, there := texts[i]
			if !there { // the evaluation has answers without a gap
				break
			}
			e.Answers = append(e.Answers, text)
		}
		return err
	}
	one, err := m.NewEngine(engine.Config{Batch: 1})
	if err != nil {
		return err
	}
	defer one.Close()
	return e.Answer(ctx, t, len(qs), func(i int) (string, error) { return m.answer(ctx, one, qs[i], tokensMax) })
}

// batchMax is the most questions that are answered at once.
const batchMax = 16

// AnswerAll answers questions, several at once. Each answer is passed to over, with the number of its question, as soon as it
// is whole.
func (m Model) AnswerAll(ctx context.Context, qs []Question, tokensMax int, over func(i int, text string)) error {
	return m.answerEach(ctx, qs, tokensMax, func(i int, a mistake.Answer) { over(i, a.Text) })
}

// some answers the first n of the questions at once, as many as the caches of one sequence have room for: so they take no
// more memory than a single one that fills it.
func (m Model) some(ctx context.Context, qs []Question, tokensMax int, over func(i int, answer []int32)) (n int, err error) {
	var requests []engine.Request
	var at []int // place of each prompt among the questions
	for room := m.SeqLen; n < len(qs) && len(requests) < batchMax; n++ {
		ids := qs[n].IDs
		if len(ids) >= m.SeqLen {
			over(n, nil)
			continue
		}
		if room -= min(len(ids)+tokensMax, m.SeqLen); room < 0 && len(requests) > 0 {
			break
		}
		requests, at = append(requests, engine.Request{Prompt: ids, Sampling: m.greedy(tokensMax)}), append(at, n)
	}
	if len(requests) == 0 {
		return n, nil
	}
	e, err := m.NewEngine(engine.Config{Batch: len(requests)})
	if err != nil {
		return n, err
	}
	defer e.Close()
	return n, e.Generate(ctx, requests, func(i int, answer []int32) { over(at[i], answer) })
}

// greedy says how answers are chosen.
func (m Model) greedy(tokensMax int) engine.Sampling {
	return engine.Sampling{TokensMax: tokensMax, Stop: m.Language.Stop, IDsMax: m.Language.Tokenizer.VocabSize()}
}

// text is an answer as it is compared.
func (m Model) text(ids []int32) string {
	return strings.TrimSpace(m.Language.Tokenizer.Decode(ids, true))
}

// Compared counts the answers that are right word for word, and emits the first of them, as many as show says.
func Compared(step int64, qs []Question, answers []string, show int, emit func(console.Event)) (exact int) {
	for i, q := range qs {
		if answers[i] == q.Want {
			exact++
		}
		if i < show {
			emit(console.Answered{Step: step, Prompt: q.Text, Answer: answers[i], Want: q.Want})
		}
	}
	return exact
}

package inference

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/worker/measure"
	"github.com/skein-ml/skein/worker/pretrained"
)

// contestant is a model in a comparison, with what it said.
type contestant struct {
	name    string
	helped  bool // it is asked with the system message and the examples of the comparison
	answers []string
	mute    bool        // no question had room for an answer
	skills  [][]float64 // counts of a share, one row for each question about general skills
	loss    *float64
	read    int // tokens of the questions
	tokens  int // of the answers
	took    time.Duration
}

// examine asks a loaded model all questions of the comparison. Only a contestant without help is asked about general
// skills.
func (x *comparison) examine(ctx context.Context, c *contestant, m *opened) error {
	e, err := m.NewEngine(engine.Config{Batch: 1})
	if err != nil {
		return err
	}
	defer e.Close()
	all := len(x.asked)
	if !c.helped {
		all += len(x.general)
	}
	done, end := x.env.Working(fmt.Sprintf("%s answers %s", console.ContestantLabel(c.name), console.Plural(all, "question")))
	defer end()
	noRoom, answers := 0, 0
	ask := func(ids []int32) (string, error) {
		begin := time.Now()
		text, tokens, err := m.answered(ctx, e, ids, x.MaxNewTokens)
		if tokens == 0 {
			noRoom++
		}
		c.read, c.tokens, c.took = c.read+len(ids), c.tokens+tokens, c.took+time.Since(begin)
		answers++
		done(int64(answers), int64(all))
		return text, err
	}
	for _, row := range x.asked {
		ids, err := x.prompt(m.Language, row, c.helped)
		if err != nil {
			return err
		}
		text, err := ask(ids)
		if err != nil {
			return err
		}
		c.answers = append(c.answers, text)
	}
	if c.mute = noRoom == len(x.asked); noRoom > 0 {
		advice := "raise --sequence-length"
		if c.helped && len(x.examples) > 0 {
			advice = "lower --examples, or " + advice
		}
		x.env.Note("%s had no room to answer %s of %d, which count as wrong: %s, now %d",
			console.ContestantLabel(c.name), console.Plural(noRoom, "question"), len(x.asked), advice, m.SeqLen)
	}
	if c.helped {
		return nil
	}
	read, tokens, took := c.read, c.tokens, c.took
	for _, q := range x.general {
		ids, err := m.Language.WithoutTemplates().Question(pretrained.FormTrained, []data.Message{{Role: "user", Content: q.Text}})
		if err != nil {
			return err
		}
		text, err := ask(ids)
		if err != nil {
			return err
		}
		c.skills = append(c.skills, rightOrWrong(q.Right(text)))
	}
	c.read, c.tokens, c.took = read, tokens, took
	return nil
}

// heldOut measures the loss on the data.
func (x *comparison) heldOut(ctx context.Context, c *contestant, m *opened) (err error) {
	spec := x.spec
	spec.SequenceLength, spec.Packing, spec.CacheDir, spec.Threads = m.SeqLen, true, x.env.CacheDir, x.env.Device.Info().Threads
	prepared, err := data.Prepare(ctx, x.env.FS, spec, m.Language.Encoder)
	if err != nil {
		return err
	}
	set, err := data.Open(x.env.FS, prepared.Train)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, set.Close()) }()
	held := m.HeldOut(x.env.Device, set)
	held.Limit = x.Limit
	_, end := x.env.Working("measuring the held-out loss of " + c.name)
	defer end()
	var evaluation measure.Evaluation
	res, err := evaluation.HeldOut(ctx, measure.Alone{}, held)
	c.loss = &res.Loss
	return err
}

// prompt is the question of a row as a model takes it.
func (x *comparison) prompt(l *pretrained.Language, row asked, helped bool) ([]int32, error) {
	if !helped {
		return FewShot(l, "", nil, row.Example)
	}
	var examples []data.Example
	for _, e := range x.examples {
		examples = append(examples, e.Example)
	}
	return FewShot(l, x.System, examples, row.Example)
}

// event is what is told of the contestant.
func (x *comparison) event(c *contestant) console.Contestant {
	n := float64(len(x.asked))
	ev := console.Contestant{Model: c.name, Loss: c.loss, Tokens: float64(c.tokens) / n, Seconds: c.took.Seconds() / n, Read: float64(c.read) / n, Answers: len(x.asked)}
	if x.Price != nil {
		cost := (float64(c.read)*x.Price.In + float64(c.tokens)*x.Price.Out) / 1e6 / n
		ev.Cost = &cost
	}
	for _, m := range x.Metrics {
		ev.Scores = append(ev.Scores, console.Part{Of: m.Name, Score: m.Of(m.Counts(c.answers, x.wanted), nil)})
	}
	if len(c.skills) > 0 {
		ev.Scores = append(ev.Scores, console.Part{Of: generalSkills.Name, Score: generalSkills.Of(c.skills, nil)})
	}
	return ev
}

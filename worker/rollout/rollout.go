// Package rollout has the model of a job answer prompts before each step, has the answers scored, and packs them into the
// sequences that the step trains on. A rank's answers follow from the weights, the job's seed and the step alone, and what
// servers say of them is journalled. So they are the same on any worker, and after any failure.
package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/eval/engine"
	"github.com/skein-ml/skein/eval/reward"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/loss"
	"github.com/skein-ml/skein/shard"
	"github.com/skein-ml/skein/worker/inference"
	"github.com/skein-ml/skein/worker/measure"
)

// Config says how answers are sampled and scored.
type Config struct {
	Group, TokensMax, Redraws int
	Order                     shard.Order // of the prompts
	WorldSize                 int
	Multiple                  int // a rank's sequences are a multiple of it
	Train, HeldOut            *data.Tasks

	GRPO    loss.GRPO
	Scorer  *reward.Scorer  // nil: there is a teacher
	Teacher *reward.Teacher // nil: there are rewards

	FS   vfs.FS
	Dir  string                           // where the answers are kept
	Note func(format string, args ...any) // is told when they cannot be
}

// Sampler makes the rollouts of a worker.
type Sampler struct {
	Config
	step   int64
	ranks  map[shard.Rank]*rankBatch
	unkept bool // the last answers could not be written
}

// Model is the model of a step, with the workers that have it.
type Model struct {
	inference.Model
	// Lockstep is nil, or the workers that have to run the model together, because each has a part of its weights. Then
	// each of them samples all answers, and the first one has them scored.
	Lockstep measure.Team
}

// group is a prompt with its answers.
type group struct {
	data.Task
	place    int64 // in its step
	question string
	prompt   []int32
	answers  []answer
	draws    int
}

type answer struct {
	loss.Answer
	ids     []int32
	text    string
	given   float64
	teacher reward.Numbers
}

// Sample makes the sequences of some ranks for a step. The model has the weights of the step before.
func (s *Sampler) Sample(ctx context.Context, m Model, step int64, ranks []shard.Rank) error {
	s.step, s.ranks = 0, map[shard.Rank]*rankBatch{}
	share := s.Order.GlobalBatch / int64(s.WorldSize)
	var groups []*group
	for place := range s.Order.GlobalBatch {
		index, _ := s.Order.Sample(step, place)
		if index == shard.Filler || m.Lockstep == nil && !slices.Contains(ranks, shard.Rank(place/share)) {
			continue
		}
		g, err := newGroup(m, s.Train, index, place)
		if err != nil {
			return err
		}
		groups = append(groups, g)
	}
	for open := groups; len(open) > 0; {
		if err := s.draw(ctx, m, step, open, s.Group, 1); err != nil {
			return err
		}
		open = slices.DeleteFunc(slices.Clone(open), func(g *group) bool { return s.Scorer == nil || g.draws > s.Redraws || !g.alike() })
	}
	for _, r := range ranks {
		own := slices.DeleteFunc(slices.Clone(groups), func(g *group) bool { return shard.Rank(g.place/share) != r })
		s.ranks[r] = s.pack(own, m.SeqLen)
		err := s.keep(step, r, own)
		if err != nil && !s.unkept {
			s.Note("the answers of step %d are not kept, nor those of later steps until this is mended; training goes on: %v", step, err)
		}
		s.unkept = err != nil
	}
	s.step = step
	return nil
}

// Rank gives a trainer the sequences that [Sampler.Sample] has made.
func (s *Sampler) Rank(step int64, r shard.Rank, dst *data.Batch) (loss.Sums, error) {
	b := s.ranks[r]
	if step != s.step || b == nil {
		return loss.Sums{}, fmt.Errorf("rollout: no answers were sampled for rank %d in step %d", r, step)
	}
	*dst = b.Batch
	return b.sums, nil
}

// Batch makes a Sampler the samples of a trainer, which calls Rank in its place.
func (s *Sampler) Batch(context.Context, []int64, *data.Batch) error {
	return errors.New("rollout: sequences are sampled by rank")
}

func newGroup(m Model, tasks *data.Tasks, index, place int64) (*group, error) {
	task, err := tasks.At(index)
	if err != nil {
		return nil, err
	}
	g := &group{Task: task, place: place}
	chat, text, err := task.Question()
	if err != nil {
		return nil, err
	}
	if g.question = text; chat == nil {
		g.prompt, err = m.Language.Text(strings.TrimRight(text, " "))
	} else {
		g.question = transcript(chat)
		g.prompt, err = m.Language.Ask(chat, task.Tools)
	}
	if err == nil && len(g.prompt) >= m.SeqLen {
		err = fmt.Errorf("its %d tokens leave no room for an answer; raise data.sequenceLength", len(g.prompt))
	}
	if err != nil {
		return nil, fmt.Errorf("the prompt %.60q: %w", g.question, err)
	}
	return g, nil
}

// transcript is a chat as people and judges read it.
func transcript(chat []data.Message) string {
	if len(chat) == 1 {
		return chat[0].Content
	}
	turns := make([]string, len(chat))
	for i, m := range chat {
		turns[i] = m.Role + ": " + m.Content
	}
	return strings.Join(turns, "\n\n")
}

// alike tells whether the answers have rewards, and all the same one.
func (g *group) alike() bool {
	return loss.Alike(g.scored()) && slices.ContainsFunc(g.answers, func(a answer) bool { return !math.IsNaN(a.Reward) })
}

func (g *group) scored() []loss.Answer {
	list := make([]loss.Answer, len(g.answers))
	for i, a := range g.answers {
		list[i] = a.Answer
	}
	return list
}

// Settings of the engine; no answer depends on them.
const (
	atOnce      = 32
	prefixBytes = 256 << 20 // the answers of a group share the reading of their prompt
)

// draw samples n answers for each group, in place of those that it has, and has them scored.
func (s *Sampler) draw(ctx context.Context, m Model, step int64, groups []*group, n int, temperature float64) error {
	var requests []engine.Request
	for _, g := range groups {
		g.answers = make([]answer, n)
		for i := range n {
			requests = append(requests, engine.Request{Prompt: g.prompt, Sampling: engine.Sampling{
				TokensMax: min(s.TokensMax, m.SeqLen-len(g.prompt)), Temperature: temperature, Seed: seed(int64(s.Order.Seed), step, g.place, int64(g.draws), int64(i)),
				Stop: m.Language.Stop, IDsMax: m.Language.Tokenizer.VocabSize(),
			}})
		}
		g.draws++
	}
	e, err := m.NewEngine(engine.Config{Batch: min(atOnce, len(requests)), PrefixCacheBytes: prefixBytes})
	if err != nil {
		return err
	}
	err = e.Generate(ctx, requests, func(i int, ids []int32) {
		a := answer{ids: ids, Answer: loss.Answer{Tokens: len(ids), Cut: !slices.Contains(m.Language.Stop, ids[len(ids)-1])}}
		a.text = m.Language.Tokenizer.Decode(ids, true)
		groups[i/n].answers[i%n] = a
	})
	e.Close()
	if err != nil {
		return err
	}
	return s.score(ctx, m, groups)
}

// seed is a number that follows from others.
func seed(of ...int64) uint64 {
	b := []byte("skein rollout 1\n")
	for _, x := range of {
		b = binary.LittleEndian.AppendUint64(b, uint64(x))
	}
	sum := sha256.Sum256(b)
	return binary.LittleEndian.Uint64(sum[:])
}

// score gives the answers their rewards, or the teacher's log-probabilities.
func (s *Sampler) score(ctx context.Context, m Model, groups []*group) error {
	var asked []reward.Group
	var texts []reward.Text
	for _, g := range groups {
		one := reward.Group{Prompt: g.Prompt, Answer: g.Answer, Columns: g.Columns, Question: g.question}
		for _, a := range g.answers {
			one.Completions = append(one.Completions, strings.TrimSpace(a.text))
			texts = append(texts, reward.Text{IDs: slices.Concat(g.prompt, a.ids), From: len(g.prompt), Answer: a.text})
		}
		asked = append(asked, one)
	}
	ask := func() ([]reward.Numbers, error) {
		if s.Scorer == nil {
			return s.Teacher.LogProbs(ctx, texts)
		}
		return s.Scorer.Score(ctx, asked)
	}
	team := m.Lockstep
	if team == nil {
		team = measure.Alone{}
	}
	numbers, err := measure.First(ctx, team, ask)
	if err != nil {
		return err
	}
	for at, g := range groups {
		for i := range g.answers {
			if s.Scorer == nil {
				g.answers[i].teacher = numbers[at*len(g.answers)+i]
			} else {
				g.answers[i].Reward = numbers[at][i]
			}
		}
	}
	return nil
}

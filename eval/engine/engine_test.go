package engine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/device/cpu"
	"github.com/skein-ml/skein/eval"
	"github.com/skein-ml/skein/model"
	"github.com/skein-ml/skein/model/modeltest"
)

// load makes a golden's model for sequences of so many tokens; 0: the golden's own.
func load(t *testing.T, name string, dt device.DType, seqLen int) Model {
	t.Helper()
	dev, err := cpu.New(cpu.Options{Threads: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Close() })
	g := modeltest.Load(t, name)
	if seqLen > 0 {
		g.SeqLen, g.Config.MaxPositions = seqLen, seqLen
	}
	s := dev.Stream(device.StreamCompute)
	m, err := model.New(dev, g.Config, model.Options{DType: dt, SeqLen: g.SeqLen, Sequences: 1, ForwardOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	if err := m.LoadWeights(s, modeltest.Weights{Model: g.Config}); err != nil {
		t.Fatal(err)
	}
	return Model{Transformer: m, Stream: s, Hooks: eval.Resident{}, SeqLen: g.SeqLen}
}

func newEngine(t testing.TB, m Model, c Config) *Engine {
	t.Helper()
	e, err := New(m, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.Close)
	return e
}

// prompt has n tokens. Those of one kind begin alike.
func prompt(n, kind int) (ids []int32) {
	for i := range n {
		ids = append(ids, int32((kind+i*i)%23))
	}
	return ids
}

// recorded is a request whose tokens are appended to a list.
func recorded(ctx context.Context, ids []int32, tokensMax int, list *[]Token) Request {
	return Request{Context: ctx, Prompt: ids, Sampling: Sampling{TokensMax: tokensMax, Temperature: 1, Seed: uint64(len(ids))}, Logprobs: true,
		Emit: func(t Token) { *list = append(*list, t) }}
}

func TestSchedulingChangesNoBit(t *testing.T) {
	for _, name := range []string{"llama-tied-gqa", "gpt2-erf-untied", "mistral-window", "qwen3_5", "granite4-h"} {
		m := load(t, name, device.BF16, 200)
		run := func(c Config) (tokens [7][]Token, cached int) {
			var requests []Request
			for i, n := range []int{193, 5, 129, 64, 150, 130, 1} {
				r := recorded(t.Context(), prompt(n, i%2), 4, &tokens[i])
				r.Echo, r.Start = i == 4, func(n int) { cached += n }
				requests = append(requests, r)
			}
			if err := newEngine(t, m, c).Generate(t.Context(), requests, func(int, []int32) {}); err != nil {
				t.Fatal(err)
			}
			return tokens, cached
		}
		want, _ := run(Config{Batch: 1})
		if len(want[4]) != 154 || len(want[0]) != 4 {
			t.Fatalf("%s: %d tokens with an echo, %d without", name, len(want[4]), len(want[0]))
		}
		for _, c := range []Config{{Batch: 7}, {Batch: 3, PrefillChunk: 64}, {Batch: 2, PrefillChunk: 130, PrefixCacheBytes: 1 << 20}} {
			got, cached := run(c)
			if fmt.Sprint(got) != fmt.Sprint(want) { // floats are printed exactly
				t.Errorf("%s, %+v: other tokens or log-probabilities than one at a time", name, c)
			}
			if (cached > 0) != (c.PrefixCacheBytes > 0) && !m.Transformer.Config().Recurrent() { // that needs snapshots
				t.Errorf("%s, %+v: %d tokens came from the prefix cache", name, c, cached)
			}
		}
	}
}

func TestALongPromptHoldsUpNeitherRunningNorShortOnes(t *testing.T) {
	e := newEngine(t, load(t, "llama-tied-gqa", device.F32, 400), Config{Batch: 3, PrefillChunk: 64})
	var running, long, short []Token
	if err := e.Add(recorded(t.Context(), prompt(3, 0), 50, &running)); err != nil {
		t.Fatal(err)
	}
	e.step()
	if err := e.Add(recorded(t.Context(), prompt(6*64, 1), 1, &long), recorded(t.Context(), prompt(9, 2), 2, &short)); err != nil {
		t.Fatal(err)
	}
	before := len(running)
	for range 5 {
		e.step()
	}
	if len(long) != 0 || len(running)-before != 5 || len(short) != 2 {
		t.Errorf("during five chunks: %d tokens of the long prompt's answer, %d of the running one, %d of the short one's", len(long), len(running)-before, len(short))
	}
	if e.step(); len(long) != 1 {
		t.Errorf("%d tokens after the sixth chunk", len(long))
	}
}

func TestCanceledRequestsGiveTheirPlacesBack(t *testing.T) {
	e := newEngine(t, load(t, "llama-tied-gqa", device.F32, 0), Config{Batch: 1, Queue: 2})
	var first, gone, late []Token
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	if err := e.Add(recorded(t.Context(), prompt(3, 0), 5, &first), recorded(ctx, prompt(3, 1), 5, &gone)); err != nil {
		t.Fatal(err)
	}
	e.step()
	two := []Request{recorded(t.Context(), prompt(3, 2), 1, &late), recorded(t.Context(), prompt(3, 3), 1, &late)}
	if err := e.Add(two...); !errors.Is(err, ErrBusy) || e.Stats().Waiting != 1 {
		t.Fatalf("two requests for one place: %v, %+v", err, e.Stats())
	}
	leave()
	if err := e.Add(two...); err != nil {
		t.Fatalf("after one has left: %v", err)
	}
	for e.step() {
		if s := e.Stats(); s.Running > 1 {
			t.Errorf("%+v", s)
		}
	}
	if len(first) != 5 || len(gone) != 0 || len(late) != 2 || e.Stats() != (Stats{KVBytesMax: e.Stats().KVBytesMax}) {
		t.Errorf("%d, %d and %d tokens, %+v", len(first), len(gone), len(late), e.Stats())
	}
}

func TestClosingFailsWhatIsOpen(t *testing.T) {
	e := newEngine(t, load(t, "llama-tied-gqa", device.F32, 0), Config{Batch: 1, Queue: 1})
	var running, waiting []Token
	if err := e.Add(recorded(t.Context(), prompt(3, 0), 9, &running), recorded(t.Context(), prompt(3, 1), 9, &waiting)); err != nil {
		t.Fatal(err)
	}
	e.step()
	e.Close()
	for _, list := range [][]Token{running, waiting} {
		if last := list[len(list)-1]; last.Finish != FinishError || !errors.Is(last.Err, ErrStopped) {
			t.Errorf("it ends with %+v", last)
		}
	}
	if err := e.Add(recorded(t.Context(), prompt(3, 0), 9, &running)); !errors.Is(err, ErrStopped) {
		t.Errorf("a later request: %v", err)
	}
}

func TestPenaltiesMakeTokensOfPromptAndAnswerLessLikely(t *testing.T) {
	var scratch []float32
	p := logitsProcessor{Penalties: Penalties{Repetition: 2, Presence: 1}, prompt: []int32{0, 1, 0, 99}}
	p.record(1)
	p.record(2)
	given := []float32{4, -4, 8, 8}
	if got := p.apply(given, &scratch); !slices.Equal(got, []float32{2, -9, 3, 8}) || given[0] != 4 {
		t.Errorf("%v from %v", got, given)
	}
	p = logitsProcessor{Penalties: Penalties{Repetition: 1, TokensMin: 1}, stop: []int32{3, 99}}
	if got := p.apply(given, &scratch); !math.IsInf(float64(got[3]), -1) || got[0] != 4 {
		t.Errorf("before the answer may end: %v", got)
	}
	p.record(0)
	if got := p.apply(given, &scratch); !slices.Equal(got, given) {
		t.Errorf("then: %v", got)
	}
}

package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/short"
)

// The prompts share 128 tokens. The first leaves a snapshot after 192, the second where it parts from the first, and from that one
// the third goes on. The fourth is the next turn of the first.
func TestARecurrentModelGoesOnFromSnapshots(t *testing.T) {
	first := prompt(200, 0)
	prompts := [][]int32{first, slices.Concat(first[:130], prompt(9, 1)), slices.Concat(first[:129], prompt(80, 2)), slices.Concat(first, prompt(30, 3))}
	for _, name := range []string{"qwen3_5", "lfm2", "nemotron-h"} {
		m := load(t, name, device.BF16, 256)
		run := func(c Config) (tokens [4][]Token, cached [4]int, e *Engine) {
			e = newEngine(t, m, c)
			for i, ids := range prompts {
				r := recorded(t.Context(), ids, 4, &tokens[i])
				r.Start = func(n int) { cached[i] = n }
				check(t, e.Generate(t.Context(), []Request{r}, func(int, []int32) {}))
			}
			return tokens, cached, e
		}
		want, _, _ := run(Config{Batch: 1})
		pool := m.Transformer.NewKVPool()
		page, state := pool.PageBytes(), int64(pool.StatePages())*pool.PageBytes()
		for _, c := range []struct {
			Config
			cached []int // nil: whatever the memory allows
		}{
			{Config{Batch: 1, PrefixCacheBytes: 1 << 20}, []int{0, 0, 128, 192}},
			{Config{Batch: 1, PrefixCacheBytes: 1 << 20, PrefillChunk: 64}, []int{0, 0, 128, 192}},
			{Config{Batch: 1, PrefixCacheBytes: 3*page + state}, nil},
			{Config{Batch: 1, PrefixCacheBytes: 1 << 20, KVCacheBytes: 4*page + state}, nil},
		} {
			got, cached, e := run(c.Config)
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s, %+v: other tokens or log-probabilities than without a prefix cache", name, c.Config)
			}
			if c.cached != nil && !slices.Equal(cached[:], c.cached) {
				t.Errorf("%s, %+v: %v tokens came from the prefix cache, want %v", name, c.Config, cached, c.cached)
			}
			if s := e.Stats(); s.KVBytes != 0 || s.PrefixBytes > min(c.PrefixCacheBytes, s.KVBytesMax) {
				t.Errorf("%s, %+v: after the last answer %+v", name, c.Config, s)
			}
			if e.Close(); e.pool.Pages() != 0 {
				t.Errorf("%s, %+v: %d pages are left", name, c.Config, e.pool.Pages())
			}
		}
	}
}

// Requests with common prefixes arrive and leave at random, in a KV cache for little more than one context.
func TestARecurrentModelKeepsItsAnswersAndItsLimitUnderPreemption(t *testing.T) {
	for _, name := range []string{"qwen3_5", "granite4-h"} {
		m := load(t, name, device.BF16, 256)
		pool, lengths := m.Transformer.NewKVPool(), []int{60, 127, 128, 129, 190, 120}
		want := make([][]Token, len(lengths))
		for i, n := range lengths {
			check(t, newEngine(t, m, Config{Batch: 1}).Generate(t.Context(), []Request{recorded(t.Context(), prompt(n, i%2), 12, &want[i])}, func(int, []int32) {}))
		}
		preemptions := int64(0)
		for seed := range short.Or(4, 30) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			pages := 4 + 2*pool.StatePages() + rng.IntN(3+pool.StatePages())
			e := newEngine(t, m, Config{Batch: 4, Queue: 8, PrefillChunk: 64 * rng.IntN(3), PrefixCacheBytes: 1 << 20, KVCacheBytes: int64(pages) * pool.PageBytes()})
			leaving, leave := context.WithCancel(t.Context())
			got, waiting := make([][]Token, len(lengths)), rng.Perm(len(lengths))
			check(t, e.Add(recorded(leaving, prompt(140, 0), 99, new([]Token))))
			for step, last := 0, rng.IntN(20); e.step() || len(waiting) > 0; step++ {
				if step == last {
					leave()
				}
				if len(waiting) > 0 && rng.IntN(2) == 0 {
					i := waiting[0]
					waiting = waiting[1:]
					check(t, e.Add(recorded(t.Context(), prompt(lengths[i], i%2), 12, &got[i])))
				}
				if e.pool.Pages() > pages {
					t.Fatalf("%s, seed %d: %d pages, and %d are allowed", name, seed, e.pool.Pages(), pages)
				}
			}
			leave()
			preemptions += e.Stats().Preemptions
			if e.Close(); fmt.Sprint(got) != fmt.Sprint(want) || e.pool.Pages() != 0 {
				t.Errorf("%s, seed %d: the same answers: %v; %d pages are left", name, seed, fmt.Sprint(got) == fmt.Sprint(want), e.pool.Pages())
			}
		}
		if preemptions == 0 {
			t.Errorf("%s: nothing was preempted", name)
		}
	}
}

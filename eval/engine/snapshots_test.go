package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device"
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

package engine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skein-ml/skein/device"
)

// When pages run out, idle pages of the prefix cache go first. Then new sequences wait, in the order of their arrival. If a
// running one needs a page, the latest arrival is preempted: it gives up its pages, and computes them again when there is
// room. Its answer is the same.

// errNoPages says that running sequences hold all pages.
var errNoPages = errors.New("the KV cache is full")

// sizePool sets the most pages that may be allocated.
func (e *Engine) sizePool() error {
	c, size, whole := e.config, e.pool.PageBytes(), device.PagesOf(e.m.SeqLen)+e.pool.StatePages()
	e.prefixes = prefixCache{on: c.PrefixCacheBytes > 0, idleMax: int(min(c.PrefixCacheBytes/size, 1<<30)), nodes: map[nodeKey]*node{}, statePages: e.pool.StatePages()}
	e.pagesMax = c.Batch*whole + e.prefixes.idleMax
	if c.KVCacheBytes == 0 {
		return nil
	}
	if need := int64(whole) * size; c.KVCacheBytes < need {
		return fmt.Errorf("a KV cache of %d bytes holds %d tokens, and one context of %d takes %d bytes: raise --kv-cache or lower --context",
			c.KVCacheBytes, max(0, c.KVCacheBytes/size-int64(e.pool.StatePages()))*device.PageRows, e.m.SeqLen, need)
	}
	bytes := c.KVCacheBytes
	if free, ok := e.pool.FreeBytes(); ok { // a tenth is left for adapters and the like
		bytes = min(bytes, free/10*9)
	}
	e.pagesMax = int(max(1, min(int64(e.pagesMax), bytes/size)))
	return nil
}

// reserve gives a sequence the pages for so many tokens, at the cost of idle ones if need be.
func (e *Engine) reserve(s *Sequence, tokens int) error {
	if e.pool.Pages()-e.prefixes.spare()+s.cache.Missing(tokens) > e.pagesMax {
		return fmt.Errorf("%w: it has room for %d tokens", errNoPages, e.pagesMax*device.PageRows)
	}
	e.prefixes.evictWhile(func() bool { return e.pool.Pages()+s.cache.Missing(tokens) > e.pagesMax })
	for {
		err := s.cache.Reserve(tokens)
		if err == nil {
			return nil
		}
		if !e.prefixes.evictOne() {
			return fmt.Errorf("%w: %w", errNoPages, err)
		}
	}
}

// canWait tells whether a sequence that got an error of [Engine.reserve] will get its pages once others have ended.
func (e *Engine) canWait(s *Sequence, err error) bool {
	return errors.Is(err, errNoPages) && e.config.KVCacheBytes > 0 &&
		slices.ContainsFunc(e.running, func(other *Sequence) bool { return other != s && other.cache != nil })
}

// grow gives every sequence that decodes the page for its next token, the earliest arrival first.
func (e *Engine) grow() {
	for _, s := range e.running {
		for !s.done && !s.prefilling() {
			err := e.reserve(s, s.tokens()+1)
			if err == nil {
				break
			}
			if !e.canWait(s, err) {
				e.fail(s, err)
				break
			}
			last := len(e.running) - 1
			for e.running[last].cache == nil {
				last--
			}
			e.preempt(e.running[last])
		}
	}
}

// preempt takes a sequence's pages. Where decoding has other bits than a prefill, only its prompt will be prefilled again,
// and the tokens of its answer decoded again.
func (e *Engine) preempt(s *Sequence) {
	e.freeCache(s)
	s.starved = true
	if e.exact {
		s.prefillEnd = len(s.text)
	}
	e.preemptions++
}

// freeCache releases a sequence's pages. Full ones stay in the prefix cache.
func (e *Engine) freeCache(s *Sequence) {
	if s.cache != nil {
		s.cache.Close()
		e.prefixes.leave(s)
		s.cache = nil
	}
}

// share offers a sequence's full pages to others, as far as they have the bits of a prefill.
func (e *Engine) share(s *Sequence) {
	n := s.tokens()
	if !e.exact {
		n = min(n, len(s.Prompt))
	}
	e.prefixes.insert(s, e.decoder.Aligned(n))
}

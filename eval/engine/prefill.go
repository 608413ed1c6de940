package engine

import (
	"errors"

	"github.com/skein-ml/skein/device"
)

// prefill does a step's work on prompts. The oldest one gets a chunk. Later ones that fit a second chunk together are
// prefilled whole, so that a short prompt does not wait for a long one and a long one never starves. No prompt passes one
// that waits for pages.
func (e *Engine) prefill() {
	chunk := e.m.SeqLen
	if e.config.PrefillChunk > 0 {
		chunk = max(e.config.PrefillChunk, device.PageRows)
	}
	oldest, spare, full := true, chunk, false
	for _, s := range e.running {
		if !s.prefilling() || s.canceled() {
			continue
		}
		if s.starved = full && s.cache == nil; s.starved {
			continue
		}
		known := e.knownPrefix(s)
		rest := s.prefillEnd - max(len(known)*device.PageRows, s.tokens())
		switch aligned := e.decoder.Aligned(chunk); {
		case e.config.PrefillChunk == 0:
		case oldest && rest > chunk && aligned > 0:
			rest = aligned
		case oldest:
		case rest <= spare:
			spare -= rest
		default:
			continue
		}
		var err error
		if s.cache == nil {
			err = e.start(s, known)
		}
		if err != nil && e.canWait(s, err) {
			s.starved, full = true, true
			continue
		}
		if oldest = false; err == nil {
			err = e.extendWithSnapshots(s, rest)
		}
		if err != nil {
			e.fail(s, err)
		}
	}
}

// knownPrefix returns the pages with which a sequence without a cache can start. The logits of its last token are needed, and
// for an echo those of all.
func (e *Engine) knownPrefix(s *Sequence) []*node {
	if s.cache != nil || s.echoing() || s.prefillEnd == 0 {
		return nil
	}
	path := e.prefixes.lookup(s, e.decoder.Aligned(s.prefillEnd-1))
	s.fork = len(path) * device.PageRows
	return e.prefixes.resumable(path)
}

// start gives a sequence its KV cache, with the pages of a known prefix and room for all its tokens so far.
func (e *Engine) start(s *Sequence, known []*node) (err error) {
	if len(s.Prompt) == 0 {
		return errors.New("the prompt is empty")
	}
	if s.cache, err = e.pool.NewCache(min(len(s.Prompt)+s.TokensMax, e.m.SeqLen)); err != nil {
		return err
	}
	for _, n := range known {
		e.prefixes.use(s, n)
	}
	e.prefixes.resume(s)
	if err := e.reserve(s, min(len(s.text), s.cache.Capacity())); err != nil {
		e.freeCache(s)
		return err
	}
	if s.started {
		return nil
	}
	if s.started = true; s.Start != nil {
		s.Start(s.tokens())
	}
	if s.Echo {
		s.echo(nil)
	}
	return nil
}

// extend prefills the next n tokens of a sequence. After the last one of its text it emits the next token of the answer.
func (e *Engine) extend(s *Sequence, n int) error {
	begin := s.tokens()
	end, rows := begin+n, 0 // the logits of the last rows are needed
	switch {
	case s.echoing():
		rows = n
	case end == len(s.text):
		rows = 1
	}
	var last []float32
	next := end - rows
	err := e.decoderOf(s.Adapter).Extend(e.m.Stream, s.cache, s.text[begin:end], e.m.Hooks, rows, func(logits []float32) {
		if next++; next == len(s.text) {
			last = logits
		} else if next == s.echoed { // else it was emitted before a preemption
			s.echo(logits)
		}
	})
	if err != nil {
		return err
	}
	if e.share(s); last != nil {
		e.emitFirst(s, last)
	}
	return nil
}

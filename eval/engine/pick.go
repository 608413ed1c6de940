package engine

import (
	"sync"
	"sync/atomic"
)

// picker is the scratch with which one thread chooses tokens.
type picker struct {
	sampler sampler
	logits  []float32 // of logits processors
}

// pick chooses the next token of a sequence.
func (p *picker) pick(s *Sequence, logits []float32) Token {
	id, err := p.sampler.next(s.processor.apply(logits, &p.logits), &s.Sampling, s.rng)
	if err != nil {
		return Token{Err: err}
	}
	return Token{ID: id, Logprobs: s.logprobs(logits, id)}
}

// pickAll chooses the next tokens of the sequences of a pass that are not catching up after a preemption. That takes a few
// tenths of a millisecond each, so threads share the work. Constraints share their states, and stay on the engine's goroutine.
func (e *Engine) pickAll(batch []*Sequence, logits []float32) []Token {
	tokens, vocab := make([]Token, len(batch)), len(logits)/len(batch)
	one := func(p *picker, i int, constrained bool) {
		if s := batch[i]; s.caughtUp() && (s.Constraint != nil) == constrained {
			tokens[i] = p.pick(s, logits[i*vocab:(i+1)*vocab])
		}
	}
	var taken atomic.Int64
	drain := func(p *picker) {
		for i := taken.Add(1); i <= int64(len(batch)); i = taken.Add(1) {
			one(p, int(i-1), false)
		}
	}
	var others sync.WaitGroup
	for i := 1; i < min(len(e.pickers), len(batch)); i++ {
		others.Go(func() { drain(&e.pickers[i]) })
	}
	for i := range batch {
		one(&e.pickers[0], i, true)
	}
	drain(&e.pickers[0])
	others.Wait()
	return tokens
}

package engine

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/skein-ml/skein/model"
)

// Request asks for one answer.
type Request struct {
	Context context.Context // when it ends the request is dropped, and nothing more is emitted
	Adapter *model.Model    // beside the engine's model; nil: the model itself
	Prompt  []int32
	Sampling
	Penalties Penalties

	CacheSalt string // only requests with the same salt share prefixes: how soon an answer comes tells what others asked

	Logprobs    bool // tokens come with their log-probabilities
	TopLogprobs int  // and with those of so many of the likeliest tokens
	Echo        bool // the prompt's tokens are emitted first

	// The engine calls these on its goroutine, so they must not block.
	Start func(cached int) // the prefill begins, after so many tokens from the prefix cache; may be nil
	Emit  func(Token)      // the last token has a Finish
}

// Token is a token of an answer, or its end. With [FinishError], or where TokensMax is 0, the last one has no ID.
type Token struct {
	ID       int32
	Logprobs Logprobs
	Prompt   bool // it is an echo of the prompt
	Finish   Finish
	Err      error // with FinishError
}

// Finish says why an answer is over. Zero: it goes on.
type Finish string

// The reasons, by their names in OpenAI's API.
const (
	FinishStop   Finish = "stop"   // a stop token, or the constraint is complete
	FinishLength Finish = "length" // TokensMax, or the context is full
	FinishError  Finish = "error"
)

// Sequence is a request on its way through an engine.
type Sequence struct {
	Request
	rng       *rand.Rand
	processor logitsProcessor

	text       []int32 // the prompt and the answer so far; the answer's last token is not in the cache yet
	prefillEnd int     // tokens of text that are prefilled; later ones are decoded
	echoed     int     // tokens of the prompt that were emitted

	cache *model.KVCache // nil before the prefill, while it is preempted, and after the end
	path  []*node        // of the prefix cache: its first pages
	fork  int            // tokens after which it parts from the prompts that were known when it began

	started bool
	starved bool // it waits for pages
	done    bool
}

func newSequence(r Request) *Sequence {
	s := &Sequence{Request: r, rng: rand.New(rand.NewPCG(r.Seed, 0x736b65696e)), text: slices.Clip(r.Prompt), prefillEnd: len(r.Prompt)}
	s.processor = logitsProcessor{Penalties: r.Penalties, prompt: r.Prompt, stop: r.Stop}
	return s
}

func (s *Sequence) canceled() bool { return s.Context.Err() != nil }

func (s *Sequence) prefilling() bool { return s.cache == nil || s.tokens() < s.prefillEnd }

// caughtUp tells whether the cache has the whole text, so that the last logits are those of a new token.
func (s *Sequence) caughtUp() bool { return s.tokens() == len(s.text) }

func (s *Sequence) echoing() bool { return s.Echo && s.echoed < len(s.Prompt) }

// echo emits the next token of the prompt. Its first one has no logits.
func (s *Sequence) echo(logits []float32) {
	id := s.Prompt[s.echoed]
	s.echoed++
	s.Emit(Token{ID: id, Prompt: true, Logprobs: s.logprobs(logits, id)})
}

// tokens is the number of tokens in the KV cache.
func (s *Sequence) tokens() int {
	if s.cache == nil {
		return 0
	}
	return s.cache.Tokens()
}

// logprobs are those of a token, if they were asked for and the token has any: virtual tokens have none.
func (s *Sequence) logprobs(logits []float32, id int32) Logprobs {
	if !s.Logprobs || int(id) >= len(logits) {
		return Logprobs{}
	}
	return logprobsOf(logits, id, s.TopLogprobs)
}

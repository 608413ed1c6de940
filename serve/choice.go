package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-ml/skein/eval/engine"
)

// choice is one answer to a request, as it comes.
type choice struct {
	index   int
	request engine.Request
	cancel  func() // makes the engine drop the request
	model   *servedModel
	key     *apiKey
	text    detokenizer
	calls   *callReader   // reads tool calls out of the answer; nil: it is all text
	tokens  int           // of the answer, as far as it was read
	arrived chan struct{} // one signal stands for all tokens in the inbox

	mu     sync.Mutex
	inbox  []engine.Token // the engine never waits for a client
	cached int            // tokens of the prompt that came from the prefix cache
	at     timeline
	finish engine.Finish // "": it is not over
}

// delta is what a token adds to a choice.
type delta struct {
	*choice
	text   string
	calls  []callPiece
	tokens []engine.Token
	reason string // why the answer is over; "": it goes on
}

// usage counts tokens.
type usage struct {
	Prompt     int `json:"prompt_tokens"`
	Completion int `json:"completion_tokens"`
	Total      int `json:"total_tokens"`
	Details    struct {
		Cached int `json:"cached_tokens"`
	} `json:"prompt_tokens_details"`
}

// usageOf counts the tokens of choices. A prompt with several choices counts once.
func usageOf(choices []*choice) *usage {
	u := &usage{}
	for i, c := range choices {
		u.Completion += c.tokens
		if i == 0 || &c.request.Prompt[0] != &choices[i-1].request.Prompt[0] { // the choices of a prompt follow each other
			c.mu.Lock()
			u.Prompt, u.Details.Cached = u.Prompt+len(c.request.Prompt), u.Details.Cached+c.cached
			c.mu.Unlock()
		}
	}
	u.Total = u.Prompt + u.Completion
	return u
}

// generation is what a route asks of a model, beside the settings that all routes share.
type generation struct {
	prompts    [][]int32
	constraint *constraint // nil: the answers are free
	logprobs   bool
	top        int // alternatives with each token
	echo       bool
}

// submit queues all choices of a request, or none. They are dropped when ctx ends.
func (m *servedModel) submit(ctx context.Context, s *settings, g generation) ([]*choice, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	penalties, err := s.penalties(m)
	if err != nil {
		return nil, err
	}
	if g.constraint != nil { // it says when an answer is over
		penalties.TokensMin = 0
	}
	if all := len(g.prompts) * s.choices(); all > m.engine.Capacity() {
		return nil, refuse("n", fmt.Sprintf("the request asks for %d answers, and the server takes %d at once: send it in parts", all, m.engine.Capacity()))
	}
	key := keyOf(ctx)
	var list []*choice
	var requests []engine.Request
	for _, prompt := range g.prompts {
		tokensMax := m.SeqLen - len(prompt)
		switch limit := s.limit(); {
		case len(prompt) == 0:
			return nil, refuse("prompt", "the prompt is empty")
		case tokensMax < 1:
			return nil, m.tooLong(len(prompt))
		case limit != nil:
			tokensMax = min(tokensMax, *limit)
		}
		for range s.choices() {
			r := engine.Request{Adapter: m.adapter, Prompt: prompt, Sampling: s.sampling(m, tokensMax), Penalties: penalties,
				Logprobs: g.logprobs, TopLogprobs: g.top, Echo: g.echo, CacheSalt: key.name()}
			r.Seed += uint64(len(list))
			r.Constraint = g.constraint.answer(m.Language.Stop)
			c := &choice{index: len(list), model: m, key: key, at: timeline{queued: time.Now()}, calls: g.constraint.reader(), arrived: make(chan struct{}, 1),
				text: detokenizer{stream: m.Language.Tokenizer.NewStream(true), stops: s.Stop}}
			r.Context, c.cancel = context.WithCancel(ctx)
			r.Start, r.Emit = c.start, c.receive
			c.request = r
			list, requests = append(list, c), append(requests, r)
		}
	}
	if err := key.admit(time.Now(), usageOf(list).Prompt, func() error { return m.engine.Add(requests...) }); err != nil {
		return nil, engineError(err)
	}
	rec := recordOf(ctx)
	rec.choices, rec.settings = list, s
	return list, nil
}

// engineError is an error of the engine as clients are told it.
func engineError(err error) error {
	switch {
	case errors.Is(err, engine.ErrBusy):
		return (&problem{Message: err.Error(), Type: "rate_limit_error"}).withCode(http.StatusTooManyRequests, "queue_full")
	case errors.Is(err, engine.ErrStopped):
		return (&problem{Message: err.Error(), Type: "server_error"}).withCode(http.StatusServiceUnavailable, "stopping")
	}
	return err
}

// start is called by the engine when the prefill begins.
func (c *choice) start(cached int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cached = cached
	c.model.metrics.started(&c.at, len(c.request.Prompt), cached)
}

// receive is called by the engine with each token.
func (c *choice) receive(t engine.Token) {
	if !t.Prompt && t.Err == nil && c.request.TokensMax > 0 {
		c.key.spend(time.Now())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inbox = append(c.inbox, t)
	if !t.Prompt && t.Err == nil {
		c.model.metrics.generated(&c.at, len(c.request.Prompt), min(1, c.request.TokensMax))
	}
	select {
	case c.arrived <- struct{}{}:
	default:
	}
}

// take empties the inbox.
func (c *choice) take() []engine.Token {
	c.mu.Lock()
	defer c.mu.Unlock()
	tokens := c.inbox
	c.inbox = nil
	return tokens
}

// keepAlive is the longest time without a word to a client that waits: proxies close connections on which nothing is sent.
const keepAlive = 15 * time.Second

// follow passes the deltas of a choice to emit, until its answer is over. ping is called every [keepAlive].
func (c *choice) follow(ctx context.Context, emit func(delta) error, ping func() error) error {
	end := finishAbort
	defer func() { c.end(end) }()
	timer := time.NewTicker(keepAlive)
	defer timer.Stop()
	for {
		select {
		case <-c.arrived:
		case <-timer.C:
			if err := ping(); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
		for _, t := range c.take() {
			if t.Err != nil {
				end = engine.FinishError
				return engineError(t.Err)
			}
			if t.Prompt && int(t.ID) >= c.model.Transformer.Config().Vocab {
				continue // a virtual token, which stands before every text
			}
			d := c.read(t)
			if end = cmp.Or(t.Finish, end); c.text.over {
				end = engine.FinishStop
			}
			if err := emit(d); err != nil || d.reason != "" {
				return err
			}
		}
	}
}

// end makes the engine drop the choice, if it has not ended there, and counts it.
func (c *choice) end(reason engine.Finish) {
	c.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finish = reason
	c.model.metrics.ended(c.at, reason, len(c.request.Prompt), c.tokens)
}

// read turns a token into text and tool calls.
func (c *choice) read(t engine.Token) delta {
	d, before := delta{choice: c, reason: string(t.Finish)}, "" // the text before calls
	if t.Prompt {
		d.tokens, d.text = []engine.Token{t}, c.text.stream.Push(t.ID)
	} else if c.request.TokensMax > 0 {
		c.tokens++
		d.tokens = []engine.Token{t}
		if c.calls.begins(t.ID, c.tokens) {
			before = c.text.flush()
		} else if !slices.Contains(c.request.Stop, t.ID) {
			d.text = c.text.push(t.ID)
		}
	}
	if t.Finish != "" {
		d.text += c.text.flush()
	}
	if c.text.over {
		d.reason = "stop"
	}
	c.calls.read(&d)
	d.text = before + d.text
	return d
}

// collect waits for the end of choices and returns their texts. add gets each delta, on a goroutine of its choice.
func collect(ctx context.Context, choices []*choice, add func(delta)) ([]string, error) {
	builders := make([]strings.Builder, len(choices))
	err := followAll(ctx, choices, func(d delta) error {
		builders[d.index].WriteString(d.text)
		add(d)
		return nil
	}, func() error { return nil })
	texts := make([]string, len(choices))
	for i := range texts {
		texts[i] = builders[i].String()
	}
	return texts, err
}

// followAll follows several choices at once.
func followAll(ctx context.Context, choices []*choice, emit func(delta) error, ping func() error) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, c := range choices {
		group.Go(func() error { return c.follow(ctx, emit, ping) })
	}
	return group.Wait()
}

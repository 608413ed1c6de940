// Package engine generates text with continuous batching. Requests join and leave between steps; a step prefills prompts and
// decodes one token of every running sequence. A sequence has the same bits whatever else is in the batch.
//
// A server calls [Engine.Run] on one goroutine and [Engine.Add] from many. Evaluation and replay call [Engine.Generate].
package engine

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
)

// Model is a transformer with what a forward pass needs.
type Model struct {
	Transformer *model.Model
	Stream      device.Stream
	Hooks       model.Hooks
	SeqLen      int // tokens of a prompt with its answer
}

// Config says how an engine schedules. Nothing in it changes an answer.
type Config struct {
	Batch            int   // sequences that run at once
	Queue            int   // requests that [Engine.Add] lets wait beside them
	PrefillChunk     int   // tokens of a prompt that a step prefills; 0: every prompt whole
	PrefixCacheBytes int64 // of pages that no sequence uses; 0: none is kept or shared
	// KVCacheBytes limits all pages, as the device's free memory does. Sequences wait or are preempted to keep to it. 0: a
	// sequence fails if the device has no memory for it, so that workers which share each pass all take the same steps.
	KVCacheBytes int64
}

// Errors of requests.
var (
	ErrBusy    = errors.New("too many requests are waiting: try again later")
	ErrStopped = errors.New("the server is stopping")
)

// Engine decodes with one model and the adapters beside it. Add, Do, Done and Stats may be called from any goroutine, the other
// methods from one.
type Engine struct {
	m       Model
	config  Config
	decoder *model.Decoder
	exact   bool        // see [model.Decoder.Exact]
	pickers []picker    // one for each thread
	running []*Sequence // in the order of their arrival; some may wait for pages

	pool        *model.KVPool
	pagesMax    int
	prefixes    prefixCache
	preemptions int64

	wake   chan struct{} // one signal is enough to end a wait
	tasks  chan func()
	closed chan struct{}

	mu      sync.Mutex
	waiting []*Sequence
	stats   Stats // as of the last step; Waiting has only those that have a place and no pages
	stopped bool
}

// Stats is the load of an engine.
type Stats struct {
	Running, Waiting int
	Preemptions      int64

	KVBytes     int64 // of the pages of running sequences; a shared one counts once
	PrefixBytes int64 // of the pages that only the prefix cache holds
	KVBytesMax  int64 // of both together
}

// New makes an engine. Close it when done.
func New(m Model, c Config) (*Engine, error) {
	d, err := m.Transformer.NewDecoderOf(c.Batch)
	if err != nil {
		return nil, err
	}
	e := &Engine{m: m, config: c, decoder: d, exact: d.Exact(), pickers: make([]picker, min(c.Batch, d.Threads())), pool: m.Transformer.NewKVPool(),
		wake: make(chan struct{}, 1), tasks: make(chan func()), closed: make(chan struct{})}
	if err := e.sizePool(); err != nil {
		d.Close()
		return nil, err
	}
	e.publish()
	return e, nil
}

// Close ends all requests with [ErrStopped] and frees the engine's memory, not the model's.
func (e *Engine) Close() {
	e.mu.Lock()
	if !e.stopped {
		close(e.closed)
	}
	e.stopped = true
	e.mu.Unlock()
	e.abort(ErrStopped)
	e.prefixes.evict(func(scope) bool { return true })
	e.publish()
	e.decoder.Close()
}

// abort fails every running and waiting sequence.
func (e *Engine) abort(err error) {
	e.mu.Lock()
	all := slices.Concat(e.running, e.waiting)
	e.running, e.waiting = nil, nil
	e.mu.Unlock()
	for _, s := range all {
		e.fail(s, err)
	}
}

// Capacity is the most requests that run and wait at once.
func (e *Engine) Capacity() int { return e.config.Batch + e.config.Queue }

// Add queues all requests or, with [ErrBusy] or [ErrStopped], none. Requests whose context has ended take no place.
func (e *Engine) Add(requests ...Request) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stopped {
		return ErrStopped
	}
	e.waiting = slices.DeleteFunc(e.waiting, (*Sequence).canceled)
	if e.stats.Running+e.stats.Waiting+len(e.waiting)+len(requests) > e.Capacity() {
		return ErrBusy
	}
	for _, r := range requests {
		e.waiting = append(e.waiting, newSequence(r))
	}
	e.signal()
	return nil
}

func (e *Engine) signal() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Stats returns the engine's load.
func (e *Engine) Stats() Stats {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.waiting = slices.DeleteFunc(e.waiting, (*Sequence).canceled)
	s := e.stats
	s.Waiting += len(e.waiting)
	return s
}

// Run answers requests until ctx ends, and then closes the engine.
func (e *Engine) Run(ctx context.Context) {
	defer e.Close()
	for ctx.Err() == nil {
		select {
		case task := <-e.tasks:
			task()
		default:
		}
		if e.step() {
			continue
		}
		select {
		case <-ctx.Done():
		case <-e.wake:
		case task := <-e.tasks:
			task()
		}
	}
}

// Do has [Engine.Run] call f between two steps, where f may use the model's device, and waits for it. It returns [ErrStopped]
// if f was not called.
func (e *Engine) Do(f func()) error {
	done := make(chan struct{})
	select {
	case e.tasks <- func() { defer close(done); f() }:
		<-done
		return nil
	case <-e.closed:
		return ErrStopped
	}
}

// Done is closed when the engine is.
func (e *Engine) Done() <-chan struct{} { return e.closed }

// Forget fails the sequences of an adapter and evicts its prefixes, so that it may be closed.
func (e *Engine) Forget(adapter *model.Model) {
	var own []*Sequence
	take := func(s *Sequence) bool {
		if s.Adapter == adapter {
			own = append(own, s)
		}
		return s.Adapter == adapter
	}
	e.mu.Lock()
	e.running, e.waiting = slices.DeleteFunc(e.running, take), slices.DeleteFunc(e.waiting, take)
	e.mu.Unlock()
	for _, s := range own {
		e.fail(s, errors.New("the adapter was unloaded"))
	}
	e.prefixes.evict(func(s scope) bool { return s.adapter == adapter })
	e.publish()
}

// step advances all sequences, and tells whether there were any.
func (e *Engine) step() bool {
	e.admit()
	if len(e.running) == 0 {
		return false
	}
	e.prefill()
	e.sweep()
	e.grow()
	e.sweep()
	e.publish()
	e.decode()
	e.sweep()
	return true
}

// admit moves waiting sequences into free places of the batch.
func (e *Engine) admit() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(e.running) < e.config.Batch && len(e.waiting) > 0 {
		s := e.waiting[0]
		e.waiting[0], e.waiting = nil, e.waiting[1:]
		if !s.canceled() {
			e.running = append(e.running, s)
		}
	}
	e.publishLocked()
}

// publish makes the engine's load known to [Engine.Stats].
func (e *Engine) publish() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.publishLocked()
}

func (e *Engine) publishLocked() {
	size, idle := e.pool.PageBytes(), e.prefixes.spare()
	e.stats = Stats{Preemptions: e.preemptions, KVBytes: int64(e.pool.Pages()-idle) * size, PrefixBytes: int64(idle) * size, KVBytesMax: int64(e.pagesMax) * size}
	for _, s := range e.running {
		if s.starved {
			e.stats.Waiting++
		} else {
			e.stats.Running++
		}
	}
}

// sweep takes finished and canceled sequences out of the batch.
func (e *Engine) sweep() {
	e.running = slices.DeleteFunc(e.running, func(s *Sequence) bool {
		if s.canceled() {
			e.release(s)
		}
		return s.done
	})
}

// decoderOf is the decoder of an adapter; nil: of the model itself.
func (e *Engine) decoderOf(adapter *model.Model) *model.Decoder {
	if adapter == nil {
		return e.decoder
	}
	return e.decoder.With(adapter)
}

// decode adds a token to every sequence whose prompt is prefilled, in one pass for each adapter.
func (e *Engine) decode() {
	rest := slices.DeleteFunc(slices.Clone(e.running), (*Sequence).prefilling)
	for len(rest) > 0 {
		var batch []*Sequence
		var caches []*model.KVCache
		var ids []int32
		adapter := rest[0].Adapter
		rest = slices.DeleteFunc(rest, func(s *Sequence) bool {
			if s.Adapter == adapter {
				batch, caches, ids = append(batch, s), append(caches, s.cache), append(ids, s.text[s.tokens()])
			}
			return s.Adapter == adapter
		})
		logits, err := e.decoderOf(adapter).Next(e.m.Stream, caches, ids, e.m.Hooks)
		if err != nil {
			for _, s := range batch {
				e.fail(s, err)
			}
			continue
		}
		for i, t := range e.pickAll(batch, logits) {
			if e.share(batch[i]); batch[i].caughtUp() {
				e.emit(batch[i], t)
			}
		}
	}
}

// emitFirst ends a prefill with the next token of the answer.
func (e *Engine) emitFirst(s *Sequence, logits []float32) {
	if s.TokensMax == 0 {
		e.finish(s, Token{Finish: FinishLength})
		return
	}
	e.emit(s, e.pickers[0].pick(s, logits))
}

// emit adds a token that was picked to an answer.
func (e *Engine) emit(s *Sequence, t Token) {
	if t.Err != nil {
		e.fail(s, t.Err)
		return
	}
	s.processor.record(t.ID)
	s.text = append(s.text, t.ID)
	switch {
	case slices.Contains(s.Stop, t.ID), s.Constraint.Over():
		t.Finish = FinishStop
	case len(s.text)-len(s.Prompt) == s.TokensMax || s.cache.Full():
		t.Finish = FinishLength
	default:
		s.Emit(t)
		return
	}
	e.finish(s, t)
}

// finish emits the last token of a sequence.
func (e *Engine) finish(s *Sequence, t Token) {
	s.Emit(t)
	e.release(s)
}

func (e *Engine) fail(s *Sequence, err error) {
	if s.canceled() {
		e.release(s)
		return
	}
	e.finish(s, Token{Finish: FinishError, Err: err})
}

// release ends a sequence.
func (e *Engine) release(s *Sequence) {
	s.done = true
	e.freeCache(s)
}

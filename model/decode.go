package model

import (
	"fmt"
	"runtime"
	"slices"

	"github.com/skein-ml/skein/device"
)

// Decoder generates text, for one sequence or several at once. The answer to a sequence has the same bits whatever
// others are answered with it, and its logits are those of a forward over the whole text (see [Decoder.Exact]). A
// decoder uses its model's buffers, so only one of a model may run at a time.
type Decoder struct {
	m      *Model
	mem    arena
	logits device.Tensor // [rows, V] F32
	host   []float32
	ws     device.Buf // of AttentionPaged
	own    *KVCache   // of a decoder for one sequence
}

// NewDecoder makes a decoder with one KV cache of up to capacity tokens, at most the model's SeqLen.
func (m *Model) NewDecoder(capacity int) (*Decoder, error) {
	d, err := m.NewDecoderOf(1)
	if err != nil {
		return nil, err
	}
	if d.own, err = m.NewKVCache(capacity); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// NewDecoderOf makes a decoder for up to so many sequences at once.
func (m *Model) NewDecoderOf(sequences int) (*Decoder, error) {
	if sequences < 1 || sequences > m.rows() {
		return nil, fmt.Errorf("model: %d sequences at once, the model was built for 1 to %d", sequences, m.rows())
	}
	d := &Decoder{m: m, mem: arena{dev: m.dev}, host: make([]float32, sequences*m.cfg.Vocab)}
	var err error
	if d.logits, err = d.mem.tensor(device.KindActivations, device.F32, sequences, m.cfg.Vocab); err != nil {
		return nil, fmt.Errorf("model: logits of %d sequences: %w", sequences, err)
	}
	need := m.dev.Need(device.OpAttentionPaged, device.Shape{Rows: m.rows(), Pages: sequences * device.PagesOf(m.opt.SeqLen)})
	if d.ws, err = d.mem.bytes(device.KindWorkspace, max(need, 64)); err != nil {
		d.Close()
		return nil, fmt.Errorf("model: page tables of %d sequences: %w", sequences, err)
	}
	return d, nil
}

// Close frees the decoder's memory, with that of its own cache.
func (d *Decoder) Close() {
	if d.own != nil {
		d.own.Close()
	}
	d.mem.free()
}

// Prefill starts the decoder's own cache with its prompt and returns the logits after it, [V], valid until the next
// call.
func (d *Decoder) Prefill(s device.Stream, ids []int32, hooks Hooks) ([]float32, error) {
	return d.Begin(s, d.own, ids, hooks)
}

// Decode appends one token to the decoder's own cache and returns the logits after it, valid until the next call.
func (d *Decoder) Decode(s device.Stream, id int32, hooks Hooks) ([]float32, error) {
	return d.Next(s, []*KVCache{d.own}, []int32{id}, hooks)
}

// Full tells whether the decoder's own cache has no room for another token.
func (d *Decoder) Full() bool { return d.own.Full() }

// With returns a decoder for an adapter beside this decoder's model. It shares this one's memory and is not closed.
func (d *Decoder) With(adapter *Model) *Decoder {
	return &Decoder{m: adapter, logits: d.logits, host: d.host, ws: d.ws}
}

// Begin starts a sequence with its prompt and returns the logits after it, [V], valid until the next call.
func (d *Decoder) Begin(s device.Stream, c *KVCache, ids []int32, hooks Hooks) (last []float32, err error) {
	c.reset()
	err = d.Extend(s, c, ids, hooks, 1, func(logits []float32) { last = logits })
	return last, err
}

// Scores starts a sequence with a text and passes the logits after each of its tokens to take, as [Decoder.Extend] does.
func (d *Decoder) Scores(s device.Stream, c *KVCache, ids []int32, hooks Hooks, take func(logits []float32)) error {
	c.reset()
	return d.Extend(s, c, ids, hooks, len(ids), take)
}

// Extend prefills the next tokens of a prompt, and passes the logits after the last rows of them to take, in order. They
// are valid until take returns, the last ones until the next call. The tokens that the cache holds are a number that
// [Decoder.Aligned] leaves as it is. However a prompt is cut, logits and cache have the same bits.
func (d *Decoder) Extend(s device.Stream, c *KVCache, ids []int32, hooks Hooks, rows int, take func(logits []float32)) error {
	if len(ids) == 0 || c.n+len(ids) > c.Capacity() {
		return fmt.Errorf("model: a prompt of %d tokens, room for 1 to %d", c.n+len(ids), c.Capacity())
	}
	if c.n != d.Aligned(c.n) {
		return fmt.Errorf("model: a prefill can not go on after %d tokens", c.n)
	}
	if err := d.m.load(s, 0, Batch{IDs: ids, CuDocs: []int32{0, int32(len(ids))}}); err != nil {
		return err
	}
	x, err := d.through(s, []*KVCache{c}, false, hooks)
	if err != nil {
		return err
	}
	if rows == 0 {
		return s.Record().Wait()
	}
	for at := len(ids) - rows; at < len(ids); at += d.logits.Rows {
		all, err := d.head(s, x.RowRange(at, min(at+d.logits.Rows, len(ids))))
		if err != nil {
			return err
		}
		for logits := range slices.Chunk(all, d.m.cfg.Vocab) {
			take(logits)
		}
	}
	return nil
}

// Next appends one token to each of several sequences and returns the logits after them, [sequences, V], valid until the
// next call.
func (d *Decoder) Next(s device.Stream, list []*KVCache, ids []int32, hooks Hooks) ([]float32, error) {
	m := d.m
	if len(list) == 0 || len(list) > d.logits.Rows || len(ids) != len(list) {
		return nil, fmt.Errorf("model: %d tokens for %d sequences, the decoder takes 1 to %d", len(ids), len(list), d.logits.Rows)
	}
	each := make([]int32, len(ids)+1) // every token is a document of its own
	for i, c := range list {
		if c.n == 0 {
			return nil, fmt.Errorf("model: nothing to go on from: begin the sequence first")
		}
		if c.Full() {
			return nil, fmt.Errorf("model: the cache of %d tokens is full", c.n)
		}
		each[i+1] = int32(i + 1)
	}
	if err := m.load(s, 0, Batch{IDs: ids, CuDocs: each}); err != nil {
		return nil, err
	}
	x, err := d.through(s, list, true, hooks)
	if err != nil {
		return nil, err
	}
	return d.head(s, x)
}

// Aligned is the most tokens, up to n, after which a prefill can go on.
func (d *Decoder) Aligned(n int) int { return n - n%device.PageRows }

// Exact tells whether a decoded token has the bits of a prefilled one, in its logits and in the cache. Earlier revisions of
// kernels decode in another order, and so does linear attention, which prefills in chunks.
func (d *Decoder) Exact() bool { return !d.m.dev.Info().InexactDecode && d.m.cfg.Linear.KeyHeads == 0 }

// Threads is how many of the host's threads may work on logits between two passes: those of the device if they are the host's.
func (d *Decoder) Threads() int {
	if _, ok := d.m.dev.(device.HostAddressable); ok {
		return max(1, d.m.dev.Info().Threads)
	}
	return runtime.GOMAXPROCS(0)
}

// through runs the loaded rows through the model, and returns the normed result of each. The loaded documents continue the
// caches of list, which get their keys and values.
func (d *Decoder) through(s device.Stream, list []*KVCache, decode bool, hooks Hooks) (device.Tensor, error) {
	m := d.m
	hooks = m.wrapHooks(s, hooks)
	b, paged := m.now.view, device.Paged{Decode: decode}
	for i, c := range list {
		positions := m.now.inputs.hostPos[b.docs.Host[i]:b.docs.Host[i+1]]
		if err := c.Reserve(c.n + len(positions)); err != nil {
			return device.Tensor{}, err
		}
		for r := range positions {
			positions[r] = int32(c.n + r)
		}
		paged.Sequences = append(paged.Sequences, c.paged(len(positions)))
	}
	var err error
	if b.states, err = statesOf(s, list); err != nil {
		return device.Tensor{}, err
	}
	m.dev.Upload(s, b.pos.Buf, device.HostBytes(m.now.inputs.hostPos[:b.n]))
	if err := m.embed(s, b, hooks); err != nil {
		return device.Tensor{}, err
	}
	for i := range m.cfg.Layers {
		if err := hooks.NeedWeights(i+1, m.after(i)); err != nil {
			return device.Tensor{}, err
		}
		a := m.layerActs(i).rows(b.n)
		paged.Offset = list[0].pool.offsets[i]
		m.layerForwardWith(s, b, i, a, residual{in: m.input(i, b.n), out: m.input(i+1, b.n)},
			func(o, q, k, v device.Tensor) {
				if m.cfg.KeysFrom(i) != i { // the pages have them
					k, v = device.Tensor{}, device.Tensor{}
				}
				m.dev.AttentionPaged(s, o, a.lse, q, k, v, m.pagedOf(paged, i), m.attnShape(i), d.ws)
			})
	}
	for i, c := range list {
		c.n += paged.Sequences[i].Rows
	}
	if err := hooks.NeedWeights(m.layout.norm, -1); err != nil {
		return device.Tensor{}, err
	}
	return m.finalNorm(s), nil
}

func (d *Decoder) head(s device.Stream, x device.Tensor) ([]float32, error) {
	host := d.host[:x.Rows*d.m.cfg.Vocab]
	out := d.logits.RowRange(0, x.Rows)
	d.m.logits(s, out, x)
	d.m.dev.Download(s, device.HostBytes(host), out.Buf)
	err := s.Record().Wait()
	return host, err
}

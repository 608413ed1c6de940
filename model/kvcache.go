package model

import (
	"fmt"

	"github.com/skein-ml/skein/device"
)

// KVPool allocates the pages of a model's KV caches. A page has the keys and values of [device.PageRows] tokens for all
// layers. It is allocated when a cache needs it, and freed when its last holder lets it go.
type KVPool struct {
	dev        device.Device
	offsets    []int64 // by layer: where its keys and values are in a page
	pageBytes  int64
	stateBytes int64 // of a sequence's recurrent state, see state.go
	pages      int   // that are allocated
	seqLen     int
}

// NewKVPool makes a pool for the model and the adapters beside it. It has no memory but that of its pages.
func (m *Model) NewKVPool() *KVPool {
	p := &KVPool{dev: m.dev, offsets: make([]int64, m.cfg.Layers), seqLen: m.opt.SeqLen, stateBytes: m.stateOffset(m.cfg.Layers)}
	for i := range p.offsets {
		if from := m.cfg.KeysFrom(i); from != i {
			p.offsets[i] = p.offsets[from]
			continue
		}
		p.offsets[i] = p.pageBytes
		p.pageBytes += m.attnShape(i).PageBytes(m.opt.DType)
	}
	p.pageBytes = max(p.pageBytes, 1)
	return p
}

// PageBytes is the memory of one page.
func (p *KVPool) PageBytes() int64 { return p.pageBytes }

// Pages is the number of pages that are allocated.
func (p *KVPool) Pages() int { return p.pages }

// FreeBytes is the memory that the device has left; ok is false if it does not know.
func (p *KVPool) FreeBytes() (n int64, ok bool) {
	info := p.dev.Info()
	n = info.MemoryBytes
	for _, k := range device.Kinds() {
		if k != device.KindFiles && (k != device.KindOffloaded || !info.Offloads) {
			n -= info.Allocated[k]
		}
	}
	return n, info.MemoryBytes > 0
}

// KVPage is a page of a [KVPool]. Once it is full nothing writes to it, so caches with the same beginning can share it.
type KVPage struct {
	pool    *KVPool
	buf     device.Buf
	holders int
	pages   int // as which it counts: 1, unless it is a state
}

// Hold keeps the page allocated until [KVPage.Release] is called.
func (p *KVPage) Hold() *KVPage {
	p.holders++
	return p
}

// Release frees the page unless it has other holders.
func (p *KVPage) Release() {
	if p.holders--; p.holders == 0 {
		p.pool.dev.Free(p.buf)
		p.pool.pages -= p.pages
	}
}

// KVCache holds the keys and values of one sequence, so that a [Decoder] computes one row for a new token.
type KVCache struct {
	pool     *KVPool
	pages    []*KVPage
	bufs     []device.Buf // of pages
	n        int          // tokens in the cache
	capacity int

	state, resume *KVPage // of a model with recurrent layers: the state, and a snapshot that is yet to be copied to it
	stateless     bool    // pages were shared, and no snapshot was given for them
}

// NewKVCache makes a cache with a pool of its own, see [KVPool.NewCache].
func (m *Model) NewKVCache(capacity int) (*KVCache, error) { return m.NewKVPool().NewCache(capacity) }

// NewCache makes an empty cache for up to capacity tokens, at most the model's SeqLen. It takes pages as it grows.
func (p *KVPool) NewCache(capacity int) (*KVCache, error) {
	if capacity < 1 || capacity > p.seqLen {
		return nil, fmt.Errorf("model: a KV cache of %d tokens, the model was built for %d", capacity, p.seqLen)
	}
	return &KVCache{pool: p, capacity: capacity}, nil
}

// Close releases the cache's pages.
func (c *KVCache) Close() { c.reset() }

// reset makes the cache empty.
func (c *KVCache) reset() {
	for _, p := range c.pages {
		p.Release()
	}
	if c.releaseResume(); c.state != nil {
		c.state.Release()
	}
	c.pages, c.bufs, c.n, c.state, c.stateless = nil, nil, 0, nil, false
}

// Tokens is the number of tokens in the cache.
func (c *KVCache) Tokens() int { return c.n }

// Full tells whether the cache has no room for another token.
func (c *KVCache) Full() bool { return c.n == c.capacity }

// Capacity is the most tokens that the cache takes.
func (c *KVCache) Capacity() int { return c.capacity }

// Missing is the number of pages that the cache lacks to hold so many tokens, with its state.
func (c *KVCache) Missing(tokens int) int {
	n := max(0, device.PagesOf(tokens)-len(c.pages))
	if c.state == nil {
		n += c.pool.StatePages()
	}
	return n
}

// Reserve allocates the pages for so many tokens. A decoder does that itself, but fails a whole batch if it cannot.
func (c *KVCache) Reserve(tokens int) (err error) {
	if c.state == nil && c.pool.stateBytes > 0 {
		if c.state, err = c.pool.newState(); err != nil {
			return err
		}
	}
	for range c.Missing(tokens) {
		buf, err := c.pool.dev.Alloc(c.pool.pageBytes, device.KindActivations)
		if err != nil {
			return fmt.Errorf("model: a KV cache of %d tokens: %w", tokens, err)
		}
		c.pool.pages++
		c.pages, c.bufs = append(c.pages, &KVPage{pool: c.pool, buf: buf, holders: 1, pages: 1}), append(c.bufs, buf)
	}
	return nil
}

// Page returns the page with the tokens from i·[device.PageRows] on.
func (c *KVCache) Page(i int) *KVPage { return c.pages[i] }

// Share makes a full page of the same pool the cache's page i, without a copy. It follows the cache's last page, which is
// full too, or replaces a page with the same content. After added pages, a model with recurrent layers needs [KVCache.Resume].
func (c *KVCache) Share(i int, p *KVPage) {
	p.Hold()
	if i == len(c.pages) {
		c.pages, c.bufs, c.n = append(c.pages, p), append(c.bufs, p.buf), c.n+device.PageRows
		c.stateless = true
		return
	}
	c.pages[i].Release()
	c.pages[i], c.bufs[i] = p, p.buf
}

// paged describes the cache to the device, for so many new tokens.
func (c *KVCache) paged(rows int) device.PagedSequence {
	return device.PagedSequence{Before: c.n, Rows: rows, Pages: c.bufs[:device.PagesOf(c.n+rows)]}
}

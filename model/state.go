package model

import (
	"errors"
	"fmt"

	"github.com/skein-ml/skein/device"
)

// Layers with a recurrent mixer have no keys and values. What they keep of a sequence is one state, which changes with every
// token and cannot be taken back to an earlier one. So a cache that begins with the pages of another also needs a snapshot: a copy
// of the state that was made at the end of these pages. States and snapshots are a [KVPage] each, and count as the pages that
// they would fill.

// StatePages is the number of pages as which a state counts; 0 for a model without recurrent layers.
func (p *KVPool) StatePages() int { return int((p.stateBytes + p.pageBytes - 1) / p.pageBytes) }

// newState allocates a state of zeros.
func (p *KVPool) newState() (*KVPage, error) {
	buf, err := p.dev.Alloc(p.stateBytes, device.KindActivations)
	if err != nil {
		return nil, fmt.Errorf("model: the recurrent state of a sequence: %w", err)
	}
	p.pages += p.StatePages()
	return &KVPage{pool: p, buf: buf, holders: 1, pages: p.StatePages()}, nil
}

// Snapshot returns a copy of the cache's state, for the caller to release. The cache holds whole pages.
func (c *KVCache) Snapshot(s device.Stream) (*KVPage, error) {
	if c.state == nil || c.stateless || c.resume != nil || c.n%device.PageRows != 0 {
		return nil, fmt.Errorf("model: no snapshot of a state after %d tokens", c.n)
	}
	snapshot, err := c.pool.newState()
	if err != nil {
		return nil, err
	}
	c.pool.dev.Copy(s, snapshot.buf, c.state.buf)
	if err := s.Record().Wait(); err != nil {
		snapshot.Release()
		return nil, err
	}
	return snapshot, nil
}

// Resume makes the cache go on from the snapshot that was made after the last page that [KVCache.Share] has added.
func (c *KVCache) Resume(snapshot *KVPage) {
	c.releaseResume()
	c.resume, c.stateless = snapshot.Hold(), false
}

func (c *KVCache) releaseResume() {
	if c.resume != nil {
		c.resume.Release()
		c.resume = nil
	}
}

// statesOf returns the states of caches that have reserved them, each brought to the cache's last token.
func statesOf(s device.Stream, list []*KVCache) (states []device.Buf, err error) {
	for _, c := range list {
		switch {
		case c.state == nil:
			continue
		case c.stateless:
			return nil, errors.New("model: a cache has shared pages, but no snapshot of the recurrent state after them")
		case c.resume != nil:
			c.pool.dev.Copy(s, c.state.buf, c.resume.buf)
			if err := s.Record().Wait(); err != nil {
				return nil, err
			}
			c.releaseResume()
		}
		states = append(states, c.state.buf)
	}
	return states, nil
}

package engine

import "github.com/skein-ml/skein/device"

// A model with recurrent layers can start from a known prefix only where the prefix cache has a snapshot of their state. A
// snapshot is as large as the keys and values of some thousand tokens, so a prompt leaves at most two: after its last whole page,
// where the next turn of its chat goes on, and where it parts from the known prompts, which finds the end of a shared system
// message with the second prompt that has it.

// resumable cuts a known prefix back to its last snapshot, if the model needs one.
func (p *prefixCache) resumable(path []*node) []*node {
	for p.statePages > 0 && len(path) > 0 && path[len(path)-1].snapshot == nil {
		path = path[:len(path)-1]
	}
	return path
}

// resume makes a sequence go on from the snapshot at the end of its path, if there is one.
func (p *prefixCache) resume(s *Sequence) {
	if len(s.path) == 0 {
		return
	}
	if n := s.path[len(s.path)-1]; n.snapshot != nil {
		s.cache.Resume(n.snapshot)
		p.snapshots.MoveToBack(n.snapshotAt)
	}
}

// spare is the number of pages that can be evicted.
func (p *prefixCache) spare() int { return p.idle.Len() + p.snapshots.Len()*p.statePages }

// evictSnapshot frees the least recently used snapshot and returns true, unless an idle page should go first. That is so while
// idle pages take more memory, or if the snapshot is the last one.
func (p *prefixCache) evictSnapshot() bool {
	n, idle := p.snapshots.Len(), p.idle.Len()
	if n == 0 || idle > 0 && (n == 1 || n*p.statePages < idle) {
		return false
	}
	p.dropSnapshot(p.snapshots.Front().Value.(*node))
	return true
}

func (p *prefixCache) dropSnapshot(n *node) {
	if n.snapshot != nil {
		p.snapshots.Remove(n.snapshotAt)
		n.snapshot.Release()
		n.snapshot, n.snapshotAt = nil, nil
	}
}

// extendWithSnapshots is [Engine.extend], with a stop wherever the prompt leaves a snapshot.
func (e *Engine) extendWithSnapshots(s *Sequence, n int) error {
	p, end := &e.prefixes, s.tokens()+n
	for _, at := range [...]int{s.fork, e.decoder.Aligned(len(s.Prompt) - 1)} {
		if !p.on || p.statePages == 0 || p.statePages >= p.idleMax || at <= s.tokens() || at > end {
			continue
		}
		if err := e.extend(s, at-s.tokens()); err != nil {
			return err
		}
		e.snapshot(s)
	}
	if end == s.tokens() {
		return nil
	}
	return e.extend(s, end-s.tokens())
}

// snapshot gives the last node of a sequence's path the sequence's state, if there is memory to spare.
func (e *Engine) snapshot(s *Sequence) {
	p := &e.prefixes
	if len(s.path)*device.PageRows != s.tokens() || e.pool.Pages()-p.spare()+p.statePages > e.pagesMax {
		return
	}
	n := s.path[len(s.path)-1]
	if n.snapshot != nil {
		return
	}
	p.evictWhile(func() bool { return e.pool.Pages()+p.statePages > e.pagesMax || p.spare()+p.statePages > p.idleMax })
	if snapshot, err := s.cache.Snapshot(e.m.Stream); err == nil { // the next pass meets an error of the device again
		n.snapshot, n.snapshotAt = snapshot, p.snapshots.PushBack(n)
	}
}

package engine

import (
	"container/list"
	"slices"

	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/model"
)

// prefixCache is a tree of the full pages of KV caches, so that a prefix which several sequences share, such as a system
// message or the earlier turns of a chat, is computed and stored once. Pages that no sequence uses stay until their memory is
// needed.
type prefixCache struct {
	on      bool
	idleMax int // pages
	nodes   map[nodeKey]*node
	idle    list.List // of the nodes without users, the least recently used first; a node comes before its parent

	statePages int       // as which a snapshot counts; 0: the model needs none, see snapshots.go
	snapshots  list.List // of the nodes that have one, the least recently used first
}

// nodeKey holds the tokens themselves and not a hash, so that no two texts can be mistaken for each other.
type nodeKey struct {
	parent *node
	scope  scope
	ids    [device.PageRows]int32
}

// node is a page of a text.
type node struct {
	key   nodeKey
	page  *model.KVPage
	users int           // sequences; they use all nodes above it too
	idle  *list.Element // nil while it has users

	snapshot   *model.KVPage // the recurrent state after the page, or nil
	snapshotAt *list.Element
}

// scope is what sequences have in common that may share a prefix.
type scope struct {
	adapter *model.Model
	salt    string
}

// keyAfter is the key of the page of a sequence's text that follows a path.
func keyAfter(path []*node, s *Sequence) nodeKey {
	key := nodeKey{scope: scope{s.Adapter, s.CacheSalt}}
	copy(key.ids[:], s.text[len(path)*device.PageRows:])
	if len(path) > 0 {
		key.parent = path[len(path)-1]
	}
	return key
}

// lookup returns the nodes of the longest prefix of a sequence's first tokens that is known.
func (p *prefixCache) lookup(s *Sequence, tokens int) (path []*node) {
	for len(path) < tokens/device.PageRows {
		n := p.nodes[keyAfter(path, s)]
		if n == nil {
			break
		}
		path = append(path, n)
	}
	return path
}

// use makes a node the next one of a sequence's path, and its page that of the sequence's cache.
func (p *prefixCache) use(s *Sequence, n *node) {
	if n.users++; n.idle != nil {
		p.idle.Remove(n.idle)
		n.idle = nil
	}
	s.cache.Share(len(s.path), n.page)
	s.path = append(s.path, n)
}

// insert adds the pages that a sequence's first tokens fill. Where the tree has such a page already, the sequence gives up
// its own, which has the same bits.
func (p *prefixCache) insert(s *Sequence, tokens int) {
	for p.on && len(s.path) < tokens/device.PageRows {
		key := keyAfter(s.path, s)
		n := p.nodes[key]
		if n == nil {
			n = &node{key: key, page: s.cache.Page(len(s.path)).Hold()}
			p.nodes[key] = n
		}
		p.use(s, n)
	}
}

// leave ends a sequence's use of its path.
func (p *prefixCache) leave(s *Sequence) {
	for _, n := range slices.Backward(s.path) {
		if n.users--; n.users == 0 {
			n.idle = p.idle.PushBack(n)
		}
	}
	s.path = nil
	p.evictWhile(func() bool { return p.spare() > p.idleMax })
}

// evictWhile evicts as long as there is a need, and something to evict.
func (p *prefixCache) evictWhile(needed func() bool) {
	for more := true; more && needed(); {
		more = p.evictOne()
	}
}

// evictOne frees the page that has been idle longest, or a snapshot, and tells whether there was one.
func (p *prefixCache) evictOne() bool {
	if p.evictSnapshot() {
		return true
	}
	first := p.idle.Front()
	if first != nil {
		p.remove(first.Value.(*node))
	}
	return first != nil
}

// evict frees the idle pages of the scopes that match.
func (p *prefixCache) evict(match func(scope) bool) {
	for _, n := range p.nodes {
		if n.users == 0 && match(n.key.scope) {
			p.remove(n)
		}
	}
}

func (p *prefixCache) remove(n *node) {
	p.idle.Remove(n.idle)
	delete(p.nodes, n.key)
	p.dropSnapshot(n)
	n.page.Release()
}

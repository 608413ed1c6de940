package serve

import "sync"

// itemCacheBytes holds about a hundred thousand ordinary answers.
const itemCacheBytes = 64 << 20

// itemCache has the newest output items of responses, in memory. Some clients, as Vercel's AI SDK, send an item's id in place of an
// earlier answer unless they are told not to. The zero value is empty.
type itemCache struct {
	mu    sync.Mutex
	items map[itemKey]cachedItem
	order []itemKey // the oldest first
	bytes int
}

// itemKey keeps the items of API keys apart.
type itemKey struct{ owner, id string }

// cachedItem is a text, or a call with its arguments as the text.
type cachedItem struct{ text, callID, function string }

func (i cachedItem) size() int { return 256 + len(i.text) + len(i.function) }

func (c *itemCache) add(key itemKey, item cachedItem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.items == nil {
		c.items = map[itemKey]cachedItem{}
	}
	c.items[key], c.order, c.bytes = item, append(c.order, key), c.bytes+item.size()
	for ; c.bytes > itemCacheBytes; c.order = c.order[1:] {
		c.bytes -= c.items[c.order[0]].size()
		delete(c.items, c.order[0])
	}
}

func (c *itemCache) find(key itemKey) (cachedItem, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	item, ok := c.items[key]
	return item, ok
}

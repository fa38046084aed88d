package backup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// maxCachedBlockBytes limits the memory of a blockCache.
	maxCachedBlockBytes = 8 << 20
	// minCachedBlockBytes is the least that a block counts toward that limit. It keeps the list short.
	minCachedBlockBytes = 64 << 10
	// blockCacheLifetime is the longest time for which a block stays cached. Feeds poll once a second, so
	// the half second empties the cache between two rounds of polls.
	blockCacheLifetime = 2500 * time.Millisecond
)

// blockID identifies a block of a spool file. A spool never changes a file or reuses its number, so a cached
// block cannot become stale. A spool that is opened later may reuse numbers, however.
type blockID struct {
	spool *spool.Spool
	file  uint64
	index int
}

// blockCache holds the spool blocks that change feeds have decompressed most recently, and evicts them in
// FIFO order. All feeds poll at the same moment, so most of them find their blocks here.
//
// A block holds the items of all buckets, and each feed applies its own filter. Blocks are immutable, and their
// memory is never reused, so a feed may keep reading an evicted block. It is safe for concurrent use.
type blockCache struct {
	added chan struct{} // wakes run; capacity 1

	mu      sync.Mutex
	entries []cachedBlock // oldest first
	size    int           // sum of the entries' sizes in bytes
}

type cachedBlock struct {
	id    blockID
	block archive.DecompressedBlock
}

func (e cachedBlock) size() int { return max(cap(e.block), minCachedBlockBytes) }

func newBlockCache() *blockCache { return &blockCache{added: make(chan struct{}, 1)} }

// get returns a cached block, which the caller must not modify.
func (c *blockCache) get(id blockID) (_ archive.DecompressedBlock, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.findLocked(id)
}

func (c *blockCache) findLocked(id blockID) (_ archive.DecompressedBlock, ok bool) {
	for _, e := range c.entries {
		if e.id == id {
			return e.block, true
		}
	}
	return nil, false
}

// add caches a block, unless it is larger than the cache. The caller must not modify it afterward.
func (c *blockCache) add(id blockID, block archive.DecompressedBlock) {
	entry := cachedBlock{id, block}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.findLocked(id); ok || entry.size() > maxCachedBlockBytes {
		return
	}
	for c.size+entry.size() > maxCachedBlockBytes {
		c.size -= c.entries[0].size()
		c.entries = slices.Delete(c.entries, 0, 1)
	}
	c.entries = append(c.entries, entry)
	c.size += entry.size()
	workers.Notify(c.added)
}

// run empties the cache blockCacheLifetime after a block was added, until ctx is done. It sets no timer
// while feeds read nothing.
func (c *blockCache) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.added:
		}
		workers.Sleep(ctx, blockCacheLifetime)
		c.clear()
	}
}

func (c *blockCache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries, c.size = nil, 0
	select {
	case <-c.added: // the next lifetime begins with the next block
	default:
	}
}

package transaction

import (
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

const (
	// contentionPeriod is how long an item counts as contended. It outlasts a turn, so that a client's
	// next transaction does not overtake those that are still queued.
	contentionPeriod  = 2 * ticketLease
	maxContendedItems = 1 << 14
	// minAnnounceInterval limits how often a node announces contended items to all other nodes.
	minAnnounceInterval = 250 * time.Millisecond
)

// itemHash identifies an item to the scheduler. A collision only makes transactions wait needlessly.
func itemHash(item causal.ItemKey) uint64 {
	h := fnv.New64a()
	h.Write(item.Sort)
	return uint64(ring.TokenOf(item.Bucket, item.Partition)) ^ h.Sum64()
}

// contendedItems holds the hashes of the items for which a node's transactions ask for a turn before
// their first attempt. The zero value is ready for use.
type contendedItems struct {
	mu          sync.Mutex
	markedAt    map[uint64]time.Time
	announcedAt time.Time
}

// mark adds items for contentionPeriod. If too many are marked, it forgets the others.
func (c *contendedItems) mark(items []uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.markedAt == nil || len(c.markedAt) >= maxContendedItems {
		c.markedAt = map[uint64]time.Time{}
	}
	for _, item := range items {
		c.markedAt[item] = now
	}
}

func (c *contendedItems) hasAny(items []uint64, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(items, func(item uint64) bool {
		markedAt, ok := c.markedAt[item]
		return ok && now.Sub(markedAt) < contentionPeriod
	})
}

// admitAnnouncement reports whether the node may send an announcement now.
func (c *contendedItems) admitAnnouncement(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.announcedAt) < minAnnounceInterval {
		return false
	}
	c.announcedAt = now
	return true
}

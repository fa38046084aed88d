package storage

import (
	"context"
	"slices"
	"sort"
	"sync/atomic"
	"unsafe"
)

// A chunk is a run of consecutive items in a large Merkle leaf, together with their sum. Chunks let
// anti-entropy hash a part of a leaf without reading it. They are a cache: anti-entropy creates
// them, writes keep them current, and they can be discarded at any time.
type chunk struct {
	through string // the inclusive upper bound, as in KeyRange
	sum     Leaf
}

func (c chunk) size() int64 { return int64(unsafe.Sizeof(c)) + int64(len(c.through)) }

// dividedLeaf holds the chunks of one leaf in key order. The last chunk has no upper bound.
type dividedLeaf struct {
	chunks []chunk
	total  Leaf  // the sum of the chunks
	size   int64 // approximate memory use
}

// find returns the index of the chunk that contains a key, which is encoded as in KeyRange.
func (d *dividedLeaf) find(key []byte) int {
	return sort.Search(len(d.chunks)-1, func(i int) bool { return d.chunks[i].through >= string(key) })
}

// missingBound returns a bound of r at which no chunk ends, or "" if r consists of whole chunks.
func (d *dividedLeaf) missingBound(r KeyRange) string {
	for _, bound := range []string{r.After, r.Through} {
		if bound != "" && d.chunks[d.find([]byte(bound))].through != bound {
			return bound
		}
	}
	return ""
}

// span returns the indexes [from, to) of the chunks of r, which must have no missing bound.
func (d *dividedLeaf) span(r KeyRange) (from, to int) {
	to = len(d.chunks)
	if r.After != "" {
		from = d.find([]byte(r.After)) + 1
	}
	if r.Through != "" {
		to = d.find([]byte(r.Through)) + 1
	}
	return from, to
}

// sum returns the sum of r, which must have no missing bound.
func (d *dividedLeaf) sum(r KeyRange) (sum Leaf) {
	from, to := d.span(r)
	for _, c := range d.chunks[from:to] {
		sum = sum.plus(c.sum)
	}
	return sum
}

// chunkCache holds the divided leaves. Except for evict, its methods require the latches of the
// leaves that they concern.
type chunkCache struct {
	stripes [stripeCount]map[leafID]*dividedLeaf
	size    atomic.Int64
	hand    atomic.Uint32 // the stripe that evict cleared last
}

// get returns the chunks of leaf k, whose current value is given. A leaf starts as one chunk, and
// starts over if a correction has changed it, because the correction belongs to no known key.
func (c *chunkCache) get(k leafID, current Leaf) *dividedLeaf {
	if d := c.stripes[k.stripe()][k]; d != nil && d.total == current {
		return d
	}
	c.discard(k)
	if c.stripes[k.stripe()] == nil {
		c.stripes[k.stripe()] = make(map[leafID]*dividedLeaf)
	}
	d := &dividedLeaf{chunks: []chunk{{sum: current}}, total: current}
	c.stripes[k.stripe()][k] = d
	const overhead = 160 // d, its first chunk and its map entry
	c.charge(d, overhead)
	return d
}

func (c *chunkCache) charge(d *dividedLeaf, bytes int64) {
	d.size += bytes
	c.size.Add(bytes)
}

// split moves the first items of chunk i into the new chunk head.
func (c *chunkCache) split(d *dividedLeaf, i int, head chunk) {
	d.chunks[i].sum = d.chunks[i].sum.minus(head.sum)
	d.chunks = slices.Insert(d.chunks, i, head)
	c.charge(d, head.size())
}

// removeEmpty joins each empty chunk to its successor. A queue would otherwise accumulate them.
func (c *chunkCache) removeEmpty(d *dividedLeaf) {
	d.chunks = slices.DeleteFunc(d.chunks, func(ch chunk) bool {
		if ch.sum != (Leaf{}) || ch.through == "" {
			return false
		}
		c.charge(d, -ch.size())
		return true
	})
}

func (c *chunkCache) discard(k leafID) {
	if d := c.stripes[k.stripe()][k]; d != nil {
		c.size.Add(-d.size)
		delete(c.stripes[k.stripe()], k)
	}
}

func (c *chunkCache) discardIf(stripe int, match func(leafID) bool) {
	for k := range c.stripes[stripe] {
		if match(k) {
			c.discard(k)
		}
	}
}

// dropBucket discards the chunks of a bucket. The caller must hold all item latches.
func (c *chunkCache) dropBucket(bucket uint64) {
	if c.size.Load() == 0 {
		return
	}
	for stripe := range c.stripes {
		c.discardIf(stripe, func(k leafID) bool { return k.bucket == bucket })
	}
}

// publish updates the chunks after b has been applied.
func (c *chunkCache) publish(b *batch) {
	if c.size.Load() == 0 {
		return
	}
	b.forEachDroppedLeaf(c.discard)
	for i := range b.recordChanges {
		change := &b.recordChanges[i]
		if change.leafDelta == (Leaf{}) {
			continue
		}
		d := c.stripes[change.stripe][leafIDForItem(change.dbKey)]
		if d == nil {
			continue
		}
		ch := &d.chunks[d.find(change.dbKey[leafKeySize:])]
		ch.sum = ch.sum.plus(change.leafDelta)
		d.total = d.total.plus(change.leafDelta)
	}
}

// evict discards leaves other than keep, one stripe after another, until the cache fits capacity.
// The caller must hold no latch.
func (c *chunkCache) evict(ctx context.Context, e *engine, keep leafID, capacity int64) error {
	for n := 0; n < stripeCount && c.size.Load() > capacity; n++ {
		stripe := int(c.hand.Add(1) % stripeCount)
		if err := e.lockStripes(ctx, stripe); err != nil {
			return err
		}
		c.discardIf(stripe, func(k leafID) bool { return k != keep })
		e.stripes.unlock(stripe)
	}
	return nil
}

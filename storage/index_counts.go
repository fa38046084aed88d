package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/internal/protocol/index"
)

// indexCountFormat is the format of the records that store an indexCounter. Sizes are in bytes:
//
//	'n' bucket(8) index(8)            counting(1) [range key]
//	'n' bucket(8) index(8) stripe(2)  6 * count(8) entry bytes(8)
//
// Every release counts again if it finds another format than its own. Format 1 lacks the entry bytes.
// Format 2 has the current layout, but shows that release 0.8 has run, which leaves values beyond its limits
// without entries. The count adds those entries; see buildChunk.
const indexCountFormat = 3

// indexTally holds the numbers of items that an index contains and skips, and the size of its entries.
type indexTally struct {
	items      index.Counts
	entryBytes int64
}

func (t indexTally) plus(o indexTally) indexTally {
	return indexTally{t.items.Plus(o.items), t.entryBytes + o.entryBytes}
}

func (t indexTally) minus(o indexTally) indexTally {
	return indexTally{t.items.Minus(o.items), t.entryBytes - o.entryBytes}
}

// indexCounter counts the items that an index contains and skips. It is a sharded counter, so that
// concurrent batches need no common lock: each adds its change to the shard of one stripe whose latch it
// holds. Only the sum of the shards has a meaning.
//
// Invariant: the sum describes the records before resumeKey. The only exception is a corrupt record, which
// cannot be subtracted.
//
// The shards are written in the same batch as the items, so the counts survive a crash. Release 0.3 does
// not maintain them. After it has run, or after a crash during Open, the store therefore discards the
// counts and walks the bucket again, while a built index keeps answering queries.
type indexCounter struct {
	// resumeKey is the range key of the next item to count, or nil if all are counted. It never exceeds
	// localIndex.buildResumeKey. Moving it past a key requires the key's latch.
	resumeKey atomic.Pointer[[]byte]

	mu     sync.Mutex
	shards map[int]indexTally // by stripe
	sum    indexTally
}

// reset must not overlap other calls.
func (c *indexCounter) reset() {
	c.resumeKey.Store(new([]byte))
	c.shards = map[int]indexTally{}
	c.sum = indexTally{}
}

// covers reports whether the item is counted. The caller must hold its latch.
func (c *indexCounter) covers(rangeKey []byte) bool {
	next := c.resumeKey.Load()
	return next == nil || bytes.Compare(rangeKey, *next) < 0
}

func (c *indexCounter) add(stripe int, delta indexTally) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shards[stripe] = c.shards[stripe].plus(delta)
	c.sum = c.sum.plus(delta)
}

func (c *indexCounter) shard(stripe int) indexTally {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.shards[stripe]
}

func (c *indexCounter) total() indexTally {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sum
}

// Counts returns the numbers of this node's items that an index contains and skips, without I/O. They
// include expired items until those are purged. ok is false until BuildStep has reported the progress 1.
func (is *IndexStore) Counts(id IndexID) (_ index.Counts, ok bool) {
	ix := is.find(id)
	if ix == nil || ix.counter.resumeKey.Load() != nil {
		return index.Counts{}, false
	}
	return ix.counter.total().items, true
}

// EntryBytes returns the uncompressed size of the entries in all indexes of a bucket (see Entries), without
// I/O. It omits the items that BuildStep has yet to count.
func (is *IndexStore) EntryBytes(bucket uint64) (total int64) {
	for _, ix := range is.all()[bucket] {
		total += max(ix.counter.total().entryBytes, 0)
	}
	return total
}

// indexCountChange is a batch's change to the counts of one index.
type indexCountChange struct {
	ix     *localIndex
	stripe int // its latch is held until the batch is applied
	delta  indexTally
}

func (b *batch) addIndexCount(change indexCountChange) {
	for i, c := range b.indexCounts {
		if c.ix == change.ix {
			b.indexCounts[i].delta = c.delta.plus(change.delta)
			return
		}
	}
	b.indexCounts = append(b.indexCounts, change)
}

func (b *batch) stageIndexCounts() (err error) {
	for _, c := range b.indexCounts {
		key := binary.BigEndian.AppendUint16(c.ix.id.key(indexCountPrefix), uint16(c.stripe))
		shard := c.ix.counter.shard(c.stripe).plus(c.delta)
		body := make([]byte, 0, 8*len(shard.items)+8)
		for _, n := range shard.items {
			body = binary.BigEndian.AppendUint64(body, uint64(n))
		}
		body = binary.BigEndian.AppendUint64(body, uint64(shard.entryBytes))
		err = errors.Join(err, b.set(key, indexCountFormat, body))
	}
	return err
}

func (b *batch) publishIndexCounts() {
	for _, c := range b.indexCounts {
		c.ix.counter.add(c.stripe, c.delta)
	}
}

func (ix *localIndex) stageCountPosition(b *batch, resumeAt *[]byte) error {
	return b.set(ix.id.key(indexCountPrefix), indexCountFormat, appendIndexPosition(nil, resumeAt))
}

// zeroCounts records that b removes all items of a bucket. The caller must hold all item latches.
func (is *IndexStore) zeroCounts(b *batch, bucket uint64) {
	for _, ix := range is.all()[bucket] {
		b.addIndexCount(indexCountChange{ix: ix, delta: indexTally{}.minus(ix.counter.total())})
	}
}

// discardIndexCounts deletes the stored counters whose keys start with prefix.
func discardIndexCounts(e *engine, b *batch, prefix []byte) error {
	exist, err := e.hasKeys(prefix, prefixEnd(prefix))
	if err != nil || !exist {
		return err
	}
	return b.DeleteRange(prefix, prefixEnd(prefix), nil)
}

// loadCounts reads the counter of ix during Open. If it is missing, outdated or corrupt, the count
// starts over.
func (is *IndexStore) loadCounts(ix *localIndex) error {
	prefix := ix.id.key(indexCountPrefix)
	var corruption error
	isOutdated := false
	err := is.engine.forEachRecord(prefix, prefixEnd(prefix), func(key, value []byte) (bool, error) {
		corruption = ix.counter.loadRecord(key, value)
		isOutdated = len(value) > 0 && value[0] > 0 && value[0] < indexCountFormat
		return corruption == nil, nil
	})
	if err != nil || corruption == nil {
		return err
	}
	if !isOutdated {
		is.engine.logger.Warn("corrupt index counts; counting again", "bucket", ix.id.Bucket, "index", ix.id.Index)
	}
	ix.counter.reset()
	return is.engine.commitMeta(context.Background(), true, func(b *batch) error {
		return discardIndexCounts(is.engine, b, prefix)
	})
}

func (c *indexCounter) loadRecord(key, value []byte) error {
	body, err := verifyHeader(key, value, indexCountFormat)
	if err != nil {
		return err
	}
	if len(key) == indexKeySize {
		position, err := decodeIndexPosition(body)
		c.resumeKey.Store(position)
		return err
	}
	var shard indexTally
	if len(key) != indexKeySize+2 || len(body) != 8*len(shard.items)+8 {
		return errTruncated
	}
	for i := range shard.items {
		shard.items[i] = int64(binary.BigEndian.Uint64(body[8*i:]))
	}
	shard.entryBytes = int64(binary.BigEndian.Uint64(body[8*len(shard.items):]))
	c.add(int(binary.BigEndian.Uint16(key[indexKeySize:])), shard)
	return nil
}

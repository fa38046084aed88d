package storage

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/bufpool"
)

// batch is a Pebble batch together with its effects on the store's in-memory state.
type batch struct {
	pebbleBatch
	recordChanges []recordChange // item records written or removed
	// hintChanges updates the stored hint totals.
	hintChanges []hintUsageDelta
	encodeBuf   []byte       // scratch buffer for encoding records that are not cached
	leafChanges []leafChange // one entry per changed Merkle leaf
	// maxChangedLeaf is the highest Merkle leaf number in leafChanges. A higher leaf cannot be in
	// leafChanges, so addLeafDelta appends it without searching.
	maxChangedLeaf uint16
	// leafBuf backs leafChanges, to avoid an allocation when the batch changes one Merkle leaf.
	leafBuf               [1]leafChange
	invalidatesWholeCache bool            // the batch may change any item
	droppedBucket         *uint64         // the bucket that the batch drops, if any
	segmentLogLocked      bool            // the caller already holds BackupChangeLog.mu for reading
	hasHintsOrQuarantine  bool            // a written record has hints or is quarantined
	skipsLeafLog          bool            // the batch copies or drops a range, which the other owners do not log either
	hasIndexedItems       bool            // a written record belongs to a bucket with a secondary index
	largestRecordBytes    int             // the size of the largest written item record
	countedBytes          int             // see spaceMonitor.countStaged
	promiseChanges        []promiseChange // updates to the Bloom filter of Paxos promises
	summaryChanges        []summaryChange // updates to the value-less copies of large records
	purgeChanges          []purgeChange   // updates to the purge queue

	droppedLeaves     []LeafRange // the leaves that the batch removes by range deletions
	droppedQueueShard *purgeShard // the shard of the purge queue that it removes likewise, if any
	// latestChange and latestPromise are the bounds for lastWrites.
	latestChange, latestPromise causal.HLC

	// recordList and leafList back recordChanges and leafChanges, or are nil.
	recordList *bufpool.List[recordChange]
	leafList   *bufpool.List[leafChange]

	indexWrites map[*gapCache][]keyRange // see noteIndexWrite
	indexCounts []indexCountChange       // at most one per index
}

// recordChange describes a record that a batch writes or removes.
type recordChange struct {
	stripe int // index of the item's lock stripe and cache shard
	// skipCache is set if the record is removed, quarantined, or written in the background.
	skipCache bool
	// existed is set if the batch overwrites a record. The cache favors such items: an item that
	// was written twice is often written again, and each write first reads the record.
	existed bool
	// referenced is the CLOCK reference bit of the new cache entry.
	referenced  bool
	isOverwrite bool // see itemUpdate
	// leafDelta is the change to the item's Merkle leaf.
	leafDelta Leaf
	cacheEntry
	// BackupChangeLog uses these fields for continuous backup: the item's key, the ID of the process
	// that made the change (0 if the change need not be archived), the previous state of a
	// removed item, and the encoded record if it outlives the batch.
	dbKey        []byte
	record       []byte
	processID    uint64
	removedState *causal.State
	eviction     *eviction

	dead deadChange // the effect on cached dead spans
}

func (e *engine) newBatch() *batch { return &batch{pebbleBatch: pebbleBatch{dbOf(e).NewBatch()}} }

// itemOverheadBytes is the approximate size of an item's key, record header and Merkle leaf.
const itemOverheadBytes = 160

// newSizedBatch returns a batch with capacity for n items whose states total stateBytes.
// Preallocating avoids the copy that Pebble makes whenever a batch grows.
func (e *engine) newSizedBatch(n, stateBytes int) *batch {
	if n == 1 {
		return e.newBatch()
	}
	b := &batch{
		pebbleBatch: pebbleBatch{dbOf(e).NewBatchWithSize(stateBytes + n*itemOverheadBytes)},
		recordList:  recordChangeLists.Get(n), leafList: leafChangeLists.Get(n),
	}
	b.recordChanges, b.leafChanges = b.recordList.Items[:0:n], b.leafList.Items[:0:n]
	return b
}

var (
	recordChangeLists bufpool.Lists[recordChange]
	leafChangeLists   bufpool.Lists[leafChange]
)

// releaseLists recycles the lists of changes of a batch that has been applied.
func (b *batch) releaseLists() {
	b.recordList.Release()
	b.leafList.Release()
	b.recordChanges, b.recordList, b.leafChanges, b.leafList = nil, nil, nil, nil
}

// reserve preallocates for a large record of about size bytes. Pebble grows a batch by doubling it,
// which would allocate 32 MiB for a 16 MiB value and keep them until the next flush.
func (b *batch) reserve(size int) error {
	if size <= largeRecordBytes || size < b.Len() {
		return nil
	}
	const slack = 64 << 10 // for the record's header, summary and Merkle leaf
	data := batchOf(b).Repr()
	if cap(data)-len(data) >= size {
		return nil
	}
	return batchOf(b).SetRepr(append(make([]byte, 0, len(data)+size+slack), data...))
}

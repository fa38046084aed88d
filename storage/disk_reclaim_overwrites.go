package storage

import (
	"bytes"
	"maps"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// A delete overwrites a record with a tombstone. To Pebble that is an ordinary write, so its statistics
// do not show the space that a compaction would free. The store keeps its own.

// overwrittenRange sums the overwritten records of one bucket, which lie in the leaves first to last.
type overwrittenRange struct {
	bytes       uint64
	first, last int
}

// overwriteLedger lists the overwritten records that the reclaimer has not compacted yet.
type overwriteLedger struct {
	mu       sync.Mutex
	byBucket map[uint64]overwrittenRange
}

// countOverwritten notes the record that an update replaces. Unless the disk is nearly full, only the
// removal of all values or of an expired one counts, so that ordinary puts take no lock.
func (e *engine) countOverwritten(it *itemUpdate) {
	if !it.exists {
		return
	}
	removesValues := it.new.state.HasOnlyDeletes() && (it.oldRecordInferred || !it.old.state.HasOnlyDeletes())
	discardsValues := it.new.state.HasDiscardedValue() && it.new.state.ValueBytes() < it.old.state.ValueBytes()
	if !removesValues && !discardsValues && !e.space.isNearlyFull() {
		return
	}
	e.overwrites.addRecord(it)
}

// countRemoved notes a deleted record if it is large enough for a blob file. Pebble's statistics assume
// that it had the average size, which is far too little among many small records. The pass after a drop
// covers the dropped ones, but does not run on a full disk.
func (e *engine) countRemoved(it *itemUpdate) {
	if it.oldSize() >= defaultValueSeparation.MinimumSize && (!it.isDropped || e.space.isNearlyFull()) {
		e.overwrites.addRecord(it)
	}
}

// oldSize returns the approximate size of the stored record in bytes.
func (it *itemUpdate) oldSize() int {
	return len(it.dbKey) + recordSize(&it.old) + int(it.old.omittedBytes+it.inferredBytes)
}

// addRecord adds the stored record that an update replaces or deletes.
func (l *overwriteLedger) addRecord(it *itemUpdate) {
	leaf := LeafOf(it.key.Token)
	l.add(it.key.Bucket, overwrittenRange{bytes: uint64(it.oldSize()), first: leaf, last: leaf})
}

func (l *overwriteLedger) add(bucket uint64, r overwrittenRange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earlier, found := l.byBucket[bucket]; found {
		r = overwrittenRange{earlier.bytes + r.bytes, min(earlier.first, r.first), max(earlier.last, r.last)}
	}
	if l.byBucket == nil {
		l.byBucket = make(map[uint64]overwrittenRange)
	}
	l.byBucket[bucket] = r
}

// take removes and returns a bucket's entry.
func (l *overwriteLedger) take(bucket uint64) overwrittenRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.byBucket[bucket]
	delete(l.byBucket, bucket)
	return r
}

func (l *overwriteLedger) snapshot() map[uint64]overwrittenRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.byBucket)
}

func (r overwrittenRange) bounds(bucket uint64) (lower, upper []byte) {
	return LeafRange{Bucket: bucket, First: r.first, Last: r.last}.bounds(itemPrefix)
}

// pickOverwrittenBucket returns the bucket whose compaction frees the most, among those that rewrite at most
// maxCost bytes for each byte freed.
func pickOverwrittenBucket(
	ranges map[uint64]overwrittenRange, levels [][]pebble.SSTableInfo, maxCost uint64,
) (bucket uint64, found bool) {
	mostFreed := uint64(minReclaimBytes - 1)
	for b, r := range ranges {
		if r.bytes <= mostFreed {
			continue
		}
		if lower, upper := r.bounds(b); tableBytesIn(levels, lower, upper) <= r.bytes*maxCost {
			bucket, found, mostFreed = b, true, r.bytes
		}
	}
	return bucket, found
}

// tableBytesIn returns the size of the tables that overlap [lower, upper), without their blob values.
func tableBytesIn(levels [][]pebble.SSTableInfo, lower, upper []byte) (size uint64) {
	for _, tables := range levels {
		for i := range tables {
			t := &tables[i]
			if bytes.Compare(t.Smallest.UserKey, upper) < 0 && bytes.Compare(t.Largest.UserKey, lower) >= 0 {
				size += t.Size
			}
		}
	}
	return size
}

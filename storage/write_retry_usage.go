package storage

import (
	"maps"
	"sync"

	"github.com/starling-db/starling/causal"
)

// minTrackedMarks keeps ordinary writes away from the lock of markUsage.
const minTrackedMarks = causal.MaxMarks / 2

// markUsage tracks the item with the most retry marks in each bucket.
type markUsage struct {
	mu       sync.Mutex
	byBucket map[uint64]markedItem
}

type markedItem struct {
	dbKey    string
	numMarks int
}

// record takes note of a change to an item, including a purge or a removal.
func (u *markUsage) record(it *itemUpdate) {
	numMarks := len(it.new.state.Marks)
	if max(numMarks, len(it.old.state.Marks)) < minTrackedMarks {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byBucket == nil {
		u.byBucket = map[uint64]markedItem{}
	}
	switch most := u.byBucket[it.key.Bucket]; {
	case most.dbKey != string(it.dbKey) && most.numMarks >= numMarks:
	case numMarks < minTrackedMarks:
		delete(u.byBucket, it.key.Bucket)
	default:
		u.byBucket[it.key.Bucket] = markedItem{string(it.dbKey), numMarks}
	}
}

// MostRetryMarks returns the largest number of retry marks on one item, for each bucket in which that is at
// least half of causal.MaxMarks. It does not read the disk, so it can miss an item until its next write.
// It calls exists under a lock, and forgets the buckets for which that returns false.
func (s *Store) MostRetryMarks(exists func(bucket uint64) bool) map[uint64]int {
	u := &s.items.markUsage
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.byBucket, func(bucket uint64, _ markedItem) bool { return !exists(bucket) })
	counts := map[uint64]int{}
	for bucket, item := range u.byBucket {
		counts[bucket] = item.numMarks
	}
	return counts
}

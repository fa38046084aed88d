package storage

import (
	"bytes"
	"hash/maphash"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// keyFilterCacheDivisor sets the size of the key filter to 1/keyFilterCacheDivisor of the block
	// cache. With a cache of 32 MiB, the filter has 4 MiB, or 10 bits for each of 3.3 million keys.
	keyFilterCacheDivisor = 8
	// keysScannedPerWrite sets how fast the filter is populated. A batch of n writes also scans
	// n*keysScannedPerWrite existing keys into the filter.
	keysScannedPerWrite = 16
)

// keyFilter is an in-memory Bloom filter of all item keys. It lets a bulk load write new items
// without searching the memtables and SSTables for them. That search would be a fifth of the load's
// cost.
//
// The filter is never stored, so it needs no crash recovery. The first batch of writes creates it,
// and each batch scans a few more stored keys into it until the scan is complete. The filter cannot
// forget deleted keys. An overfull filter has more false positives, which only cost extra Pebble
// lookups.
//
// Invariant: the filter contains every stored item key below scanResumeKey. A writer adds its keys
// after applying them and before releasing their latches. If the filter does not exist yet, the
// writer adds nothing. Its keys are then in the database before the scan begins, so the scan adds
// them.
type keyFilter struct {
	seed  maphash.Seed
	words []atomic.Uint64 // each key sets up to five bits of one word

	scanMu        sync.Mutex             // held while advancing the scan; only acquired with TryLock
	scanResumeKey atomic.Pointer[[]byte] // the database key at which the scan resumes
}

// All database keys of items are in the range [itemKeysStart, itemKeysEnd).
var itemKeysStart, itemKeysEnd = []byte{itemPrefix}, []byte{itemPrefix + 1}

func newKeyFilter(sizeBytes int64) *keyFilter {
	f := &keyFilter{seed: maphash.MakeSeed(), words: make([]atomic.Uint64, sizeBytes/8)}
	f.scanResumeKey.Store(&itemKeysStart)
	return f
}

// locate returns the word for key and the bits that key sets in it.
func (f *keyFilter) locate(key []byte) (word *atomic.Uint64, mask uint64) {
	h := maphash.Bytes(f.seed, key)
	index, _ := bits.Mul64(h, uint64(len(f.words))) // depends on the high bits of h
	return &f.words[index], 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63) | 1<<(h>>18&63) | 1<<(h>>24&63)
}

func (f *keyFilter) add(key []byte) {
	word, mask := f.locate(key)
	word.Or(mask)
}

// isAbsent reports whether key is certainly not stored. The caller must hold the key's latch. f may
// be nil.
func (f *keyFilter) isAbsent(key []byte) bool {
	if f == nil || bytes.Compare(key, *f.scanResumeKey.Load()) >= 0 {
		return false
	}
	word, mask := f.locate(key)
	return word.Load()&mask != mask
}

// extendKeyFilter creates the Bloom filter of item keys if necessary, and adds more of the stored
// keys to it. The work is proportional to numItems, the size of the caller's batch of writes. It
// does nothing if the batch is small, or if the stored keys would overfill the filter.
func (e *engine) extendKeyFilter(numItems int) {
	f, sizeBytes := e.keyFilter.Load(), e.opts.CacheBytes/keyFilterCacheDivisor
	if numItems < minItemsForIterator || e.merkleLeaves.numItems.Load() > 2*sizeBytes {
		return
	}
	if f == nil {
		e.keyFilter.CompareAndSwap(nil, newKeyFilter(sizeBytes))
		f = e.keyFilter.Load()
	}
	if bytes.Equal(*f.scanResumeKey.Load(), itemKeysEnd) || !f.scanMu.TryLock() {
		return
	}
	defer f.scanMu.Unlock()
	next, remaining := itemKeysEnd, numItems*keysScannedPerWrite
	err := e.forEachValueSize(*f.scanResumeKey.Load(), itemKeysEnd, func(key []byte, _ int) (bool, error) {
		if remaining == 0 {
			next = slices.Clone(key)
			return false, nil
		}
		remaining--
		f.add(key)
		return true, nil
	})
	if err == nil { // after an error, the next call scans the same keys again
		f.scanResumeKey.Store(&next)
	}
}

// addToKeyFilter adds the items of b, which has just been applied, to the key filter.
func (e *engine) addToKeyFilter(b *batch) {
	if f := e.keyFilter.Load(); f != nil {
		for i := range b.recordChanges {
			f.add(b.recordChanges[i].key())
		}
	}
}

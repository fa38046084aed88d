package storage

import (
	"cmp"
	"context"
	"hash/crc32"
	"sync/atomic"

	"github.com/starling-db/starling/internal/base/heap"
)

// largeRecordBytes is the size above which loading a record counts toward Options.LargeReadMemoryBytes.
//
// A client's read must not load a record before the coordinator has reserved memory for it. Such a read
// therefore carries a size limit, above which the store refuses it and reports the size. The limit is 1 MiB
// for a single read. It is 64 KiB in a batch, whose larger records are then read one by one. Range reads
// always check a value's size before they load it. That check slows the lookup of a small record, so point
// reads make it first only under a memory limit, or after a recent refusal (see recentRefusals).
const largeRecordBytes = 1 << 20

// RecordSize returns the size of an item's record without loading a large one. It returns 0 if the
// item does not exist or cannot be read.
func (s *Store) RecordSize(k Key) int {
	e := s.engine
	if k.Validate() != nil || e.enterOp() != nil {
		return 0
	}
	defer e.ops.exit()
	if size, ok := s.CachedRecordSize(k); ok {
		return size
	}
	key := AppendKey(make([]byte, 0, 128), k)
	// isAbsent normally requires the item's latch. Without the latch, it can miss a concurrent
	// write. That is acceptable here, because the lookup below can miss such a write too.
	if e.keyFilter.Load().isAbsent(key) {
		return 0
	}
	r := pointReader{engine: e}
	if r.open(e.usableFilters()) != nil {
		return 0
	}
	defer r.close()
	if !r.seek(key) {
		return 0
	}
	return r.valueSize()
}

// CachedRecordSize is like RecordSize for an item whose record or summary is cached, and never blocks.
func (s *Store) CachedRecordSize(k Key) (size int, cached bool) {
	slot := s.engine.cache.peek(stripeIndex(k.Token), AppendKey(make([]byte, 0, 128), k))
	return slot.fullRecordSize(), len(slot.value()) > 0
}

// readsAfterRefusal is the number of a bucket's reads that check the size first after one was refused.
const readsAfterRefusal = 1024

// recentRefusals remembers the buckets in which a record has recently exceeded a read's size limit.
// Pebble's Get loads a value before it tells its size, and the caller then reads the record again. An
// iterator avoids that, but makes the lookup of a small record slower, so only these buckets use one.
type recentRefusals struct {
	// readsLeft is indexed by a hash of the bucket. A collision costs only time.
	readsLeft [256]atomic.Int32
}

func (r *recentRefusals) counterFor(key []byte) *atomic.Int32 {
	bucket := key[:min(len(key), rangeKeyOffset)]
	return &r.readsLeft[crc32.Checksum(bucket, castagnoli)%uint32(len(r.readsLeft))]
}

// record notes that the record under key was too large for a read.
func (r *recentRefusals) record(key []byte) { r.counterFor(key).Store(readsAfterRefusal) }

// checkSizeFirst counts a read of key, and reports whether it should check the size before it loads the value.
func (r *recentRefusals) checkSizeFirst(key []byte) bool {
	left := r.counterFor(key)
	return left.Load() > 0 && left.Add(-1) >= 0
}

// viewWithinBudget calls visit with the value under key, within the memory limit
// Options.LargeReadMemoryBytes. It must know the size of a value before loading it, which Pebble's Get
// does not allow, so it uses an iterator. A large value is in a blob file or a memtable, so the
// seek does not load it. If maxBytes is positive, a larger value yields *TooLargeError.
func (e *engine) viewWithinBudget(key []byte, maxBytes int, visit func([]byte) error) error {
	filters := e.usableFilters()
	if filters == allFilters {
		filters = upperFilters // the key probably exists
	}
	r := pointReader{engine: e}
	if err := r.open(filters); err != nil {
		return e.readError(key, err)
	}
	defer r.close()
	found := r.seek(key)
	if found && maxBytes > 0 && r.valueSize() > maxBytes {
		e.refusals.record(key)
		return &TooLargeError{Bytes: r.valueSize()}
	}
	return r.viewValue(key, found, visit)
}

// collectBeforeCopying makes room under a memory limit for the two copies that loading or storing a large
// record takes. Replica writes and repairs pass no admission control that would do so.
func (e *engine) collectBeforeCopying(recordBytes int) {
	if recordBytes > largeRecordBytes && e.opts.LargeReadMemoryBytes > 0 {
		heap.CollectIfNeeded(2 * int64(recordBytes))
	}
}

// viewValue calls visit with the current value, unless the last seek found nothing. visit must not
// retain the value or read another record. key is used only in error messages.
func (r *pointReader) viewValue(key []byte, found bool, visit func([]byte) error) error {
	e := r.engine
	if !found {
		if err := r.it.Error(); err != nil {
			return e.readError(key, err)
		}
		return nil
	}
	if size := int64(r.valueSize()); size > largeRecordBytes && e.opts.LargeReadMemoryBytes > 0 {
		// Waiting here cannot deadlock, even if the caller holds a latch, because goroutines that
		// hold the semaphore wait only for the disk. Acquire cannot fail, because the context never
		// ends.
		size = min(size, e.opts.LargeReadMemoryBytes)
		_ = e.largeReadMemory.Acquire(context.Background(), size)
		defer e.largeReadMemory.Release(size)
		e.collectBeforeCopying(r.valueSize())
	}
	value, err := r.it.ValueAndErr()
	// Every value has a header, so an empty value means that Pebble failed to read the blob file.
	if err != nil || len(value) == 0 {
		return e.readError(key, cmp.Or(err, errEmptyValue))
	}
	return visit(value)
}

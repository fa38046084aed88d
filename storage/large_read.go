package storage

import (
	"cmp"
	"context"

	"github.com/cockroachdb/pebble/v2"
)

// largeRecordBytes is the size above which loading a record counts toward Options.RecordLoadBytes.
const largeRecordBytes = 1 << 20

// RecordSize returns the size of an item's record without loading a large one. It returns 0 if the
// item does not exist or cannot be read.
func (s *Store) RecordSize(k Key) int {
	e := s.engine
	if k.Validate() != nil || e.enter() != nil {
		return 0
	}
	defer e.ops.exit()
	key := AppendKey(make([]byte, 0, 128), k)
	if size, ok := e.cache.recordSize(stripeIndex(k.Token), key); ok {
		return size
	}
	// Without the latch, the filter can miss a concurrent write, but so can the lookup below.
	if e.keyFilter.Load().isAbsent(key) {
		return 0
	}
	it, err := e.db.NewIter(&pebble.IterOptions{
		UseL6Filters: bloomFiltersFitCache(e.merkleLeaves.numItems.Load(), e.opts.CacheBytes),
	})
	if err != nil {
		return 0
	}
	r := pointReader{engine: e, it: it}
	defer r.close()
	if !r.seek(key) {
		return 0
	}
	return r.valueSize()
}

// viewWithinBudget is viewValueUpTo for a store with Options.RecordLoadBytes. It uses an iterator,
// because Pebble's Get loads a value before it reports the size. A large value is in a blob file or
// a memtable, so the seek does not load it.
func (e *engine) viewWithinBudget(key []byte, maxBytes int, visit func([]byte) error) error {
	it, err := e.db.NewIter(&pebble.IterOptions{})
	if err != nil {
		return e.readError(key, err)
	}
	r := pointReader{engine: e, it: it}
	defer r.close()
	found := r.seek(key)
	if found && maxBytes > 0 && r.valueSize() > maxBytes {
		return &TooLargeError{Bytes: r.valueSize()}
	}
	return r.view(key, found, visit)
}

// view calls visit with the current value, unless the last seek found nothing. visit must not retain
// the value or read another record. Errors refer to key.
func (r *pointReader) view(key []byte, found bool, visit func([]byte) error) error {
	e := r.engine
	if !found {
		if err := r.it.Error(); err != nil {
			return e.readError(key, err)
		}
		return nil
	}
	if size := int64(r.valueSize()); size > largeRecordBytes && e.opts.RecordLoadBytes > 0 {
		// The holders wait only for the disk, so this wait ends even if the caller holds a latch. It
		// cannot fail, because the context never ends.
		size = min(size, e.opts.RecordLoadBytes)
		_ = e.recordLoads.Acquire(context.Background(), size)
		defer e.recordLoads.Release(size)
	}
	value, err := r.it.ValueAndErr()
	// Every value has a header, so an empty value means that Pebble failed to read the blob file.
	if err != nil || len(value) == 0 {
		return e.readError(key, cmp.Or(err, errEmptyValue))
	}
	return visit(value)
}

package storage

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// readForWrite reads the record of an item that is about to be written and may not exist.
func (e *engine) readForWrite(key []byte) ([]byte, error) {
	r := pointReader{engine: e}
	defer r.close()
	return r.read(key)
}

// pointReader reads scattered items that are about to be written and often do not exist. Pebble's
// Get ignores the Bloom filters of the last level, which holds nearly all keys, so it reads a block
// for every absent key. An iterator can be configured to use those filters.
//
// All reads share one iterator, which is opened by the first read and does not see later writes. A
// writer must therefore acquire the latches of all its items before the first read.
type pointReader struct {
	engine *engine
	// allowSummary lets the read method return a large record without its values (see write_summary.go).
	allowSummary bool
	// maxBytes, if positive, makes the read method return *TooLargeError instead of a larger record.
	maxBytes int
	it       *pebble.Iterator // opened by the first read
	filters  filterUse        // those that the iterator uses
	hasRead  bool             // a lookup has reached Pebble
}

func (r *pointReader) read(key []byte) ([]byte, error) {
	if r.engine.keyFilter.Load().isAbsent(key) {
		return nil, nil
	}
	return r.lookup(key)
}

// lookup is like read, but does not consult the in-memory Bloom filter (keyFilter). Only that
// filter requires the item's latch, so lookup can be called without the latch.
func (r *pointReader) lookup(key []byte) (value []byte, err error) {
	e := r.engine
	r.hasRead = true
	allowSummary := r.allowSummary && e.summaries.inUse.Load()
	if r.it == nil {
		filters := e.usableFilters()
		if filters == upperFilters && !allowSummary {
			return e.readUpTo(key, r.maxBytes)
		}
		if err := r.open(filters); err != nil {
			return nil, e.readError(key, err)
		}
	}
	found := r.seek(key)
	if found && allowSummary && r.valueSize() >= e.opts.minSummarizedBytes {
		if summary, err := r.value(key, r.seek(summaryKey(key))); err != nil || isIntactSummary(key, summary) {
			return summary, err
		}
		found = r.seek(key)
	}
	if found && r.maxBytes > 0 && r.valueSize() > r.maxBytes {
		return nil, &TooLargeError{Bytes: r.valueSize()}
	}
	return r.value(key, found)
}

// isIntactSummary reports whether value is a summary of the item under key, with a valid checksum.
func isIntactSummary(key, value []byte) bool {
	_, err := verifyHeader(key, value, summaryFormat)
	return err == nil
}

// seek moves the iterator to key, and reports whether the key exists.
func (r *pointReader) seek(key []byte) bool {
	if r.filters == noFilters {
		r.engine.l0.countRangeRead(0)
		// Without an upper bound, the seek of an absent key would pass all deleted keys that follow it.
		r.it.SetBounds(key, append(key[:len(key):len(key)], 0))
		return r.it.First()
	}
	return r.it.SeekPrefixGE(key) && bytes.Equal(r.it.Key(), key)
}

// valueSize returns the size of the current value without reading it.
func (r *pointReader) valueSize() int {
	value := r.it.LazyValue()
	return value.Len()
}

// value returns a copy of the current value, or nil if the last seek found nothing. key is used
// only in error messages.
func (r *pointReader) value(key []byte, found bool) (value []byte, err error) {
	err = r.viewValue(key, found, func(b []byte) error {
		value = cloneExact(b)
		return nil
	})
	return value, err
}

func (r *pointReader) close() {
	if r.it != nil {
		_ = closeIterator(r.engine, r.it) // read has already reported any iterator error
	}
}

// viewSummary calls visit with the record under key, if there is one. For a large record, visit may
// instead receive the summary, which is the record without its values.
func (e *engine) viewSummary(key []byte, visit func([]byte) error) error {
	if !e.summaries.inUse.Load() {
		return e.viewValue(key, visit)
	}
	r := pointReader{engine: e, allowSummary: true}
	defer r.close()
	value, err := r.lookup(key)
	if err != nil || value == nil {
		return err
	}
	return visit(value)
}

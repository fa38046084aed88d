package storage

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// bloomFiltersFitCache reports whether the Bloom filters for the given number of items fit in a
// quarter of the block cache. A filter covers a whole SSTable and is read in full, so an uncached
// filter costs more than the block read that it saves.
func bloomFiltersFitCache(items, cacheBytes int64) bool {
	return items >= 0 && items <= cacheBytes/4*8/bloomBitsPerKey
}

// readForWrite is like read, but optimized for an item that is about to be written and often does
// not exist. Pebble's Get ignores the Bloom filters of the last level, which holds nearly all keys,
// so it reads a block for every absent key. An iterator can be configured to use those filters.
func (e *engine) readForWrite(key []byte) (b []byte, err error) {
	if !bloomFiltersFitCache(e.merkleLeaves.numItems.Load(), e.opts.CacheBytes) {
		return e.read(key)
	}
	it, err := e.db.NewIter(&pebble.IterOptions{UseL6Filters: true})
	if err != nil {
		return nil, e.readError(key, err)
	}
	if it.SeekPrefixGE(key) && bytes.Equal(it.Key(), key) {
		var value []byte
		if value, err = it.ValueAndErr(); err == nil {
			b = cloneExact(value)
		}
	}
	if err = errors.Join(err, it.Close()); err != nil {
		return nil, e.readError(key, err)
	}
	return b, nil
}

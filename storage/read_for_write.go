package storage

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// bloomFiltersFitCache reports whether the Bloom filters for the given number of items fit in a
// quarter of the block cache. A filter covers a whole SSTable and is read in full, so an uncached
// filter costs more than the block read that it saves.
func bloomFiltersFitCache(items, cacheBytes int64) bool {
	return items >= 0 && items <= cacheBytes/4*8/bloomBitsPerKey
}

// readForWrite reads one item with a pointReader.
func (e *engine) readForWrite(key []byte) ([]byte, error) {
	r := pointReader{engine: e}
	defer r.close()
	return r.read(key)
}

// pointReader reads scattered items that are about to be written and often do not exist. Pebble's
// Get ignores the Bloom filters of the last level, which holds nearly all keys, so it reads a block
// for every absent key. An iterator can be configured to use those filters.
//
// All reads share one iterator, which does not see later writes, so the caller must hold the
// latches of all items from the first read on.
type pointReader struct {
	engine *engine
	it     *pebble.Iterator // opened by the first read
}

func (r *pointReader) read(key []byte) (value []byte, err error) {
	e := r.engine
	if e.keyFilter.Load().isAbsent(key) {
		return nil, nil
	}
	if r.it == nil {
		if !bloomFiltersFitCache(e.merkleLeaves.numItems.Load(), e.opts.CacheBytes) {
			return e.read(key)
		}
		if r.it, err = e.db.NewIter(&pebble.IterOptions{UseL6Filters: true}); err != nil {
			return nil, e.readError(key, err)
		}
	}
	if r.it.SeekPrefixGE(key) && bytes.Equal(r.it.Key(), key) {
		if value, err = r.it.ValueAndErr(); err == nil {
			return cloneExact(value), nil
		}
	} else {
		err = r.it.Error()
	}
	if err != nil {
		return nil, e.readError(key, err)
	}
	return nil, nil
}

func (r *pointReader) close() {
	if r.it != nil {
		_ = r.it.Close() // read has already reported any iterator error
	}
}

package storage

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
)

// minItemsForIterator is the batch size, in items, at which one iterator becomes cheaper than point
// lookups.
const minItemsForIterator = 16

// newBatchReader returns a function that reads n items, and a function to call when finished.
// key(i) returns the key of item i. The caller must hold the items' latches.
//
// Items streamed from another node arrive in key order, and most are new to this node. For each
// absent key, a point lookup would read a block from the last level of the LSM tree, where Pebble
// skips Bloom filters. One iterator seek proves that a whole run of keys is absent.
func (e *engine) newBatchReader(n int, key func(int) *Key) (read readFunc, done func()) {
	if n < minItemsForIterator {
		return e.readForWrite, func() {}
	}
	for i := 1; i < n; i++ {
		if a, b := key(i-1), key(i); cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Token, b.Token)) > 0 {
			return e.readForWrite, func() {}
		}
	}
	tokenPrefix := func(k *Key) []byte {
		return binary.BigEndian.AppendUint64(bucketPrefix(itemPrefix, k.Bucket), k.Token)
	}
	it, err := dbOf(e).NewIter(&pebble.IterOptions{
		LowerBound: tokenPrefix(key(0)), UpperBound: prefixEnd(tokenPrefix(key(n - 1))),
	})
	if err != nil {
		return e.readForWrite, func() {} // fall back to point lookups, which report their own errors
	}
	r := &iteratorReader{engine: e, it: it}
	return r.read, func() { _ = closeIterator(e, it) } // read has already reported any iterator error
}

// iteratorReader looks up keys with a single iterator. It is fastest for ascending keys.
type iteratorReader struct {
	engine *engine
	it     *pebble.Iterator
	// seekKey is the target of the last seek. The iterator is at the first key >= seekKey, or
	// exhausted.
	seekKey []byte
}

func (r *iteratorReader) read(key []byte) ([]byte, error) {
	forward := r.seekKey != nil && bytes.Compare(key, r.seekKey) >= 0
	if !forward || r.it.Valid() && bytes.Compare(r.it.Key(), key) < 0 {
		r.it.SeekGE(key)
		r.seekKey = key
	}
	if !r.it.Valid() {
		if err := r.it.Error(); err != nil {
			return nil, r.engine.readError(key, err)
		}
		return nil, nil
	}
	if !bytes.Equal(r.it.Key(), key) {
		return nil, nil
	}
	value, err := r.it.ValueAndErr()
	if err != nil {
		return nil, r.engine.readError(key, err)
	}
	return cloneExact(value), nil
}

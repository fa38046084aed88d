package archive

import (
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
)

// indexCache holds an object's bucket index, which lists the blocks that contain each bucket's
// items. Concurrent readers share one fetch of the index.
type indexCache struct {
	loadGroup    singleflight.Group
	decodedIndex atomic.Pointer[bucketIndex]
}

// ForEachBucketBlock calls visit with the index and the stored size in bytes of each block that
// BucketExtents would want.
func (o *Object) ForEachBucketBlock(bucket uint64, first, end int, visit func(index int, size int64)) error {
	runs, err := o.bucketBlockRuns(bucket, first, end)
	if err != nil {
		return err
	}
	for _, r := range runs {
		for i := r.first; i < r.end; i++ {
			visit(i, o.offsets[i+1]-o.offsets[i])
		}
	}
	return nil
}

// hasIndex reports whether the object starts with the empty block that marks the presence of a
// bucket index.
func (o *Object) hasIndex() bool {
	return o.NumBlocks() >= numIndexBlocks && o.offsets[1]-o.offsets[0] == authTagSize
}

// bucketBlockRuns returns the runs of consecutive blocks in [first, end) that may hold items of the
// bucket.
func (o *Object) bucketBlockRuns(bucket uint64, first, end int) (out []indexRange, err error) {
	if first >= end || !o.hasIndex() {
		return []indexRange{{first, end}}, nil
	}
	first = max(first, numIndexBlocks)
	x, err := o.loadIndex()
	if err != nil || x == nil {
		return []indexRange{{first, end}}, err
	}
	for _, r := range x.blockRunsFrom(bucket, first-numIndexBlocks) {
		if r.first+numIndexBlocks >= end {
			break
		}
		out = append(out, indexRange{max(first, r.first+numIndexBlocks), min(end, r.end+numIndexBlocks)})
	}
	return out, nil
}

// loadIndex returns the bucket index, reading it on first use, or nil if it is damaged or has a
// newer format version. Errors of the store are not cached.
func (o *Object) loadIndex() (bucketIndex, error) {
	_, err, _ := o.index.loadGroup.Do("", func() (any, error) {
		if o.index.decodedIndex.Load() != nil {
			return nil, nil
		}
		x, err := o.readIndex()
		if err == nil {
			o.index.decodedIndex.Store(&x)
		}
		return nil, err
	})
	if err != nil {
		return nil, err
	}
	return *o.index.decodedIndex.Load(), nil
}

// readIndex fetches, decrypts and decodes the bucket index. It returns nil if the index is
// unusable.
func (o *Object) readIndex() (bucketIndex, error) {
	sealed, err := o.readAt(o.offsets[numIndexBlocks-1], o.offsets[numIndexBlocks])
	if err != nil {
		return nil, err
	}
	var x bucketIndex
	// Ignore a damaged index here, because the caller can find the items without it. Object.Items
	// reports the damage when the whole object is read.
	if frame, err := o.cipher.Open(sealed[:0], nonce(numIndexBlocks), sealed, nil); err == nil {
		x, _ = decodeIndex(frame, o.NumBlocks()-numIndexBlocks)
	}
	return x, nil
}

// indexChecker verifies an object's bucket index while the items are read: the index entry of each
// item's bucket must list the item's block. The check is skipped unless the read includes the index
// block.
type indexChecker struct{ index bucketIndex }

// onBlock must be called with each decrypted block. It decodes the index when its block arrives.
func (c *indexChecker) onBlock(o *Object, block int, compressed []byte) (err error) {
	if block == numIndexBlocks-1 && o.hasIndex() {
		c.index, err = decodeIndex(compressed, o.NumBlocks()-numIndexBlocks)
	}
	return err
}

var errNotIndexed = errors.New("the bucket index does not list this block")

// checkItem returns an error if a reader that trusts the index would miss the item.
func (c *indexChecker) checkItem(block int, i Item) error {
	if c.index == nil {
		return nil
	}
	block -= numIndexBlocks
	if runs := c.index.blockRunsFrom(i.Bucket, block); len(runs) == 0 || runs[0].first > block {
		return fmt.Errorf("bucket %016x: %w", i.Bucket, errNotIndexed)
	}
	return nil
}

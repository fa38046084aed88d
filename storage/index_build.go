package storage

import (
	"context"
	"errors"
	"slices"
)

// These limits bound how long one step of an index build or scrub holds its latches.
const (
	indexStepItems = 128
	indexStepBytes = 1 << 20
)

// itemChunk is a run of consecutive items of one bucket.
type itemChunk struct {
	keys    []Key
	bytes   int     // total size of the items' keys and records
	nextKey *[]byte // key of the item after the chunk (see AppendRangeKey), or nil at the end
}

// nextChunk lists the items for one step of an index build or scrub, starting at the given key (see
// AppendRangeKey). It takes no latches, so it can miss an item that is created concurrently. That
// is safe, because the write that creates an item also adds its index entries.
func (is *IndexStore) nextChunk(bucket uint64, from []byte) (c itemChunk, err error) {
	prefix := bucketPrefix(itemPrefix, bucket)
	lower, upper := slices.Concat(prefix, from), prefixEnd(prefix)
	err = is.engine.forEachValueSize(lower, upper, func(key []byte, size int) (bool, error) {
		if key = slices.Clone(key); len(c.keys) == indexStepItems || c.bytes >= indexStepBytes {
			c.nextKey = new(key[bucketPrefixSize:])
			return false, nil
		}
		if k, err := DecodeKey(key); err == nil { // an invalid key belongs to no item
			c.keys, c.bytes = append(c.keys, k), c.bytes+len(key)+size
		}
		return true, nil
	})
	return c, err
}

// applyWithLatches takes the latches of keys, calls fill to populate a batch, and applies the batch without
// an fsync. It returns ErrIndexNotBuilt if ix has been dropped.
func (is *IndexStore) applyWithLatches(ctx context.Context, ix *localIndex, keys []Key, fill func(*batch) error) error {
	latches := sortedStripes(len(keys), func(i int) uint64 { return keys[i].Token })
	if len(latches) == 0 {
		latches = []int{0} // any one latch keeps Drop, which needs them all, from running
	}
	return is.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		if is.find(ix.id) != ix {
			return nil, ErrIndexNotBuilt
		}
		b := is.engine.newBatch()
		if err := fill(b); err != nil || b.Empty() {
			return nil, errors.Join(err, b.Close())
		}
		if err := is.engine.space.admitBackground(b.Len()); err != nil {
			return nil, errors.Join(err, b.Close())
		}
		return is.engine.apply(b, false, latches...)
	}, latches...)
}

// expectedEntries reads an item and returns the index entries that the item should have, and the size
// of its state. It bypasses the item cache, so that a scan does not evict hot items. The caller
// must hold the item's latch.
func (is *IndexStore) expectedEntries(ix *localIndex, k Key) (entries indexEntryKeys, size int, err error) {
	dbKey := AppendKey(nil, k)
	r, err := is.items.readRecordAllowQuarantined(dbKey)
	return ix.entryKeysFor(dbKey, r.state), r.state.Size(), err
}

// BuildStep indexes the next few items and saves the build's position in the same batch. It returns
// the number of items indexed and the progress, which is 1 once the index is built. Only one
// goroutine may build an index.
//
// Errors include *DiskFullError, ErrIndexNotBuilt if the index does not exist, and
// *CorruptRecordError if the step meets a corrupt record that is not yet quarantined.
func (is *IndexStore) BuildStep(ctx context.Context, id IndexID) (items int, progress float64, err error) {
	if err := is.engine.enterOp(); err != nil {
		return 0, 0, err
	}
	defer is.engine.ops.exit()
	ix := is.find(id)
	switch {
	case ix == nil:
		return 0, 0, ErrIndexNotBuilt
	case ix.isBuilt():
		return 0, 1, nil
	}
	chunk, err := is.nextChunk(id.Bucket, *ix.buildResumeKey.Load())
	if err != nil {
		return 0, 0, err
	}
	err = is.applyWithLatches(ctx, ix, chunk.keys, func(b *batch) error {
		var changes indexEntryChanges
		for _, k := range chunk.keys {
			entries, _, err := is.expectedEntries(ix, k)
			if err != nil {
				return err
			}
			changes.added = append(changes.added, entries...)
		}
		return errors.Join(changes.stage(b), ix.stageState(b, chunk.nextKey))
	})
	if err != nil {
		return 0, 0, err
	}
	ix.buildResumeKey.Store(chunk.nextKey)
	return len(chunk.keys), ix.progress(), nil
}

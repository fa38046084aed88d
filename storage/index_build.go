package storage

import (
	"context"
	"encoding/binary"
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

// nextChunk lists the items for one step of an index build or scrub, from the given key (see
// AppendRangeKey) to at most end, which may be nil. It takes no latches, so it can miss an item that is
// created concurrently.
func (is *IndexStore) nextChunk(bucket uint64, from []byte, end *[]byte) (c itemChunk, err error) {
	prefix := bucketPrefix(itemPrefix, bucket)
	lower, upper := slices.Concat(prefix, from), prefixEnd(prefix)
	if end != nil {
		upper = slices.Concat(prefix, *end)
		c.nextKey = end
	}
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

// withLatches calls f while it holds the given latches. It returns ErrIndexNotBuilt if ix has been dropped.
func (is *IndexStore) withLatches(ctx context.Context, ix *localIndex, latches []int, f func() error) error {
	if len(latches) == 0 {
		latches = []int{0} // any one latch keeps Drop, which needs them all, from running
	}
	return is.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		if is.find(ix.id) != ix {
			return nil, ErrIndexNotBuilt
		}
		return nil, f()
	}, latches...)
}

// applyInBackground calls fill to populate a batch, and applies the batch without an fsync. The caller must
// hold the latches.
func (is *IndexStore) applyInBackground(latches []int, fill func(*batch) error) error {
	b := is.engine.newBatch()
	if err := fill(b); err != nil || b.Empty() {
		return errors.Join(err, b.Close())
	}
	if err := is.engine.space.admit(ClassDeferrable, b.Len(), 0); err != nil {
		return errors.Join(err, b.Close())
	}
	_, err := is.engine.apply(b, false, latches...)
	return err
}

// expectedEntries reads an item and returns the index entries that the item should have, and the size
// of its state. It bypasses the item cache, so that a scan does not evict hot items. The caller
// must hold the item's latch.
func (is *IndexStore) expectedEntries(ix *localIndex, k Key) (entries indexEntryKeys, size int, err error) {
	dbKey := AppendKey(nil, k)
	r, err := is.items.readRecordAllowQuarantined(dbKey)
	return ix.entryKeysFor(dbKey, r.state), r.state.Size(), err
}

// BuildStep indexes and counts the next few items, and saves the position in the same batch. If the index
// is built but lacks its counts, as after an earlier release has run, it answers queries meanwhile. BuildStep
// returns the number of items and the progress, which is 1 at the end. Only one goroutine may build an index.
//
// Errors include *DiskFullError, ErrIndexNotBuilt if the index does not exist, and
// *CorruptRecordError if the step meets a corrupt record that is not yet quarantined.
func (is *IndexStore) BuildStep(ctx context.Context, id IndexID) (items int, progress float64, err error) {
	if err := is.engine.enterOp(); err != nil {
		return 0, 0, err
	}
	defer is.engine.ops.exit()
	ix := is.find(id)
	if ix == nil {
		return 0, 0, ErrIndexNotBuilt
	}
	from := ix.counter.resumeKey.Load()
	if from == nil {
		return 0, 1, nil
	}
	chunk, err := is.nextChunk(id.Bucket, *from, nil)
	if err != nil {
		return 0, 0, err
	}
	// The count must include the items that were created since the listing. The step therefore latches
	// the chunk's whole key range, and lists it again.
	latches := LeafRange{First: leafAt(from), Last: leafAt(chunk.nextKey)}.stripes()
	err = is.withLatches(ctx, ix, latches, func() (err error) {
		chunk, err = is.nextChunk(id.Bucket, *from, chunk.nextKey)
		if err != nil {
			return err
		}
		return is.buildChunk(ix, chunk, latches)
	})
	if err != nil {
		return 0, 0, err
	}
	return len(chunk.keys), progressAt(chunk.nextKey), nil
}

// leafAt returns the Merkle leaf of a build position.
func leafAt(position *[]byte) int {
	if position == nil {
		return LeafCount - 1
	}
	var token [8]byte
	copy(token[:], *position)
	return LeafOf(binary.BigEndian.Uint64(token[:]))
}

// buildChunk advances the build past chunk. The caller must hold the latches of its key range.
func (is *IndexStore) buildChunk(ix *localIndex, chunk itemChunk, latches []int) error {
	var changes indexEntryChanges
	counted := indexCountChange{ix: ix, stripe: latches[0]}
	for _, k := range chunk.keys {
		dbKey := AppendKey(nil, k)
		r, err := is.items.readRecordAllowQuarantined(dbKey)
		if err != nil {
			return err
		}
		entries, count := ix.indexItem(dbKey, r.state)
		changes.added = append(changes.added, entries...)
		counted.delta = counted.delta.plus(count)
	}
	err := is.applyInBackground(latches, func(b *batch) error {
		b.addIndexCount(counted)
		if err := ix.stageCountPosition(b, chunk.nextKey); err != nil {
			return err
		}
		if ix.isBuilt() { // an earlier release may have left some entries out
			return is.stageMissingEntries(b, ix, changes.added)
		}
		return errors.Join(changes.stage(b), ix.stageState(b, chunk.nextKey))
	})
	if err != nil {
		return err
	}
	ix.counter.resumeKey.Store(chunk.nextKey)
	if !ix.isBuilt() {
		ix.buildResumeKey.Store(chunk.nextKey)
	}
	return nil
}

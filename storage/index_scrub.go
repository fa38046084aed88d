package storage

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/protocol/index"
)

// indexScrubMetaName names the metadata record that holds the position of an unfinished index
// scrub. Each index is scrubbed in two phases: phase 0 scans its entries for stale ones, and phase
// 1 scans the bucket's items for missing entries. Positions sort in scrub order, and have this
// layout (sizes in bytes):
//
//	entry prefix of the index(17) phase(1) [entry or range key]
const indexScrubMetaName = "scrub/indexes"

// indexScrubStep scrubs a few index entries or items, starting at the given key. It returns the key
// at which to resume, or nil at the end.
type indexScrubStep func(
	ctx context.Context, ix *localIndex, from []byte, throttle func(int) error,
) (next *[]byte, err error)

// Scrub compares every built index with its bucket's records in both directions. It adds missing
// entries and deletes stale ones. It passes the number of bytes read to throttle, which may block.
// After an error or a restart, it resumes at the interrupted step. Calls must not overlap.
func (is *IndexStore) Scrub(ctx context.Context, throttle func(bytes int) error) error {
	if err := is.engine.enterOp(); err != nil {
		return err
	}
	defer is.engine.ops.exit()
	resumeAt, err := is.engine.getMeta(indexScrubMetaName)
	if err := ignoreCorruptRecord(err); err != nil {
		return err
	}
	indexes := slices.Concat(slices.Collect(maps.Values(is.all()))...)
	slices.SortFunc(indexes, func(a, b *localIndex) int { return bytes.Compare(a.prefix, b.prefix) })
	for _, ix := range indexes {
		if err := is.scrubIndex(ctx, ix, resumeAt, throttle); err != nil && !errors.Is(err, ErrIndexNotBuilt) {
			return err
		}
	}
	if !is.HasUnfinishedScrub() {
		return nil
	}
	return is.engine.setMeta(indexScrubMetaName, nil, false)
}

// HasUnfinishedScrub reports whether an index scrub has saved a position to resume from. It also
// returns true if the position cannot be read.
func (is *IndexStore) HasUnfinishedScrub() bool {
	position, err := is.engine.getMeta(indexScrubMetaName)
	return position != nil || err != nil
}

// scrubIndex scrubs one index, skipping the steps before the saved position resumeAt. Before each
// step, it saves the new position without an fsync.
func (is *IndexStore) scrubIndex(ctx context.Context, ix *localIndex, resumeAt []byte, throttle func(int) error) error {
	for phase, step := range []indexScrubStep{is.deleteStaleEntries, is.addMissingEntries} {
		prefix, from := slices.Concat(ix.prefix, []byte{byte(phase)}), new([]byte)
		if rest, ok := bytes.CutPrefix(resumeAt, prefix); ok {
			from = &rest
		} else if bytes.Compare(prefix, resumeAt) < 0 {
			continue
		}
		for from != nil && ix.isBuilt() {
			err := is.engine.setMeta(indexScrubMetaName, slices.Concat(prefix, *from), false)
			if err != nil {
				return err
			}
			if from, err = step(ctx, ix, *from, throttle); err != nil {
				return err
			}
		}
	}
	return nil
}

// NumRepaired returns the number of wrong entries that Scrub has corrected since Open.
func (is *IndexStore) NumRepaired() uint64 { return is.numRepaired.Load() }

// repair corrects index entries. It latches the items with the given keys, calls fill to add
// corrections to a batch, applies the batch, and counts the corrections in numRepaired.
func (is *IndexStore) repair(ctx context.Context, ix *localIndex, keys []Key, fill func(*batch) error) error {
	var changes uint32
	latches := sortedStripes(len(keys), func(i int) uint64 { return keys[i].Token })
	err := is.withLatches(ctx, ix, latches, func() error {
		return is.applyInBackground(latches, func(b *batch) error {
			err := fill(b)
			changes = b.Count()
			return err
		})
	})
	if err == nil {
		is.numRepaired.Add(uint64(changes))
	}
	return err
}

// addMissingEntries scans the next few items of the bucket, and adds the index entries that they
// lack. It returns the key at which to resume, or nil at the end.
func (is *IndexStore) addMissingEntries(
	ctx context.Context, ix *localIndex, from []byte, throttle func(int) error,
) (next *[]byte, err error) {
	chunk, err := is.nextChunk(ix.id.Bucket, from, nil) // the write that creates an item adds its entries
	if err != nil {
		return nil, err
	}
	err = is.repair(ctx, ix, chunk.keys, func(b *batch) (err error) {
		for _, k := range chunk.keys {
			entries, _, readErr := is.expectedEntries(ix, k) // a corrupt record has none
			err = errors.Join(err, ignoreCorruptRecord(readErr), is.stageMissingEntries(b, ix, entries))
		}
		return err
	})
	return chunk.nextKey, errors.Join(err, throttle(chunk.bytes))
}

// stageMissingEntries adds those of the given entries to b that are absent or corrupt. The caller must hold
// the latches of their items.
func (is *IndexStore) stageMissingEntries(b *batch, ix *localIndex, entries [][]byte) error {
	var changes indexEntryChanges
	for _, key := range entries {
		value, err := is.engine.read(key)
		if err != nil {
			return err
		}
		if _, err := verifyHeader(key, value, indexEntryFormat); err != nil {
			changes.added = append(changes.added, key)
			b.noteIndexWrite(ix, key)
		}
	}
	return changes.stage(b)
}

// deleteStaleEntries scans the next few index entries, and deletes those that no longer match their
// items. It returns the key at which to resume, or nil at the end.
func (is *IndexStore) deleteStaleEntries(
	ctx context.Context, ix *localIndex, from []byte, throttle func(int) error,
) (next *[]byte, err error) {
	// Checking an entry reads its item. Consecutive entries refer to scattered items, so charge the
	// throttle at least one block read for each.
	const seekBytes = 4 << 10
	r := index.Range{Start: from}
	entries, exhausted, err := readIndexEntries(ctx, is, ix.id, r, indexReader{limit: indexStepItems, maxBytes: maxIndexPageBytes})
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		size, err := is.deleteIfStale(ctx, ix, entry)
		if err := errors.Join(err, throttle(max(size, seekBytes))); err != nil {
			return nil, err
		}
	}
	if !exhausted {
		next = new(r.After(entries[len(entries)-1]).Start)
	}
	return next, nil
}

// deleteIfStale deletes an index entry if it no longer matches its item's values. It returns the
// size of the item.
func (is *IndexStore) deleteIfStale(ctx context.Context, ix *localIndex, entry []byte) (size int, err error) {
	_, rangeKey, _ := ix.definition.SplitEntry(entry)
	k, keyErr := DecodeRangeKey(ix.id.Bucket, rangeKey)
	err = is.repair(ctx, ix, []Key{k}, func(b *batch) (err error) {
		var want indexEntryKeys
		if keyErr == nil {
			want, size, err = is.expectedEntries(ix, k)
		}
		key := slices.Concat(ix.prefix, entry)
		if err != nil || want.has(key) {
			return ignoreCorruptRecord(err)
		}
		if value, err := is.engine.read(key); err != nil || value == nil {
			return err // a write has deleted the entry since it was listed
		}
		return b.Delete(key, nil)
	})
	return size, err
}

// ignoreCorruptRecord returns nil for a *CorruptRecordError, and err otherwise. A scrub uses it to
// skip corrupt records, which are quarantined separately.
func ignoreCorruptRecord(err error) error {
	if errors.As(err, new(*CorruptRecordError)) {
		return nil
	}
	return err
}

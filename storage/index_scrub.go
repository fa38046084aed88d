package storage

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/internal/index"
)

// Scrub compares every built index with its bucket's records in both directions. It adds missing
// entries and deletes stale ones. It passes the number of bytes read to throttle, which may block.
func (is *IndexStore) Scrub(ctx context.Context, throttle func(bytes int) error) error {
	if err := is.engine.enter(); err != nil {
		return err
	}
	defer is.engine.ops.exit()
	for _, indexes := range is.all() {
		for _, ix := range indexes {
			err := is.deleteStaleEntries(ctx, ix, throttle)
			if err == nil {
				err = is.addMissingEntries(ctx, ix, throttle)
			}
			if err != nil && !errors.Is(err, ErrIndexNotBuilt) {
				return err
			}
		}
	}
	return nil
}

// NumRepaired returns the number of wrong entries that Scrub has found since Open.
func (is *IndexStore) NumRepaired() uint64 { return is.numRepaired.Load() }

func (is *IndexStore) addMissingEntries(ctx context.Context, ix *localIndex, throttle func(int) error) error {
	for from := new([]byte); from != nil; {
		chunk, err := is.nextChunk(ix.id.Bucket, *from)
		if err != nil {
			return err
		}
		err = is.update(ctx, ix, chunk.keys, func(b *batch) (err error) {
			for _, k := range chunk.keys {
				err = errors.Join(err, is.stageMissingEntries(b, ix, k))
			}
			return err
		})
		if err := errors.Join(err, throttle(chunk.bytes)); err != nil {
			return err
		}
		from = chunk.next
	}
	return nil
}

func (is *IndexStore) stageMissingEntries(b *batch, ix *localIndex, k Key) error {
	entries, _, err := is.storedEntries(ix, k)
	if err != nil {
		return ignoreCorruptRecord(err)
	}
	var changes entryChanges
	for _, key := range entries {
		value, err := is.engine.read(key)
		if err != nil {
			return err
		}
		if _, err := verifyHeader(key, value, indexEntryFormat); err != nil {
			changes.added = append(changes.added, key)
			is.numRepaired.Add(1)
		}
	}
	return changes.stage(b)
}

func (is *IndexStore) deleteStaleEntries(ctx context.Context, ix *localIndex, throttle func(int) error) error {
	// Entries are not in item order, so each costs about one block read.
	const seekBytes = 4 << 10
	for r := (index.Range{}); ; {
		entries, exhausted, err := is.Entries(ctx, ix.id, r, indexStepItems)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			size, err := is.deleteIfStale(ctx, ix, entry)
			if err := errors.Join(err, throttle(max(size, seekBytes))); err != nil {
				return err
			}
		}
		if exhausted {
			return nil
		}
		r = r.After(entries[len(entries)-1])
	}
}

// deleteIfStale deletes an entry unless its item has that term. It returns the size of the item.
func (is *IndexStore) deleteIfStale(ctx context.Context, ix *localIndex, entry []byte) (size int, err error) {
	_, rangeKey, _ := ix.definition.SplitEntry(entry)
	k, keyErr := DecodeRangeKey(ix.id.Bucket, rangeKey)
	err = is.update(ctx, ix, []Key{k}, func(b *batch) (err error) {
		var want entryKeys
		if keyErr == nil {
			want, size, err = is.storedEntries(ix, k)
		}
		key := slices.Concat(ix.prefix, entry)
		if err != nil || want.has(key) {
			return ignoreCorruptRecord(err)
		}
		if value, err := is.engine.read(key); err != nil || value == nil {
			return err // a write has deleted the entry since it was listed
		}
		is.numRepaired.Add(1)
		return b.Delete(key, nil)
	})
	return size, err
}

// ignoreCorruptRecord lets a scrub skip a record that awaits quarantine.
func ignoreCorruptRecord(err error) error {
	if errors.As(err, new(*CorruptRecordError)) {
		return nil
	}
	return err
}

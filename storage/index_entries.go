package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/deadspan"
	"github.com/starling-db/starling/internal/protocol/index"
)

const (
	// indexEntryFormat is the format of an entry's value, which is only a header.
	indexEntryFormat = 1
	// maxIndexPageBytes is the size at which Entries ends a page.
	maxIndexPageBytes = 128 << 10
	// bucketPrefixSize is the length of the kind byte and the bucket ID, which start an item's
	// database key.
	bucketPrefixSize = 1 + 8
)

// indexEntryKeys is a sorted set of database keys of index entries.
type indexEntryKeys [][]byte

func (keys indexEntryKeys) has(key []byte) bool {
	_, found := slices.BinarySearchFunc(keys, key, bytes.Compare)
	return found
}

// indexItem returns the database keys of the index entries for the item with the key dbKey and
// the state s. Every sibling's value is indexed, even if it has expired. If a transaction has
// locked the item, the value that the transaction plans to write is indexed too. That value becomes
// current as soon as the transaction commits, before this record is updated.
//
// count is the item's contribution to the counts of the index. The item is indexed if any sibling is, and
// is not counted if it is deleted or its values were discarded.
func (ix *localIndex) indexItem(dbKey []byte, s causal.State) (keys indexEntryKeys, count indexTally) {
	rangeKey := dbKey[bucketPrefixSize:]
	add := func(value []byte) index.Outcome {
		terms, outcome := ix.definition.Terms(value, len(rangeKey))
		for _, term := range terms {
			keys = append(keys, slices.Concat(ix.prefix, term, rangeKey))
		}
		return outcome
	}
	for i := range s.Versions {
		if s.Versions[i].ValueDiscarded {
			continue
		}
		outcome := add(s.Versions[i].Value)
		if !s.Versions[i].Tombstone && count.items[index.Indexed] == 0 {
			count.items = index.Counts{}
			count.items[outcome] = 1
		}
	}
	if lock := s.Lock(); lock != nil && lock.Pending != nil {
		add(lock.Pending.Value)
	}
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	for _, key := range keys {
		count.entryBytes += int64(len(key) - len(ix.prefix))
	}
	return keys, count
}

// entryKeysFor is like indexItem, but returns only the keys.
func (ix *localIndex) entryKeysFor(dbKey []byte, s causal.State) indexEntryKeys {
	keys, _ := ix.indexItem(dbKey, s)
	return keys
}

// Grows reports whether a change of an item adds more bytes of index entries than it frees in values.
func (is *IndexStore) Grows(key Key, before, after causal.State) bool {
	dbKey := AppendKey(nil, key)
	var added int64
	for _, ix := range is.all()[key.Bucket] {
		_, was := ix.indexItem(dbKey, before)
		_, now := ix.indexItem(dbKey, after)
		added += now.entryBytes - was.entryBytes
	}
	return added > max(0, int64(before.ValueBytes()-after.ValueBytes()))
}

// indexEntryChanges holds the keys of the index entries to delete and to add when an item is
// written.
type indexEntryChanges struct {
	deleted, added [][]byte
	// current[i] holds all of the item's entries in indexes[i] after the write.
	indexes []*localIndex
	current []indexEntryKeys
	counts  []indexCountChange
}

// changesFor returns the index entries to delete and to add when an item's new record replaces its
// old one. It returns nil if the bucket has no index. The caller must hold the item's latch.
func (is *IndexStore) changesFor(it *itemUpdate) (*indexEntryChanges, error) {
	indexes := is.all()[it.key.Bucket]
	if len(indexes) == 0 {
		return nil, nil
	}
	is.notifyWatches(it)
	old := it.old
	// Some writes normally skip loading the item's old values. In an indexed bucket they cannot, because
	// the old values determine the entries to delete.
	if old.isSummary || it.oldRecordInferred { // the old values have not been loaded yet
		var err error
		if old, _, _, err = is.items.loadRecord(stripeIndex(it.key.Token), it.dbKey, is.engine.read); err != nil {
			return nil, err
		}
	}
	c := &indexEntryChanges{indexes: indexes}
	for _, ix := range indexes {
		before, oldCount := ix.indexItem(it.dbKey, old.state)
		after, newCount := ix.indexItem(it.dbKey, it.new.state)
		if newCount != oldCount && ix.counter.covers(it.dbKey[bucketPrefixSize:]) {
			c.counts = append(c.counts, indexCountChange{ix, stripeIndex(it.key.Token), newCount.minus(oldCount)})
		}
		c.deleted, c.added = appendDifference(c.deleted, before, after), appendDifference(c.added, after, before)
		c.current = append(c.current, after)
	}
	return c, nil
}

// appendDifference appends the set difference of its two key sets (the first minus the second) to
// dst.
func appendDifference(dst [][]byte, keys, except indexEntryKeys) [][]byte {
	for _, key := range keys {
		if !except.has(key) {
			dst = append(dst, key)
		}
	}
	return dst
}

// stage adds the changes to b. c may be nil.
func (c *indexEntryChanges) stage(b *batch) (err error) {
	if c == nil {
		return nil
	}
	b.hasIndexedItems = true
	for _, change := range c.counts {
		b.addIndexCount(change)
	}
	for i, keys := range c.current {
		for _, key := range keys {
			b.noteIndexWrite(c.indexes[i], key)
		}
	}
	for _, key := range c.deleted {
		err = errors.Join(err, b.Delete(key, nil))
	}
	for _, key := range c.added {
		err = errors.Join(err, b.set(key, indexEntryFormat, nil))
	}
	return err
}

// Entries returns up to limit entries of an index from a consistent snapshot, and reports whether
// it reached the end of r. An entry is a term (the encoded indexed fields) followed by the item's
// key (see AppendRangeKey). Of the entries that an item has beyond those stored, the result has only the
// first of each value; see index.OverflowRange. Errors include ErrIndexNotBuilt.
func (is *IndexStore) Entries(
	ctx context.Context, id IndexID, r index.Range, limit int,
) (entries [][]byte, exhausted bool, err error) {
	return is.UnexpiredEntries(ctx, id, r, limit, 0)
}

// readIndexEntries reads a page with reader, in which the caller sets the limits and options. It is not a
// method, because reader holds an iterator (see handle).
func readIndexEntries(
	ctx context.Context, is *IndexStore, id IndexID, r index.Range, reader indexReader,
) (entries [][]byte, exhausted bool, err error) {
	ix := is.find(id)
	if ix == nil || !ix.isBuilt() {
		return nil, false, ErrIndexNotBuilt
	}
	lower, upper := slices.Concat(ix.prefix, r.Start), prefixEnd(ix.prefix)
	if len(r.End) > 0 {
		upper = slices.Concat(ix.prefix, r.End)
	}
	if bytes.Compare(lower, upper) >= 0 {
		return nil, true, nil
	}
	reader.store, reader.ix, reader.entryRange = is, ix, r
	reader.dir = deadspan.Direction{Reverse: r.Reverse}
	exhausted, err = reader.read(ctx, keyRange{lower, upper})
	if is.find(id) != ix { // the index was dropped meanwhile
		return nil, false, ErrIndexNotBuilt
	}
	return reader.entries, exhausted, err
}

// ForEachToken calls visit with the token of each quarantined item in a bucket.
func (q *Quarantine) ForEachToken(bucket uint64, visit func(token uint64)) error {
	if err := q.engine.enterOp(); err != nil {
		return err
	}
	defer q.engine.ops.exit()
	lower := bucketPrefix(quarantineIndexPrefix, bucket)
	return q.engine.forEachValueSize(lower, prefixEnd(lower), func(key []byte, _ int) (bool, error) {
		if len(key) >= minItemKeySize {
			visit(binary.BigEndian.Uint64(key[bucketPrefixSize:]))
		}
		return true, nil
	})
}

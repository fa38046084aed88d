package storage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
)

// LeafItem is an item's key and hash, which replicas compare during anti-entropy.
type LeafItem struct {
	// Key is the 8-byte bucket ID followed by the output of AppendRangeKey.
	Key []byte
	// Hash is the first half of ItemHash. It depends on both the key and the state.
	Hash uint64
	// Record is the item's record, if ScannedItem.Clone was asked for it.
	Record *Prefetched
	// IsRecordPending is set instead of Record if the scan had read only the record's summary.
	IsRecordPending bool
}

// DecodeLeafItemKey decodes a LeafItem.Key. The returned key may alias b.
func DecodeLeafItemKey(b []byte) (Key, error) {
	if len(b) < 8 {
		return Key{}, fmt.Errorf("storage: item key of %d bytes is too short", len(b))
	}
	return DecodeRangeKey(binary.BigEndian.Uint64(b), b[8:])
}

// LeafItems returns a page of the items in the Merkle leaves first through last of the given
// buckets, in key order. buckets must be sorted. The page starts after the given key, or at the
// beginning if after is nil, and ends after limit items or a few megabytes of records.
//
// more reports whether further items may follow. damaged reports whether corrupt or quarantined
// items were omitted. The returned items are not necessarily durable yet.
func (mt *MerkleTrees) LeafItems(
	ctx context.Context, buckets []uint64, first, last int, after []byte, limit int,
) (items []LeafItem, more, damaged bool, err error) {
	bytesLeft := maxLeafItemsBytes
	scan := LeafScan{Buckets: buckets, First: first, Last: last, After: after}
	stats, err := mt.Scan(ctx, scan, func(item *ScannedItem) (bool, error) {
		more = len(items) >= limit || bytesLeft <= 0
		if !more {
			bytesLeft -= item.RecordBytes()
			items = append(items, item.Clone(false))
		}
		return !more, nil
	})
	return items, more, stats.Damaged, err
}

// maxLeafItemsBytes bounds the bytes that one LeafItems call reads, excluding the last item.
const maxLeafItemsBytes = 4 << 20

// LeafScan selects the items in the Merkle leaves First through Last whose keys are in (After, Through].
type LeafScan struct {
	Buckets     []uint64 // in ascending order
	First, Last int
	// After and Through are encoded as LeafItem.Key. Either may be nil.
	After, Through []byte
	// Keys, if not empty, restricts the scan further. They must ascend, and are encoded as LeafItem.Key.
	Keys [][]byte
	// UseSummaries makes the scan read the summaries of large records instead of their values. That costs
	// an additional lookup for each item that is then loaded.
	UseSummaries bool
}

// ScanStats describes a Scan.
type ScanStats struct {
	BytesRead int
	Damaged   bool // the scan skipped corrupt or quarantined items
}

// ItemKeyBounds returns the values of LeafScan.After and Through that enclose the items of r.
func (r LeafRange) ItemKeyBounds() (after, through []byte) {
	lower, upper := r.bounds(itemPrefix)
	return lower[1:], slices.Concat(upper[1:]) // nil after the last possible leaf
}

// ranges returns the selected ranges of database keys, in ascending order.
func (s LeafScan) ranges() (ranges []keyRange) {
	for _, bucket := range s.Buckets {
		lower, upper := s.bounds(bucket)
		if bytes.Compare(lower, upper) >= 0 {
			continue
		}
		if len(s.Keys) == 0 {
			ranges = append(ranges, keyRange{lower, upper})
		}
		for _, key := range s.Keys {
			dbKey := slices.Concat([]byte{itemPrefix}, key)
			if bytes.Compare(lower, dbKey) <= 0 && bytes.Compare(dbKey, upper) < 0 {
				ranges = append(ranges, singleKeyRange(dbKey))
			}
		}
	}
	return ranges
}

// bounds returns the database key range [lower, upper) of one bucket's items, which may be empty.
func (s LeafScan) bounds(bucket uint64) (lower, upper []byte) {
	lower, upper = LeafRange{Bucket: bucket, First: s.First, Last: s.Last}.bounds(itemPrefix)
	if s.After != nil && bytes.Compare(lower[1:], s.After) <= 0 {
		lower = slices.Concat([]byte{itemPrefix}, s.After, []byte{0})
	}
	if end := slices.Concat([]byte{itemPrefix}, s.Through, []byte{0}); s.Through != nil && bytes.Compare(end, upper) < 0 {
		upper = end
	}
	return lower, upper
}

// ScannedItem is an item that Scan visits. It is valid only during the visit, and so are its key and
// the values of its state.
type ScannedItem struct {
	LeafItem
	dbKey, value []byte // value is nil while state comes from a summary
	valueSize    int
	iterator     handle // positioned at the record
	stats        ScanStats
	state        causal.State
	engine       *engine
	readAt       uint64 // see Prefetched
	// pendingCommits make the states durable that State has returned.
	pendingCommits []*inFlightCommit
}

// Token returns the item's position on the ring.
func (it *ScannedItem) Token() uint64 { return binary.BigEndian.Uint64(it.dbKey[bucketPrefixSize:]) }

// RecordBytes returns the size of the item's key and record.
func (it *ScannedItem) RecordBytes() int { return len(it.dbKey) + it.valueSize }

// Load reads the item's record if the scan has read only its summary. It reports false if the record is
// damaged, and the caller must then skip the item.
func (it *ScannedItem) Load() (intact bool, err error) {
	if it.value != nil {
		return true, nil
	}
	e := it.engine
	value, err := it.iterator.pointer.(*pebble.Iterator).ValueAndErr()
	if err != nil {
		return false, e.readError(it.dbKey, err)
	}
	it.stats.BytesRead += len(value)
	r, err := decodeRecord(it.dbKey, value)
	if err != nil {
		e.logger.Error("corrupt item", "key", slices.Clone(it.dbKey), "error", err)
		e.corruptKeys.add(it.dbKey)
	}
	if err != nil || r.quarantined {
		it.stats.Damaged = true
		return false, nil
	}
	it.value, it.state = value, r.state
	return true, nil
}

// State returns the item's state, which is durable once Scan has returned without an error. With
// LeafScan.UseSummaries, Load must have succeeded.
func (it *ScannedItem) State() causal.State {
	if invariants.Enabled && it.value == nil {
		invariants.Failf("the state of a scanned item was requested before its values were loaded")
	}
	c := it.engine.stripes[stripeIndex(it.Token())].lastSyncCommit.Load()
	if n := len(it.pendingCommits); c != nil && (n == 0 || it.pendingCommits[n-1] != c) {
		it.pendingCommits = append(it.pendingCommits, c)
	}
	return it.state
}

// Clone returns a copy of the item that outlives the visit.
func (it *ScannedItem) Clone(withRecord bool) LeafItem {
	if !withRecord || it.value == nil {
		return LeafItem{Key: slices.Clone(it.Key), Hash: it.Hash, IsRecordPending: withRecord}
	}
	block := newCacheEntry(it.dbKey, it.value, causal.Digest{})
	p := &Prefetched{
		engine: it.engine, readAt: it.readAt, dbKey: slices.Clip(block.key()), value: block.value(),
		size: len(it.value),
	}
	return LeafItem{Key: p.dbKey[1:], Hash: it.Hash, Record: p}
}

// Scan visits items in key order until visit returns false or an error. It bypasses the item cache.
func (mt *MerkleTrees) Scan(
	ctx context.Context, scan LeafScan, visit func(*ScannedItem) (more bool, err error),
) (ScanStats, error) {
	e := mt.engine
	if err := e.enterOp(); err != nil {
		return ScanStats{}, err
	}
	defer e.ops.exit()
	item := &ScannedItem{engine: e, readAt: e.stripes.beginRead()}
	more := true
	visitItem := func() (_ bool, err error) {
		more, err = visit(item)
		return more, err
	}
	for ranges := scan.ranges(); more && len(ranges) > 0; ranges = ranges[1:] {
		err := scanItems(ctx, dbOf(e), ranges[0], scan.UseSummaries, item, visitItem)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return item.stats, err
		}
	}
	for _, c := range item.pendingCommits {
		if err := e.awaitCommit(ctx, c); err != nil {
			return item.stats, err
		}
	}
	return item.stats, e.Err()
}

// scanItems sets item to each intact item in r, and calls visit.
func scanItems(
	ctx context.Context, src pebble.Reader, r keyRange, useSummaries bool, item *ScannedItem, visit func() (bool, error),
) error {
	e := item.engine
	useSummaries = useSummaries && e.summaries.inUse.Load()
	var summaries *pebble.Iterator
	err := walk(ctx, e, src, r.lower, r.upper, false, func(it *pebble.Iterator) (_ bool, err error) {
		lazy := it.LazyValue()
		item.iterator, item.dbKey, item.value, item.valueSize = handle{it}, it.Key(), nil, lazy.Len()
		item.stats.BytesRead += len(item.dbKey)
		bySummary := useSummaries && item.valueSize >= e.opts.minSummarizedBytes
		if bySummary && summaries == nil {
			// A clone reads the same version of the database, so each summary belongs to the visited record.
			bounds := &pebble.IterOptions{LowerBound: []byte{summaryPrefix}, UpperBound: []byte{summaryPrefix + 1}}
			if summaries, err = it.Clone(pebble.CloneOptions{IterOptions: bounds}); err != nil {
				return false, e.readError(item.dbKey, err)
			}
		}
		if bySummary {
			if bySummary, err = readSummary(summaries, item); err != nil {
				return false, e.readError(item.dbKey, err)
			}
		}
		if !bySummary {
			if intact, err := item.Load(); !intact {
				return true, err
			}
		}
		item.Key, item.Hash = item.dbKey[1:], ItemHash(item.dbKey[1:], item.state.Digest()).A
		return visit()
	})
	if summaries != nil {
		err = errors.Join(err, closeIterator(e, summaries))
	}
	return err
}

// readSummary sets the item's state from its summary, and reports whether it has an intact one.
func readSummary(summaries *pebble.Iterator, item *ScannedItem) (found bool, err error) {
	key := summaryKey(item.dbKey)
	if !summaries.SeekGE(key) || !bytes.Equal(summaries.Key(), key) {
		return false, summaries.Error()
	}
	value, err := summaries.ValueAndErr()
	if err != nil {
		return false, err
	}
	item.stats.BytesRead += len(key) + len(value)
	r, decodeErr := decodeRecord(item.dbKey, value)
	item.state = r.state
	return decodeErr == nil && r.isSummary, nil
}

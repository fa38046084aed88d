package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
)

// LeafItem is an item's key and hash, which replicas compare during anti-entropy.
type LeafItem struct {
	// Key is the 8-byte bucket ID followed by the output of AppendRangeKey.
	Key []byte
	// Hash is the first half of ItemHash. It depends on both the key and the state.
	Hash uint64
	// Record is the item's record, if ScannedItem.Clone was asked for it.
	Record *Prefetched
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
	damaged, err = mt.Scan(ctx, scan, func(item *ScannedItem) (bool, error) {
		more = len(items) >= limit || bytesLeft <= 0
		if !more {
			bytesLeft -= item.RecordBytes()
			items = append(items, item.Clone(false))
		}
		return !more, nil
	})
	return items, more, damaged, err
}

// maxLeafItemsBytes bounds the bytes that one LeafItems call reads, excluding the last item.
const maxLeafItemsBytes = 4 << 20

// LeafScan selects the items in the Merkle leaves First through Last whose keys are in (After, Through].
type LeafScan struct {
	Buckets     []uint64 // in ascending order
	First, Last int
	// After and Through are encoded as LeafItem.Key. Either may be nil.
	After, Through []byte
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
	dbKey, value []byte
	state        causal.State
	engine       *engine
	readAt       uint64 // see Prefetched
	// pendingCommits make the states durable that State has returned.
	pendingCommits []*inFlightCommit
}

// Token returns the item's position on the ring.
func (it *ScannedItem) Token() uint64 { return binary.BigEndian.Uint64(it.dbKey[bucketPrefixSize:]) }

// RecordBytes returns the size of the item's key and record.
func (it *ScannedItem) RecordBytes() int { return len(it.dbKey) + len(it.value) }

// State returns the item's state, which is durable once Scan has returned without an error.
func (it *ScannedItem) State() causal.State {
	c := it.engine.stripes[stripeIndex(it.Token())].lastSyncCommit.Load()
	if n := len(it.pendingCommits); c != nil && (n == 0 || it.pendingCommits[n-1] != c) {
		it.pendingCommits = append(it.pendingCommits, c)
	}
	return it.state
}

// Clone returns a copy of the item that outlives the visit.
func (it *ScannedItem) Clone(withRecord bool) LeafItem {
	if !withRecord {
		return LeafItem{Key: slices.Clone(it.Key), Hash: it.Hash}
	}
	block := newCacheEntry(it.dbKey, it.value, causal.Digest{})
	p := &Prefetched{
		engine: it.engine, readAt: it.readAt, dbKey: slices.Clip(block.key()), value: block.value(),
		size: len(it.value),
	}
	return LeafItem{Key: p.dbKey[1:], Hash: it.Hash, Record: p}
}

// Scan visits items in key order until visit returns false or an error. It bypasses the item cache.
// damaged reports whether it skipped corrupt or quarantined items.
func (mt *MerkleTrees) Scan(
	ctx context.Context, scan LeafScan, visit func(*ScannedItem) (more bool, err error),
) (damaged bool, err error) {
	e := mt.engine
	if err := e.enterOp(); err != nil {
		return false, err
	}
	defer e.ops.exit()
	item := &ScannedItem{engine: e, readAt: e.stripes.beginRead()}
	more := true
	visitRecord := func(key, value []byte) (bool, error) {
		r, err := decodeRecord(key, value)
		if err != nil {
			e.logger.Error("corrupt item", "key", slices.Clone(key), "error", err)
			e.corruptKeys.add(key)
		}
		if err != nil || r.quarantined {
			damaged = true
			return true, nil
		}
		item.Key, item.Hash = key[1:], ItemHash(key[1:], r.state.Digest()).A
		item.dbKey, item.value, item.state = key, value, r.state
		more, err = visit(item)
		return more, err
	}
	for i := 0; more && i < len(scan.Buckets); i++ {
		lower, upper := scan.bounds(scan.Buckets[i])
		if bytes.Compare(lower, upper) >= 0 {
			continue
		}
		if err := errors.Join(e.forEachRecord(lower, upper, visitRecord), ctx.Err()); err != nil {
			return damaged, err
		}
	}
	for _, c := range item.pendingCommits {
		if err := e.awaitCommit(ctx, c); err != nil {
			return damaged, err
		}
	}
	return damaged, e.Err()
}

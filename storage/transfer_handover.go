package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
)

// A page of UnhintedChanges ends after this many items, or once this many bytes have been read.
const maxChangedItems, maxChangeScanBytes = 256, 1 << 20

// ChangedItem is an item and its state, which has no watermarks.
type ChangedItem struct {
	Key   Key
	State causal.State
}

// UnhintedChanges returns a page of the items in the ranges that changed after since and have no hint.
// The ranges must be ascending. The page may be empty. start is nil for the first page, and next is nil
// after the last one. Undecodable records are skipped. The returned states are durable. read is the
// size of the scanned records in bytes.
func (mt *MerkleTrees) UnhintedChanges(
	ctx context.Context, ranges []LeafRange, since causal.HLC, start []byte,
) (items []ChangedItem, next []byte, read int, err error) {
	if err := mt.engine.enterOp(); err != nil {
		return nil, nil, 0, err
	}
	defer mt.engine.ops.exit()
	visit := func(key, value []byte) (bool, error) {
		if len(items) == maxChangedItems || read >= maxChangeScanBytes {
			next = slices.Clone(key)
			return false, nil
		}
		read += len(key) + len(value)
		if _, ok := decodeUnhintedChange(key, value, since); ok { // most records are old, and need no copy
			item, _ := decodeUnhintedChange(slices.Clone(key), slices.Clone(value), since)
			items = append(items, item)
		}
		return true, ctx.Err()
	}
	for _, r := range ranges {
		lower, upper := r.bounds(itemPrefix)
		if bytes.Compare(start, lower) > 0 {
			lower = start
		}
		if next != nil || bytes.Compare(lower, upper) >= 0 {
			continue
		}
		if err := mt.engine.forEachRecord(lower, upper, visit); err != nil {
			return nil, nil, 0, err
		}
	}
	for _, item := range items {
		if err := mt.engine.pendingCommit(item.Key).Wait(ctx); err != nil {
			return nil, nil, 0, err
		}
	}
	return items, next, read, nil
}

// decodeUnhintedChange decodes a record if UnhintedChanges selects it. The result aliases key and
// value. A quarantined record qualifies, because it holds the writes received since the corruption.
func decodeUnhintedChange(key, value []byte, since causal.HLC) (ChangedItem, bool) {
	r, err := decodeRecord(key, value)
	if err != nil || len(r.hintTargets) > 0 {
		return ChangedItem{}, false
	}
	state := r.state.WithoutWatermarks()
	if max(state.MaxHLC(), causal.HLC(state.Ballot().Number)) <= since {
		return ChangedItem{}, false
	}
	k, err := DecodeKey(key)
	return ChangedItem{k, state}, err == nil
}

// MarkHandedOver durably records that this node has handed a range over to the owners of
// m.OriginEpoch. The record replaces that of an earlier epoch.
func (tl *TransferLog) MarkHandedOver(m Transfer) error {
	name, value := handoverRecord(m)
	return tl.engine.setMeta(name, value, true)
}

// IsHandedOver reports whether MarkHandedOver has recorded m. An unreadable record counts as
// missing, because a handover can be repeated.
func (tl *TransferLog) IsHandedOver(m Transfer) bool {
	name, want := handoverRecord(m)
	got, err := tl.engine.getMeta(name)
	return err == nil && bytes.Equal(got, want)
}

func handoverRecord(m Transfer) (name string, value []byte) {
	name = fmt.Sprintf("handover/%d/%016x-%016x", m.Group, m.FirstToken, m.LastToken)
	return name, binary.BigEndian.AppendUint64([]byte{transferFormat}, m.OriginEpoch)
}

package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// LeafItem is an item's key and hash, which replicas compare during anti-entropy.
type LeafItem struct {
	// Key is the 8-byte bucket ID followed by the output of AppendRangeKey.
	Key []byte
	// Hash is the first half of ItemHash. It depends on both the key and the state.
	Hash uint64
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
	return mt.LeafItemsThrough(ctx, buckets, first, last, after, nil, limit)
}

// LeafItemsThrough is like LeafItems, but reads no key above through, unless that is nil.
func (mt *MerkleTrees) LeafItemsThrough(
	ctx context.Context, buckets []uint64, first, last int, after, through []byte, limit int,
) (items []LeafItem, more, damaged bool, err error) {
	if err := mt.engine.enterOp(); err != nil {
		return nil, false, false, err
	}
	defer mt.engine.ops.exit()
	bytesLeft := maxLeafItemsBytes
	end := slices.Concat([]byte{itemPrefix}, through, []byte{0})
	for _, bucket := range buckets {
		lower, upper := LeafRange{Bucket: bucket, First: first, Last: last}.bounds(itemPrefix)
		if after != nil && bytes.Compare(lower[1:], after) <= 0 {
			lower = append(append([]byte{itemPrefix}, after...), 0)
		}
		if through != nil && bytes.Compare(end, upper) < 0 {
			upper = end
		}
		if bytes.Compare(lower, upper) >= 0 {
			continue
		}
		err = mt.engine.forEachRecord(lower, upper, func(key, value []byte) (bool, error) {
			if more = len(items) >= limit || bytesLeft <= 0 && len(items) > 0; more {
				return false, nil
			}
			bytesLeft -= len(key) + len(value)
			r, err := decodeRecord(key, value)
			if err != nil {
				mt.engine.logger.Error("corrupt item", "key", slices.Clone(key), "error", err)
				mt.engine.corruptKeys.add(key)
			}
			if err != nil || r.quarantined {
				damaged = true
			} else {
				key = slices.Clone(key[1:])
				items = append(items, LeafItem{key, ItemHash(key, r.state.Digest()).A})
			}
			return true, nil
		})
		if err = errors.Join(err, ctx.Err()); err != nil || more {
			return items, more, damaged, err
		}
	}
	return items, false, damaged, nil
}

// maxLeafItemsBytes bounds the bytes that one LeafItems call reads, excluding the last item.
const maxLeafItemsBytes = 4 << 20

package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/causal"
)

// RangeRequest asks for the items of a bucket between two keys in the encoding of AppendRangeKey.
type RangeRequest struct {
	Bucket uint64
	// Start is inclusive and End is exclusive. An empty End is the end of the bucket. The bounds
	// may be arbitrary byte strings.
	Start, End []byte
	// Reverse returns the items in descending order.
	Reverse bool
	// LimitItems and LimitBytes bound the result; 0 means no limit. The first item may exceed
	// LimitBytes.
	LimitItems int
	LimitBytes int64
	// MaxItemBytes is the size limit for one item; 0 means no limit. The result ends before a
	// larger item. If that item is the first, Range returns *TooLargeError.
	MaxItemBytes int
}

// RangeItem is one item in the result of Range. Results include tombstones.
type RangeItem struct {
	// Key is the item's encoded token, partition key and sort key. See DecodeRangeKey.
	Key   []byte
	State causal.State
	// StoredWithoutVote is set if this node stored a linearizable item's version without accepting it in
	// Paxos, so the version does not count as this node's vote.
	StoredWithoutVote bool
}

// Range returns the requested items in order from a consistent snapshot, and reports whether it
// reached the end of the range. Like Get, it waits until the results are durable. It never skips an
// item: an undecodable record fails the call with *CorruptRecordError.
func (s *Store) Range(ctx context.Context, r RangeRequest) (items []RangeItem, exhausted bool, err error) {
	if err := s.engine.enterOp(); err != nil {
		return nil, false, err
	}
	defer s.engine.ops.exit()
	lower := append(bucketPrefix(itemPrefix, r.Bucket), r.Start...)
	upper := prefixEnd(bucketPrefix(itemPrefix, r.Bucket))
	if len(r.End) > 0 {
		upper = append(bucketPrefix(itemPrefix, r.Bucket), r.End...)
	}
	if bytes.Compare(lower, upper) >= 0 {
		return nil, true, nil
	}
	if items, exhausted, err = s.collectRange(ctx, lower, upper, r); err == nil {
		err = s.awaitItemCommits(ctx, items)
	}
	if err != nil {
		return nil, false, err
	}
	return items, exhausted, nil
}

func (s *Store) collectRange(
	ctx context.Context, lower, upper []byte, r RangeRequest,
) (items []RangeItem, exhausted bool, err error) {
	exhausted = true
	size := int64(0)
	err = s.engine.walk(ctx, s.engine.db, lower, upper, r.Reverse, func(it *pebble.Iterator) (bool, error) {
		// Check the limits before loading the value, which may be large.
		key, lazy := it.Key(), it.LazyValue()
		size += int64(len(key) + lazy.Len())
		full := r.LimitItems > 0 && len(items) == r.LimitItems || r.LimitBytes > 0 && size > r.LimitBytes
		large := r.MaxItemBytes > 0 && lazy.Len() > r.MaxItemBytes
		switch {
		case len(items) > 0 && (full || large):
			exhausted = false
			return false, nil
		case large:
			return false, &TooLargeError{Bytes: lazy.Len()}
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return false, s.engine.readError(key, err)
		}
		item, err := rangeItem(key, value)
		if err != nil {
			return false, s.engine.trackCorruption(err)
		}
		items = append(items, item)
		return true, ctx.Err()
	})
	return items, exhausted, err
}

// rangeItem decodes a record. It copies key and value, which the iterator will overwrite.
func rangeItem(key, value []byte) (RangeItem, error) {
	key = slices.Clone(key)
	if _, err := DecodeKey(key); err != nil {
		return RangeItem{}, &CorruptRecordError{Key: key, RecordKind: "item key", Err: err}
	}
	r, err := decodeItem(key, slices.Clone(value))
	if err != nil {
		return RangeItem{}, err
	}
	return RangeItem{Key: key[9:], State: r.state, StoredWithoutVote: r.storedWithoutVote}, nil
}

// awaitItemCommits waits for the pending commits on the items' stripes. It covers only the returned
// items, not items that were beyond the limit or have just been removed.
func (s *Store) awaitItemCommits(ctx context.Context, items []RangeItem) error {
	last := -1
	for i := range items {
		stripe := stripeIndex(binary.BigEndian.Uint64(items[i].Key))
		if stripe == last {
			continue
		}
		last = stripe
		if err := s.engine.awaitCommit(ctx, s.engine.stripes[stripe].lastSyncCommit.Load()); err != nil {
			return err
		}
	}
	return s.Err()
}

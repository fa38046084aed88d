package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/encoding/strict"
)

// maxDroppedRanges bounds the ranges of a dropLedger.
const maxDroppedRanges = 512

// droppedRange is a range of item keys from which drops have removed records of about the given size. It may
// hold live items too.
type droppedRange struct {
	keyRange
	bytes int64
}

// dropLedger describes the drops whose space has yet to be reclaimed. Its methods do not modify ranges in place.
type dropLedger struct {
	bytes  int64          // the size of the removed records
	budget int64          // the bytes that reclaiming them may still write
	ranges []droppedRange // not compacted yet; sorted, with gaps between them
}

// with returns the ledger after further drops.
func (l dropLedger) with(drops ...droppedRange) dropLedger {
	l.ranges = slices.Clone(l.ranges)
	for _, d := range drops {
		l.bytes += d.bytes
		l.budget += d.bytes * maxRewrittenPerFreed
		l.ranges = insertRange(l.ranges, d)
		if len(l.ranges) > maxDroppedRanges {
			l.ranges = insertRange(l.ranges, droppedRange{keyRange: gapBetweenSmallest(l.ranges)})
		}
	}
	return l
}

// insertRange merges d with the ranges that it overlaps or touches.
func insertRange(ranges []droppedRange, d droppedRange) []droppedRange {
	first, _ := searchUpperBounds(ranges, d.lower)
	end := first
	for ; end < len(ranges) && bytes.Compare(ranges[end].lower, d.upper) <= 0; end++ {
		d = droppedRange{d.hull(ranges[end].keyRange), d.bytes + ranges[end].bytes}
	}
	return slices.Replace(ranges, first, end, d)
}

func searchUpperBounds(ranges []droppedRange, key []byte) (int, bool) {
	return slices.BinarySearchFunc(ranges, key, func(r droppedRange, k []byte) int { return bytes.Compare(r.upper, k) })
}

// gapBetweenSmallest returns the gap between the two neighbors with the fewest bytes. Those belong to small
// buckets, whose ranges share tables anyway.
func gapBetweenSmallest(ranges []droppedRange) keyRange {
	best := 0
	for i := range len(ranges) - 1 {
		if ranges[i].bytes+ranges[i+1].bytes < ranges[best].bytes+ranges[best+1].bytes {
			best = i
		}
	}
	return keyRange{ranges[best].upper, ranges[best+1].lower}
}

// endingAfter returns the ranges that contain key or follow it.
func (l dropLedger) endingAfter(key []byte) []droppedRange {
	i, endsAtKey := searchUpperBounds(l.ranges, key)
	if endsAtKey {
		i++
	}
	return l.ranges[i:]
}

// from returns the ledger without the keys before key.
func (l dropLedger) from(key []byte) dropLedger {
	l.ranges = slices.Clone(l.endingAfter(key))
	if len(l.ranges) > 0 && bytes.Compare(l.ranges[0].lower, key) < 0 {
		l.ranges[0].lower = key
	}
	return l
}

// encode returns the bodies of droppedBytesKey and droppedRangesKey, which are nil for an empty ledger.
func (l dropLedger) encode() (size, ranges []byte) {
	if l.bytes == 0 {
		return nil, nil
	}
	size = binary.BigEndian.AppendUint64(nil, uint64(l.bytes))
	ranges = binary.AppendUvarint(slices.Clone(size), uint64(l.budget))
	ranges = binary.AppendUvarint(ranges, uint64(len(l.ranges)))
	for _, r := range l.ranges {
		for _, key := range [][]byte{r.lower, r.upper} {
			ranges = append(binary.AppendUvarint(ranges, uint64(len(key))), key...)
		}
		ranges = binary.AppendUvarint(ranges, uint64(r.bytes))
	}
	return size, ranges
}

// decodeDropLedger reverses encode. Release 0.5 maintains only size. If ranges is missing, is malformed or was
// written for another size, any item may therefore have been dropped.
func decodeDropLedger(size, ranges []byte) dropLedger {
	if len(size) != 8 {
		return dropLedger{}
	}
	l := dropLedger{bytes: int64(binary.BigEndian.Uint64(size))}
	if l.bytes <= 0 || l.bytes > math.MaxInt64/maxRewrittenPerFreed {
		return dropLedger{}
	}
	allItems := keyRange{itemKeysStart, itemKeysEnd}
	body, isCurrent := bytes.CutPrefix(ranges, size)
	r := strict.Reader{B: body}
	readKey := func() []byte { return r.Bytes("key", int(r.Uvarint("key length", 1, uint64(len(body))))) }
	l.budget = int64(r.Uvarint("budget", 0, uint64(l.bytes*maxRewrittenPerFreed)))
	for i := range r.Uvarint("count", 0, maxDroppedRanges) {
		d := droppedRange{keyRange{readKey(), readKey()}, int64(r.Uvarint("size", 0, uint64(l.bytes)))}
		if d.empty() || !allItems.contains(d.keyRange) || i > 0 && bytes.Compare(d.lower, l.ranges[i-1].upper) <= 0 {
			r.Fail("range %d is out of order", i)
		}
		l.ranges = append(l.ranges, d)
	}
	if r.ExpectEOF(); r.Err != nil || !isCurrent {
		return dropLedger{}.with(droppedRange{allItems, l.bytes})
	}
	return l
}

// droppedSpace holds a store's dropLedger.
type droppedSpace struct {
	ledger   atomic.Pointer[dropLedger] // changes under the latch of metaStripe, together with its records
	lastDrop atomic.Pointer[time.Time]
}

// loadDropLedger runs during Open. A corrupt record only costs disk space or compactions.
func (e *engine) loadDropLedger() error {
	size, sizeErr := e.readOptionalMeta(droppedBytesKey)
	ranges, rangesErr := e.readOptionalMeta(droppedRangesKey)
	e.dropped.ledger.Store(new(decodeDropLedger(size, ranges)))
	return errors.Join(sizeErr, rangesErr)
}

// updateDropLedger stores the result of change, which it calls under the latch of metaStripe.
func (e *engine) updateDropLedger(change func(dropLedger) dropLedger) error {
	return e.commitMeta(context.Background(), false, func(b *batch) error {
		l := change(*e.dropped.ledger.Load())
		e.dropped.ledger.Store(&l)
		size, ranges := l.encode()
		return errors.Join(b.setMeta(droppedBytesKey, size), b.setMeta(droppedRangesKey, ranges))
	})
}

// noteDrops records drops whose deletions have been applied.
func (e *engine) noteDrops(drops []droppedRange) error {
	if len(drops) == 0 {
		return nil
	}
	e.dropped.lastDrop.Store(new(time.Now()))
	return e.updateDropLedger(func(l dropLedger) dropLedger { return l.with(drops...) })
}

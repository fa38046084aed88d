package storage

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

func droppedLeaves(first, last int, size int64) droppedRange {
	lower, upper := LeafRange{Bucket: plainBucket, First: first, Last: last}.bounds(itemPrefix)
	return droppedRange{keyRange{lower, upper}, size}
}

func TestDropLedgerIsBoundedAndForgetsNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	large := droppedLeaves(0, 9, 1<<30)
	drops, total := []droppedRange{large}, large.bytes
	for range 3 * maxDroppedRanges {
		first := 20 + r.IntN(LeafCount-30)
		d := droppedLeaves(first, first+r.IntN(10), 1+r.Int64N(100))
		drops, total = append(drops, d), total+d.bytes
	}
	l := dropLedger{}.with(drops...)
	if len(l.ranges) > maxDroppedRanges {
		t.Errorf("got %d ranges", len(l.ranges))
	}
	if !reflect.DeepEqual(l.ranges[0], large) {
		t.Errorf("the large range became %v", l.ranges[0])
	}
	for _, d := range drops {
		if !slices.ContainsFunc(l.ranges, func(r droppedRange) bool { return r.contains(d.keyRange) }) {
			t.Fatalf("%v is missing", d)
		}
	}
	size, ranges := l.encode()
	if !bytes.Equal(size, binary.BigEndian.AppendUint64(nil, uint64(total))) {
		t.Errorf("release 0.5 would read %x, want %d", size, total)
	}
	if !reflect.DeepEqual(decodeDropLedger(size, ranges), l) {
		t.Error("decoding changed the ledger")
	}
	if got := decodeDropLedger(nil, ranges); len(got.ranges) > 0 {
		t.Errorf("%d ranges remain after release 0.5 has finished the pass", len(got.ranges))
	}
}

func FuzzDecodeDropLedger(f *testing.F) {
	size, ranges := dropLedger{}.with(droppedLeaves(0, 9, 100), droppedLeaves(20, 29, 1000)).encode()
	for n := range len(ranges) + 1 {
		f.Add(size, ranges[:n])
	}
	f.Fuzz(func(t *testing.T, size, ranges []byte) {
		l := decodeDropLedger(size, ranges)
		fallback := decodeDropLedger(size, nil)
		if _, encoded := l.encode(); !bytes.Equal(encoded, ranges) && !reflect.DeepEqual(l, fallback) {
			t.Errorf("%x decodes to %v, which encodes to %x", ranges, l, encoded)
		}
	})
}

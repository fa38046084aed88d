package storage

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/index"
)

// overflowingArray returns an array that has too many copies of one string to be stored in an index.
func overflowingArray(element string) string {
	return "[" + strings.Repeat(element+",", index.MaxElements) + element + "]"
}

func (s *testStore) addElementIndex(t *testing.T) {
	d, err := index.CompileVersion(index.Extended, index.Field{Pointer: "/*", Type: index.String})
	must(t, err)
	must(t, s.Indexes().Add(t.Context(), stringIndex, d))
}

// wantNumberedEntries checks the entries of stringIndex against those of the given numbered items.
func (s *testStore) wantNumberedEntries(t *testing.T, asOf causal.HLC, numbers ...int) {
	t.Helper()
	var want [][]byte
	for _, i := range numbers {
		k, _ := numberedItem(i)
		want = append(want, AppendRangeKey(fmt.Appendf(nil, "%05d\x00\x01", i), k))
	}
	for _, limit := range []int{1, 2, 100} {
		for _, reverse := range []bool{false, true} {
			if got := s.pagedEntries(t, reverse, limit, asOf); !slices.EqualFunc(got, want, bytes.Equal) {
				t.Fatalf("limit %d, reverse %t: got %q, want the items %v", limit, reverse, got, numbers)
			}
		}
	}
}

func TestIndexPagesIncludeOverflowItems(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.addElementIndex(t)
	for i := range 8 {
		k, element := numberedItem(i)
		value := overflowingArray(element)
		if i == 2 || i == 3 || i == 6 {
			value = "[" + element + "]"
		}
		s.putWithTTL(t, k, value, time.Duration(i%2)*time.Minute)
	}
	s.wantNumberedEntries(t, 0, 0, 1, 2, 3, 4, 5, 6, 7)
	must(t, s.Indexes().Scrub(t.Context(), noThrottle))
	if n := s.Indexes().NumRepaired(); n > 0 {
		t.Errorf("the scrub changed %d entries", n)
	}
	s.wantNumberedEntries(t, causal.NewHLC(s.advanceClock(t, time.Millisecond).Millis()+120_000, 0), 0, 2, 4, 6)
	for i := range 8 {
		k, _ := numberedItem(i)
		s.delete(t, k)
	}
	if left := s.recordsWithPrefix(t, indexEntryPrefix); len(left) > 0 {
		t.Errorf("the deleted items left %d entries", len(left))
	}
}

func TestIndexGainsEntriesThatRelease08LeftOut(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	s.addElementIndex(t)
	for i := range 3 {
		k, element := numberedItem(i)
		s.overwrite(t, k, overflowingArray(element))
	}
	must(t, s.engine.commitMeta(t.Context(), true, func(b *batch) error {
		entries := stringIndex.key(indexEntryPrefix)
		must(t, b.DeleteRange(entries, prefixEnd(entries), nil))
		return b.set(stringIndex.key(indexCountPrefix), 2, appendIndexPosition(nil, nil))
	}))
	mustClose(t, s)

	s = openTestStore(t, fs)
	s.wantNumberedEntries(t, 0) // the index answers queries, as it did before the upgrade
	if n := s.Indexes().NumBuilding(); n != 1 {
		t.Errorf("%d builds are reported, want 1", n)
	}
	for !s.buildIndexStep(t) {
	}
	s.wantNumberedEntries(t, 0, 0, 1, 2)
	s.wantIndexCounts(t, index.Counts{index.Indexed: 3})
}

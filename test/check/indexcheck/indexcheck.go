// Package indexcheck verifies that a node's secondary indexes match its records. The simulation and
// the chaos tests call it after their faults have ended.
package indexcheck

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/storage"
)

// NumericValueFields defines an index on values that are JSON numbers.
var NumericValueFields = []client.IndexField{{Type: client.IndexNumber}}

// NumericElementFields defines an index on values that are short arrays of JSON numbers.
var NumericElementFields = []client.IndexField{{Pointer: "/*", Type: client.IndexNumber}}

// expectation is the content that an index should have.
type expectation struct {
	entries [][]byte
	// liveItems counts the items that are not deleted, and indexedItems those with entries.
	liveItems, indexedItems int64
}

// recompute derives an index from the records of s. It does not use the product's code for wildcards.
func recompute(s *storage.Store, id storage.IndexID) (want expectation, _ error) {
	number, _ := index.Compile(index.Field{Type: index.Number})
	d := s.Indexes().Definition(id)
	if d == nil {
		return want, storage.ErrIndexNotBuilt
	}
	items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: id.Bucket})
	for _, item := range items {
		before := len(want.entries)
		for _, v := range item.State.Versions {
			var elements []json.RawMessage
			if d.Fields()[0].Pointer == "" {
				elements = append(elements, v.Value)
			} else if json.Unmarshal(v.Value, &elements) != nil {
				continue
			}
			for _, element := range elements {
				if term, ok := number.AppendTerm(nil, element); ok {
					want.entries = append(want.entries, append(term, item.Key...))
				}
			}
		}
		if item.State.LiveAt(0) { // an expired item counts until its values are discarded
			want.liveItems++
		}
		if len(want.entries) > before {
			want.indexedItems++
		}
	}
	slices.SortFunc(want.entries, bytes.Compare)
	want.entries = slices.CompactFunc(want.entries, bytes.Equal)
	return want, err
}

// Verify recomputes every index of s from its records, and returns the number of entries. All indexes
// must be defined by NumericValueFields or NumericElementFields. A concurrent write can cause a spurious
// error.
func Verify(s *storage.Store) (n int, _ error) {
	for id := range s.Indexes().Progress() {
		want, err := recompute(s, id)
		if err != nil {
			return n, err
		}
		got, _, err := s.Indexes().Entries(context.Background(), id, index.Range{}, len(want.entries)+1)
		if n += len(got); err != nil || !slices.EqualFunc(got, want.entries, bytes.Equal) {
			return n, fmt.Errorf("the %d index entries differ from the %d recomputed ones (%v)", len(got), len(want.entries), err)
		}
	}
	return n, nil
}

// VerifyCounts is like Verify, but checks the numbers of indexed and skipped items. corrupted lists the
// records of s that have been corrupt. Each of them may be counted once more.
func VerifyCounts(s *storage.Store, corrupted []storage.Key) error {
	for id := range s.Indexes().Progress() {
		want, err := recompute(s, id)
		if err != nil {
			return err
		}
		got, complete := s.Indexes().Counts(id)
		var numCorrupted int64
		for _, k := range corrupted {
			if k.Bucket == id.Bucket {
				numCorrupted++
			}
		}
		if !complete || !want.allows(got, numCorrupted) {
			return fmt.Errorf("an index has the counts %v (complete: %t), but contains %d of %d items; %d were corrupt",
				got, complete, want.indexedItems, want.liveItems, numCorrupted)
		}
	}
	return nil
}

// allows reports whether got misses no item and counts at most maxExtra others.
func (want expectation) allows(got index.Counts, maxExtra int64) bool {
	extra := -want.liveItems
	for _, n := range got {
		extra += n
	}
	extraIndexed := got[index.Indexed] - want.indexedItems
	return 0 <= extraIndexed && extraIndexed <= extra && extra <= maxExtra
}

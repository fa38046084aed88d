// Package indexcheck verifies that a node's secondary indexes match its records. The simulation and
// the chaos tests call it after their faults have ended.
package indexcheck

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/index"
	"github.com/starling-db/starling/storage"
)

// NumericValueFields defines an index on values that are JSON numbers.
var NumericValueFields = []client.IndexField{{Type: client.IndexNumber}}

// Verify recomputes every index of s from its records, and returns the number of entries. All indexes
// must be defined by NumericValueFields. A concurrent write can cause a spurious error.
func Verify(s *storage.Store) (n int, _ error) {
	d, _ := index.Compile(index.Field{Type: index.Number})
	for id := range s.Indexes().Progress() {
		items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: id.Bucket})
		if err != nil {
			return n, err
		}
		var want [][]byte
		for _, item := range items {
			for _, v := range item.State.Versions {
				if term, ok := d.AppendTerm(nil, v.Value); ok {
					want = append(want, append(term, item.Key...))
				}
			}
		}
		slices.SortFunc(want, bytes.Compare)
		want = slices.CompactFunc(want, bytes.Equal)
		got, _, err := s.Indexes().Entries(context.Background(), id, index.Range{}, len(want)+1)
		if n += len(got); err != nil || !slices.EqualFunc(got, want, bytes.Equal) {
			return n, fmt.Errorf("the %d index entries differ from the %d recomputed ones (%v)", len(got), len(want), err)
		}
	}
	return n, nil
}

package indexcheck

import (
	"testing"

	"github.com/starling-db/starling/internal/protocol/index"
)

func TestCountsExceedOnlyByCorruptRecords(t *testing.T) {
	items := expectation{liveItems: 5, indexedItems: 3}
	for _, c := range []struct {
		counts       index.Counts // indexed, then skipped
		numCorrupted int64
		want         bool
	}{
		{index.Counts{3, 2}, 0, true},
		{index.Counts{4, 2}, 0, false},
		{index.Counts{3, 3}, 0, false},
		{index.Counts{3, 2}, 2, true},
		{index.Counts{4, 3}, 2, true},
		{index.Counts{5, 3}, 2, false},
		{index.Counts{2, 3}, 2, false},
		{index.Counts{4, 1}, 2, false},
	} {
		if got := items.allows(c.counts, c.numCorrupted); got != c.want {
			t.Errorf("%v after %d corrupt records: allowed = %t, want %t", c.counts, c.numCorrupted, got, c.want)
		}
	}
}

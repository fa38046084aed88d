package history

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
)

func TestAdjacentSegmentsAreReadTogether(t *testing.T) {
	segment := func(from, end, blocks int) archive.Segment {
		return archive.Segment{
			From: boundaryAt(from), End: boundaryAt(end), BlockCounts: [archive.NumSections]int{2: blocks},
		}
	}
	all := []archive.Segment{
		segment(0, 1, 2), segment(1, 2, 1), segment(2, 3, 0), segment(5, 6, 3), segment(1, 4, 2), segment(6, 7, 1),
	}
	for at, want := range map[int][][2]int{0: nil, 1: {{0, 2}}, 2: {{0, 3}, {6, 8}}, 6: {{0, 8}}, 9: {{0, 9}}} {
		if got := blockRanges(all, boundaryAt(at)); !slices.Equal(got, want) {
			t.Errorf("at %d: %v, want %v", at, got, want)
		}
	}
}

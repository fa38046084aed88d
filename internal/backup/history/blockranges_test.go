package history

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
)

func TestAdjacentSegmentsAreReadTogether(t *testing.T) {
	of := func(from, end, blocks int) archive.Segment {
		return archive.Segment{From: second(from), End: second(end), BlockCounts: [archive.NumSections]int{2: blocks}}
	}
	all := []archive.Segment{of(0, 1, 2), of(1, 2, 1), of(2, 3, 0), of(5, 6, 3), of(1, 4, 2), of(6, 7, 1)}
	for at, want := range map[int][][2]int{0: nil, 1: {{0, 2}}, 2: {{0, 3}, {6, 8}}, 6: {{0, 8}}, 9: {{0, 9}}} {
		if got := blockRanges(all, second(at)); !slices.Equal(got, want) {
			t.Errorf("at %d: %v, want %v", at, got, want)
		}
	}
}

package history

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// historyWithDamagedBackup returns an archive with two full backups, and the name of the newer,
// damaged one.
func historyWithDamagedBackup(t *testing.T) (*History, string) {
	place := memarchive.New()
	w := &archiveWriter{t: t, backend: place, node: 1, process: 11}
	w.writeLogObject(boundaryAt(9), boundaryAt(9), map[archive.Segment][]testWrite{
		segmentBetween(4, 5): {{1, "new", withinSecond(4)}}, segmentBetween(8, 9): {{1, "newer", withinSecond(8)}},
	})
	w.writeRangeBackup(archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: boundaryAt(3), End: boundaryAt(4)},
		testWrite{1, "kept", withinSecond(0)})
	w.writeRangeBackup(archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: boundaryAt(7), End: boundaryAt(8)},
		testWrite{1, "new", withinSecond(4)})
	name := place.Names()[1]
	place.MutateObject(name, func(b []byte) []byte { return b[:20] })
	return mustReadHistory(t, place), name
}

func TestOlderFullBackupReplacesDamagedOne(t *testing.T) {
	h, _ := historyWithDamagedBackup(t)
	want := map[uint16][]string{1: {"kept", "new", "newer"}}
	if got, err := restoredValues(t, h, boundaryAt(9), boundaryAt(0)+1, boundaryAt(0)); err != nil ||
		!maps.EqualFunc(got, want, slices.Equal[[]string]) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
}

// A restore does not write its items to the log, so PlanCut must not replace a damaged full backup
// with one taken before the bucket was restored.
func TestNoFallbackAcrossRestore(t *testing.T) {
	h, name := historyWithDamagedBackup(t)
	_, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), RestoreStartedAt: withinSecond(6)},
		boundaryAt(9), boundaryAt(0))
	if !errors.Is(err, ErrNotRestorable) || !strings.Contains(err.Error(), name) {
		t.Errorf("%v, want a refusal that names %s", err, name)
	}
}

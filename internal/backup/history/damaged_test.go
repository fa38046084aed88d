package history

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/memarchive"
)

// withDamagedFullBackup returns an archive with two full backups, and the name of the newer, damaged one.
func withDamagedFullBackup(t *testing.T) (*History, string) {
	place := memarchive.New()
	w := &writer{t: t, backend: place, node: 1, process: 11}
	w.log(second(9), second(9), map[archive.Segment][]write{segmentBetween(4, 5): {{1, "new", withinSecond(4)}}, segmentBetween(8, 9): {{1, "newer", withinSecond(8)}}})
	w.fullBackup(archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: second(3), End: second(4)},
		write{1, "kept", withinSecond(0)})
	w.fullBackup(archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: second(7), End: second(8)},
		write{1, "new", withinSecond(4)})
	name := place.Names()[1]
	place.Change(name, func(b []byte) []byte { return b[:20] })
	return read(t, place), name
}

func TestOlderFullBackupReplacesDamagedOne(t *testing.T) {
	h, _ := withDamagedFullBackup(t)
	want := map[uint16][]string{1: {"kept", "new", "newer"}}
	if got, err := values(t, h, second(9), second(0)+1, second(0)); err != nil || !maps.EqualFunc(got, want, slices.Equal[[]string]) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
}

// A restore does not write its items to the log, so PlanCut must not replace a damaged full backup
// with one taken before the bucket was restored.
func TestNoFallbackAcrossRestore(t *testing.T) {
	h, name := withDamagedFullBackup(t)
	_, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), RestoreStartedAt: withinSecond(6)}, second(9), second(0))
	if !errors.Is(err, ErrNotRestorable) || !strings.Contains(err.Error(), name) {
		t.Errorf("%v, want a refusal that names %s", err, name)
	}
}

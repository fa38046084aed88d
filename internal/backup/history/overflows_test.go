package history

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// TestReadingRevealsAnOverflow checks that reading a cut fails if a log object records a spool
// overflow, even if planning did not sample that object's header.
func TestReadingRevealsAnOverflow(t *testing.T) {
	w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
	for i := range 5 {
		s := segmentBetween(i, i+1)
		if i == 2 {
			s.ProcessID = archive.OverflowProcessID
		}
		w.writeLogObject(s.End, s.End, map[archive.Segment][]testWrite{s: {{1, "value", withinSecond(i)}}})
	}
	cut, err := mustReadHistory(t, w.backend).PlanCut(t.Context(),
		Bucket{ID: 7, Created: withinSecond(0)}, boundaryAt(5), boundaryAt(0))
	must(t, err)
	err = cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return nil })
	if !errors.Is(err, ErrNotRestorable) || !strings.Contains(err.Error(), "spool overflowed") {
		t.Errorf("reading the cut returned %v", err)
	}
}

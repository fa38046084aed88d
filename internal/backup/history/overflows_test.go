package history

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/memarchive"
)

// TestReadingRevealsAnOverflow checks that reading a cut fails if a log object records a spool
// overflow, even if planning did not sample that object's header.
func TestReadingRevealsAnOverflow(t *testing.T) {
	w := &writer{t: t, backend: memarchive.New(), node: 1, process: 1}
	for i := range 5 {
		s := segmentBetween(i, i+1)
		if i == 2 {
			s.Process = archive.OverflowProcess
		}
		w.log(s.End, s.End, map[archive.Segment][]write{s: {{1, "value", withinSecond(i)}}})
	}
	cut, err := read(t, w.backend).PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0)}, second(5), second(0))
	must(t, err)
	err = cut.ForEachItem(t.Context(), func([]byte, causal.State) error { return nil })
	if !errors.Is(err, ErrNotRestorable) || !strings.Contains(err.Error(), "spool overflowed") {
		t.Errorf("reading the cut returned %v", err)
	}
}

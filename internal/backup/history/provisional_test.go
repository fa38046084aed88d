package history

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

func TestReplayBounds(t *testing.T) {
	ordinary, provisional := archive.Name{From: boundaryAt(8)}, archive.Name{From: boundaryAt(8), Provisional: true}
	for name, tc := range map[string]struct {
		bucket                   Bucket
		backup                   archive.Name
		replayFrom, requiredFrom causal.HLC
	}{
		"ordinary":    {Bucket{}, ordinary, boundaryAt(2), boundaryAt(2)},
		"provisional": {Bucket{}, provisional, boundaryAt(2), boundaryAt(8)},
		"new bucket":  {Bucket{Created: boundaryAt(9) + 1}, provisional, boundaryAt(9), boundaryAt(9)},
		// The log from before a restore has the items that the restore has replaced.
		"restored bucket": {Bucket{RestoreStartedAt: boundaryAt(5)}, provisional, boundaryAt(5), boundaryAt(8)},
	} {
		replayFrom, requiredFrom := tc.bucket.ReplayBounds(tc.backup, archive.Range{LowWatermark: boundaryAt(2)})
		if replayFrom != tc.replayFrom || requiredFrom != tc.requiredFrom {
			t.Errorf("%s: the log is replayed from %v and required from %v, want %v and %v",
				name, replayFrom, requiredFrom, tc.replayFrom, tc.requiredFrom)
		}
	}
}

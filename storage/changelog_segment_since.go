package storage

import (
	"context"

	"github.com/starling-db/starling/causal"
)

// ForEachItemSince is like ForEachItem for a segment that starts at the given earlier time and ends with l. It
// scans l's snapshot, so it finds the changes of all processes, but not the items that have been removed (see
// BackupChangeLog.LatestRemoved).
func (l *Segment) ForEachItemSince(
	ctx context.Context, since causal.HLC, emit func(bucket uint64, key, state []byte) error,
) error {
	l.readMu.RLock()
	defer l.readMu.RUnlock()
	extended := &Segment{Start: since, End: l.End, segmentLog: l.segmentLog, snapshot: l.snapshot, closed: l.closed}
	extended.needsScan.Store(true)
	return extended.forEachItem(ctx, nil, emit)
}

package history

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// PlanCutOrAdvise is like PlanCut. If the cut lacks only a full backup, the error also says which times
// will work.
func (h *History) PlanCutOrAdvise(ctx context.Context, b Bucket, at, logStart causal.HLC) (*ConsistentCut, error) {
	cut, err := h.PlanCut(ctx, b, at, logStart)
	incomplete, ok := errors.AsType[*IncompleteError](err)
	if !ok || !incomplete.lacksOnlyFullBackup() {
		return cut, err
	}
	switch next, readErr := h.nextFullBackupEnd(ctx, b, at, logStart); {
	case readErr != nil: // the advice is optional
	case next != 0:
		incomplete.advice = "; the next restorable time is " + archive.FormatBoundary(next)
	default:
		incomplete.advice = "; times after the next full backup will work. The first one starts soon " +
			"after backups are enabled, and starling backup status shows its progress"
	}
	return nil, err
}

func (e *IncompleteError) lacksOnlyFullBackup() bool {
	return len(e.Gaps) == 1 && e.Gaps[0].Description == noFullBackupDescription
}

// nextFullBackupEnd returns the first boundary after at by which full backups cover all of b, or 0 if they
// do not yet.
func (h *History) nextFullBackupEnd(ctx context.Context, b Bucket, at, logStart causal.HLC) (causal.HLC, error) {
	covered := &backupSet{watermarkByLeaf: make([]causal.HLC, archive.NumLeaves)}
	missing, end := archive.NumLeaves, at.Next()
	for _, n := range slices.Backward(h.fullBackups) { // oldest first
		if n.End <= max(logStart, b.Created, b.RestoreStartedAt) {
			continue
		}
		ranges, err := h.usableRanges(ctx, n, b, causal.MaxHLC)
		if err != nil {
			return 0, err
		}
		for _, r := range ranges {
			if r.requiredFrom < logStart {
				continue
			}
			covered.ranges = append(covered.ranges, r)
			if numAssigned := covered.assignLeaves(r.Range); numAssigned > 0 {
				missing, end = missing-numAssigned, max(end, r.End)
			}
		}
		if missing == 0 {
			return BoundaryAtOrAfter(end), nil
		}
	}
	return 0, nil
}

package history

import (
	"context"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// PlanChangesFromLog returns a cut that reads only the log and no full backups. The cut yields the
// versions that were written or touched (see causal.Version.Touched) in the time range (from, to].
// Unlike the difference of two snapshots, it includes deletes whose tombstones have been purged.
// The error matches ErrNotRestorable if the log of that period is incomplete.
func (h *History) PlanChangesFromLog(ctx context.Context, b Bucket, from, to causal.HLC) (*ConsistentCut, error) {
	if to > h.Frontier {
		return nil, fmt.Errorf("%s has not been archived yet: %w", archive.FormatBoundary(to), ErrNotRestorable)
	}
	h, err := h.Covering(ctx, from, to)
	if err != nil {
		return nil, err
	}
	none := &backupSet{watermarkByLeaf: slices.Repeat([]causal.HLC{from}, archive.NumLeaves)}
	c := &ConsistentCut{
		history: h, bucket: b, at: to, backups: none, minBackupWatermark: from, logRequiredFrom: from, logOnly: true,
	}
	if err := c.checkComplete(); err != nil {
		return nil, err
	}
	return c, nil
}

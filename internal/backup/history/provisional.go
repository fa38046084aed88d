package history

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// ReplayBounds returns the time after which a restore of b from range r of the full backup n replays the
// log, and the time after which that log must be unbroken. They differ only for a provisional backup.
func (b Bucket) ReplayBounds(n archive.Name, r archive.Range) (replayFrom, requiredFrom causal.HLC) {
	if !n.Provisional {
		return r.LowWatermark, r.LowWatermark
	}
	// Skipping the log up to n.From would lose a write at W = 1 that only a silent node stored and archived.
	// Replaying it from the low watermark is safe even across gaps: nothing above that time was purged, so the
	// backup still has the tombstones. The result thus has all that an older backup would have yielded.
	replayFrom = max(r.LowWatermark, max(b.Created, 1)-1, b.RestoreStartedAt)
	return replayFrom, max(replayFrom, n.From)
}

// requiredFrom returns the time after which a restore from the set needs an unbroken log.
func (b *backupSet) requiredFrom() causal.HLC {
	from := causal.MaxHLC
	if leaf := slices.Index(b.rangeByLeaf[:], 0); leaf >= 0 {
		from = b.watermarkByLeaf[leaf]
	}
	for _, r := range b.ranges {
		from = min(from, r.requiredFrom)
	}
	return from
}

// ProvisionalWarnings says what the cut may lack if it relies on a provisional backup in place of missing
// log. Otherwise it returns nil.
func (c *ConsistentCut) ProvisionalWarnings() []string {
	if c.minBackupWatermark == c.logRequiredFrom {
		return nil
	}
	if c.minBackupWatermark >= c.logStart && slices.Equal(c.logGaps(c.minBackupWatermark), c.logGaps(c.logRequiredFrom)) {
		return nil
	}
	var until causal.HLC
	for _, r := range c.backups.ranges {
		if r.requiredFrom > r.LowWatermark {
			until = max(until, r.requiredFrom)
		}
	}
	return []string{"the data comes from a provisional full backup, which was taken while nodes were down; " +
		"it may lack writes from before " + archive.FormatBoundary(until) +
		" that were acknowledged below the bucket's default W or with memory durability"}
}

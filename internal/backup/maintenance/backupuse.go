package maintenance

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// restoreStartingPoint describes the starting point for restoring a bucket to any time in
// targetTimes. The starting point is one token range of a full backup, or an empty bucket if there
// is no backup.
type restoreStartingPoint struct {
	// backupIndex is an index into inventory.fullBackups, or -1 if there is no full backup.
	backupIndex int
	// replayFrom is the time from which such a restore replays the log, and requiredFrom the time from
	// which that log must be unbroken.
	replayFrom, requiredFrom causal.HLC
	// targetTimes holds the restore times for which this starting point is used.
	targetTimes archive.Span
}

// findRestoreStartingPoints determines which full backups a restore of bucket b would use, for
// every possible target time. For each token range (leaf; see archive.NumLeaves), a restore uses
// the newest backup that ends by the target time. A backup therefore serves the target times from
// its own end until the end of the next newer backup.
//
// backups must be sorted by history.CompareFullBackups. headers[i] is the header of backups[i], or
// nil if that backup is damaged.
func findRestoreStartingPoints(backups []Object, headers []*archive.FullBackupHeader, b history.Bucket) (out []restoreStartingPoint) {
	id, created := b.ID, b.Created
	// supersededAt[leaf] is the time after which restores of that token range use one of the
	// backups visited so far. The loop visits backups newest first, so each further backup can
	// serve only restores up to that time.
	supersededAt := make([]causal.HLC, archive.NumLeaves)
	for leaf := range supersededAt {
		supersededAt[leaf] = causal.MaxHLC
	}
	for i, header := range headers {
		if backups[i].End <= max(created, b.RestoreStartedAt) {
			break
		}
		if header == nil {
			continue
		}
		if _, has := slices.BinarySearch(header.Buckets, id); !has {
			continue
		}
		for _, r := range header.Ranges {
			if r.End <= b.RestoreStartedAt {
				continue
			}
			times := archive.Span{From: max(r.End.Boundary(), backups[i].From)}
			for leaf := int(r.FirstLeaf); leaf <= int(r.LastLeaf); leaf++ {
				if supersededAt[leaf] > times.From {
					times.End = max(times.End, supersededAt[leaf])
					supersededAt[leaf] = times.From
				}
			}
			if times.From < times.End {
				replayFrom, requiredFrom := b.ReplayBounds(backups[i].Name, r)
				out = append(out, restoreStartingPoint{i, replayFrom, requiredFrom, times})
			}
		}
	}
	if until := slices.Max(supersededAt); until > 0 {
		from := max(created, 1) - 1
		out = append(out, restoreStartingPoint{-1, from, from, archive.Span{End: until}})
	}
	return out
}

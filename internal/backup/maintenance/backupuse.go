package maintenance

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// backupUse records that restores of a bucket to certain times start from one range of a full
// backup, or from the log alone.
type backupUse struct {
	// backupIndex is the index of the full backup, or -1 if there is none.
	backupIndex int
	// watermark is the time after which these restores replay the log.
	watermark causal.HLC
	// targetTimes holds the target times of these restores.
	targetTimes archive.Span
}

// findBackupUses returns the full backups from which restores of a bucket start, and for which
// target times. backups must be sorted by history.CompareFullBackups. For each token range (leaf;
// see archive.NumLeaves), a restore uses the first backup in that order that ends by the target
// time, so a backup is used from its own end until the end of a newer one, and never again. headers
// is nil at the indexes of damaged backups.
func findBackupUses(backups []Object, headers []*archive.FullBackupHeader, b history.Bucket) (out []backupUse) {
	id, created := b.ID, b.Created
	supersededAt := make([]causal.HLC, archive.NumLeaves) // per leaf, the time after which a newer backup is used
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
				out = append(out, backupUse{i, r.LowWatermark, times})
			}
		}
	}
	if until := slices.Max(supersededAt); until > 0 {
		out = append(out, backupUse{-1, max(created, 1) - 1, archive.Span{End: until}})
	}
	return out
}

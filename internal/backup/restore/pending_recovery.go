package restore

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// FindPendingRecovery reports whether this cluster may have been created to restore another one. Automation
// must then leave it empty, because the first write to a bucket prevents the restore of that bucket.
// hasArchive is false if this node has no archive configured.
func (pl *Planner) FindPendingRecovery(ctx context.Context, hasArchive bool) *pb.PendingRecovery {
	restores := pl.opts.Metadata.Restores()
	isRunning := func(r metadata.RestoreRecord) bool { return r.EndedAt == 0 }
	out := &pb.PendingRecovery{Restoring: slices.ContainsFunc(restores, func(r metadata.RestoreRecord) bool {
		return isRunning(r) && r.Restore.GetWholeCluster()
	})}
	// An operator who has enabled backups has chosen to keep this cluster, even if they are off again.
	if out.Restoring || !hasArchive || pl.opts.Metadata.Snapshot().Archiving.ChangedAt != 0 {
		return out
	}
	reader, err := pl.Reader(ctx)
	if err == nil {
		out.Clusters, _, err = history.FindPredecessors(ctx, reader.store, reader.ownFolder())
	}
	if err != nil {
		return &pb.PendingRecovery{Error: err.Error()}
	}
	if out.Restoring = len(out.Clusters) > 0 && slices.ContainsFunc(restores, isRunning); out.Restoring {
		return out
	}
	for _, folder := range out.Clusters {
		left, hasBegun, err := reader.countUnrestored(ctx, folder, restores)
		switch {
		case err != nil:
			return &pb.PendingRecovery{Error: err.Error()}
		case hasBegun && left == 0:
			return new(pb.PendingRecovery)
		case hasBegun:
			out.BucketsLeft = uint32(left)
		}
	}
	return out
}

// countUnrestored returns how many buckets of an archived cluster have not been restored under their own names.
// hasBegun is false if none has. None of the given restores may be running.
func (r *Reader) countUnrestored(
	ctx context.Context, folder string, restores []metadata.RestoreRecord,
) (left int, hasBegun bool, err error) {
	restored := make(map[string]bool)
	var at causal.HLC
	isWholeCluster := false
	for _, record := range restores {
		if !record.Canceled() && hex.EncodeToString(record.Restore.GetClusterId()) == folder {
			restored[record.Name] = true
			at = max(at, causal.HLC(record.Restore.GetAtHlc()))
			isWholeCluster = isWholeCluster || record.Restore.GetWholeCluster()
		}
	}
	if len(restored) == 0 {
		return 0, false, nil
	}
	names, err := planWithHistory(ctx, r, folder, 0, func(h *history.History, _ string) ([]string, error) {
		versions, _, err := readMetadata(ctx, h, at, true)
		if err != nil {
			return nil, err
		}
		names, _ := bucketsToRestore(versions, at)
		return names, nil
	})
	if errors.Is(err, history.ErrNotRestorable) {
		return 0, true, nil // the time has been pruned, so nothing more can be restored
	}
	for _, name := range names {
		switch {
		case restored[name]:
			hasBegun = true
		// Every cluster has the default bucket, so an operator who restores single buckets may not need it.
		case name != metadata.DefaultBucket || isWholeCluster:
			left++
		}
	}
	return left, hasBegun, err
}

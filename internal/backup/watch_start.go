package backup

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// watchRetention is how far back a change feed can start. The archive still has those changes,
// because pruning never deletes the last day of the log.
const watchRetention = 24 * time.Hour

// ResolveWatchStart converts a change feed's requested start time to a segment boundary (the last
// HLC timestamp of a second). The feed delivers the changes after that boundary. If from is zero,
// the start is the current time minus lookback, but not before backups were enabled. Errors are
// suitable for clients.
func (f *ChangeFeed) ResolveWatchStart(
	ctx context.Context, from time.Time, lookback time.Duration,
) (causal.HLC, error) {
	for {
		snap := f.opts.Metadata.Snapshot()
		now := f.opts.Clock.Peek()
		since, err := resolveWatchStart(snap.Archiving, from, now, f.opts.Clock.MaxOffset(), lookback)
		if err != nil {
			return 0, err
		}
		if since != 0 {
			return since, f.archiver.checkNotPartitioned(snap)
		}
		// Backups were enabled in the current second; wait for it to end.
		if !workers.Sleep(ctx, now.Boundary().Next().Time().Add(time.Second).Sub(now.Time())) {
			return 0, ctx.Err()
		}
	}
}

// resolveWatchStart implements ResolveWatchStart. It returns 0, meaning "try again", if from is
// zero and backups were enabled within the current second. offset is the maximum clock offset
// between nodes.
func resolveWatchStart(
	archiving metadata.ArchivingState, from time.Time, now causal.HLC, offset, lookback time.Duration,
) (causal.HLC, error) {
	first := archive.BoundaryAfter(archiving.LogStart.Millis()) // the log is complete after this boundary
	last := now.Boundary()
	switch {
	case !archiving.Enabled:
		return 0, notArchivingError()
	case from.IsZero() && last < first:
		return 0, nil
	case from.IsZero():
		return max(first, archive.BoundaryBefore(last.Next().Time().Add(-lookback))), nil
	case from.After(now.Time().Add(offset)):
		return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"cannot start the change feed at %s, which is in the future (cluster time: %s)",
			from.UTC().Format(time.RFC3339), now.Time().Format(time.RFC3339))
	}
	since := min(archive.BoundaryBefore(from), last)
	return since, checkRetained(archiving, since, now.Time())
}

func notArchivingError() error {
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_ARCHIVE,
		Message: "the change feed requires archiving; enable it first (starling backup enable)"}
}

// checkRetained returns an error if the changes after the given time are no longer retained.
func checkRetained(archiving metadata.ArchivingState, since causal.HLC, now time.Time) error {
	first, oldest := archiving.LogStart.Time(), now.Add(-watchRetention)
	if since >= archiving.LogStart && !since.Next().Time().Before(oldest) {
		return nil
	}
	if oldest.After(first) {
		first = oldest
	}
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD, Message: fmt.Sprintf(
		"the change feed cannot deliver changes from %s because they are no longer retained "+
			"(the oldest retained changes were made at %s); "+
			"start again with --from beginning, which reads all existing items and then streams new changes",
		archive.FormatBoundary(since), first.Add(time.Second).UTC().Format(time.RFC3339))}
}

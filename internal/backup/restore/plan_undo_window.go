package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// undoArchiveWaitTimeout is how long OpenUndoWindow waits until all writes of the period to
	// undo are archived.
	undoArchiveWaitTimeout = 30 * time.Second
	// undoArchivePollInterval is how often OpenUndoWindow checks the archive's progress while it
	// waits.
	undoArchivePollInterval = 100 * time.Millisecond
)

// UndoDir is the directory, within the data directory, for the temporary files of undo tasks.
const UndoDir = "undo"

// UndoWindow holds archived views (cuts) of a live bucket before, during and after the period that
// an undo reverts. The caller must close it.
type UndoWindow struct {
	// The period to revert is (From, To]. From is a segment boundary, the last HLC timestamp of a
	// second.
	From, To causal.HLC
	// StateAtStart is the bucket at From. StateAtEnd is the bucket at the first segment boundary at
	// or after To.
	StateAtStart, StateAtEnd *history.ConsistentCut
	// WritesDuring holds the writes between StateAtStart and StateAtEnd, and WritesAfter has the
	// archived writes after StateAtEnd.
	WritesDuring, WritesAfter *history.ConsistentCut
	// TxnRecords holds the transaction records written between StateAtStart and StateAtEnd. It is
	// nil unless the bucket is linearizable and the cluster has used transactions.
	TxnRecords *history.ConsistentCut
	// Crossed holds the accepted losses that affect the undo.
	Crossed CrossedLosses
	// Scope limits all views except TxnRecords.
	Scope UndoScope

	cancel context.CancelFunc // aborts the archive reads of all the cuts above
}

// UndoScope limits an UndoWindow to one item or to one partition key. At most one field may be set.
type UndoScope struct {
	Item      *pb.ItemKey
	Partition []byte
}

// IsWholeBucket reports whether s limits nothing.
func (s UndoScope) IsWholeBucket() bool { return s.Item == nil && len(s.Partition) == 0 }

// Includes reports whether an item of the window's bucket is in the scope.
func (s UndoScope) Includes(key causal.ItemKey) bool {
	if s.Item != nil {
		return bytes.Equal(key.Partition, s.Item.GetPartitionKey()) && bytes.Equal(key.Sort, s.Item.GetSortKey())
	}
	return len(s.Partition) == 0 || bytes.Equal(key.Partition, s.Partition)
}

// AllWritesDuring is like WritesDuring for all items of any bucket.
func (w *UndoWindow) AllWritesDuring(ctx context.Context, b *metadata.Bucket) (*history.ConsistentCut, error) {
	return w.WritesDuring.History().PlanChangesFromLog(ctx, archivedBucket(b), w.From, w.WritesDuring.At())
}

func archivedBucket(b *metadata.Bucket) history.Bucket {
	return history.Bucket{
		ID: b.ID, Created: b.CreatedAt, RestoreStartedAt: b.RestoreStartedAt(), Linearizable: b.Policy == causal.Linear,
	}
}

// Close aborts all reads of the window's archived views. It may be called more than once.
func (w *UndoWindow) Close() { w.cancel() }

// Warnings describes the writes that the undo may overlook or bring back.
func (w *UndoWindow) Warnings() []string {
	return slices.Concat(w.Crossed.Warnings, w.StateAtStart.ProvisionalWarnings())
}

// OpenUndoWindow prepares an undo of the period (from, to]. It first waits briefly until the end of
// the period is archived. For a last-write-wins or add-wins bucket, it waits until the current time
// is archived. It then checks that the archive has an exact and complete record of the bucket since
// the start of the period. The window remains usable after ctx is done.
func (pl *Planner) OpenUndoWindow(
	ctx context.Context, b *metadata.Bucket, scope UndoScope, from, to causal.HLC,
) (*UndoWindow, error) {
	archiving := pl.opts.Metadata.Snapshot().Archiving
	switch {
	case !archiving.Enabled:
		return nil, errors.New("backups are not enabled, so the archive has no record of the changes")
	case archiving.LogStart >= from:
		return nil, fmt.Errorf("the window must start at %s or later, when backups were enabled: %w",
			archive.FormatBoundary(history.BoundaryAtOrAfter(archiving.LogStart.Next())), history.ErrNotRestorable)
	case b.CreatedAt > from:
		return nil, fmt.Errorf(
			"bucket %q was created after the start of the window; start at %s or later, or "+
				"use starling restore to recover a dropped bucket: %w",
			b.Name, archive.FormatBoundary(history.BoundaryAtOrAfter(b.CreatedAt)), history.ErrNotRestorable)
	}
	// A history.ConsistentCut keeps using the context that opened it, so that context must outlive ctx.
	readCtx, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(ctx, cancel)
	w := &UndoWindow{From: from, To: to, Scope: scope, cancel: cancel}
	err := pl.planWindowCuts(readCtx, w, b, archiving.LogStart)
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return w, nil
}

// planWindowCuts waits for the undo's period to be archived, and then sets the archived views of
// the bucket in w (StateAtStart, StateAtEnd and so on). archiveStart is when backups were enabled.
func (pl *Planner) planWindowCuts(ctx context.Context, w *UndoWindow, b *metadata.Bucket, archiveStart causal.HLC) error {
	end := archive.BoundaryAfter(w.To.Millis())
	awaited := end
	if b.Policy == causal.LastWriteWins || b.Policy == causal.AddWins {
		// An undo reads the live item before reverting it, and that read can miss a recent write.
		// Under these policies, the revert would then hide that write. Wait until the log reaches
		// the current time, so that w.WritesAfter reveals such writes.
		awaited = max(end, archive.BoundaryAfter(pl.opts.Now().UnixMilli()))
	}
	h, err := pl.awaitArchived(ctx, awaited)
	if err != nil {
		return err
	}
	if err := checkNotRestoredSince(ctx, h, b, w.From); err != nil {
		return err
	}
	if h, err = h.Covering(ctx, w.From, h.Frontier); err != nil { // one listing serves all the cuts
		return err
	}
	bucket := archivedBucket(b)
	if w.Scope.Item != nil {
		bucket.ItemKey = archivedKey(b.ID, w.Scope.Item)
	}
	if len(w.Scope.Partition) > 0 {
		token := uint64(ring.TokenOf(b.ID, w.Scope.Partition))
		prefix, _ := storage.QueryBounds(token, w.Scope.Partition, nil, nil)
		bucket.KeyPrefix = string(prefix)
	}
	if w.StateAtStart, err = planExactCut(ctx, h, bucket, w.From, archiveStart); err != nil {
		return err
	}
	if w.Crossed, err = undoLosses(ctx, w.StateAtStart, archiveStart, pl.opts.Metadata.Snapshot().Losses()); err != nil {
		return err
	}
	if w.StateAtEnd, err = planExactCut(ctx, h, bucket, end, archiveStart); err != nil {
		return err
	}
	if w.WritesDuring, err = h.PlanChangesFromLog(ctx, bucket, w.From, end); err != nil {
		return err
	}
	if records, ok := pl.opts.Metadata.Snapshot().TxnRecordBucket(); ok && bucket.Linearizable {
		if w.TxnRecords, err = h.PlanChangesFromLog(ctx, history.Bucket{ID: records.ID}, w.From, end); err != nil {
			return err
		}
	}
	w.WritesAfter, err = h.PlanChangesFromLog(ctx, bucket, end, h.Frontier)
	return err
}

// planExactCut returns a view of the bucket's archived state at the given time. It fails if the
// archive can only approximate that state (see History.IsInexactAt).
func planExactCut(
	ctx context.Context, h *history.History, b history.Bucket, at, archiveStart causal.HLC,
) (*history.ConsistentCut, error) {
	until, err := exactnessOf(h).nextExactTime(ctx, at)
	if err != nil {
		return nil, err
	}
	if until != 0 {
		return nil, fmt.Errorf("the archive has no exact state for %s; choose an earlier time, or %s or later: %w",
			archive.FormatBoundary(at), archive.FormatBoundary(until), history.ErrNotRestorable)
	}
	return h.PlanCutOrAdvise(ctx, b, at, archiveStart)
}

// checkNotRestoredSince returns an error unless the latest restore into b, if any, had ended by the
// given time. Restored items are not in the log, so the archived state at an earlier time would
// lack them.
func checkNotRestoredSince(ctx context.Context, h *history.History, b *metadata.Bucket, at causal.HLC) error {
	// Finishing a restore updates the bucket's AlteredHlc, so the restore ended no later than that.
	if b.RestoreStartedAt() == 0 || causal.HLC(b.Proto().GetAlteredHlc()) <= at {
		return nil
	}
	names, err := h.MetadataNames(ctx, at)
	if err != nil {
		return err
	}
	for _, n := range names {
		if n.At > at {
			continue
		}
		document, err := h.ReadMetadata(ctx, n)
		if err != nil {
			return err
		}
		archived, err := metadata.DecodeArchivedDocument(document)
		if err != nil || archived.RestoreEnded(b) {
			return err
		}
		break
	}
	return fmt.Errorf("a restore into bucket %q ended after the start of the window; choose a later start: %w",
		b.Name, history.ErrNotRestorable)
}

// awaitArchived waits up to undoArchiveWaitTimeout for all writes up to the given time to be
// archived. It then reads this cluster's archive, even if the wait timed out.
func (pl *Planner) awaitArchived(ctx context.Context, at causal.HLC) (*history.History, error) {
	st, key, err := pl.opts.OpenArchive(ctx)
	if err != nil {
		return nil, err
	}
	if err := pl.waitForUpload(ctx, at, undoArchiveWaitTimeout); err != nil {
		return nil, err
	}
	folder := st.Sub(store.ClusterFolder(pl.opts.Metadata.Snapshot().ClusterID))
	return history.ReadLatest(ctx, folder, key, pl.opts.Clock.WallTime())
}

// waitForUpload waits until all writes up to the given time are archived. A timeout is not an error.
func (pl *Planner) waitForUpload(ctx context.Context, at causal.HLC, timeout time.Duration) error {
	for deadline := pl.opts.Now().Add(timeout); !pl.opts.IsArchivedOrTriggerUpload(at) &&
		pl.opts.Now().Before(deadline); {
		if !workers.Sleep(ctx, undoArchivePollInterval) {
			return ctx.Err()
		}
	}
	return nil
}

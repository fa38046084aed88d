package restore

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

// bucketWriter writes restored items to the local store in key order.
type bucketWriter struct {
	restorer *Restorer
	ctx      context.Context
	snap     *metadata.Snapshot // cluster metadata whose ring determines which items this node owns
	bucket   *metadata.Bucket   // the destination bucket
	// bulk is set if the writer gets all of this node's items. Its batches then do not overlap, and are
	// ingested as SSTables. The batches of different shares do overlap, so ingesting them would cause a
	// compaction for each. They are combined in the memtable instead.
	bulk bool
	// writers commits batches while the next items are read.
	writers    *errgroup.Group
	merges     []storage.MergeRequest // the current write batch, one request per item
	batchBytes int                    // size of the keys and states in the current batch
}

// newBucketWriter returns a writer that the caller must close.
func (rs *Restorer) newBucketWriter(ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket) *bucketWriter {
	w := &bucketWriter{restorer: rs, snap: snap, bucket: b}
	w.writers, w.ctx = errgroup.WithContext(ctx)
	w.writers.SetLimit(NumWriters)
	return w
}

// close makes all added items durable, unless the caller has failed with err. It returns the first
// failure.
func (w *bucketWriter) close(err error) error {
	if err == nil && len(w.merges) > 0 {
		err = w.flush()
	}
	// Prefer a writer's error. A failed writer cancels w.ctx, so err may be only that cancellation.
	return cmp.Or(w.writers.Wait(), err)
}

// add appends an item to the write batch, and flushes the batch if it is full.
func (w *bucketWriter) add(k storage.Key, s causal.State) error {
	// A restored version may be older than the replica's watermarks. The merge would then assume
	// that the replica had seen and deleted the version, and would drop it. Raising the incoming
	// state's low watermark (Floor) to the replica's watermarks prevents that.
	claim := w.restorer.opts.Store.WatermarksFor(w.bucket.ReplicationGroup, k.Token)
	s.Floor = max(claim.LowWatermark, claim.GCThreshold)
	w.merges = append(w.merges, storage.MergeRequest{
		Key: k, Policy: w.bucket.Policy, State: s, Group: w.bucket.ReplicationGroup, Background: true, Sync: true,
		Epoch: w.snap.Epoch.Number,
	})
	factor := 1
	if w.bulk && !w.restorer.opts.Throttle.hasForegroundTraffic() {
		factor = idleBatchSizeFactor
	}
	w.batchBytes += len(k.Partition) + len(k.Sort) + s.Size()
	// Batches shrink as the disk fills, because a batch can briefly take several times its size.
	maxBytes := min(int64(factor*maxMergeBytes), w.restorer.opts.Store.Disk().SpareBytes()/8)
	if int64(w.batchBytes) < maxBytes && len(w.merges) < factor*maxMergeItems {
		return nil
	}
	return w.flush()
}

// flush starts committing the current batch in the background. It returns errRestoreAborted if the
// bucket is no longer being restored or the ring has changed.
func (w *bucketWriter) flush() error {
	// This check must follow the reads of the watermarks in add. They then predate the bucket's opening,
	// so even a long-delayed batch cannot resurrect an item that a client has deleted.
	if err := w.restorer.checkRunning(w.snap, w.bucket); err != nil {
		return err
	}
	merges, size := w.merges, w.batchBytes
	w.merges, w.batchBytes = nil, 0
	startMerge := w.restorer.opts.Store.StartMerge
	if w.bulk {
		startMerge = w.restorer.opts.Store.StartBulkMerge
	}
	w.writers.Go(func() error {
		err := w.restorer.opts.Store.Disk().WithSpareSpace(size, func() error {
			errs, commit := startMerge(w.ctx, merges)
			return errors.Join(cmp.Or(errs...), commit.Wait(w.ctx))
		})
		if err != nil {
			return err
		}
		if err := w.restorer.opts.Throttle.Wait(w.ctx, size); err != nil {
			return err
		}
		w.restorer.restores.updateProgress(w.bucket, func(r *restoreState) { r.numItemsWritten += uint64(len(merges)) })
		return nil
	})
	return nil
}

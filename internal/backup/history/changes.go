package history

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ForEachChange reads one node's log, and calls visit in write order for each item of the bucket.
// It skips the segments with End <= since, and avoids listing most older objects. An item is valid
// only during the call to visit. s must be the folder of a single cluster.
func ForEachChange(
	ctx context.Context, s *store.Store, k archive.Key, node [16]byte, bucket uint64, since causal.HLC,
	visit func(archive.Item) error,
) error {
	names, err := logsSince(ctx, s, node, since)
	if err != nil {
		return err
	}
	packed := archive.ContainedInPacks(names)
	for i, n := range names {
		if packed[i] {
			continue
		}
		o, err := Open(ctx, s, k, n.String())
		if err != nil {
			return err
		}
		if err := visitChanges(ctx, o, bucket, since, visit); err != nil {
			return err
		}
	}
	return nil
}

// visitChanges calls visit for the bucket's items in the log object o. It skips the segments with
// End <= since.
func visitChanges(
	ctx context.Context, o *archive.Object, bucket uint64, since causal.HLC, visit func(archive.Item) error,
) error {
	log, err := o.LogHeader()
	if err != nil {
		return err
	}
	for _, p := range blockRangesBetween(log.Segments, since, causal.MaxHLC) {
		for item, err := range o.BucketItems(bucket, p[0], p[1]) {
			if err == nil {
				err = visit(item)
			}
			if err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

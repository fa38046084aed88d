package history

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// ForEachChange reads one node's log, and calls visit in write order for each item of the bucket.
// It skips the segments with End <= since, and avoids listing most older objects. An item is valid
// only during the call to visit. s must be the folder of a single cluster. Erased versions are
// omitted (see EraseChange).
func ForEachChange(
	ctx context.Context, s *store.Store, k archive.Key, node [16]byte, bucket uint64, since causal.HLC,
	visit func(archive.Item) error,
) error {
	names, err := logsSince(ctx, s, node, since)
	if err != nil {
		return err
	}
	if len(names) == 0 {
		return nil
	}
	erasures, err := Bucket{ID: bucket}.ListErasures(ctx, s, k)
	if err != nil {
		return err
	}
	return readChanges(ctx, s, k, names, bucket, since, func(item archive.Item) (err error) {
		if item.State, err = EraseChange(erasures, item); err != nil || item.State == nil {
			return err
		}
		return visit(item)
	})
}

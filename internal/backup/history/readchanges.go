package history

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// maxFeedFetchedBytes bounds the extents that ForEachChange holds. It is small because many feeds can
// catch up at once, each at the pace of its client.
const maxFeedFetchedBytes = 2 * archive.MaxExtentBytes

// readChanges calls visit in order for the bucket's items in the named log objects of one node. It skips
// the objects that a pack contains, and the segments with End <= since.
func readChanges(
	ctx context.Context, s *store.Store, k archive.Key, names []archive.Name, bucket uint64, since causal.HLC,
	visit func(archive.Item) error,
) error {
	var needed []archive.Name
	for i, packed := range archive.ContainedInPacks(names) {
		if !packed {
			needed = append(needed, names[i])
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	plan := func(n archive.Name) ([]archive.Extent, error) {
		o, err := openPrefetching(ctx, s, k, n.String(), logPrefetchBytes(n, 0))
		if err != nil {
			return nil, err
		}
		log, err := o.LogHeader()
		if err != nil {
			return nil, err
		}
		return o.BucketExtents(bucket, blockRangesBetween(log.Segments, since, causal.MaxHLC))
	}
	var decoder archive.BlockDecoder
	defer decoder.Close()
	for e := range fetchExtents(needed, plan, maxFeedFetchedBytes, cancel) {
		if e.err != nil {
			return e.err
		}
		if err := visitBucketItems(ctx, e.Extent, &decoder, bucket, visit); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func visitBucketItems(
	ctx context.Context, e archive.Extent, decoder *archive.BlockDecoder, bucket uint64, visit func(archive.Item) error,
) error {
	for block := range e.Blocks() {
		for item, err := range e.Items(block, decoder) {
			if err == nil && item.Bucket == bucket {
				err = visit(item)
			}
			if err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

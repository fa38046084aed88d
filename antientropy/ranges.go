package antientropy

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/storage"
)

// Below a differing Merkle leaf, a session descends further: first to the leaf's buckets, and then
// to ever smaller key ranges. It compares items only in the ranges that still differ.

const (
	// rangeFanOut is the number of parts into which a differing range is divided per round trip.
	rangeFanOut = 32
	// smallLeafDivisor defines the leaves that are cheaper to read than to descend into: those with
	// at most this fraction of a chunk's items.
	smallLeafDivisor = 32
	// A large leaf is compared again after recheckDelay, and up to maxRechecks times if it keeps
	// changing, because in-flight writes also make it differ.
	recheckDelay = 20 * time.Millisecond
	maxRechecks  = 3
)

// difference is a key range that was not found to be equal on both replicas.
type difference struct {
	storage.KeyRange
	local, remote rangeSum
}

// worthDividing reports whether much of the range may be equal on both replicas.
func (d difference) worthDividing(maxChunkItems int64) bool {
	if !d.local.known || !d.remote.known || min(d.local.Items, d.remote.Items) < max(d.local.Items, d.remote.Items)/2 {
		return false
	}
	return !d.IsWholeLeaf() || d.local.Items > maxChunkItems
}

func rangesOf(diffs []difference) []storage.KeyRange {
	ranges := make([]storage.KeyRange, len(diffs))
	for i, d := range diffs {
		ranges[i] = d.KeyRange
	}
	return ranges
}

// syncLargeLeaves syncs those of the differing leaves in which a descent saves reads, and returns
// the others in ascending order. Leaf numbers are relative to the current partition, and index local.
func (sess *session) syncLargeLeaves(
	ctx context.Context, shared SharedReplicationGroup, leaves []int, local []storage.Leaf,
) (rest []int, err error) {
	maxChunkItems := sess.opts.Store.MerkleTrees().MaxChunkItems()
	first, _ := leafRange(sess.plan, sess.currentPartition)
	var large []int
	for _, leaf := range leaves {
		if local[leaf].Items > maxChunkItems/smallLeafDivisor {
			large = append(large, first+leaf)
		} else {
			rest = append(rest, leaf)
		}
	}
	for batch := range slices.Chunk(large, max(MaxRangesPerRequest/max(len(shared.Buckets), 1), 1)) {
		diffs, err := sess.differingBuckets(ctx, shared, batch)
		if err != nil {
			return nil, err
		}
		differingItems := make(map[int]int64)
		for _, d := range diffs {
			differingItems[d.Leaf] += d.local.Items
		}
		// If most of a modest leaf must be read anyway, it can share requests with its neighbors.
		readWhole := func(leaf int) bool {
			items := local[leaf-first].Items
			return items <= maxChunkItems && 2*differingItems[leaf] > items
		}
		for leaf := range differingItems {
			if readWhole(leaf) {
				rest = append(rest, leaf-first)
			} else {
				sess.Leaves++
			}
		}
		diffs = slices.DeleteFunc(diffs, func(d difference) bool { return readWhole(d.Leaf) })
		if err := sess.syncRanges(ctx, shared, diffs); err != nil {
			return nil, err
		}
	}
	slices.Sort(rest)
	return rest, nil
}

// differingBuckets compares the leaves bucket by bucket.
func (sess *session) differingBuckets(
	ctx context.Context, shared SharedReplicationGroup, leaves []int,
) ([]difference, error) {
	var ranges []storage.KeyRange
	for _, leaf := range leaves {
		for _, bucket := range shared.Buckets {
			ranges = append(ranges, storage.KeyRange{Bucket: bucket, Leaf: leaf})
		}
	}
	diffs, err := sess.compareRanges(ctx, shared, ranges)
	if err != nil {
		return nil, err
	}
	maxChunkItems := sess.opts.Store.MerkleTrees().MaxChunkItems()
	isLarge := func(d difference) bool { return d.worthDividing(maxChunkItems) }
	for i := 0; i < maxRechecks && slices.ContainsFunc(diffs, isLarge); i++ {
		if !workers.Sleep(ctx, recheckDelay) {
			return nil, ctx.Err()
		}
		previous := diffs
		diffs, err = sess.compareRanges(ctx, shared, rangesOf(previous))
		if err != nil || slices.Equal(diffs, previous) {
			break
		}
	}
	return diffs, err
}

// syncRanges divides the ranges as far as that helps, and syncs the items of the parts that differ.
func (sess *session) syncRanges(ctx context.Context, shared SharedReplicationGroup, diffs []difference) error {
	for batch := range slices.Chunk(diffs, MaxRangesPerRequest/rangeFanOut) {
		var divided, unexplained []storage.KeyRange
		for _, d := range batch {
			parts, err := sess.divide(ctx, d)
			if err != nil {
				return err
			}
			if len(parts) > 1 {
				divided = append(divided, parts...)
				continue
			}
			after, through := d.ItemKeyBounds()
			differed, err := sess.syncItems(ctx, shared, d.Leaf, d.Leaf, after, through)
			if err != nil {
				return err
			}
			if !differed && !sess.scope.DryRun {
				unexplained = append(unexplained, d.KeyRange)
			}
		}
		if err := sess.verifyRanges(ctx, shared, unexplained); err != nil {
			return err
		}
		next, err := sess.compareRanges(ctx, shared, divided)
		if err != nil {
			return err
		}
		if err := sess.syncRanges(ctx, shared, next); err != nil {
			return err
		}
	}
	return nil
}

// divide returns the parts of a differing range, or fewer than two if its items should be compared.
func (sess *session) divide(ctx context.Context, d difference) ([]storage.KeyRange, error) {
	trees := sess.opts.Store.MerkleTrees()
	if !d.worthDividing(trees.MaxChunkItems()) {
		return nil, nil
	}
	for range maxScansPerRange {
		parts, read, err := trees.DivideRange(ctx, d.KeyRange, rangeFanOut)
		if err == nil {
			err = sess.yieldAfterScan(ctx, read)
		}
		if err != nil || len(parts) > 0 || read == 0 {
			return parts, err
		}
	}
	return nil, nil
}

// verifyRanges handles ranges whose sums differed although their items match. Usually a write was in
// flight. If the sums still differ, both replicas verify them.
func (sess *session) verifyRanges(ctx context.Context, shared SharedReplicationGroup, ranges []storage.KeyRange) error {
	diffs, err := sess.compareRanges(ctx, shared, ranges)
	if err != nil {
		return err
	}
	for _, d := range diffs {
		corrected, err := sess.opts.Store.MerkleTrees().VerifyRange(ctx, d.KeyRange)
		if err != nil {
			return err
		}
		if corrected {
			sess.numCorrectedLeaves++
		}
	}
	for rest := rangesOf(diffs); len(rest) > 0; {
		req := sess.newRangesRequest(shared, rest)
		req.Verify = true
		if _, err := sess.callRanges(ctx, req); err != nil {
			return err
		}
		rest = rest[len(req.Ranges):]
	}
	return nil
}

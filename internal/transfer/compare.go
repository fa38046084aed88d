package transfer

import (
	"context"
	"fmt"

	"github.com/starling-db/starling/internal/merkle"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// A node may have to stream a range from several current owners (its sources). The sources mostly
// hold the same data, so after reading one source, the node lacks only the latest writes. The node
// therefore starts by requesting a source's Merkle hashes, which are kept in memory, and reads only
// the subranges whose hashes differ from the local ones.
//
// This is equivalent to reading the whole range. The source checks the request's ring epoch before
// it reads its hashes, so the hashes cover every write that the source acknowledged at an earlier
// epoch. This node reads its own hashes afterwards, and merging into an item's state never loses
// information. Where the hashes match, this node already has everything that the source would have
// sent.
const (
	// maxHashesPerRange is the maximum number of hashes compared per range. Each covers one or more Merkle
	// leaves.
	maxHashesPerRange = 256
	// maxSubranges bounds the number of subranges read per range, because one request costs as much
	// as reading dozens of items. Nearby subranges are coalesced, including the gap between them.
	maxSubranges = 16
)

// splitRange divides a range into at most maxHashesPerRange subranges of near-equal size, aligned to Merkle
// leaves.
func splitRange(rng storage.Transfer) (subranges []storage.Transfer) {
	const size = 1 << (64 - storage.LeafBits)
	first, last := storage.LeafOf(rng.FirstToken), storage.LeafOf(rng.LastToken)
	leaves := (last - first + maxHashesPerRange) / maxHashesPerRange
	for ; first <= last; first += leaves {
		subrange := rng
		subrange.FirstToken, subrange.LastToken = uint64(first)*size, uint64(min(first+leaves-1, last))*size+(size-1)
		subranges = append(subranges, subrange)
	}
	return subranges
}

// rangeHashes returns the hash of each subrange and the range's item count. It returns no hashes if
// the store's Merkle trees may disagree with its items.
func rangeHashes(s Store, buckets []uint64, rng storage.Transfer) (hashes []merkle.Hash, items int64) {
	if s.MerkleTrees().NeedsRecount() {
		return nil, 0
	}
	var leaves []storage.Leaf
	for _, subrange := range splitRange(rng) {
		var hash merkle.Hash
		leaves = s.MerkleTrees().Leaves(leaves[:0], buckets, storage.LeafOf(subrange.FirstToken),
			storage.LeafOf(subrange.LastToken))
		for _, l := range leaves {
			hash, items = hash.Add(l.Hash), items+l.Items
		}
		hashes = append(hashes, hash)
	}
	return hashes, max(items, 0)
}

// differingSubranges returns the subranges whose hashes differ, coalescing nearby ones. If either
// side has no usable hashes, it returns the whole range.
func differingSubranges(rng storage.Transfer, local, remote []merkle.Hash) (subranges []storage.Transfer) {
	all := splitRange(rng)
	if len(local) != len(all) || len(remote) != len(all) {
		return []storage.Transfer{rng}
	}
	last := 0
	for i, subrange := range all {
		if local[i] == remote[i] {
			continue
		}
		if n := len(subranges); n > 0 && i-last <= 1+len(all)/maxSubranges {
			subranges[n-1].LastToken = subrange.LastToken
		} else {
			subranges = append(subranges, subrange)
		}
		last = i
	}
	return subranges
}

// compareHashes fetches the source node's Merkle hashes and returns the subranges that differ and
// must be read. If the local range is empty or the local hashes may be wrong, it returns the whole
// range without contacting the source. The result started is true if the source replied and its low
// watermark is now in sr.checkpoint.
//
// The caller throttles comparisons in the same way as page requests. All owners compare their
// ranges when a rebalance starts, and each range that completes causes an fsync. Without
// throttling, this burst stalls clients for half a second.
func (sr *sourceReader) compareHashes(ctx context.Context) (subranges []storage.Transfer, started bool, err error) {
	opts, all := sr.streamer.opts, []storage.Transfer{sr.task.Transfer}
	buckets := opts.Catalog.BucketsInGroup(sr.task.Group)
	sr.localRangeEmpty = !opts.Store.MerkleTrees().HasItems(buckets, storage.LeafOf(sr.task.FirstToken),
		storage.LeafOf(sr.task.LastToken))
	if sr.localRangeEmpty || opts.Store.MerkleTrees().NeedsRecount() {
		return all, false, nil
	}
	sr.subrange = sr.task.Transfer
	page, watermarks, err := sr.fetch(ctx, &pb.PullRange{Compare: true})
	if err != nil {
		return nil, false, err
	}
	remote, err := merkle.DecodeHashes(page.GetSums())
	if err != nil {
		return nil, false, fmt.Errorf("%w: %w", ErrInvalidPage, err)
	}
	if err := opts.Clock.Observe(watermarks.Floor); err != nil {
		return nil, false, err
	}
	if err := sr.acceptWatermarks(ctx, watermarks, false); err != nil {
		return nil, false, err
	}
	sr.streamer.stats.recordPage(sr.task, page, 0)
	local, _ := rangeHashes(opts.Store, buckets, sr.task.Transfer)
	return differingSubranges(sr.task.Transfer, local, remote), true, nil
}

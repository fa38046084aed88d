package transfer

import (
	"context"
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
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
//
// The first source thus reads each moved item once, and the others read only where they differ. With 40
// items per Merkle leaf and 0.1% of the items differing, moving a partition reads at most 2.5 records per
// item, summed over all nodes (see TestRecordsReadPerItemMoved). Two cases cost more:
//
//   - The drop of an indexed bucket reads each item once more, to find its index entries. Such a bucket
//     exceeds 2.5 reads if its replicas also differ or if backups are enabled, because a node that begins to
//     lead a partition's watermark rounds takes a full backup of it.
//   - Both nodes read a differing leaf in full, because streaming does not use anti-entropy's leaf log. With
//     thousands of items per leaf and 0.1% of them differing, most leaves differ. Each of the three
//     comparisons in a join then reads the whole partition on both sides.
const (
	// maxHashesPerRange is the maximum number of hashes compared per range. Each covers one or more Merkle
	// leaves.
	maxHashesPerRange = 256
	// itemsPerRequest is the number of items that cost about as much to read as one more request to a
	// nearby source.
	itemsPerRequest = 128
	// A single subrange with all but 1/wholeRangeDivisor of the source's items is extended to the whole
	// range, because only the whole range has checkpoints.
	wholeRangeDivisor = 16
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

// subrangeSums returns the hash and the item count of each subrange that splitRange returns. It returns
// nil if the store's Merkle trees may disagree with its items.
func subrangeSums(s Store, buckets []uint64, rng storage.Transfer) (sums []storage.Leaf) {
	if s.MerkleTrees().NeedsRecount() {
		return nil
	}
	var leaves []storage.Leaf
	for _, subrange := range splitRange(rng) {
		var sum storage.Leaf
		leaves = s.MerkleTrees().Leaves(leaves[:0], buckets, storage.LeafOf(subrange.FirstToken),
			storage.LeafOf(subrange.LastToken))
		for _, l := range leaves {
			sum.Hash, sum.Items = sum.Hash.Add(l.Hash), sum.Items+max(l.Items, 0)
		}
		sums = append(sums, sum)
	}
	return sums
}

// rangeHashes returns the hashes of subrangeSums, and the range's item count.
func rangeHashes(s Store, buckets []uint64, rng storage.Transfer) (hashes []merkle.Hash, items int64) {
	for _, sum := range subrangeSums(s, buckets, rng) {
		hashes, items = append(hashes, sum.Hash), items+sum.Items
	}
	return hashes, items
}

// comparedPart is the result of comparing the hashes of one subrange.
type comparedPart struct {
	storage.Transfer
	differs bool
	items   int64 // the number of local items
}

// coalesceDiffering returns the subranges that cover the differing parts, which must be consecutive. A
// subrange includes the matching parts between two differing ones if they have at most maxGap items.
func coalesceDiffering(parts []comparedPart, maxGap int64) (subranges []storage.Transfer) {
	var gap int64
	for _, part := range parts {
		switch n := len(subranges); {
		case !part.differs:
			gap += part.items
			continue
		case n > 0 && gap <= maxGap:
			subranges[n-1].LastToken = part.LastToken
		default:
			subranges = append(subranges, part.Transfer)
		}
		gap = 0
	}
	return subranges
}

// itemsOutside returns the number of items in the parts that lie outside a subrange.
func itemsOutside(parts []comparedPart, subrange storage.Transfer) (items int64) {
	for _, part := range parts {
		if part.LastToken < subrange.FirstToken || part.FirstToken > subrange.LastToken {
			items += part.items
		}
	}
	return items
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
	opts, whole := sr.streamer.opts, sr.task.Transfer
	c := comparison{reader: sr, buckets: opts.Catalog.BucketsInGroup(whole.Group), maxGap: itemsPerRequest}
	trees := opts.Store.MerkleTrees()
	if !trees.HasItems(c.buckets, storage.LeafOf(whole.FirstToken), storage.LeafOf(whole.LastToken)) ||
		trees.NeedsRecount() {
		return []storage.Transfer{whole}, false, nil
	}
	if opts.Members.IsDistant(sr.source) {
		c.maxGap = MaxPageItems
	}
	c.maxGap += int64(len(c.buckets)) // each subrange costs a seek in every bucket
	if err := c.compare(ctx, whole); err != nil {
		return nil, false, err
	}
	subranges = coalesceDiffering(c.parts, c.maxGap)
	if len(subranges) == 1 && itemsOutside(c.parts, subranges[0]) <= c.sourceItems/wholeRangeDivisor {
		subranges[0] = whole
	}
	return subranges, true, nil
}

// comparison finds the parts of a range that differ from the source's.
type comparison struct {
	reader  *sourceReader
	buckets []uint64
	maxGap  int64 // the number of items that are worth reading to save a request

	started     bool  // the source has replied
	sourceItems int64 // the number of items that the source has in the range
	parts       []comparedPart
}

// compare appends the parts of rng to c.parts. It compares a differing part again if that may save
// enough reads, down to single leaves.
//
// It does not descend into a leaf as anti-entropy does. The hashes within a leaf are not stored, so
// both nodes would read the leaf to compute them, which is all that fetching its pages costs.
func (c *comparison) compare(ctx context.Context, rng storage.Transfer) error {
	remote, err := c.fetchHashes(ctx, rng)
	if err != nil {
		return err
	}
	local := subrangeSums(c.reader.streamer.opts.Store, c.buckets, rng)
	subranges := splitRange(rng)
	if len(local) != len(subranges) || len(remote) != len(subranges) {
		c.parts = append(c.parts, comparedPart{Transfer: rng, differs: true})
		return nil
	}
	for i, subrange := range subranges {
		part := comparedPart{Transfer: subrange, differs: local[i].Hash != remote[i], items: local[i].Items}
		isLeaf := storage.LeafOf(part.FirstToken) == storage.LeafOf(part.LastToken)
		if !part.differs || isLeaf || part.items <= c.maxGap {
			c.parts = append(c.parts, part)
			continue
		}
		if err := c.reader.throttle(ctx, budget.CompareRequestCost); err != nil {
			return err
		}
		if err := c.compare(ctx, subrange); err != nil {
			return err
		}
	}
	return nil
}

// fetchHashes returns the source's hashes of rng, and accepts the source's watermarks.
func (c *comparison) fetchHashes(ctx context.Context, rng storage.Transfer) ([]merkle.Hash, error) {
	sr := c.reader
	sr.subrange = rng
	page, watermarks, err := sr.fetch(ctx, &peerpb.PullRange{Compare: true})
	if err != nil {
		return nil, err
	}
	hashes, err := merkle.DecodeHashes(page.GetSums())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidPage, err)
	}
	if err := sr.streamer.opts.Clock.Observe(watermarks.Floor); err != nil {
		return nil, err
	}
	if err := sr.acceptWatermarks(ctx, watermarks, causal.HLC(page.GetSettled()), c.started); err != nil {
		return nil, err
	}
	sr.streamer.stats.recordPage(sr.task, page, 0)
	if !c.started {
		c.started, c.sourceItems = true, int64(min(page.GetTotal(), 1<<48))
	}
	return hashes, nil
}

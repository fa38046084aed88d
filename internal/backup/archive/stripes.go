package archive

import (
	"cmp"
	"slices"
)

// A pack (a merge of consecutive log objects) has hundreds of log segments, each with a block per
// lane (group of buckets). If the blocks were stored in time order, a reader of one bucket would
// need a request per segment. A pack therefore stores its blocks in stripes. A stripe is a
// contiguous part of the object that holds all blocks of one or more lanes, in time order.
//
// The header lists a segment once for each stripe in which the segment has blocks.
const (
	// minStripedSegments is the number of segments that a merged log object needs before its blocks
	// are grouped into stripes. With fewer segments, the grouping saves too few read requests.
	minStripedSegments = 8
	// maxStripeOverhead limits the size of the extra header entries that striping needs, as a
	// fraction of the total size of the blocks.
	maxStripeOverhead = 1.0 / 50
)

// SegmentBlocks is a log segment, or part of one, with the size and content of each block.
type SegmentBlocks struct {
	Segment
	Sizes    []int
	Contents []BlockContent
}

// StripePiece lists the blocks of one segment that belong to one stripe. A stripe is a contiguous
// part of a merged log object that holds the blocks of a subset of the buckets.
type StripePiece struct {
	// SegmentIndex is an index into the segments that were passed to ArrangeInStripes.
	SegmentIndex int
	Blocks       []int // block indexes within the segment, ascending
}

// laneSet has bit i set if it contains lane i. A lane is a group of buckets that share blocks.
type laneSet uint32

// ArrangeInStripes returns the order in which a merged log object stores the blocks of segments. It
// groups the blocks into stripes (see StripePiece), so that one bucket can be read with few
// requests. Each block is in exactly one piece, each segment has at least one piece, and the blocks
// of each bucket keep their order.
func ArrangeInStripes(segments []SegmentBlocks) (pieces []StripePiece) {
	stripeOf := chooseStripes(segments)
	var stripes [NumLanes][]StripePiece
	// current maps a bucket ID to the index in stripes that received the bucket's latest block.
	current := make(map[uint64]int)
	flush := func() {
		pieces = append(pieces, slices.Concat(stripes[:]...)...)
		stripes = [NumLanes][]StripePiece{}
		clear(current)
	}
	for i, s := range segments {
		if movesToEarlierStripe(s, stripeOf, current) {
			flush()
		}
		var blocks [NumLanes][]int
		for block, c := range s.Contents {
			stripe := stripeOf[c.Lane]
			blocks[stripe] = append(blocks[stripe], block)
			for _, bucket := range c.Buckets {
				current[bucket] = stripe
			}
		}
		for stripe, b := range blocks {
			if len(b) > 0 || stripe == 0 && len(s.Contents) == 0 {
				stripes[stripe] = append(stripes[stripe], StripePiece{i, b})
			}
		}
	}
	flush()
	return pieces
}

// movesToEarlierStripe reports whether adding segment s would store a bucket's new blocks before
// its older ones. That happens if the bucket has moved to an earlier stripe (contiguous part of the
// object). stripeOf maps each lane (group of buckets) to its stripe, and current maps each bucket
// ID to the stripe of its latest block.
func movesToEarlierStripe(s SegmentBlocks, stripeOf [NumLanes]int, current map[uint64]int) bool {
	return slices.ContainsFunc(s.Contents, func(c BlockContent) bool {
		return slices.ContainsFunc(c.Buckets, func(b uint64) bool { return current[b] > stripeOf[c.Lane] })
	})
}

// chooseStripes maps each lane (group of buckets) to a stripe (contiguous part of the object). It
// starts with one stripe per lane. Each additional stripe adds entries to the object's header, so
// it merges the two smallest stripes until those entries fit within maxStripeOverhead.
func chooseStripes(segments []SegmentBlocks) (stripeOf [NumLanes]int) {
	if len(segments) < minStripedSegments {
		return stripeOf
	}
	type stripe struct {
		lanes laneSet // groups of buckets whose blocks the stripe holds
		bytes int     // total size of those blocks
	}
	stripes, used, total := make([]stripe, NumLanes), make([]laneSet, len(segments)), 0
	for i, s := range segments {
		for block, c := range s.Contents {
			used[i] |= 1 << c.Lane
			stripes[c.Lane].lanes = 1 << c.Lane
			stripes[c.Lane].bytes += s.Sizes[block]
			total += s.Sizes[block]
		}
	}
	addedEntries := func() (n int) {
		for _, lanes := range used {
			entries := 0
			for _, s := range stripes {
				entries += int(min(lanes&s.lanes, 1))
			}
			n += max(entries-1, 0)
		}
		return n
	}
	for float64(addedEntries()*minSegmentSize) > maxStripeOverhead*float64(total) {
		slices.SortStableFunc(stripes, func(a, b stripe) int { return cmp.Compare(a.bytes, b.bytes) })
		stripes[1] = stripe{stripes[0].lanes | stripes[1].lanes, stripes[0].bytes + stripes[1].bytes}
		stripes = stripes[1:]
	}
	for i, s := range stripes {
		for lane := range stripeOf {
			if s.lanes&(1<<lane) != 0 {
				stripeOf[lane] = i
			}
		}
	}
	return stripeOf
}

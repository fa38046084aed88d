package archive

import (
	"maps"
	"slices"
)

// NumLanes is the number of lanes. A lane is a group of buckets whose items a BlockWriter may put
// in the same block. Limiting the number of lanes keeps blocks large enough to compress well, even
// with many buckets. Reading a bucket means reading its whole lane, which for a small bucket is
// about 1/NumLanes of the data.
const NumLanes = 20

// weightDecayPerBatch is the factor by which a bucket's recent data volume (laneAssignment.weight)
// decays each time a BlockWriter writes a batch of items.
const weightDecayPerBatch = 1 - 1.0/256

// laneBalancer assigns buckets to lanes (groups of buckets that share blocks) so that the lanes
// carry similar amounts of data. A bucket rarely changes its lane, which lets a pack (a merged log
// object) store all of the bucket's blocks next to each other.
type laneBalancer struct {
	buckets map[uint64]*laneAssignment // keyed by bucket ID
	// laneWeights[i] is the total recent data volume of the buckets in lane i.
	laneWeights [NumLanes]float64
}

// laneAssignment holds one bucket's lane (see NumLanes) and recent data volume.
type laneAssignment struct {
	lane   int     // index of the group of buckets with which this bucket shares blocks
	weight float64 // exponentially decaying sum of the bucket's bytes
}

// recordBatchSizes updates each bucket's recent data volume. sizes maps a bucket ID to its bytes in
// the batch of items being written. A new bucket joins the lane (group of buckets that share
// blocks) with the least data. A bucket that has been idle for a long time is forgotten.
func (b *laneBalancer) recordBatchSizes(sizes map[uint64]int) {
	if b.buckets == nil {
		b.buckets = make(map[uint64]*laneAssignment)
	}
	b.laneWeights = [NumLanes]float64{}
	for id, a := range b.buckets {
		if a.weight = a.weight*weightDecayPerBatch + float64(sizes[id]); a.weight < 1 {
			delete(b.buckets, id)
			continue
		}
		b.laneWeights[a.lane] += a.weight
	}
	var added []uint64
	for id := range sizes {
		if b.buckets[id] == nil {
			added = append(added, id)
		}
	}
	slices.Sort(added)
	slices.SortStableFunc(added, func(x, y uint64) int { return sizes[y] - sizes[x] })
	for _, id := range added {
		a := &laneAssignment{b.lightestLane(), float64(sizes[id])}
		b.buckets[id] = a
		b.laneWeights[a.lane] += a.weight
	}
}

// lightestLane returns the lane (group of buckets) with the lowest recent data volume.
func (b *laneBalancer) lightestLane() int {
	return slices.Index(b.laneWeights[:], slices.Min(b.laneWeights[:]))
}

// rebalance moves buckets out of lanes (groups of buckets that share blocks) that carry clearly
// more than their share of the data. The margins (the factors 1.25 and 0.9) keep random variation
// from moving buckets back and forth.
func (b *laneBalancer) rebalance() {
	total := 0.0
	for _, load := range b.laneWeights {
		total += load
	}
	for _, id := range slices.Sorted(maps.Keys(b.buckets)) {
		a := b.buckets[id]
		if b.laneWeights[a.lane] <= 1.25*total/NumLanes {
			continue
		}
		if to := b.lightestLane(); b.laneWeights[to]+a.weight < 0.9*b.laneWeights[a.lane] {
			b.laneWeights[a.lane] -= a.weight
			b.laneWeights[to] += a.weight
			a.lane = to
		}
	}
}

package admin

import (
	"math"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// usageReports holds the usage of one bucket on each node that responded.
type usageReports map[ring.NodeID]*peerpb.BucketUsage

// bucketSize is the size of a bucket.
type bucketSize struct {
	items, bytes, deletedItems uint64
	indexBytes                 uint64
	largestPartitionBytes      uint64 // 0 if unknown
}

// scaled returns s with its totals multiplied by numerator/denominator.
func (s bucketSize) scaled(numerator, denominator int) bucketSize {
	for _, n := range []*uint64{&s.items, &s.bytes, &s.deletedItems, &s.indexBytes} {
		*n = uint64(math.Round(float64(*n) * float64(numerator) / float64(denominator)))
	}
	return s
}

// indexBytesFor returns the share of s.indexBytes that belongs to items of the given size. Nodes do not
// know the size of an index by partition.
func (s bucketSize) indexBytesFor(itemBytes uint64) uint64 {
	if s.bytes == 0 {
		return 0
	}
	return uint64(math.Round(float64(s.indexBytes) * float64(itemBytes) / float64(s.bytes)))
}

// sum returns the total of all reported copies.
func (r usageReports) sum() (total bucketSize) {
	for _, u := range r {
		total.items += u.GetItems()
		total.bytes += u.GetBytes()
		total.deletedItems += u.GetDeletedItems()
		total.indexBytes += u.GetIndexBytes()
	}
	return total
}

// size returns the size of one replica of the bucket, given the owners of each partition. Partitions
// without a responding owner are assumed to be of average size. That cannot show that the bucket is
// empty, in which case the size is not known.
func (r usageReports) size(owners [][]ring.NodeID) (size bucketSize, known bool) {
	size, covered := r.sumPartitions(owners)
	if covered == len(owners) {
		return size, true
	}
	for _, u := range r {
		if u.GetByPartition() == nil {
			return r.sizeFromTotals(owners)
		}
	}
	if size.items == 0 {
		return bucketSize{}, false
	}
	return size.scaled(len(owners), covered), true
}

// sumPartitions sums the partitions that an owner has reported, and returns their number. It ignores
// the copies of other nodes, such as fallbacks and the receivers of a rebalance. Of a partition's
// owners it takes the median, so that an owner that is rebuilding or has missed writes has no effect.
func (r usageReports) sumPartitions(owners [][]ring.NodeID) (size bucketSize, covered int) {
	var items, bytes []uint64
	for p := range owners {
		items, bytes = items[:0], bytes[:0]
		for _, id := range owners[p] {
			if list := r[id].GetByPartition(); list != nil {
				n, b := partitionUsage(list, p)
				items, bytes = append(items, n), append(bytes, b)
			}
		}
		if len(items) == 0 {
			continue
		}
		covered++
		size.items += upperMedian(items)
		size.bytes += upperMedian(bytes)
		size.largestPartitionBytes = max(size.largestPartitionBytes, upperMedian(bytes))
	}
	if total := r.sum(); total.items > 0 {
		size.deletedItems = uint64(math.Round(float64(size.items) * float64(total.deletedItems) / float64(total.items)))
	}
	size.indexBytes = r.sum().indexBytesFor(size.bytes)
	return size, covered
}

func partitionUsage(list *peerpb.PartitionUsage, p int) (items, bytes uint64) {
	i, found := slices.BinarySearch(list.GetPartitions(), uint32(p))
	if !found || i >= len(list.GetItems()) || i >= len(list.GetBytes()) {
		return 0, 0
	}
	return list.GetItems()[i], list.GetBytes()[i]
}

// upperMedian sorts values, and returns the middle one or the larger of the two in the middle.
func upperMedian(values []uint64) uint64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// sizeFromTotals is like size for reports without partitions. It divides their sum
// by the number of copies that the nodes own.
func (r usageReports) sizeFromTotals(owners [][]ring.NodeID) (size bucketSize, known bool) {
	replicas, coversAll := 0, true
	for p := range owners {
		before := replicas
		for _, id := range owners[p] {
			if r[id] != nil {
				replicas++
			}
		}
		coversAll = coversAll && replicas > before
	}
	total := r.sum()
	if replicas == 0 || !coversAll && total.items == 0 {
		return bucketSize{}, false
	}
	return total.scaled(len(owners), replicas), true
}

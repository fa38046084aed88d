package indexing

import (
	"math"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/index"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ownedShares returns the fraction of a bucket's partitions that each owner stores.
func ownedShares(epoch *ring.Epoch, b *metadata.Bucket) map[ring.NodeID]float64 {
	shares := map[ring.NodeID]float64{}
	group := epoch.Column(b.ID, b.ReplicationGroup)
	for p := range epoch.Partitions() {
		for _, node := range epoch.Owners(p, group) {
			shares[node] += 1 / float64(epoch.Partitions())
		}
	}
	return shares
}

// estimateCounts divides the sum of the owners' counts by the number of copies of the bucket that those
// owners store. The result is exact if all have reported and agree, and nil if none has reported.
func estimateCounts(
	indexID uint64, replies map[ring.NodeID]*peerpb.ReadIndexProgressReply, shares map[ring.NodeID]float64,
) *pb.IndexCounts {
	var sum index.Counts
	var copies float64
	for node, share := range shares {
		if counts := replies[node].GetCounts()[indexID]; counts != nil {
			sum = sum.Plus(countsFromProto(counts))
			copies += share
		}
	}
	if copies == 0 {
		return nil
	}
	for i, n := range sum {
		sum[i] = int64(math.Round(float64(n) / copies))
		if n > 0 && index.Outcome(i) >= index.TooLarge { // during an upgrade, only some owners skip such items
			sum[i] = max(sum[i], 1)
		}
	}
	return countsToProto(sum)
}

func countsToProto(c index.Counts) *pb.IndexCounts {
	return &pb.IndexCounts{
		Indexed: c[index.Indexed], NotJson: c[index.NotJSON], MissingField: c[index.MissingField],
		WrongType: c[index.WrongType], TooLarge: c[index.TooLarge], TooManyElements: c[index.TooManyElements],
	}
}

func countsFromProto(c *pb.IndexCounts) index.Counts {
	return index.Counts{
		index.Indexed: c.GetIndexed(), index.NotJSON: c.GetNotJson(), index.MissingField: c.GetMissingField(),
		index.WrongType: c.GetWrongType(), index.TooLarge: c.GetTooLarge(), index.TooManyElements: c.GetTooManyElements(),
	}
}

package admin

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// allBuckets takes the place of a bucket ID to request the usage of every bucket.
const allBuckets uint64 = 0

// localUsage returns the usage of one bucket, or of allBuckets, on this node. It skips buckets that
// cannot be read, since the other replicas give a similar estimate.
func (s *bucketHandler) localUsage(bucketID uint64) []*pb.BucketUsage {
	snap := s.metadataManager.Snapshot()
	var buckets []*metadata.Bucket
	if bucketID == allBuckets {
		buckets = snap.Buckets()
	} else if b, ok := snap.BucketByID(bucketID); ok {
		buckets = append(buckets, b)
	}
	var out []*pb.BucketUsage
	for _, b := range buckets {
		u, err := s.store.Usage(b.ID)
		var deleted int64
		if err == nil && b.IsTable {
			deleted, err = s.store.DeletedItems(b.ID)
		}
		if err != nil {
			s.log.Warn("failed to determine the disk usage of a bucket", "bucket", b.Name, "error", err)
			continue
		}
		out = append(out, &pb.BucketUsage{
			Id: b.ID, Items: uint64(u.Items), Bytes: uint64(u.Bytes), DeletedItems: uint64(min(deleted, u.Items)),
		})
	}
	return out
}

// bucketUsage is the usage of a bucket, summed over the nodes that reported it.
type bucketUsage struct {
	items, bytes   uint64
	deletedItems   uint64
	reportingNodes []ring.NodeID
}

// collectUsage asks all nodes for the usage of one bucket, or of allBuckets, and returns the sums by
// bucket ID. Release 0.1 reports nothing. Releases 0.2 and 0.3 always report every bucket, so only
// the requested sums are complete.
func (s *bucketHandler) collectUsage(ctx context.Context, bucketID uint64) map[uint64]bucketUsage {
	totals := map[uint64]bucketUsage{}
	add := func(id ring.NodeID, usage []*pb.BucketUsage) {
		for _, u := range usage {
			sum := totals[u.GetId()]
			totals[u.GetId()] = bucketUsage{
				sum.items + u.GetItems(), sum.bytes + u.GetBytes(), sum.deletedItems + u.GetDeletedItems(),
				append(sum.reportingNodes, id),
			}
		}
	}
	add(s.self, s.localUsage(bucketID))
	list := &pb.ListHints{Usage: true, UsageBucketId: bucketID}
	req := &pb.PeerRequest{Body: &pb.PeerRequest_ListHints{ListHints: list}}
	s.peers.Broadcast(ctx, s.view, req, func(id ring.NodeID, reply *pb.PeerReply) {
		add(id, reply.GetListHints().GetUsage())
	})
	return totals
}

// checkEmpty returns a *backup.DestinationOccupiedError unless a bucket is known to have no items.
// At least half of each partition's owners must respond, so that no quorum write is overlooked.
func (s *bucketHandler) checkEmpty(ctx context.Context, b *metadata.Bucket) error {
	usage := s.collectUsage(ctx, b.ID)[b.ID]
	if usage.items > 0 {
		return &backup.DestinationOccupiedError{Bucket: b.Name, Reason: "is not empty"}
	}
	epoch := s.metadataManager.Snapshot().Epoch
	for p := range epoch.Partitions() {
		owners, numAnswered := epoch.Owners(p, epoch.Column(b.ID, b.ReplicationGroup)), 0
		for _, id := range owners {
			if slices.Contains(usage.reportingNodes, id) {
				numAnswered++
			}
		}
		if 2*numAnswered < len(owners) {
			return &backup.DestinationOccupiedError{Bucket: b.Name, Reason: "may have items on unreachable nodes"}
		}
	}
	return nil
}

// fillUsageEstimates estimates the size of each bucket from the usage that all nodes report.
// Replicas on nodes that do not respond are assumed to be of average size.
func (s *bucketHandler) fillUsageEstimates(ctx context.Context, buckets []*pb.Bucket) {
	if len(buckets) == 0 {
		return
	}
	bucketID := allBuckets
	if len(buckets) == 1 {
		bucketID = buckets[0].GetId()
	}
	totals := s.collectUsage(ctx, bucketID)
	snap := s.metadataManager.Snapshot()
	for _, b := range buckets {
		bucket, ok := snap.BucketByID(b.GetId())
		if !ok {
			continue
		}
		u := totals[b.GetId()]
		copies, coversAll := reportedCopies(snap.Epoch, bucket.ReplicationGroup, u.reportingNodes)
		// Some partitions can stand for the others, but cannot show that the bucket is empty.
		if copies > 0 && (coversAll || u.items > 0) {
			b.DeletedItems = uint64(float64(u.deletedItems)/copies + 0.5)
			b.Items, b.Bytes = proto.Uint64(uint64(float64(u.items)/copies+0.5)),
				proto.Uint64(uint64(float64(u.bytes)/copies+0.5))
		}
	}
}

// reportedCopies returns the number of full copies of a replication group's buckets that the nodes own,
// and whether they own every partition.
func reportedCopies(epoch *ring.Epoch, group int, nodes []ring.NodeID) (copies float64, coversAll bool) {
	reported := make(map[ring.NodeID]bool, len(nodes))
	for _, id := range nodes {
		reported[id] = true
	}
	replicas := 0
	coversAll = true
	for p := range epoch.Partitions() {
		before := replicas
		for _, id := range epoch.Owners(p, group) {
			if reported[id] {
				replicas++
			}
		}
		coversAll = coversAll && replicas > before
	}
	return float64(replicas) / float64(epoch.Partitions()), coversAll
}

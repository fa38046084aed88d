package admin

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// allBuckets takes the place of a bucket ID to request the usage of every bucket.
const allBuckets uint64 = 0

// maxUsageEntries bounds the product of buckets and partitions for which nodes report sizes by
// partition. Above it, they report only their totals.
const maxUsageEntries = 1 << 20

// localUsage returns the usage of one bucket, or of allBuckets, on this node. It skips buckets that
// cannot be read, since the other replicas report them.
func (s *bucketHandler) localUsage(req *peerpb.ListHints) []*peerpb.BucketUsage {
	snap := s.metadataManager.Snapshot()
	var buckets []*metadata.Bucket
	if req.GetUsageBucketId() == allBuckets {
		buckets = snap.Buckets()
	} else if b, ok := snap.BucketByID(req.GetUsageBucketId()); ok {
		buckets = append(buckets, b)
	}
	var out []*peerpb.BucketUsage
	for _, b := range buckets {
		u, err := s.localBucketUsage(b, int(req.GetUsagePartitions()))
		if err != nil {
			s.log.Warn("failed to determine the disk usage of a bucket", "bucket", b.Name, "error", err)
			continue
		}
		out = append(out, u)
	}
	return out
}

// localBucketUsage includes the sizes by partition if partitions is a valid partition count.
func (s *bucketHandler) localBucketUsage(b *metadata.Bucket, partitions int) (*peerpb.BucketUsage, error) {
	total, err := s.store.Usage(b.ID)
	if err != nil {
		return nil, err
	}
	expired := s.store.Purger().ExpiredKeys()[b.ID]
	for _, bytes := range expired {
		total.Bytes = max(total.Bytes-bytes, 0)
	}
	out := &peerpb.BucketUsage{Id: b.ID, Items: uint64(total.Items), Bytes: uint64(total.Bytes)}
	out.IndexBytes = uint64(s.store.Indexes().EntryBytes(b.ID))
	if b.IsTable {
		deleted, err := s.store.DeletedItems(b.ID)
		if err != nil {
			return nil, err
		}
		out.DeletedItems = uint64(min(deleted, total.Items))
	}
	if partitions <= 0 || storage.LeafCount%partitions != 0 {
		return out, nil
	}
	list := &peerpb.PartitionUsage{}
	out.ByPartition = list
	leaves := storage.LeafCount / partitions
	expiredByPartition := map[int]int64{}
	for leaf, bytes := range expired {
		expiredByPartition[leaf/leaves] += bytes
	}
	for p := 0; p < partitions && total.Items > 0; p++ {
		u, err := s.store.RangeUsage(storage.LeafRange{Bucket: b.ID, First: p * leaves, Last: (p+1)*leaves - 1})
		if err != nil {
			return nil, err
		}
		if u.Items > 0 {
			list.Partitions = append(list.Partitions, uint32(p))
			list.Items = append(list.Items, uint64(u.Items))
			list.Bytes = append(list.Bytes, uint64(max(u.Bytes-expiredByPartition[p], 0)))
		}
	}
	return out, nil
}

// collectUsage asks all nodes for the usage of one bucket, or of allBuckets, and returns their reports
// by bucket ID. partitions is 0 if totals suffice.
func (s *bucketHandler) collectUsage(ctx context.Context, bucketID uint64, partitions int) map[uint64]usageReports {
	reports := map[uint64]usageReports{}
	add := func(id ring.NodeID, usage []*peerpb.BucketUsage) {
		for _, u := range usage {
			if reports[u.GetId()] == nil {
				reports[u.GetId()] = usageReports{}
			}
			reports[u.GetId()][id] = u
		}
	}
	list := &peerpb.ListHints{Usage: true, UsageBucketId: bucketID, UsagePartitions: uint32(partitions)}
	add(s.self, s.localUsage(list))
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: list}}
	s.peers.Broadcast(ctx, s.view, req, func(id ring.NodeID, reply *peerpb.PeerReply) {
		add(id, reply.GetListHints().GetUsage())
	})
	return reports
}

// checkEmpty returns a *restore.DestinationOccupiedError unless a bucket is known to have no items.
// At least half of each partition's owners must respond, so that no quorum write is overlooked.
func (s *bucketHandler) checkEmpty(ctx context.Context, b *metadata.Bucket) error {
	reports := s.collectUsage(ctx, b.ID, 0)[b.ID]
	if reports.sum().items > 0 {
		return &restore.DestinationOccupiedError{Bucket: b.Name, Reason: "is not empty"}
	}
	epoch := s.metadataManager.Snapshot().Epoch
	for p := range epoch.Partitions() {
		owners, numAnswered := epoch.Owners(p, epoch.Column(b.ID, b.ReplicationGroup)), 0
		for _, id := range owners {
			if reports[id] != nil {
				numAnswered++
			}
		}
		if 2*numAnswered < len(owners) {
			return &restore.DestinationOccupiedError{Bucket: b.Name, Reason: "may have items on unreachable nodes"}
		}
	}
	return nil
}

// bucketSizes returns the sizes of buckets by ID. It omits a bucket if too few nodes respond.
func (s *bucketHandler) bucketSizes(ctx context.Context, ids ...uint64) map[uint64]bucketSize {
	snap := s.metadataManager.Snapshot()
	if len(ids) == 0 || !snap.Bootstrapped() {
		return nil
	}
	partitions := snap.Epoch.Partitions()
	reports := map[uint64]usageReports{}
	switch fits := partitions*len(snap.Buckets()) <= maxUsageEntries; {
	case len(ids) == 1, len(ids) <= maxSeparateUsageRequests && len(snap.Buckets()) > 2*maxSeparateUsageRequests:
		// Describing a table and its stream must not take longer the more buckets there are.
		separate := make([]usageReports, len(ids))
		workers.ParallelFor(len(ids), func(i int) { separate[i] = s.collectUsage(ctx, ids[i], partitions)[ids[i]] })
		for i, id := range ids {
			reports[id] = separate[i]
		}
	case fits:
		reports = s.collectUsage(ctx, allBuckets, partitions)
	default:
		reports = s.collectUsage(ctx, allBuckets, 0)
	}
	sizes := map[uint64]bucketSize{}
	for _, id := range ids {
		b, ok := snap.BucketByID(id)
		if !ok {
			continue
		}
		owners := make([][]ring.NodeID, snap.Epoch.Partitions())
		for p := range owners {
			owners[p] = snap.Epoch.Owners(p, b.ReplicationGroup)
		}
		if size, known := reports[id].size(owners); known {
			sizes[id] = size
		}
	}
	return sizes
}

// BucketUsage returns the sizes of one replica of each of the buckets, by ID. It omits a bucket if too
// few nodes respond.
func (s *bucketHandler) BucketUsage(ctx context.Context, ids []uint64) map[uint64]storage.Usage {
	usage := map[uint64]storage.Usage{}
	for id, size := range s.bucketSizes(ctx, ids...) {
		usage[id] = storage.Usage{Items: int64(size.items), Bytes: int64(size.bytes)}
	}
	return usage
}

// fillUsage sets the item count, the sizes and the use of the quota of each bucket for which they are known.
func (s *bucketHandler) fillUsage(ctx context.Context, buckets []*pb.Bucket) {
	var names []string
	for _, b := range buckets {
		names = append(names, b.GetName())
	}
	snap := s.metadataManager.Snapshot()
	sizes := s.bucketSizes(ctx, quota.Contributors(snap, names)...)
	footprints := map[uint64]quota.Footprint{}
	for id, size := range sizes {
		footprints[id] = quota.Footprint{Items: size.bytes, Indexes: size.indexBytes}
	}
	ledger := quota.NewLedger(snap, footprints)
	for _, b := range buckets {
		size, known := sizes[b.GetId()]
		if !known {
			continue
		}
		b.Items, b.Bytes, b.DeletedItems = proto.Uint64(size.items), proto.Uint64(size.bytes), size.deletedItems
		b.IndexBytes, b.StreamBytes = size.indexBytes, ledger.StreamBytes(b.GetName())
		if u, ok := ledger.Tightest(b.GetId()); ok {
			b.Quota = &pb.QuotaUse{UsedBytes: u.UsedBytes, MaxBytes: u.MaxBytes, Pattern: u.Pattern, Total: u.IsTotal}
		}
	}
}

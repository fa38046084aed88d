package topology

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// diskQueryTimeout is how long a node has to report its disk.
const diskQueryTimeout = 3 * time.Second

// collectDisks asks the members of both layouts of e, which may be a planned epoch, for their disks.
// silent lists the nodes that are alive but did not answer.
func (m *Manager) collectDisks(ctx context.Context, e *ring.Epoch) (in planner.SpaceInput, silent []ring.NodeID) {
	in = planner.SpaceInput{Epoch: e, Disks: make(map[ring.NodeID]planner.Disk), Name: m.opts.View.Name}
	var query *peerpb.DiskQuery
	var groups []int
	query, groups, in.Quorums = diskQuery(m.opts.Metadata.Snapshot(), e)
	if len(groups) == 0 {
		return in, nil
	}
	ctx, cancel := context.WithTimeout(ctx, diskQueryTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup // one goroutine per node
	for id := range membersOfBothLayouts(e) {
		if !m.opts.View.Alive(id) {
			continue
		}
		wg.Go(func() {
			reply, err := m.queryDisk(ctx, id, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, id)
			} else if report := reply.GetDisk(); len(report.GetGroups()) == len(groups) {
				in.Disks[id] = diskFromProto(reply, groups)
			}
		})
	}
	wg.Wait()
	return in, silent
}

func membersOfBothLayouts(e *ring.Epoch) map[ring.NodeID]bool {
	ids := make(map[ring.NodeID]bool)
	for _, l := range []*ring.Layout{e.Base, e.Next} {
		if l == nil {
			continue
		}
		for _, member := range l.Members() {
			ids[member.ID] = true
		}
	}
	return ids
}

// diskQuery returns the query for the buckets that can need streaming in e, the replication group of
// each of its entries, and the buckets' quorums.
func diskQuery(snap *metadata.Snapshot, e *ring.Epoch) (query *peerpb.DiskQuery, groups []int, quorums []ring.Quorums) {
	query = &peerpb.DiskQuery{Partitions: uint32(e.Partitions())}
	sets := make(map[int]*peerpb.BucketSet) // nil for a group that does not move
	for _, b := range snap.Buckets() {
		group := e.Column(b.ID, b.ReplicationGroup)
		if _, seen := sets[group]; !seen {
			sets[group] = nil
			if !e.Joint() || movesAnyPartition(e, group) {
				sets[group] = new(peerpb.BucketSet)
				query.Groups = append(query.Groups, sets[group])
				groups = append(groups, group)
			}
		}
		set := sets[group]
		if set == nil {
			continue
		}
		set.BucketIds = append(set.BucketIds, b.ID)
		if q := (ring.Quorums{N: group, R: b.R, W: b.W}); !slices.Contains(quorums, q) {
			quorums = append(quorums, q)
		}
	}
	return query, groups, quorums
}

func movesAnyPartition(e *ring.Epoch, group int) bool {
	for p := range e.Partitions() {
		if e.Moves(p, group) {
			return true
		}
	}
	return false
}

// queryDisk sends the query to a node, which may be this one. The reply has a size for each partition, so
// it uses the connection for large messages.
func (m *Manager) queryDisk(
	ctx context.Context, id ring.NodeID, query *peerpb.DiskQuery,
) (*peerpb.TellMoveReply, error) {
	req := &peerpb.TellMove{Disk: query}
	if id == m.opts.Self {
		return m.LocalProgress(req)
	}
	reply, err := m.opts.Peers.CallBulk(ctx, id, progressRequest(req))
	return reply.GetTellMove(), err
}

func diskFromProto(reply *peerpb.TellMoveReply, groups []int) planner.Disk {
	report := reply.GetDisk()
	disk := planner.Disk{
		FreeKnown: report.FreeBytes != nil, FreeBytes: report.GetFreeBytes(), AvailableBytes: report.GetAvailableBytes(),
		PausedForBytes: reply.GetProgress().GetMissingSpaceBytes(), Ratio: report.GetDiskRatio(),
		Sizes: make(map[int][]uint64),
	}
	for i, group := range groups {
		if sizes := report.GetGroups()[i].GetBytes(); len(sizes) > 0 {
			disk.Sizes[group] = sizes
		}
	}
	return disk
}

// reportDisk answers a query for this node's disk. It reads no items.
func (m *Manager) reportDisk(query *peerpb.DiskQuery) (*peerpb.DiskReport, error) {
	if err := validateDiskQuery(query); err != nil {
		return nil, err
	}
	store := m.opts.Store
	report := &peerpb.DiskReport{DiskRatio: store.DiskRatio()}
	if space := store.Disk().MeasureSpace(); space.ReserveBytes > 0 {
		report.FreeBytes = &space.FreeBytes
		report.AvailableBytes = store.Disk().RoomFor(storage.ClassDeferrable)
	}
	for _, set := range query.GetGroups() {
		sizes, err := partitionSizes(store, set.GetBucketIds(), int(query.GetPartitions()))
		if err != nil {
			return nil, err
		}
		report.Groups = append(report.Groups, &peerpb.PartitionSizes{Bytes: sizes})
	}
	return report, nil
}

func validateDiskQuery(query *peerpb.DiskQuery) error {
	if n := query.GetPartitions(); bits.OnesCount32(n) != 1 || n > ring.MaxPartitions {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid number of partitions %d: must be a power of two, at most %d", n, ring.MaxPartitions)
	}
	seen := make(map[uint64]bool)
	for _, set := range query.GetGroups() {
		if len(set.GetBucketIds()) == 0 {
			return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "a replication group has no buckets")
		}
		for _, id := range set.GetBucketIds() {
			if seen[id] {
				return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "bucket %016x is listed twice", id)
			}
			seen[id] = true
		}
	}
	return nil
}

// partitionSizes returns the logical bytes of the buckets in each partition, or nil if they are empty.
func partitionSizes(store *storage.Store, buckets []uint64, partitions int) (sizes []uint64, err error) {
	leaves := storage.LeafCount / partitions
	for _, bucket := range buckets {
		total, err := store.Usage(bucket)
		if err != nil {
			return nil, err
		}
		if total.Bytes <= 0 {
			continue
		}
		if sizes == nil {
			sizes = make([]uint64, partitions)
		}
		for p := range sizes {
			u, err := store.RangeUsage(storage.LeafRange{Bucket: bucket, First: p * leaves, Last: (p+1)*leaves - 1})
			if err != nil {
				return nil, err
			}
			sizes[p] += uint64(max(u.Bytes, 0))
		}
	}
	return sizes, nil
}

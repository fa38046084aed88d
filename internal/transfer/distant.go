package transfer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/merkle"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A rebalance can commit while a new owner is still streaming. Anti-entropy and the former owner's
// handover would then send it the same items at the same time. Between datacenters, both therefore
// wait while the stream moves, and the handover omits what all owners have.

// maxFetchPause is how long a stream still counts as moving after a page has arrived.
const maxFetchPause = 5 * time.Second

// fetchActivity tracks the page requests to distant sources.
type fetchActivity struct {
	numInFlight atomic.Int64
	lastPage    atomic.Pointer[time.Time]
}

func (a *fetchActivity) begin() { a.numInFlight.Add(1) }

func (a *fetchActivity) end(err error) {
	if err == nil {
		a.lastPage.Store(new(time.Now()))
	}
	a.numInFlight.Add(-1)
}

func (a *fetchActivity) isMoving() bool {
	last := a.lastPage.Load()
	return a.numInFlight.Load() > 0 || last != nil && time.Since(*last) < maxFetchPause
}

// StreamingFromAfar returns those of the partitions that this node owns but has yet to stream, provided
// that pages are arriving from a distant source. A stream that fails or waits thus holds up nothing.
func (mv *Mover) StreamingFromAfar(group int, partitions []int) []int {
	if !mv.distantFetches.isMoving() {
		return nil
	}
	markers, err := mv.opts.Store.TransferLog().Completed()
	if err != nil {
		return nil
	}
	e, completed := mv.opts.Metadata.Epoch(), indexCompletedRanges(markers)
	return slices.DeleteFunc(slices.Clone(partitions), func(p int) bool {
		return p >= e.Partitions() || !mv.MayBeIncomplete(e, p, group) || ownerHasData(e, p, group, 1, completed)
	})
}

// HandleReadRangeHashes returns the Merkle hashes of a partition that this node owns. The items that they
// cover are durable.
func (mv *Mover) HandleReadRangeHashes(
	ctx context.Context, epoch uint64, req *pb.ReadRangeHashes,
) (*pb.ReadRangeHashesReply, error) {
	e := mv.opts.Metadata.Epoch()
	if epoch != e.Number {
		return nil, rpcerr.NotReady("the request uses ring epoch %d, but this node is at epoch %d", epoch, e.Number)
	}
	partition, group := int(req.GetPartition()), int(req.GetN())
	buckets := mv.catalog.BucketsInGroup(group)
	if len(buckets) == 0 || partition >= e.Partitions() || !slices.Contains(e.Owners(partition, group), mv.opts.Self) {
		return nil, rpcerr.NotReady("this node does not own partition %d in replication group %d", partition, group)
	}
	if len(mv.StreamingFromAfar(group, []int{partition})) > 0 {
		return &pb.ReadRangeHashesReply{Streaming: true}, nil
	}
	hashes, _ := rangeHashes(mv.opts.Store, buckets, partitionRange(e, partition, group, 0))
	if err := mv.opts.Store.TransferLog().Sync(ctx); err != nil {
		return nil, err
	}
	return &pb.ReadRangeHashesReply{Sums: merkle.AppendHashes(nil, hashes...)}, nil
}

// errOwnerStreaming postpones a handover.
var errOwnerStreaming = errors.New("an owner is still streaming the token range")

// subrangesToHandOver returns the parts of r in which an owner may lack some of this node's items. That is
// all of r if no owner is distant, if one does not answer, or if this node has no usable hashes.
func (mv *Mover) subrangesToHandOver(ctx context.Context, e *ring.Epoch, r Range) ([]storage.Transfer, error) {
	whole := partitionRange(e, r.Partition, r.Group, 0)
	owners := e.Owners(r.Partition, r.Group)
	if !slices.ContainsFunc(owners, mv.opts.Members.IsDistant) || e.Moves(r.Partition, r.Group) ||
		!mv.opts.Metadata.Snapshot().MembersSupport(metadata.FeatureOffers) {
		return []storage.Transfer{whole}, nil
	}
	local := handoverHashes(mv.opts.Store, mv.catalog.BucketsInGroup(r.Group), whole)
	// combined differs from local wherever any owner does.
	combined := slices.Clone(local)
	for _, id := range owners {
		if !mv.opts.Members.FullyHealthy(id) {
			return []storage.Transfer{whole}, nil
		}
		reply, err := mv.opts.Peers.CallBackground(ctx, id, &pb.PeerRequest{
			Epoch: e.Number, Body: &pb.PeerRequest_ReadRangeHashes{
				ReadRangeHashes: &pb.ReadRangeHashes{N: uint32(r.Group), Partition: uint32(r.Partition)},
			},
		}, mv.opts.RequestTimeout)
		if reply.GetReadRangeHashes().GetStreaming() {
			return nil, errOwnerStreaming
		}
		remote, decodeErr := merkle.DecodeHashes(reply.GetReadRangeHashes().GetSums())
		if err != nil || decodeErr != nil || len(remote) != len(local) {
			return []storage.Transfer{whole}, nil
		}
		for i := range remote {
			if remote[i] != local[i] {
				combined[i] = remote[i]
			}
		}
	}
	return differingSubranges(whole, local, combined), nil
}

// handoverHashes returns a former owner's hashes of a range, or nil if they may omit a write. A
// quarantined item holds the writes that followed its corruption, but is missing from its Merkle leaf.
func handoverHashes(s Store, buckets []uint64, rng storage.Transfer) []merkle.Hash {
	first, last := storage.LeafOf(rng.FirstToken), storage.LeafOf(rng.LastToken)
	if found, err := s.MerkleTrees().HasQuarantinedItems(buckets, first, last); found || err != nil {
		return nil
	}
	hashes, _ := rangeHashes(s, buckets, rng)
	return hashes
}

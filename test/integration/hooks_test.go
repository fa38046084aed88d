package integration

import (
	"context"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// BucketID returns the ID of an existing bucket.
func (n nodeHooks) BucketID(name string) uint64 {
	b, _ := n.metadataManager.Snapshot().Bucket(name)
	return b.ID
}

// DeliverEpoch merges a committed epoch into the node's cluster metadata, as if it had arrived by gossip.
func (n nodeHooks) DeliverEpoch(ctx context.Context, e *ring.Epoch) error {
	doc := new(peerpb.ClusterDocument)
	if err := proto.Unmarshal(n.metadataManager.EncodedDocument(), doc); err != nil {
		return err
	}
	doc.Epochs[e.Number] = ring.AppendEpoch(nil, e)
	raw, err := proto.Marshal(doc)
	if err != nil {
		return err
	}
	_, err = n.metadataManager.MergeRemote(ctx, raw)
	return err
}

// KnowsClockBoundOf reports whether this node has recorded the latest HLC upper bound of the other node's
// current process.
func (n nodeHooks) KnowsClockBoundOf(other *node.Node) bool {
	return n.rollbackDetector.PeerClockBound(other.ID(), other.Store().ProcessID()) >= other.Store().HLCBound()
}

// SendHint sends an item's state to another node in a hinted handoff request tagged with the given
// epoch.
func (n nodeHooks) SendHint(ctx context.Context, to ring.NodeID, epoch uint64, item causal.ItemKey, s causal.State) error {
	_, err := n.peers.CallBulk(ctx, to, &peerpb.PeerRequest{Epoch: epoch, Body: &peerpb.PeerRequest_Handoff{Handoff: &peerpb.Handoff{
		Item: replica.ItemAddress(item), State: causal.AppendState(nil, s), Conflict: metadata.PolicyToProto(causal.Siblings), N: 3,
	}}})
	return err
}

// RebalanceBlockers polls the other nodes and returns the conditions that block the commit of the current
// rebalance.
func (n nodeHooks) RebalanceBlockers(ctx context.Context) []ring.Block {
	return n.rangeStreamer.PollCommitBlockers(ctx, transfer.NewCompletionTracker(n.metadataManager.Epoch(),
		n.metadataManager.Snapshot().DistinctQuorums()))
}

// FetchFirstPage requests the first page of partition p at N=3 from source, tagging the request with the
// given epoch.
func (n nodeHooks) FetchFirstPage(ctx context.Context, source ring.NodeID, epoch uint64, p int) error {
	first, last := n.metadataManager.Epoch().PartitionRange(p)
	_, err := n.rangeStreamer.FetchPage(ctx, source, epoch,
		&peerpb.PullRange{N: 3, FirstToken: uint64(first), LastToken: uint64(last)})
	return err
}

// PeerReportsIncomplete reads an item at N=3 from a peer and then scans its bucket. It reports which of
// the replies mark the peer as incomplete.
func (n nodeHooks) PeerReportsIncomplete(ctx context.Context, by ring.NodeID, item causal.ItemKey) (read, scan bool, err error) {
	epoch := n.metadataManager.Epoch().Number
	one, err := workers.Await(func(done func(coordinator.ReadReply, error)) {
		n.replicas.Read(ctx, by, coordinator.ReadRequest{Item: item, Group: 3, Epoch: epoch}, done)
	})
	if err != nil {
		return false, false, err
	}
	all, err := n.replicas.Range(ctx, by, coordinator.RangeRequest{Bucket: item.Bucket, Group: 3, Epoch: epoch})
	return one.StillStreaming, all.StillStreaming, err
}

// StreamingProgress returns the progress of the node's range streaming.
func (n nodeHooks) StreamingProgress() transfer.Progress { return n.rangeStreamer.StreamProgress() }

// CloseTimestampThrough asks the node to close a timestamp, as the leader of a watermark round at the current epoch
// would.
func (n nodeHooks) CloseTimestampThrough(ctx context.Context, through causal.HLC) error {
	at, err := n.clockGuard.NowAfter(through)
	if err == nil {
		_, err = n.watermarkRounds.CloseTimestamp(ctx, n.peers.EpochNumber(),
			&peerpb.Attest{At: uint64(at), Through: uint64(through)})
	}
	return err
}

// NextHLC returns a new timestamp from the node's HLC.
func (n nodeHooks) NextHLC() (causal.HLC, error) { return n.clockGuard.NowAfter(0) }

// DeclarePeerDead declares another node permanently dead.
func (n nodeHooks) DeclarePeerDead(ctx context.Context, id ring.NodeID) error {
	return n.metadataManager.DeclareDead(ctx, id)
}

// LockWatermarks blocks changes to the node's replica watermarks until release is called.
func (n nodeHooks) LockWatermarks() (release func()) {
	return n.watermarkGuard.Lock()
}

// SimulateDiskRollback simulates the detection of a disk rollback, which makes the node rebuild all its
// replicas.
func (n nodeHooks) SimulateDiskRollback() {
	if n.rollbackDetector.CheckClockRollback(n.Store().HLCBound()) {
		n.rollbackDetector.HandleRollback()
	}
}

// AdvanceLowWatermark advances the low watermark of a token range at N=3, as if the range had been fully
// streamed.
func (n nodeHooks) AdvanceLowWatermark(ctx context.Context, first, last ring.Token, lowWatermark causal.HLC) error {
	w := transfer.Task{Transfer: storage.Transfer{FirstToken: uint64(first), LastToken: uint64(last), Group: 3}}
	return n.watermarks.AdvanceStreamedWatermarks(ctx,
		[]transfer.WatermarkUpdate{{Task: w, LowWatermark: lowWatermark}})
}

// DropPartition drops partition p at N=3, as if the drop had been planned at epoch e.
func (n nodeHooks) DropPartition(ctx context.Context, e *ring.Epoch, p int) error {
	first, last := e.PartitionRange(p)
	_, err := n.rangeStreamer.DropRange(ctx, e, transfer.Range{Partition: p, Group: 3, FirstToken: uint64(first),
		LastToken: uint64(last)})
	return err
}

// LowWatermarkAt returns the node's low watermark at N=3 for the partition that contains a token.
func (n nodeHooks) LowWatermarkAt(t ring.Token) causal.HLC {
	return n.Store().WatermarksFor(3, uint64(t)).LowWatermark
}

// ResumeRebuild resumes a rebuild in which only partition p of epoch e, at N=3, has been compared
// with all nodes. It reports whether the partition that now has number p is still rebuilding.
func (n nodeHooks) ResumeRebuild(ctx context.Context, e *ring.Epoch, p int) bool {
	r := antientropy.NewRebuild(0)
	for _, m := range e.Base.Members() {
		r.MarkSynced(m.ID, 0, true)
	}
	n.rebuilder.Rebuild(ctx, &repair.RebuildState{PartitionBits: watermark.PartitionBits(e),
		ByPartition: map[antientropy.GroupPartition]*antientropy.Rebuild{{Group: 3, Partition: p}: r}})
	first, _ := n.metadataManager.Epoch().PartitionRange(p)
	return n.Store().WatermarksFor(3, uint64(first)).Rebuilding
}

// InitialRebalanceProgress returns the rebalance progress that the node reports before it has planned which
// ranges to stream.
func (n nodeHooks) InitialRebalanceProgress() *pb.MoveProgress {
	return n.rangeStreamer.ProgressForEpochs(0, 0)
}

// ExhaustMemoryQuota reserves the entire memory quota for large requests, and returns a function
// that releases it.
func (n nodeHooks) ExhaustMemoryQuota(t interface{ Fatal(...any) }) (release func()) {
	var s inflight.Reservation
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.Grow(ctx, n.admission.MemoryPool(), math.MaxInt64); err != nil {
		t.Fatal(err)
	}
	return s.Release
}

// LargeRequestMemory returns the current bound on the memory quotas of large requests.
func (n nodeHooks) LargeRequestMemory() int64 { return n.admission.MemoryPool().Limit() }

// ClusterKeyState returns the number of shared cluster keys and the 1-based index of the key that encrypts
// gossip, or 0 if gossip is not encrypted.
func (n nodeHooks) ClusterKeyState() (shared, inUse int) {
	keys := n.accessControl.Manager().Keys()
	if k, used := keys.Active(n.opts.Now()); used && n.membership.Stats().Encrypted {
		inUse = len(keys) - slices.Index(keys, k)
	}
	return len(keys), inUse
}

// Change performs a linearizable write with this node as the coordinator.
func (n nodeHooks) Change(ctx context.Context, req coordinator.ChangeRequest) (coordinator.ChangeResult, error) {
	return n.coordinator.Change(ctx, req)
}

// ReadLinearizable performs a linearizable read with this node as the coordinator.
func (n nodeHooks) ReadLinearizable(ctx context.Context, req coordinator.GetRequest) (coordinator.GetResult, error) {
	return n.coordinator.GetLinearizable(ctx, req)
}

// StartVote delivers a Paxos message to the node's local acceptor.
func (n nodeHooks) StartVote(
	ctx context.Context, v storage.VoteRequest,
) (register.Reply[causal.State], storage.Commit, error) {
	return n.Store().Acceptor().StartVote(ctx, v)
}

// RestoreStartedAt returns the start time of the last restore into a bucket.
func (n nodeHooks) RestoreStartedAt(bucket string) causal.HLC {
	b, _ := n.metadataManager.Snapshot().Bucket(bucket)
	return b.RestoreStartedAt()
}

// PeerRequestsSent returns the number of requests that the node has sent to other nodes.
func (n nodeHooks) PeerRequestsSent() int {
	return int(n.peerPool.Stats(false).Requests + n.peerPool.Stats(true).Requests)
}

// CallPeer sends a request to another node at the current epoch.
func (n nodeHooks) CallPeer(ctx context.Context, to ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	req.Epoch = n.peers.EpochNumber()
	return n.peers.Call(ctx, to, req)
}

// LatestHLC returns the highest timestamp that the node has issued or observed.
func (n nodeHooks) LatestHLC() causal.HLC { return n.clock.Latest() }

// AdvertiseVersion makes the running node claim another version.
func (n nodeHooks) AdvertiseVersion(ctx context.Context, version string) error {
	self := n.metadataManager.Self()
	self.Version = version
	return n.metadataManager.SetSelf(ctx, self)
}

// MembersSupport reports whether the node knows that all members support a feature level.
func (n nodeHooks) MembersSupport(level uint32) bool {
	return n.metadataManager.Snapshot().MembersSupport(level)
}

// AdmitsFeatureLevel reports whether a node with the given feature level could join the cluster.
func (n nodeHooks) AdmitsFeatureLevel(level uint32) bool {
	other := n.metadataManager.Self()
	other.FeatureLevel = level
	return n.metadataManager.Snapshot().CheckCompatible(other) == nil
}

// PeerLatency returns the failure detector's smoothed round-trip time to a peer.
func (n nodeHooks) PeerLatency(peer ring.NodeID) time.Duration {
	return n.failureDetector.Latency(peer)
}

// HasClientTraffic reports whether the node's background work yields to clients.
func (n nodeHooks) HasClientTraffic() bool { return n.backgroundBudget.ClientLoad().Active }

// Allowance returns the extra time that a request gets because it waits for other datacenters.
func (n nodeHooks) Allowance(req any) time.Duration { return n.admission.Remote.Allowance(req) }

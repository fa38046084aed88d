package node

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
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/register"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// BucketID returns the ID of an existing bucket.
func (n *Node) BucketID(name string) uint64 {
	b, _ := n.metadataManager.Snapshot().Bucket(name)
	return b.ID
}

// Ring is the epoch that the node has.
func (n *Node) Ring() *ring.Epoch { return n.metadataManager.Epoch() }

// Hear has the node hear of a decided epoch, as gossip would tell it.
func (n *Node) Hear(ctx context.Context, e *ring.Epoch) error {
	doc := new(pb.ClusterDocument)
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

// Heard reports whether the present process of a member has told this node how far its clock has come.
func (n *Node) Heard(other *Node) bool {
	return n.rollbackDetector.PeerClockBound(other.id, other.store.ProcessID()) >= other.store.HLCBound()
}

// SendHint hands an item's state to a node as a hint, named with an epoch.
func (n *Node) SendHint(ctx context.Context, to ring.NodeID, epoch uint64, item causal.ItemKey, s causal.State) error {
	_, err := n.peers.CallBulk(ctx, to, &pb.PeerRequest{Epoch: epoch, Body: &pb.PeerRequest_Handoff{Handoff: &pb.Handoff{
		Item: replica.ItemAddress(item), State: causal.AppendState(nil, s), Conflict: metadata.PolicyToProto(causal.Siblings), N: 3,
	}}})
	return err
}

// Blocked says what a commit of the move under way waits for, as this node hears from the others.
func (n *Node) Blocked(ctx context.Context) []ring.Block {
	return n.rangeStreamer.PollCommitBlockers(ctx, transfer.NewTracker(n.metadataManager.Epoch(),
		n.metadataManager.Snapshot().DistinctQuorums()))
}

// AskPage asks another node for the first page of a partition at N=3, as one that planned at an epoch.
func (n *Node) AskPage(ctx context.Context, source ring.NodeID, epoch uint64, p int) error {
	first, last := n.metadataManager.Epoch().PartitionRange(p)
	_, err := n.rangeStreamer.FetchPage(ctx, source, epoch,
		&pb.PullRange{N: 3, FirstToken: uint64(first), LastToken: uint64(last)})
	return err
}

// ToldIncomplete reads an item at N=3 from a peer and then scans its bucket. It reports which of
// the replies mark the peer as incomplete.
func (n *Node) ToldIncomplete(ctx context.Context, by ring.NodeID, item causal.ItemKey) (read, scan bool, err error) {
	epoch := n.metadataManager.Epoch().Number
	one, err := workers.Await(func(done func(coordinator.ReadReply, error)) {
		n.replicas.Read(ctx, by, coordinator.ReadRequest{Item: item, Group: 3, Epoch: epoch}, done)
	})
	if err != nil {
		return false, false, err
	}
	all, err := n.replicas.Range(ctx, by, coordinator.RangeRequest{Bucket: item.Bucket, Group: 3, Epoch: epoch})
	return one.Incomplete, all.Incomplete, err
}

// Pulling is how far the node's pull has come.
func (n *Node) Pulling() transfer.Progress { return n.rangeStreamer.StreamProgress() }

// Vouch asks the node to attest a time, as one that leads a round at the present epoch.
func (n *Node) Vouch(ctx context.Context, through causal.HLC) error {
	at, err := n.clockGuard.NowAfter(through)
	if err == nil {
		_, err = n.watermarkRounds.CloseTimestamp(ctx, n.peers.EpochNumber(),
			&pb.Attest{At: uint64(at), Through: uint64(through)})
	}
	return err
}

// Stamp is a new reading of the node's clock.
func (n *Node) Stamp() (causal.HLC, error) { return n.clockGuard.NowAfter(0) }

// GiveUp has the node note that another one never comes back.
func (n *Node) GiveUp(ctx context.Context, id ring.NodeID) error {
	return n.metadataManager.DeclareDead(ctx, false, id)
}

// HoldClaims keeps the node from changing what it claims, until release is called.
func (n *Node) HoldClaims() (release func()) {
	return n.watermarkGuard.Lock()
}

// RebuildAll has the node find that its disk is an old one.
func (n *Node) RebuildAll() {
	if n.rollbackDetector.CheckClockRollback(n.store.HLCBound()) {
		n.rollbackDetector.HandleRollback()
	}
}

// VouchFor raises what the node claims of a partition at N=3 as when that has been pulled whole.
func (n *Node) VouchFor(ctx context.Context, first, last ring.Token, floor causal.HLC) error {
	w := transfer.Task{Transfer: storage.Transfer{First: uint64(first), Last: uint64(last), Group: 3}}
	return n.watermarks.AdvanceStreamedWatermarks(ctx, []transfer.WatermarkUpdate{{Task: w, LowWatermark: floor}})
}

// DropPartition drops a partition at N=3 as was planned at an epoch.
func (n *Node) DropPartition(ctx context.Context, e *ring.Epoch, p int) error {
	first, last := e.PartitionRange(p)
	_, err := n.rangeStreamer.DropRange(ctx, e, transfer.Range{Partition: p, Group: 3, First: uint64(first),
		Last: uint64(last)})
	return err
}

// Floor is what the node claims at N=3 of the partition that a token is in.
func (n *Node) Floor(t ring.Token) causal.HLC {
	return n.store.WatermarksFor(3, uint64(t)).LowWatermark
}

// RebuildFurther resumes a rebuild in which only partition p of epoch e, at N=3, has been compared
// with all nodes. It reports whether the partition that now has number p is still rebuilding.
func (n *Node) RebuildFurther(ctx context.Context, e *ring.Epoch, p int) bool {
	r := antientropy.NewRebuild(0)
	for _, m := range e.Base.Members() {
		r.MarkSynced(m.ID, 0, true)
	}
	n.rebuilder.Rebuild(ctx, &repair.RebuildState{PartitionBits: watermark.PartitionBits(e),
		ByPartition: map[antientropy.GroupPartition]*antientropy.Rebuild{{Group: 3, Partition: p}: r}})
	first, _ := n.metadataManager.Epoch().PartitionRange(p)
	return n.store.WatermarksFor(3, uint64(first)).Rebuilding
}

// ProgressAtStart is what the node says of moves before it has found out what is to be pulled.
func (n *Node) ProgressAtStart() *pb.MoveProgress {
	return n.rangeStreamer.ProgressForEpochs(0, 0)
}

// TakeRoom takes all that large requests may have, until giveBack.
func (n *Node) TakeRoom(t interface{ Fatal(...any) }) (giveBack func()) {
	var s inflight.Reservation
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := s.Grow(ctx, n.admission.MemoryPool(), math.MaxInt64); err != nil {
		t.Fatal(err)
	}
	return s.Release
}

// Keys are how many secrets the node shares with others, and which of them seals its gossip: 1 is the first, 0 none.
func (n *Node) Keys() (shared, inUse int) {
	keys := n.accessControl.Manager().Keys()
	if k, used := keys.Active(n.opts.Now()); used && n.membership.Stats().Encrypted {
		inUse = len(keys) - slices.Index(keys, k)
	}
	return len(keys), inUse
}

// Change has the owners of an item in a linear bucket agree on a change, with this node as coordinator.
func (n *Node) Change(ctx context.Context, req coordinator.ChangeRequest) (coordinator.ChangeResult, error) {
	return n.coordinator.Change(ctx, req)
}

// GetLatest reads such an item.
func (n *Node) GetLatest(ctx context.Context, req coordinator.GetRequest) (coordinator.GetResult, error) {
	return n.coordinator.GetLinearizable(ctx, req)
}

// StartVote asks the node's copy of such an item for its vote.
func (n *Node) StartVote(
	ctx context.Context, v storage.VoteRequest,
) (register.Answer[causal.State], storage.Commit, error) {
	return n.store.Acceptor().StartVote(ctx, v)
}

// PeerRequestsSent returns the number of requests that the node has sent to other nodes.
func (n *Node) PeerRequestsSent() int { return int(metricSource{n}.transportStats().Requests) }

// CallPeer sends a request to another node at the current epoch.
func (n *Node) CallPeer(ctx context.Context, to ring.NodeID, req *pb.PeerRequest) (*pb.PeerReply, error) {
	req.Epoch = n.peers.EpochNumber()
	return n.peers.Call(ctx, to, req)
}

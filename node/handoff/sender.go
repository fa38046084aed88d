// Package handoff connects hinted handoff to the cluster. Sender routes and delivers the hints that
// package hinted replays, and HintDrainCheck reports whether other nodes still hold hints for this one.
package handoff

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/replica"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Sender delivers hints to their targets or, if the ring has changed, to the current owners.
type Sender struct {
	view        *cluster.View
	peers       *peers.Peers
	coordinator *coordinator.Coordinator
	lateWrites  *LateWriteLog
}

// NewSender returns a Sender.
func NewSender(view *cluster.View, p *peers.Peers, c *coordinator.Coordinator, lateWrites *LateWriteLog) *Sender {
	return &Sender{view: view, peers: p, coordinator: c, lateWrites: lateWrites}
}

// IsLocalOwner reports whether this node is an owner of k. During a rebalance, owners in both the
// old and the new ring layout count. An owner keeps its copy of an item when the item's hint is
// deleted. The result is also true for an unknown bucket, because this node may not have learned of
// the bucket yet.
func (s *Sender) IsLocalOwner(k storage.Key) bool {
	snap := s.view.Snapshot()
	b, ok := snap.BucketByID(k.Bucket)
	if !ok || !snap.Bootstrapped() {
		return true
	}
	return snap.Epoch.IsOwner(snap.Epoch.PartitionOf(ring.Token(k.Token)), b.ReplicationGroup, s.view.Self())
}

// Send delivers a batch of hints concurrently and returns one result for each.
func (s *Sender) Send(ctx context.Context, target ring.NodeID, batch []hinted.Handoff) []error {
	errs := make([]error, len(batch))
	send := func(i int) {
		if errs[i] = s.send(ctx, target, batch[i]); errs[i] == nil {
			s.lateWrites.logHandoff(ctx, target, batch[i], s.OwnersChanged(batch[i].Hint))
		}
	}
	if slices.ContainsFunc(batch, func(h hinted.Handoff) bool { return s.OwnersChanged(h.Hint) }) {
		// Writes to the current owners compete with client requests, so fewer run at once.
		workers.ParallelFor(len(batch), send)
		return errs
	}
	var sends sync.WaitGroup
	for i := range batch {
		sends.Go(func() { send(i) })
	}
	sends.Wait()
	return errs
}

const (
	// maxDistantBatchItems leaves room for anti-entropy among a stream's 4,096 requests.
	maxDistantBatchItems = 1536
	// maxHintsPerTarget limits the large batches of all senders together to half of the peer
	// requests that a node serves at once.
	maxHintsPerTarget = 8192
)

// BatchItems returns the number of hints to send to a distant target per round trip, or 0 if the
// target is near.
func (s *Sender) BatchItems(target ring.NodeID) int {
	snap := s.view.Snapshot()
	if !s.view.IsDistant(target) || !snap.Bootstrapped() {
		return 0
	}
	numSenders := max(len(snap.Members())-1, 1)
	return min(maxDistantBatchItems, maxHintsPerTarget/numSenders)
}

// send delivers one hint. Normally it sends the item's versions to target, on the stream for
// background traffic. The request carries this node's current ring epoch, in which target owns the
// item; target rejects the request if its own epoch disagrees.
//
// If the item's owners have changed since the hinted write (see OwnersChanged), send ignores target
// and calls WriteToOwners.
func (s *Sender) send(ctx context.Context, target ring.NodeID, h hinted.Handoff) error {
	snap := s.view.Snapshot()
	if s.OwnersChanged(h.Hint) {
		return s.WriteToOwners(ctx, h.Hint.Key, h.State)
	}
	b, err := liveBucket(snap, h.Hint.Key.Bucket)
	if b == nil {
		return err
	}
	return s.peers.SendState(ctx, target, h.State, &peerpb.PeerRequest{
		Epoch: snap.Epoch.Number,
		Body: &peerpb.PeerRequest_Handoff{Handoff: &peerpb.Handoff{
			Item: replica.ItemAddress(itemKey(h.Hint.Key)), State: causal.AppendState(nil, h.State),
			Conflict: metadata.PolicyToProto(b.Policy), N: uint32(b.ReplicationGroup),
		}},
	})
}

// WriteToOwners writes an item's state to a write quorum of its current owners. If this node is
// leaving the cluster, the write must reach all owners: the local copy is about to be deleted, and
// no node would keep a hint for an owner that is down. A node that self-healing removed does not wait for
// the owners that may be waiting for it to rejoin: its successor, or a minority that is down or full.
func (s *Sender) WriteToOwners(ctx context.Context, k storage.Key, state causal.State) error {
	snap := s.view.Snapshot()
	b, err := liveBucket(snap, k.Bucket)
	if b == nil {
		return err
	}
	w := b.W
	if !snap.IsNonLeavingMember(s.view.Self()) {
		w = ring.All
	}
	var excused ring.NodeID
	if successor, replaced := snap.Successor(s.view.Self()); replaced && !s.view.Alive(successor) {
		excused = successor
	}
	return s.coordinator.WriteToOwners(ctx, coordinator.WriteToOwnersRequest{
		W: w, Excused: excused, ExcuseMinority: snap.Departed[s.view.Self()].Automatic,
		WriteRequest: coordinator.WriteRequest{
			Item: itemKey(k), Group: b.ReplicationGroup, Policy: b.Policy, State: state, Background: true,
		},
	})
}

// liveBucket returns a bucket by its ID. It returns nil and no error for a dropped bucket, whose
// items need no delivery.
func liveBucket(snap *metadata.Snapshot, id uint64) (*metadata.Bucket, error) {
	if snap.IsBucketDropped(id) {
		return nil, nil
	}
	b, ok := snap.BucketByID(id)
	if !ok {
		return nil, fmt.Errorf("the item belongs to unknown bucket %x", id)
	}
	return b, nil
}

func itemKey(k storage.Key) causal.ItemKey {
	return causal.ItemKey{Bucket: k.Bucket, Partition: k.Partition, Sort: k.Sort}
}

// OwnersChanged reports whether a hint must go to the current owners instead of its target,
// because the owners have changed or this node is no longer a member. A hint for a bucket that this
// node does not know, or that was dropped, waits for its target as long as both are members.
func (s *Sender) OwnersChanged(h storage.Hint) bool {
	snap := s.view.Snapshot()
	if !snap.Bootstrapped() {
		return false
	}
	if !snap.IsMember(s.view.Self()) {
		return true
	}
	b, ok := snap.BucketByID(h.Key.Bucket)
	if !ok {
		return !snap.IsMember(ring.NodeID(h.Target))
	}
	return ownersChangedSinceHint(snap.Epoch, h, b.ReplicationGroup)
}

// RingChangedSince reports whether OwnersChanged can be true for a hint of this or a later epoch.
func (s *Sender) RingChangedSince(epoch uint64) bool {
	snap := s.view.Snapshot()
	return !snap.IsMember(s.view.Self()) || snap.Epoch.Number > epoch
}

// ownersChangedSinceHint reports whether the item's owners have changed since the oldest write that
// h covers.
func ownersChangedSinceHint(epoch *ring.Epoch, h storage.Hint, group int) bool {
	return epoch.Changed(epoch.PartitionOf(ring.Token(h.Key.Token)), group) > h.Epoch
}

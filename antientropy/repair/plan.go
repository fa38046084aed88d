package repair

import (
	"math/bits"
	"slices"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/ring"
)

// ScheduledPeers returns the members with which this node initiates anti-entropy. In each pair, the
// node with the lower ID initiates.
func (s *Sessions) ScheduledPeers() []ring.NodeID {
	snap := s.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() || len(snap.Buckets()) == 0 {
		return nil
	}
	var out []ring.NodeID
	for _, m := range snap.Members() {
		if slices.Compare(s.opts.Self[:], m.ID[:]) < 0 {
			out = append(out, m.ID)
		}
	}
	return out
}

// Plan returns the buckets and partitions to compare when this node initiates a session with a
// peer. During a rebalance, only current owners sync. Future owners get the data through range
// streaming, so a session would send it to them a second time.
func (s *Sessions) Plan(id ring.NodeID) antientropy.SyncPlan {
	return s.SharedPlan(s.opts.Self, id, func(e *ring.Epoch, p, k int, a, b ring.NodeID) bool {
		owners := e.Owners(p, k)
		return slices.Contains(owners, a) && slices.Contains(owners, b)
	})
}

// responderPlan returns the buckets and partitions that the given peer may ask this node to
// compare: all that both nodes own, or will both own after the current rebalance.
func (s *Sessions) responderPlan(id ring.NodeID) antientropy.SyncPlan {
	return s.SharedPlan(s.opts.Self, id, (*ring.Epoch).Shares)
}

// SharedPlan returns the buckets and partitions that nodes a and b share. isShared reports whether
// they share partition p of replication group k. During a rebalance, two nodes share a partition
// only if both are current owners or both are future owners. Range streaming moves data from
// current to future owners.
func (s *Sessions) SharedPlan(
	a, b ring.NodeID, isShared func(e *ring.Epoch, p, k int, a, b ring.NodeID) bool,
) antientropy.SyncPlan {
	snap := s.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() {
		return antientropy.SyncPlan{}
	}
	epoch := snap.Epoch
	plan := antientropy.SyncPlan{Epoch: epoch.Number, PartitionBits: bits.Len(uint(epoch.Partitions())) - 1}
	byGroup := make(map[int]*antientropy.SharedReplicationGroup)
	for _, b := range snap.Buckets() {
		if byGroup[b.ReplicationGroup] == nil {
			byGroup[b.ReplicationGroup] = &antientropy.SharedReplicationGroup{Group: b.ReplicationGroup}
		}
		byGroup[b.ReplicationGroup].Buckets = append(byGroup[b.ReplicationGroup].Buckets, b.ID)
	}
	for group, shared := range byGroup {
		slices.Sort(shared.Buckets)
		for _, bucket := range shared.Buckets {
			b, _ := snap.BucketByID(bucket)
			shared.Policies = append(shared.Policies, b.Policy)
		}
		for p := range epoch.Partitions() {
			if isShared(epoch, p, group, a, b) {
				shared.Partitions = append(shared.Partitions, p)
			}
		}
		if len(shared.Partitions) > 0 {
			plan.Groups = append(plan.Groups, *shared)
		}
	}
	slices.SortFunc(plan.Groups, func(a, b antientropy.SharedReplicationGroup) int { return a.Group - b.Group })
	return plan
}

// sharedPartitions returns the partitions that this node and the given peer both own.
func (s *Sessions) sharedPartitions(id ring.NodeID) []antientropy.GroupPartition {
	var out []antientropy.GroupPartition
	for _, share := range s.responderPlan(id).Groups {
		for _, p := range share.Partitions {
			out = append(out, antientropy.GroupPartition{Group: share.Group, Partition: p})
		}
	}
	return out
}

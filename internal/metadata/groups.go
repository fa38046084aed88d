package metadata

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// Groups returns the replication groups of all existing buckets in ascending order. A replication
// group is a set of buckets that share the same replica placement.
func (s *Snapshot) Groups() []int {
	var out []int
	for _, b := range s.Buckets() {
		out = append(out, b.ReplicationGroup)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// linearizableGroups is like Groups, but only for linearizable buckets.
func (s *Snapshot) linearizableGroups() []int {
	return slices.DeleteFunc(s.Groups(), func(group int) bool {
		return !slices.ContainsFunc(s.Buckets(), func(b *Bucket) bool { return b.ReplicationGroup == group && b.Policy == causal.Linear })
	})
}

// DistinctQuorums returns the distinct combinations of replication group, R and W among all
// buckets, sorted. In each result, the N field holds the replication group rather than the
// replication factor.
func (s *Snapshot) DistinctQuorums() []ring.Quorums {
	var out []ring.Quorums
	for _, b := range s.Buckets() {
		out = append(out, ring.Quorums{N: b.ReplicationGroup, R: b.R, W: b.W})
	}
	slices.SortFunc(out, func(a, b ring.Quorums) int {
		return cmp.Or(cmp.Compare(a.N, b.N), cmp.Compare(a.R, b.R), cmp.Compare(a.W, b.W))
	})
	return slices.Compact(out)
}

// DedicatedGroupBucketName returns the name of the only bucket in a dedicated replication group. A
// bucket gets a dedicated group when its replication factor is changed. If the bucket has been
// dropped, the result is its ID in hex. For the group of a placement, it is "group" and the number.
// For the group of a replication factor, it is "".
func (s *Snapshot) DedicatedGroupBucketName(group int) string {
	resized, ok := s.Epoch.Resized(group)
	if !ok {
		return ""
	}
	if resized.Shared() {
		return fmt.Sprintf("group %d", group)
	}
	if b, exists := s.BucketByID(resized.Bucket); exists {
		return b.Name
	}
	return fmt.Sprintf("%016x", resized.Bucket)
}

// GroupName returns a replication group's display name: its replication factor, followed by the
// bucket name if only that bucket uses the group (see DedicatedGroupBucketName).
func (s *Snapshot) GroupName(group int) string {
	count := strconv.Itoa(s.Epoch.Replicas(group))
	if bucket := s.DedicatedGroupBucketName(group); bucket != "" {
		return count + " (" + bucket + ")"
	}
	return count
}

// LostNodes returns the nodes whose replicas an operator has declared lost.
func (s *Snapshot) LostNodes() map[ring.NodeID]bool {
	out := make(map[ring.NodeID]bool)
	for id, d := range s.Departed {
		if d.DataLost {
			out[id] = true
		}
	}
	return out
}

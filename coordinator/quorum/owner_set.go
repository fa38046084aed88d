package quorum

import "math/bits"

// OwnerSet is a set of owners in which a request needs a quorum: the current or the future owners
// during a rebalance, or the owners in one datacenter at a per-datacenter consistency level. An
// answer counts in every set that contains its replica.
type OwnerSet struct {
	// N is the replication factor of the set.
	N int
	// QuorumSize is W for a put and R for a get.
	QuorumSize int
	// WriteBackQuorum applies to a get whose replicas disagree. It is the number of replicas that must
	// store the merged state before the get returns. Zero means N-QuorumSize+1, or 1 if QuorumSize
	// is 1.
	WriteBackQuorum int
	// Replicas holds the members of the set. For a put, they are the owners. For a get, they also
	// include the fallbacks that substitute for those owners.
	Replicas ReplicaSet
}

// effectiveWriteBackQuorum returns how many replicas must hold the merged state of a get, deriving
// the number from N and QuorumSize if WriteBackQuorum is zero.
func (s *OwnerSet) effectiveWriteBackQuorum() int {
	switch {
	case s.WriteBackQuorum > 0:
		return s.WriteBackQuorum
	case s.QuorumSize > 1:
		return s.N - s.QuorumSize + 1
	}
	return 1
}

// ReplicaSet is a bit set of replica indexes. A request involves at most 60 replicas: 15 owners and
// 15 fallbacks in each of the two ring layouts of a rebalance.
type ReplicaSet uint64

// With returns the set with replica added. replica must not be negative.
func (p ReplicaSet) With(replica int) ReplicaSet { return p | 1<<replica }

// Has reports whether the set contains replica, which must not be negative.
func (p ReplicaSet) Has(replica int) bool { return p>>replica&1 == 1 }

// firstNReplicas returns the set of the replicas 0 to n-1.
func firstNReplicas(n int) ReplicaSet { return 1<<max(0, n) - 1 }

// MaxOwnerSets is the maximum number of owner sets in a request. An item's owners are in at most
// 7 datacenters, each of which can form its own set. A rebalance involves two ring
// layouts, which gives 2 × 7 sets.
const MaxOwnerSets = 14

// ownerSetCounts holds one counter per owner set.
type ownerSetCounts [MaxOwnerSets]int8

func (t ownerSetCounts) plus(u ownerSetCounts) ownerSetCounts {
	for i := range u {
		t[i] += u[i]
	}
	return t
}

// ownerSetMask is a bit set of owner set indexes.
type ownerSetMask uint16

// ownerSets lists the owner sets of a request. It is never empty.
type ownerSets []OwnerSet

// newOwnerSets returns the plan's owner sets. If there are none, its second argument becomes the
// only set.
func newOwnerSets(plan []OwnerSet, single OwnerSet) ownerSets {
	if len(plan) > 0 {
		return plan
	}
	return ownerSets{single}
}

// countReplica increments the counter of each set that contains the replica.
func (s ownerSets) countReplica(t *ownerSetCounts, replica int) {
	for i := range s {
		if s[i].Replicas.Has(replica) {
			t[i]++
		}
	}
}

// containing returns the sets that contain the replica.
func (s ownerSets) containing(replica int) (mask ownerSetMask) {
	for i := range s {
		if s[i].Replicas.Has(replica) {
			mask |= 1 << i
		}
	}
	return mask
}

// quorumSizes returns the quorum size of each set.
func (s ownerSets) quorumSizes() (need ownerSetCounts) {
	for i := range s {
		need[i] = int8(s[i].QuorumSize)
	}
	return need
}

// unsatisfied returns the owner sets that have too few replicas: each set i with have[i] < need[i].
func (s ownerSets) unsatisfied(have, need ownerSetCounts) (mask ownerSetMask) {
	for i := range s {
		if have[i] < need[i] {
			mask |= 1 << i
		}
	}
	return mask
}

// satisfied reports whether every set has its quorum.
func (s ownerSets) satisfied(have ownerSetCounts) bool {
	return s.unsatisfied(have, s.quorumSizes()) == 0
}

// numContaining returns how many sets in mask contain the replica.
func (s ownerSets) numContaining(mask ownerSetMask, replica int) int {
	return bits.OnesCount16(uint16(mask & s.containing(replica)))
}

// farthestFromQuorum returns the index and count of the set that is farthest from its quorum. It
// prefers a set that can no longer reach its quorum, then the set that lacks the most replies, then
// the first.
func (s ownerSets) farthestFromQuorum(count func(set int) Count) (set int, worst Count) {
	worst = count(0)
	for i := 1; i < len(s); i++ {
		other := count(i)
		lost, otherLost := worst.Live < worst.Required, other.Live < other.Required
		if lost != otherLost && otherLost || lost == otherLost && other.numMissingReplies() > worst.numMissingReplies() {
			set, worst = i, other
		}
	}
	return set, worst
}

func (c Count) numMissingReplies() int { return c.Required - c.Received }

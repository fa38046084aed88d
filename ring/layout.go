package ring

import (
	"math/bits"
	"slices"
	"sync/atomic"
)

// Limits of a layout, enforced by the planner and the decoder.
const (
	// MaxReplicas is the maximum length of an owner list, and so the highest replication factor
	// without replica counts per datacenter. It also limits each of those counts.
	MaxReplicas = 7
	// MaxPlacedReplicas is the highest replication factor with replica counts per datacenter.
	MaxPlacedReplicas = 15
	// MaxPlacedDatacenters is the maximum number of datacenters that hold replicas of one item.
	MaxPlacedDatacenters = MaxReplicas
	// MaxPartitions is the maximum number of partitions.
	MaxPartitions = 1 << 16
	// MaxMembers is the maximum number of nodes.
	MaxMembers = 4096
	// MaxZoneBytes is the maximum length of a zone name.
	MaxZoneBytes = 255
)

// Member is a node in a layout.
type Member struct {
	// ID is the node's ID.
	ID NodeID
	// Zone is the node's failure domain, such as a rack or an availability zone. Members without
	// one share the zone "". A prefix before "/" names the datacenter; see [Datacenter].
	Zone string
	// Weight determines the node's share of the ring relative to other members. It is at least 1.
	Weight uint32
}

// Layout is one version of the ring's assignment of partitions to nodes. It holds the members and
// an ordered owner list for each partition. Layouts are created by [Plan] and [DecodeEpoch], and
// are immutable and safe for concurrent use.
//
// Methods that take a partition p panic if it is outside [0, Partitions()). Obtain partitions from
// [Layout.PartitionOf] or by iteration, never from unvalidated input.
type Layout struct {
	version        uint64   // chosen by the creator; a rebalance must target a higher version
	members        []Member // sorted by ID
	replicas       int      // length of each owner list
	partitionShift uint     // token >> partitionShift is the partition
	topology
	owners   []uint16 // owner lists of all partitions, concatenated, as member indexes
	ownerIDs []NodeID // the same owner lists, as node IDs

	// preferenceCache holds, for each partition, the first nodes of its preference list: the owners
	// and their fallbacks. It is filled lazily without a lock, because concurrent callers store
	// equal lists.
	preferenceCache []atomic.Pointer[[]NodeID]
}

// newLayout returns a layout with its derived tables. It retains members and owners, which the
// caller must have validated: members are sorted by ID, len(owners) is partitions*replicas, and
// each row holds distinct member indexes.
func newLayout(version uint64, members []Member, partitions, replicas int, owners []uint16) *Layout {
	l := &Layout{
		version:         version,
		members:         members,
		topology:        newTopology(members),
		replicas:        replicas,
		partitionShift:  uint(64 - bits.TrailingZeros(uint(partitions))),
		owners:          owners,
		ownerIDs:        make([]NodeID, len(owners)),
		preferenceCache: make([]atomic.Pointer[[]NodeID], partitions),
	}
	for i, o := range owners {
		l.ownerIDs[i] = members[o].ID
	}
	return l
}

// Renumber returns the same layout with a different version. Use the result as the target layout of
// a rebalance that changes only the replication settings of buckets.
func (l *Layout) Renumber(version uint64) *Layout {
	return newLayout(version, l.members, l.Partitions(), l.replicas, l.owners)
}

// Version returns the layout's version number, as passed to the planner.
func (l *Layout) Version() uint64 { return l.version }

// Partitions returns Q, the number of equal-sized token ranges in the ring. It is a power of two.
func (l *Layout) Partitions() int { return len(l.preferenceCache) }

// Replicas returns the length of the owner lists, which is the highest replication factor that the
// layout can satisfy.
func (l *Layout) Replicas() int { return l.replicas }

// Members returns the members, sorted by ID. The caller must not modify the slice.
func (l *Layout) Members() []Member { return l.members }

// Member returns the member with the given ID and reports whether it exists.
func (l *Layout) Member(id NodeID) (Member, bool) {
	if i, ok := l.memberIndex(id); ok {
		return l.members[i], true
	}
	return Member{}, false
}

// memberIndex returns the index of node id in l.members, and reports whether the node is a member.
func (l *Layout) memberIndex(id NodeID) (int, bool) {
	return slices.BinarySearchFunc(l.members, id, func(m Member, id NodeID) int { return m.ID.Compare(id) })
}

// PartitionOf returns the partition that contains t.
func (l *Layout) PartitionOf(t Token) int { return int(t >> l.partitionShift) }

// PartitionRange returns the first and last tokens of partition p, inclusive.
func (l *Layout) PartitionRange(p int) (first, last Token) {
	_ = &l.preferenceCache[p]
	first = Token(p) << l.partitionShift
	return first, first | (1<<l.partitionShift - 1)
}

// Owners returns the first n owners of partition p, in order. n is clamped to [0, Replicas()]. The
// caller must not modify the slice.
func (l *Layout) Owners(p, n int) []NodeID {
	_ = &l.preferenceCache[p]
	n = min(max(n, 0), l.replicas)
	start := p * l.replicas
	return l.ownerIDs[start : start+n : start+n]
}

// IsOwner reports whether id is among the first n owners of a partition.
func (l *Layout) IsOwner(p, n int, id NodeID) bool {
	return slices.Contains(l.Owners(p, n), id)
}

// Share returns the number of partitions that id owns at replication factor n, and its fraction of
// all partition replicas, from 0 to 1.
func (l *Layout) Share(id NodeID, n int) (partitions int, share float64) {
	for p := range l.preferenceCache {
		if l.IsOwner(p, n, id) {
			partitions++
		}
	}
	all := len(l.preferenceCache) * min(max(n, 0), l.replicas)
	return partitions, float64(partitions) / float64(max(all, 1))
}

// Equal reports whether two layouts have the same version, members, partitions and ordered owner
// lists.
func (l *Layout) Equal(o *Layout) bool {
	return l == o || l.version == o.version && l.replicas == o.replicas && l.partitionShift == o.partitionShift &&
		slices.Equal(l.members, o.members) && slices.Equal(l.owners, o.owners)
}

// ownerIndexes returns the owner list of partition p as member indexes.
func (l *Layout) ownerIndexes(p int) []uint16 { return l.owners[p*l.replicas : (p+1)*l.replicas] }

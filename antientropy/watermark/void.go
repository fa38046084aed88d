package watermark

import (
	"slices"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// partitionsWithVoidVotes returns the partitions of the epoch to in which self must void its Paxos votes, because a
// rebalance has committed since the epoch from. See register.Standing.
func partitionsWithVoidVotes(from, to *ring.Epoch, self ring.NodeID, groups []int) (out []antientropy.GroupPartition) {
	for _, group := range groups {
		for p := range to.Partitions() {
			if slices.Contains(to.Owners(p, group), self) && !keepsVotes(from, to, self, p, group) {
				out = append(out, antientropy.GroupPartition{Group: group, Partition: p})
			}
		}
	}
	return out
}

// keepsVotes reports whether the votes of an owner of partition p remain valid. If the node has missed the joint epoch of
// a rebalance, it cannot tell who the owners were.
func keepsVotes(from, to *ring.Epoch, self ring.NodeID, p, group int) bool {
	origin := to.Origin(p, group)
	if from == nil {
		return origin == 0
	}
	if group > from.Columns() {
		return !from.Joint() && origin <= from.Number
	}
	first, _ := to.PartitionRange(p)
	old := from.PartitionOf(first)
	owners := from.Owners(old, group)
	return origin == from.Origin(old, group) || origin == from.NextOrigin(old, group) &&
		slices.Contains(owners, self) && register.KeepsVotes(len(owners), len(to.Owners(p, group)))
}

// voidVotes makes the votes that this node has cast so far void in the given partitions. The messages that have brought
// the epoch have advanced the clock past every ballot that a majority of the former owners had promised.
// The wall time is left out, because a wrong one would keep the node from voting until that time.
func (g *Guard) voidVotes(bits int, parts []antientropy.GroupPartition) error {
	now, changed := g.clock.Latest(), make([]storage.Watermarks, len(parts))
	for i, p := range parts {
		c := g.store.WatermarksFor(p.Group, uint64(p.Partition)<<(64-bits))
		c.Group, c.Partition, c.Void = p.Group, p.Partition, max(c.Void, now)
		changed[i] = c
	}
	return g.store.WatermarkStore().Set(g.shutdownCtx, bits, changed)
}

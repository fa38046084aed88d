package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// CanStreamWithoutDead reports whether it is safe to stream partition p from its surviving owners
// alone. It is safe if, for every bucket in the replication group, the survivors hold all writes
// that were acknowledged at the bucket's default W.
//
// Streaming normally reads from enough owners (ring.Pull.Need) to also preserve unacknowledged
// writes that a client has read. With N = R = W = 2, for example, it reads both owners, although
// either one holds every acknowledged write. If one of them is dead, waiting for it would not help:
// an unacknowledged write that only that owner held is already lost.
func CanStreamWithoutDead(e *ring.Epoch, p, group int, quorums []ring.Quorums, dead func(ring.NodeID) bool) bool {
	silent := slices.DeleteFunc(slices.Clone(e.Owners(p, group)), func(id ring.NodeID) bool { return !dead(id) })
	return !slices.ContainsFunc(quorums, func(q ring.Quorums) bool {
		return q.N == group && e.CouldAcknowledge(silent, p, q, ring.OwnersOnly)
	})
}

// MayOmitSources reports whether the receiver can finish streaming partition p without the silent owners and the
// lost ones. Unlike dead owners, silent ones may return, so the others must also hold every value that a read has returned.
func MayOmitSources(
	e *ring.Epoch, receiver ring.NodeID, p, group int, need SourceNeed, silent []ring.NodeID, isLost func(ring.NodeID) bool,
) bool {
	owners := e.Owners(p, group)
	unread := slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool { return !isLost(id) && !slices.Contains(silent, id) })
	return need.isMetBy(storage.CompletedTransfer{
		NumSources: len(owners) - len(unread), CoversDatacenters: e.CoversDatacenters(receiver, p, group, unread, isLost),
	})
}

// MarkOptionalSources lets tasks finish without waiting for dead nodes. If a task's range can
// safely be streamed from the surviving owners alone, it lists the dead owners in
// Task.OptionalSources. tasks is the result of Plan. dead(id) reports whether an operator has
// declared a node permanently dead, with or without accepting the loss of its data.
func MarkOptionalSources(tasks []Task, e *ring.Epoch, quorums []ring.Quorums, dead func(ring.NodeID) bool) {
	for i := range tasks {
		task := &tasks[i]
		if slices.ContainsFunc(task.Sources, dead) &&
			CanStreamWithoutDead(e, e.PartitionOf(ring.Token(task.FirstToken)), task.Group, quorums, dead) {
			task.OptionalSources = slices.DeleteFunc(slices.Clone(task.Sources),
				func(id ring.NodeID) bool { return !dead(id) })
		}
	}
}

// WithoutWaived returns the quorums whose writes must survive; see metadata.Snapshot.WaivedQuorums.
func WithoutWaived(quorums []ring.Quorums, waived map[ring.Quorums]bool) []ring.Quorums {
	return slices.DeleteFunc(slices.Clone(quorums), func(q ring.Quorums) bool { return waived[q] })
}

package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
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
	return !slices.ContainsFunc(quorums, func(q ring.Quorums) bool {
		return q.N == group && e.HoldsWriteQuorum(p, q, dead)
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

package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
)

// CanStreamWithoutDead reports whether a partition can be streamed without its dead owners and lose
// no write that was acknowledged at the default W of a bucket in the replication group.
//
// The usual number of sources to read (ring.Pull.Need) can exceed the number of surviving owners
// even when no acknowledged write would be lost, as with N = R = W = 2. That is because it also
// protects unacknowledged writes that a read has returned. If only a dead owner has one of those,
// waiting does not bring it back.
func CanStreamWithoutDead(e *ring.Epoch, p, group int, quorums []ring.Quorums, dead func(ring.NodeID) bool) bool {
	return !slices.ContainsFunc(quorums, func(q ring.Quorums) bool {
		return q.N == group && e.HoldsWriteQuorum(p, q, dead)
	})
}

// MarkOptionalSources lists a task's dead sources in Task.OptionalSources if its range can safely
// be streamed without them. tasks is the result of Plan. dead reports whether an operator has
// declared a node permanently dead, with or without accepting the loss of its data.
func MarkOptionalSources(tasks []Task, e *ring.Epoch, quorums []ring.Quorums, dead func(ring.NodeID) bool) {
	for i := range tasks {
		task := &tasks[i]
		if slices.ContainsFunc(task.Sources, dead) &&
			CanStreamWithoutDead(e, e.PartitionOf(ring.Token(task.First)), task.Group, quorums, dead) {
			task.OptionalSources = slices.DeleteFunc(slices.Clone(task.Sources),
				func(id ring.NodeID) bool { return !dead(id) })
		}
	}
}

package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// incompleteSet holds the partitions that this node already owns but has not finished streaming. It
// is an immutable snapshot, taken when the node computes the streaming tasks for an epoch.
type incompleteSet struct {
	epoch      uint64 // ring epoch for which the set was computed
	partitions map[groupPartition]bool
}

// groupPartition identifies one partition of one replication group.
type groupPartition struct{ group, partition int }

// newIncompleteSet builds the set from the pending streaming tasks. When a partition's owners
// change, even an owner that already has all the data gets a task. The set omits the partitions of
// these tasks (state ReplicaComplete).
func newIncompleteSet(e *ring.Epoch, tasks []Task) *incompleteSet {
	set := &incompleteSet{epoch: e.Number, partitions: make(map[groupPartition]bool)}
	for _, w := range tasks {
		if w.SelfIsSource && w.State != ReplicaComplete {
			set.partitions[groupPartition{w.Group, e.PartitionOf(ring.Token(w.FirstToken))}] = true
		}
	}
	return set
}

// MayBeIncomplete reports whether this node may be missing items of a partition that it already
// owns. Every read calls it, so it does no I/O. It is conservative: it may return true before the
// streaming tasks of a new epoch have been computed, and for ranges that have finished streaming
// since the tasks were computed.
func (mv *Mover) MayBeIncomplete(e *ring.Epoch, partition, group int) bool {
	if set := mv.incompletePartitions.Load(); set != nil && set.epoch == e.Number {
		return set.partitions[groupPartition{group, partition}]
	}
	return e.Origin(partition, group) != 0 && slices.Contains(e.Owners(partition, group), mv.opts.Self)
}

// MayBeStale reports whether this node may hold versions that the partition's owners have deleted
// and purged. Purging waits for every current owner, so only a node that has not owned the partition
// throughout can miss a delete. Streaming the partition removes such versions.
func (mv *Mover) MayBeStale(e *ring.Epoch, partition, group int) bool {
	if e.Changed(partition, group) == 0 {
		return false
	}
	if !slices.Contains(e.Owners(partition, group), mv.opts.Self) {
		return true
	}
	if !mv.MayBeIncomplete(e, partition, group) {
		return false
	}
	// MayBeIncomplete can be true on all owners at once, which would leave no coordinator.
	markers, err := mv.opts.Store.TransferLog().Completed()
	return err != nil || !ownerHasData(e, partition, group, SourceNeed{Any: 1}, indexCompletedRanges(markers))
}

// MissingRangeCounts counts the ranges for which a node lacks the data. A range does not count if
// the node's replica is complete, even if a rebalance makes the node stream the range again.
type MissingRangeCounts struct {
	// Total counts the missing ranges that the node owns or gains in the current rebalance.
	Total int
	// Required counts the missing ranges that the node must stream before it reports itself as
	// fully caught up. For a joining node, these are all the ranges that it gains. For any other
	// node, only ranges that it already owns count. The reason is that all members can gain ranges
	// at once, as when a node leaves. If gained ranges counted, no member would then be caught up.
	Required int
}

// MissingRanges counts the ranges that this node has not finished streaming. It reads the records
// of fully streamed ranges from the store, and returns zero counts if the store has failed.
func (mv *Mover) MissingRanges() MissingRangeCounts {
	snap := mv.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Number == 0 {
		return MissingRangeCounts{}
	}
	complete, err := mv.opts.Store.TransferLog().Completed()
	if err != nil {
		return MissingRangeCounts{}
	}
	return countMissing(snap.Epoch, mv.opts.Self, snap.DistinctQuorums(), complete)
}

// countMissing counts the ranges whose data node self lacks at epoch e. The complete argument lists
// the ranges that the node has finished streaming.
func countMissing(
	e *ring.Epoch, self ring.NodeID, quorums []ring.Quorums, complete []storage.CompletedTransfer,
) (m MissingRangeCounts) {
	markers := indexCompletedRanges(complete)
	_, inBase := e.Base.Member(self)
	for _, task := range Plan(e, self, quorums, complete, func(ring.NodeID) bool { return false }, 0) {
		// Call ownerHasData instead of testing task.State for ReplicaComplete. During a partition
		// split, the state is always ReplicaSplitting, even if the replica has all its data.
		p := e.PartitionOf(ring.Token(task.FirstToken))
		if task.SelfIsSource && ownerHasData(e, p, task.Group, RequiredSources(e, p, task.Group, quorums), markers) {
			continue
		}
		m.Total++
		if task.SelfIsSource || !inBase {
			m.Required++
		}
	}
	return m
}

package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
)

// incompleteSet holds the partitions that this node owns in an epoch's current layout but had not
// finished streaming when it last computed its streaming tasks. It is immutable.
type incompleteSet struct {
	epoch      uint64
	partitions map[groupPartition]bool
}

type groupPartition struct{ group, partition int }

// newIncompleteSet builds the set from the pending tasks. It excludes replicas that already have
// all data for the current layout and stream again only for the next one.
func newIncompleteSet(e *ring.Epoch, tasks []Task) *incompleteSet {
	set := &incompleteSet{epoch: e.Number, partitions: make(map[groupPartition]bool)}
	for _, w := range tasks {
		if w.SelfIsSource && w.State != ReplicaComplete {
			set.partitions[groupPartition{w.Group, e.PartitionOf(ring.Token(w.First))}] = true
		}
	}
	return set
}

// MayBeIncomplete reports whether this node may be missing items of a partition that it owns in the
// current layout. Every read calls it, so it does no I/O. It is conservative: it may return true
// before the streaming tasks of a new epoch have been computed, and for ranges that have finished
// streaming since the tasks were computed.
func (mv *Mover) MayBeIncomplete(e *ring.Epoch, partition, group int) bool {
	if set := mv.incomplete.Load(); set != nil && set.epoch == e.Number {
		return set.partitions[groupPartition{group, partition}]
	}
	return e.Origin(partition, group) != 0 && slices.Contains(e.Owners(partition, group), mv.opts.Self)
}

// MissingRanges returns the number of ranges that this node owns, or gains in the current
// rebalance, and has not finished streaming. It does not count the ranges of which the node has a
// complete replica and streams again only for the next layout. It reads the completion markers from
// the store, and returns 0 if the store has failed.
func (mv *Mover) MissingRanges() (missing int) {
	snap := mv.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Number == 0 {
		return 0
	}
	tasks, _ := mv.pendingTasks(snap.Epoch, snap.DistinctQuorums(), snap.LostNodes(), 0)
	for _, task := range tasks {
		if task.State == ReplicaIncoming || !task.SelfIsSource {
			missing++
		}
	}
	return missing
}

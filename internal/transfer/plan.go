package transfer

import (
	"slices"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ReplicaState determines how streaming a range affects the local replica's watermarks.
type ReplicaState uint8

const (
	// ReplicaIncoming means that this node is a future owner, or a current owner that has not
	// finished streaming the range. The replica has no low watermark until streaming finishes.
	ReplicaIncoming ReplicaState = iota
	// ReplicaComplete means that this node is an owner that has all of the range's data, so its
	// watermarks remain valid.
	ReplicaComplete
	// ReplicaSplitting means that the rebalance splits partitions, so the range is only part of an
	// existing partition. Watermarks are kept for whole partitions, so streaming the range leaves
	// them unchanged.
	ReplicaSplitting
)

// Task is one range that this node must stream.
type Task struct {
	storage.Transfer
	// NumRequiredSources is the number of current owners (sources) to read in full, counting this
	// node if SelfIsSource is set. If fewer sources remain because operators have declared replicas
	// lost, reading all remaining ones is enough.
	NumRequiredSources int
	// Sources lists the other nodes that can be read, in order of preference.
	Sources []ring.NodeID
	// NumLeavingSources counts the nodes in Sources that will no longer own the range after the
	// rebalance. They come first in Sources. A write that used a lower W than the bucket's default
	// may exist only on a leaving node. If a leaving node is up but busy, the streamer therefore
	// waits for it rather than read another source.
	NumLeavingSources int
	// OptionalSources lists the Sources that were declared dead and are not needed. They are read
	// only while they are up. See MarkOptionalSources.
	OptionalSources []ring.NodeID
	// mayOmit, if set, reports whether the range is complete without the silent Sources, although that leaves
	// fewer than NumRequiredSources. See MayOmitSources.
	mayOmit func(silent []ring.NodeID, selfUsable bool) bool
	// SelfIsSource is true if this node already owns the range, so that its own replica counts
	// toward NumRequiredSources.
	SelfIsSource bool
	// State records whether the local replica already has the range's data, which determines how
	// streaming affects its watermarks.
	State ReplicaState
	// OwnersChangedEpoch is the epoch at which the range's owners last changed. Checkpoints from
	// earlier epochs are invalid.
	OwnersChangedEpoch uint64
}

// Plan returns the ranges that self must still stream at epoch e. The buckets of a replication
// group are streamed together, so the strictest quorums in the group apply. rotation shifts the
// order of tasks and sources, so that nodes that start together spread their load. isLost reports
// whether a node's replicas were declared lost. Plan does no I/O.
func Plan(
	e *ring.Epoch, self ring.NodeID, quorums []ring.Quorums, complete []storage.CompletedTransfer,
	isLost func(ring.NodeID) bool, rotation uint64,
) []Task {
	var tasks []Task
	markers := indexCompletedRanges(complete)
	for _, group := range distinctGroups(quorums) {
		for p := range e.Partitions() {
			req, ok := strictestSourceRequirement(e, self, p, group, quorums)
			if !ok {
				continue
			}
			rng := partitionRange(e, p, group, req.Origin)
			need := RequiredSources(e, p, group, quorums)
			if markers.covers(rng, need) {
				continue
			}
			task := Task{Transfer: rng, NumRequiredSources: req.Need, OwnersChangedEpoch: e.Changed(p, group)}
			task.mayOmit = func(silent []ring.NodeID, selfUsable bool) bool {
				if task.SelfIsSource && !selfUsable {
					silent = append(slices.Clip(silent), self)
				}
				return MayOmitSources(e, self, p, group, need, silent, isLost)
			}
			for _, id := range req.Sources {
				switch {
				case id == self:
					task.SelfIsSource = true
				case !isLost(id):
					task.Sources = append(task.Sources, id)
				}
			}
			rotate(task.Sources, rotation+uint64(p))
			task.NumLeavingSources = moveLeavingSourcesFirst(task.Sources, e.NextOwners(p, group))
			task.State = classifyReplica(e, p, group, task.SelfIsSource, need, markers)
			tasks = append(tasks, task)
		}
	}
	rotate(tasks, rotation)
	return tasks
}

// moveLeavingSourcesFirst moves the sources that are giving up the range to the front, and returns
// their number. next lists the range's owners after the rebalance.
func moveLeavingSourcesFirst(sources, next []ring.NodeID) (numLeaving int) {
	for i, id := range sources {
		if !slices.Contains(next, id) {
			copy(sources[numLeaving+1:i+1], sources[numLeaving:i])
			sources[numLeaving] = id
			numLeaving++
		}
	}
	return numLeaving
}

// strictestSourceRequirement returns the sources from which node self can stream partition p, and how
// many it must read. Buckets in the replication group can have different quorum settings, so it
// picks the requirement that needs the most sources. ok is false if the node need not stream the
// partition.
func strictestSourceRequirement(
	e *ring.Epoch, self ring.NodeID, p, group int, quorums []ring.Quorums,
) (strictest ring.Pull, ok bool) {
	for _, q := range quorums {
		if q.N != group {
			continue
		}
		if req, found := e.Pull(self, p, q); found && req.Need > strictest.Need {
			strictest, ok = req, true
		}
	}
	return strictest, ok
}

// ReplicaStateOf classifies node self's replica of partition p in a replication group: it lacks
// data, has all data, or is being split. The complete argument lists the ranges that the node has
// finished streaming.
func ReplicaStateOf(
	e *ring.Epoch, self ring.NodeID, p, group int, quorums []ring.Quorums, complete []storage.CompletedTransfer,
) ReplicaState {
	return classifyReplica(e, p, group, slices.Contains(e.Owners(p, group), self),
		RequiredSources(e, p, group, quorums), indexCompletedRanges(complete))
}

// classifyReplica classifies the local replica of partition p: it lacks data, has all data, or is
// being split. owner is true if this node currently owns p. need is the number of nodes from which
// p must be streamed, and markers records the streaming that has finished.
func classifyReplica(e *ring.Epoch, p, group int, owner bool, need SourceNeed, markers completedRangeIndex) ReplicaState {
	switch {
	case e.Partitions() != e.Base.Partitions():
		return ReplicaSplitting
	case !owner:
		return ReplicaIncoming
	case ownerHasData(e, p, group, need, markers):
		return ReplicaComplete
	}
	return ReplicaIncoming
}

// ownerHasData reports whether this node, a current owner of partition p, has all of the
// partition's data. It does if the owners have never changed (origin is 0), or if it has streamed
// the partition from enough sources. need is the required number of sources.
func ownerHasData(e *ring.Epoch, p, group int, need SourceNeed, markers completedRangeIndex) bool {
	origin := e.Origin(p, group)
	return origin == 0 || markers.covers(partitionRange(e, p, group, origin), need)
}

// distinctGroups returns the replication groups (Quorums.N) that occur in quorums, in ascending
// order.
func distinctGroups(quorums []ring.Quorums) []int {
	var out []int
	for _, q := range quorums {
		out = append(out, q.N)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// partitionRange returns partition p's token range as a storage.Transfer, the key under which
// streaming progress is recorded. origin is the epoch of the ownership change that requires the
// streaming.
func partitionRange(e *ring.Epoch, p, group int, origin uint64) storage.Transfer {
	first, last := e.PartitionRange(p)
	return storage.Transfer{FirstToken: uint64(first), LastToken: uint64(last), Group: group, OriginEpoch: origin}
}

// rotate rotates s in place so that the element at rotation modulo len(s) comes first.
func rotate[T any](s []T, rotation uint64) {
	if len(s) < 2 {
		return
	}
	offset := int(rotation % uint64(len(s)))
	copy(s, slices.Concat(s[offset:], s[:offset]))
}

// Range is a partition of one replication group, with its inclusive token bounds.
type Range struct {
	Partition, Group      int    // partition number and replication group number
	FirstToken, LastToken uint64 // first and last ring token of the partition
}

// MerkleLeaves returns the range's first and last Merkle leaves.
func (r Range) MerkleLeaves() (first, last int) {
	return storage.LeafOf(r.FirstToken), storage.LeafOf(r.LastToken)
}

// DroppableRanges returns the ranges in leftovers that self can safely delete, because the new
// owners have finished streaming them. leftovers is the result of LeftoverRanges.
func DroppableRanges(e *ring.Epoch, self ring.NodeID, leftovers []Range, facts ring.Facts) []Range {
	var out []Range
	for _, r := range leftovers {
		if e.MayDrop(self, r.Partition, r.Group, facts) {
			out = append(out, r)
		}
	}
	return out
}

// LeftoverRanges returns the ranges in which self still stores data although it is neither a
// current nor a future owner. It skips partitions whose owners never changed, because a non-owner's
// data there consists only of pending hints.
func LeftoverRanges(
	e *ring.Epoch, self ring.NodeID, quorums []ring.Quorums, hasData func(*ring.Epoch, Range) bool,
) []Range {
	var out []Range
	for _, group := range distinctGroups(quorums) {
		for p := range e.Partitions() {
			if r := rangeOf(e, p, group); mayBeFormerOwner(e, self, p, group) && hasData(e, r) {
				out = append(out, r)
			}
		}
	}
	return out
}

// mayBeFormerOwner reports whether the owners of partition p have ever changed, and self is neither
// a current nor a future owner.
func mayBeFormerOwner(e *ring.Epoch, self ring.NodeID, p, group int) bool {
	return e.Changed(p, group) != 0 && !e.IsOwner(p, group, self)
}

func rangeOf(e *ring.Epoch, p, group int) Range {
	first, last := e.PartitionRange(p)
	return Range{p, group, uint64(first), uint64(last)}
}

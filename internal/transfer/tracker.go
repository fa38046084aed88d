package transfer

import (
	"math"
	"slices"
	"sync"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// CompletionTracker caches the progress of all nodes during one epoch. For each node, it holds the latest
// epoch that the node reported and the ranges that the node has finished streaming. Progress never
// reverses, so a cached fact is never queried again. A CompletionTracker is safe for concurrent
// use.
type CompletionTracker struct {
	epoch   *ring.Epoch
	quorums []ring.Quorums // replication groups and default R and W of the buckets

	mu              sync.Mutex
	nodeEpochs      map[ring.NodeID]uint64                    // latest ring epoch that each node reported
	completedRanges map[ring.NodeID]map[storage.Transfer]bool // ranges that each node has finished streaming
	waitingForSpace map[ring.NodeID]bool                      // as of the latest round of queries only
}

// NewCompletionTracker returns an empty CompletionTracker for epoch e.
func NewCompletionTracker(e *ring.Epoch, quorums []ring.Quorums) *CompletionTracker {
	return &CompletionTracker{
		epoch: e, quorums: quorums, nodeEpochs: make(map[ring.NodeID]uint64),
		completedRanges: make(map[ring.NodeID]map[storage.Transfer]bool), waitingForSpace: make(map[ring.NodeID]bool),
	}
}

// PendingQueries returns the nodes whose streaming progress must still be queried, and the ranges
// to ask each node about. drop lists the ranges that this node wants to delete. The answers
// determine whether those ranges can be deleted and whether the current rebalance can commit. A
// node with an empty list is asked only for its epoch.
func (t *CompletionTracker) PendingQueries(drop []Range) map[ring.NodeID][]RangeQuery {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[ring.NodeID][]RangeQuery)
	addQueries := func(owners []ring.NodeID, need SourceNeed, m storage.Transfer) {
		for _, id := range owners {
			if m.OriginEpoch != 0 && !t.completedRanges[id][m] {
				out[id] = append(out[id], RangeQuery{m, need})
			}
		}
	}
	e := t.epoch
	for _, group := range distinctGroups(t.quorums) {
		for p := range e.Partitions() {
			if !e.Moves(p, group) {
				continue
			}
			for _, id := range e.Owners(p, group) {
				if _, ok := out[id]; !ok && t.nodeEpochs[id] < e.Number {
					out[id] = nil
				}
			}
			addQueries(e.NextOwners(p, group), RequiredSources(e, p, group, t.quorums),
				partitionRange(e, p, group, e.NextOrigin(p, group)))
		}
	}
	for _, r := range drop {
		addQueries(e.Owners(r.Partition, r.Group), RequiredSources(e, r.Partition, r.Group, t.quorums),
			partitionRange(e, r.Partition, r.Group, e.Origin(r.Partition, r.Group)))
	}
	return out
}

// RecordReply records node id's reply to a progress query. epoch is the node's ring epoch. queried
// lists the ranges that the node was asked about, and complete holds the indexes of those that it
// has finished streaming.
func (t *CompletionTracker) RecordReply(
	id ring.NodeID, epoch uint64, queried []RangeQuery, complete []uint32,
) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodeEpochs[id] = max(t.nodeEpochs[id], epoch)
	if t.completedRanges[id] == nil {
		t.completedRanges[id] = make(map[storage.Transfer]bool)
	}
	for _, i := range complete {
		if i < uint32(len(queried)) {
			t.completedRanges[id][queried[i].Transfer] = true
		}
	}
}

func (t *CompletionTracker) recordWaitingForSpace(id ring.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waitingForSpace[id] = true
}

func (t *CompletionTracker) forgetWaitingForSpace() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.waitingForSpace)
}

func (t *CompletionTracker) waitsForSpace(id ring.NodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waitingForSpace[id]
}

// StopWaitingForEpoch treats a permanently removed node as if it knew every epoch, so that
// committing the rebalance does not wait for that node to learn the current epoch.
func (t *CompletionTracker) StopWaitingForEpoch(id ring.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodeEpochs[id] = math.MaxUint64
}

// Facts returns a live view of the nodes' epochs and completed ranges, as input for
// ring.Epoch.MayCommit and MayDrop.
func (t *CompletionTracker) Facts() ring.Facts {
	return ring.Facts{
		Epoch: func(id ring.NodeID) uint64 {
			t.mu.Lock()
			defer t.mu.Unlock()
			return t.nodeEpochs[id]
		},
		Complete: func(id ring.NodeID, p, group int, origin uint64) bool {
			t.mu.Lock()
			defer t.mu.Unlock()
			return t.completedRanges[id][partitionRange(t.epoch, p, group, origin)]
		},
	}
}

// CommitBlockers returns the known obstacles to committing the current rebalance, for all quorum
// settings. down is the set of unreachable nodes.
func (t *CompletionTracker) CommitBlockers(down map[ring.NodeID]bool) []ring.Block {
	return t.commitBlockers(func(id ring.NodeID) bool { return down[id] }, nil)
}

// commitBlockers is like CommitBlockers, but the waived quorums do not wait for the leaving members to
// learn the epoch. Behind a network partition, those members can keep serving such buckets.
func (t *CompletionTracker) commitBlockers(isDown func(ring.NodeID) bool, waived map[ring.Quorums]bool) (blockers []ring.Block) {
	for _, q := range t.quorums {
		facts := t.Facts()
		facts.Down = isDown
		if waived[q] {
			reported, leaving := facts.Epoch, t.epoch.Leaving()
			facts.Epoch = func(id ring.NodeID) uint64 {
				if slices.Contains(leaving, id) {
					return t.epoch.Number
				}
				return reported(id)
			}
		}
		blockers = append(blockers, t.epoch.MayCommit(q, facts)...)
	}
	return blockers
}

package transfer

import (
	"math"
	"slices"
	"sync"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Tracker caches, for one epoch, the latest epoch that each node has reported and the ranges that
// it has finished streaming. Both only grow, so a known fact is never queried again. It is safe for
// concurrent use.
type Tracker struct {
	epoch   *ring.Epoch
	quorums []ring.Quorums

	mu              sync.Mutex
	nodeEpochs      map[ring.NodeID]uint64
	completedRanges map[ring.NodeID]map[storage.Transfer]bool
}

// NewTracker returns an empty Tracker for epoch e.
func NewTracker(e *ring.Epoch, quorums []ring.Quorums) *Tracker {
	return &Tracker{
		epoch: e, quorums: quorums, nodeEpochs: make(map[ring.NodeID]uint64),
		completedRanges: make(map[ring.NodeID]map[storage.Transfer]bool),
	}
}

// PendingQueries returns the nodes to query, and the ranges to ask each about, before the current
// rebalance can commit or the given ranges can be dropped. A node with no ranges is queried only
// for its epoch.
func (t *Tracker) PendingQueries(drop []Range) map[ring.NodeID][]storage.CompletedTransfer {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[ring.NodeID][]storage.CompletedTransfer)
	addQueries := func(owners []ring.NodeID, sources int, m storage.Transfer) {
		for _, id := range owners {
			if m.OriginEpoch != 0 && !t.completedRanges[id][m] {
				out[id] = append(out[id], storage.CompletedTransfer{Transfer: m, NumSources: sources})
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
			addQueries(e.NextOwners(p, group), requiredSources(e, p, group, t.quorums),
				partitionRange(e, p, group, e.NextOrigin(p, group)))
		}
	}
	for _, r := range drop {
		addQueries(e.Owners(r.Partition, r.Group), requiredSources(e, r.Partition, r.Group, t.quorums),
			partitionRange(e, r.Partition, r.Group, e.Origin(r.Partition, r.Group)))
	}
	return out
}

// RecordReply records a node's epoch and completed ranges. complete holds indexes into queried.
func (t *Tracker) RecordReply(id ring.NodeID, epoch uint64, queried []storage.CompletedTransfer, complete []uint32) {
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

// StopWaitingForEpoch treats a permanently removed node as if it knew every epoch, so that
// committing the rebalance does not wait for it to learn the current one.
func (t *Tracker) StopWaitingForEpoch(id ring.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodeEpochs[id] = math.MaxUint64
}

// Facts returns the nodes' epochs and completed ranges, including later updates, as input for
// ring.Epoch.MayCommit and MayDrop.
func (t *Tracker) Facts() ring.Facts {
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
// settings.
func (t *Tracker) CommitBlockers() (blockers []ring.Block) {
	facts := t.Facts()
	for _, q := range t.quorums {
		blockers = append(blockers, t.epoch.MayCommit(q, facts)...)
	}
	return blockers
}

// CompletedRangeIndexes returns the indexes of the queried ranges that the completion markers cover
// with at least the requested number of sources.
func CompletedRangeIndexes(markers, queried []storage.CompletedTransfer) []uint32 {
	index := indexMarkers(markers)
	var out []uint32
	for i, c := range queried {
		if index.covers(c.Transfer, c.NumSources) {
			out = append(out, uint32(i))
		}
	}
	return slices.Clip(out)
}

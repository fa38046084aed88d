package ring

import (
	"fmt"
	"math"
	"slices"
)

// completionID returns the ID under which a node records that it has finished streaming. Normally
// this is the origin epoch. With reuseCompletionID, it identifies the owner set instead, so a retried
// rebalance wrongly inherits the progress of an aborted one.
func (w *simulation) completionID(e *Epoch, p int, origin uint64) uint64 {
	if !w.disabled.reuseCompletionID {
		return origin
	}
	owners := e.Owners(p, w.bucketGroup(e))
	if origin != e.Origin(p, w.bucketGroup(e)) {
		owners = e.NextOwners(p, w.bucketGroup(e))
	}
	set := nodeMask(owners)
	if !slices.Contains(w.ownerSetsByID, set) {
		w.ownerSetsByID = append(w.ownerSetsByID, set)
	}
	return uint64(slices.Index(w.ownerSetsByID, set))
}

// progressFacts returns each node's epoch and streaming progress, as input to MayCommit and MayDrop. To
// disable a commit rule, it reports that rule's condition as already met.
func (w *simulation) progressFacts(e *Epoch) Facts {
	complete := func(id NodeID, p int, origin uint64) bool {
		for k := range numSimRegisters {
			if e.PartitionOf(registerToken(k)) == p &&
				w.nodes[simNodeIndex(id)].streamedOrigins[k]>>w.completionID(e, p, origin)&1 == 0 {
				return false
			}
		}
		return true
	}
	return Facts{
		Down: func(id NodeID) bool { return simNodeIndex(id) == w.partitionedNode },
		Epoch: func(id NodeID) uint64 {
			if w.disabled.commitWithoutOldOwners {
				return math.MaxUint64
			}
			return uint64(w.nodes[simNodeIndex(id)].epoch)
		},
		Complete: func(id NodeID, p, n int, origin uint64) bool {
			stays := slices.Contains(e.Owners(p, n), id) && (e.Origin(p, n) == 0 || complete(id, p, e.Origin(p, n)))
			return w.disabled.commitBeforeStreamed || w.disabled.retainedOwnersSkipStream && stays ||
				complete(id, p, origin)
		},
	}
}

// maybeDropRegister deletes register k from node i if MayDrop allows it. It records a violation if an owner
// lacks a dropped write that was acknowledged before the current owner set was introduced.
func (w *simulation) maybeDropRegister(i, k int) {
	e := w.epochs[w.nodes[i].epoch]
	p := e.PartitionOf(registerToken(k))
	sets := w.ownerSets[w.nodes[i].epoch][k]
	if (sets[0]|sets[1])>>i&1 != 0 ||
		!w.disabled.dropEarly && !e.MayDrop(simNodeID(i), p, w.bucketGroup(e), w.progressFacts(e)) {
		return
	}
	dropped := w.nodes[i].data[k]
	w.nodes[i].data[k], w.nodes[i].streamedFrom[k] = 0, 0
	last := w.epochs.last()
	if !w.checkDrops || last.Origin(last.PartitionOf(registerToken(k)), w.bucketGroup(last)) != e.Origin(p, w.bucketGroup(e)) {
		return // skip the check if it is disabled or the owners may have changed again
	}
	for _, id := range e.Owners(p, w.bucketGroup(e)) {
		for epoch := range e.Origin(p, w.bucketGroup(e)) {
			if dropped&w.ackedWritesByEpoch[k][epoch]&^w.nodes[simNodeIndex(id)].data[k] != 0 {
				w.violation = fmt.Sprintf("node %d drops a copy of register %d that an owner lacks", i, k)
			}
		}
	}
}

// checkDurability reports any acknowledged or previously read write that is on too few owners of the latest
// stable layout.
func (w *simulation) checkDurability() {
	e := w.epochs.last()
	for k := range numSimRegisters {
		owners := e.Owners(e.PartitionOf(registerToken(k)), w.bucketGroup(e))
		for n := range w.writeCounts[k] {
			copies := uint(0)
			for _, id := range owners {
				copies |= uint(w.nodes[simNodeIndex(id)].data[k]>>n&1) << simNodeIndex(id)
			}
			for center, by := range []int{0, numSimNodes - 1} {
				if w.ackedWrites[center][k]>>n&1 == 1 && !w.isOnQuorum(copies, nodeMask(owners),
					resolveLevel(w.quorums.W, w.replicationFactors(e)[0]), by) ||
					w.observedWrites[center][k]>>n&1 == 1 &&
						!w.isOnQuorum(copies, nodeMask(owners), w.minCopiesAfterRead(len(owners)), by) {
					w.violation = fmt.Sprintf("epoch %d: a write to register %d is on %d of its owners", e.Number, k, popCount(copies))
				}
			}
		}
	}
}

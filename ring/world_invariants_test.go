package ring

import (
	"fmt"
	"math"
	"slices"
)

// completionID returns the ID under which a node records that it has finished streaming. Normally
// this is the origin epoch. With reuseName, it identifies the owner set instead, so a retried
// rebalance wrongly inherits the progress of an aborted one.
func (w *world) completionID(e *Epoch, p int, origin uint64) uint64 {
	if !w.disabled.reuseName {
		return origin
	}
	owners := e.Owners(p, w.bucketGroup(e))
	if origin != e.Origin(p, w.bucketGroup(e)) {
		owners = e.NextOwners(p, w.bucketGroup(e))
	}
	set := setOf(owners)
	if !slices.Contains(w.ownerSetsByID, set) {
		w.ownerSetsByID = append(w.ownerSetsByID, set)
	}
	return uint64(slices.Index(w.ownerSetsByID, set))
}

// facts returns each node's epoch and streaming progress, as input to MayCommit and MayDrop. To
// disable a commit rule, it reports that rule's condition as already met.
func (w *world) facts(e *Epoch) Facts {
	complete := func(id NodeID, p int, origin uint64) bool {
		for k := range worldRegisters {
			if e.PartitionOf(registerToken(k)) == p && w.nodes[worldIndex(id)].complete[k]>>w.completionID(e, p, origin)&1 == 0 {
				return false
			}
		}
		return true
	}
	return Facts{
		Epoch: func(id NodeID) uint64 {
			if w.disabled.commitUnfenced {
				return math.MaxUint64
			}
			return uint64(w.nodes[worldIndex(id)].epoch)
		},
		Complete: func(id NodeID, p, n int, origin uint64) bool {
			stays := slices.Contains(e.Owners(p, n), id) && (e.Origin(p, n) == 0 || complete(id, p, e.Origin(p, n)))
			return w.disabled.commitIncomplete || w.disabled.retainedOwnersSkip && stays || complete(id, p, origin)
		},
	}
}

// drop deletes register k from node i if MayDrop allows it. It records a violation if an owner
// lacks a dropped write that was acknowledged before the current owner set was introduced.
func (w *world) drop(i, k int) {
	e := w.log[w.nodes[i].epoch]
	p := e.PartitionOf(registerToken(k))
	sets := w.sets[w.nodes[i].epoch][k]
	if (sets[0]|sets[1])>>i&1 != 0 || !w.disabled.dropEarly && !e.MayDrop(worldID(i), p, w.bucketGroup(e), w.facts(e)) {
		return
	}
	dropped := w.nodes[i].data[k]
	w.nodes[i].data[k], w.nodes[i].streamedFrom[k] = 0, 0
	last := w.log.last()
	if !w.checkDrops || last.Origin(last.PartitionOf(registerToken(k)), w.bucketGroup(last)) != e.Origin(p, w.bucketGroup(e)) {
		return // skip the check if it is disabled or the owners may have changed again
	}
	for _, id := range e.Owners(p, w.bucketGroup(e)) {
		for epoch := range e.Origin(p, w.bucketGroup(e)) {
			if dropped&w.ackedAt[k][epoch]&^w.nodes[worldIndex(id)].data[k] != 0 {
				w.violation = fmt.Sprintf("node %d drops a copy of register %d that an owner lacks", i, k)
			}
		}
	}
}

// check reports any acknowledged or previously read write that is on too few owners of the latest
// stable layout.
func (w *world) check() {
	e := w.log.last()
	for k := range worldRegisters {
		owners := e.Owners(e.PartitionOf(registerToken(k)), w.bucketGroup(e))
		for n := range w.written[k] {
			copies := uint(0)
			for _, id := range owners {
				copies |= uint(w.nodes[worldIndex(id)].data[k]>>n&1) << worldIndex(id)
			}
			for center, by := range []int{0, worldNodes - 1} {
				if w.acked[center][k]>>n&1 == 1 && !w.isOnQuorum(copies, setOf(owners), resolveLevel(w.q.W, w.replicas(e)[0]), by) ||
					w.observed[center][k]>>n&1 == 1 && !w.isOnQuorum(copies, setOf(owners), w.minCopiesAfterRead(len(owners)), by) {
					w.violation = fmt.Sprintf("epoch %d: a write to register %d is on %d of its owners", e.Number, k, popCount(copies))
				}
			}
		}
	}
}

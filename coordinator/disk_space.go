package coordinator

import (
	"context"
	"errors"
	"math/bits"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/ring"
)

// This file decides what requests do when owners have full disks. See docs/internals/storage.md.

// ErrReplicasFull rejects a write that would add data, because too few replicas have disk space.
// Nothing was written.
var ErrReplicasFull = errors.New(
	"too many of the item's owners have full disks; writes will resume automatically after you free up space")

// lacksSpace reports whether a put that adds data must be rejected. That is so if it cannot reach its
// quorum without the full replicas. Fallbacks may replace only a minority of full owners: otherwise all
// of those owners would fall behind, and too few could complete the rebalance that relieves them.
//
// The check relies on the owners' pings. A put that races with such a ping can still be stored on too
// few replicas. Its outcome is then reported as unknown.
func (pl *placement) lacksSpace(w int, strict bool) bool {
	if pl.full == 0 {
		return false
	}
	plan := pl.putPlan(w, strict)
	plan.SelfIndex = -1
	for i := range plan.ReplicaUp {
		plan.ReplicaUp[i] = pl.health[i] != Down && !pl.full.Has(i)
	}
	if count := quorum.NewPut(plan).WorstSetProgress(); count.Live < count.Required {
		return true
	}
	sets := plan.OwnerSets
	if len(sets) == 0 {
		sets = []quorum.OwnerSet{pl.ownerSet(pl.nodes[:pl.numOwners])}
		sets[0].QuorumSize = plan.W
	}
	return slices.ContainsFunc(sets, func(s quorum.OwnerSet) bool {
		return bits.OnesCount64(uint64(s.Replicas&^pl.full)) < min(s.QuorumSize, s.N/2+1)
	})
}

// needsFullOwners reports whether every majority of the reachable owners includes one with a full disk.
func (pl *placement) needsFullOwners() bool {
	if pl.full == 0 {
		return false
	}
	isReachable := func(replica int) bool { return pl.health[replica] != Down }
	hasSpace := func(replica int) bool { return isReachable(replica) && !(pl.full | pl.silent).Has(replica) }
	return pl.isMajority(isReachable) && !pl.isMajority(hasSpace)
}

// mayUseReserve reports whether a linearizable write may proceed although it needs owners with full
// disks. baseBytes is the size of the values that it replaces.
func (c *Coordinator) mayUseReserve(w *changeWaiter, baseBytes int) bool {
	ch := &w.req.Change
	isStep := ch.TxnStep.Kind != NoTransactionStep && ch.TxnStep.Kind != LockForWrite
	switch {
	case isStep, ch.IsTouch, ch.Write.Tombstone, w.state.ValueBytes() < baseBytes:
		return true
	case ch.stream != tableitem.Stream{} && ch.IsDelete():
		return true
	}
	return c.isBookkeeping != nil && c.isBookkeeping(w.req.Item.Bucket)
}

// IsDelete reports whether ch deletes its item. In a table with a stream, a delete stores a marker.
func (ch *Change) IsDelete() bool {
	if ch.Write.Tombstone {
		return true
	}
	pending, item := tableitem.Split(ch.Write.Value)
	return pending != nil && item == nil
}

// CheckSpace returns ErrReplicasFull or the error of Options.CheckQuota if ch stores a value, and a
// linearizable write that adds data to the item would fail so.
func (c *Coordinator) CheckSpace(item causal.ItemKey, group int, ch *Change) error {
	// Outside a table with a stream, a value that looks like a delete marker is ordinary data.
	isMarker := ch.IsDelete() && c.streamOf != nil && c.streamOf(item) != tableitem.Stream{}
	if ch.IsTouch || ch.Write.Tombstone || isMarker {
		return nil
	}
	if c.itemPlacement(item, group, nil).needsFullOwners() {
		return ErrReplicasFull
	}
	return c.quotaError(item)
}

// sortForRead orders healthy owners for a read. Owners with full disks go last: they miss writes, and
// repairing them would use up their reserve. The nodes in pl.askFirst precede all others.
func (pl *placement) sortForRead(owners []ring.NodeID) []ring.NodeID {
	if pl.full == 0 && pl.askFirst == nil {
		return owners
	}
	rank := func(id ring.NodeID) int {
		switch {
		case slices.Contains(pl.askFirst, id):
			return -1
		case pl.full.Has(slices.Index(pl.nodes, id)):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(owners, func(a, b ring.NodeID) int { return rank(a) - rank(b) })
	return owners
}

// repairRejectedError is the cause of a read's failure if nodes had no disk space for its write-back.
type repairRejectedError struct{ nodes []ring.NodeID }

func (*repairRejectedError) Error() string {
	return "free up disk space, or read with a sloppy quorum or at the level one"
}

// rereadFromFullNodes repeats a read whose write-back was rejected, starting with the nodes that
// rejected it. If they form a quorum, the version that they lack was not acknowledged by a quorum or
// returned by a strict read, so a result without it keeps all guarantees.
func (c *Coordinator) rereadFromFullNodes(
	ctx context.Context, req GetRequest, nodes []ring.NodeID, done func(GetResult, error),
) {
	attempt := func(done func(GetResult, error)) { c.attemptGet(ctx, req, nodes, done) }
	shouldRetry := func(plannedEpoch uint64, err error) bool { return c.refreshEpochForReplan(ctx, plannedEpoch, err) }
	runWithReplan(c, attempt, shouldRetry, func(result GetResult, err error) {
		defer c.runningWork.Done()
		done(result, err)
	})
}

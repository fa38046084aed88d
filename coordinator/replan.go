package coordinator

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/ring"
)

// StaleEpochError means that a replica rejected a request because the item's owners have changed
// since the request's epoch. Without this check, a request could succeed with a quorum of former
// owners.
type StaleEpochError struct {
	// Node is the rejecting replica, and Epoch is its current epoch.
	Node  ring.NodeID
	Epoch uint64
	Err   error
}

// Error returns the replica's message.
func (e *StaleEpochError) Error() string { return e.Err.Error() }

// Unwrap returns the replica's error.
func (e *StaleEpochError) Unwrap() error { return e.Err }

// newestStaleEpochError returns the StaleEpochError with the highest epoch in err or its causes, or
// nil.
func newestStaleEpochError(err error) (newest *StaleEpochError) {
	newest, _ = errors.AsType[*StaleEpochError](err)
	if q, ok := errors.AsType[*QuorumError](err); ok {
		for _, c := range q.Causes {
			if stale, ok := errors.AsType[*StaleEpochError](c.Err); ok &&
				(newest == nil || stale.Epoch > newest.Epoch) {
				newest = stale
			}
		}
	}
	return newest
}

// runWithReplan calls attempt, and repeats it after a StaleEpochError or ClosedTimestampError for
// as long as shouldRetry returns true. It passes the final result to done. The caller must have
// called beginRequest.
func runWithReplan[Result any](
	c *Coordinator, attempt func(done func(Result, error)),
	shouldRetry func(plannedEpoch uint64, err error) bool, done func(Result, error),
) {
	plannedEpoch := c.cluster.Epoch().Number
	attempt(func(result Result, err error) {
		if newestStaleEpochError(err) == nil && highestClosedTimestampError(err) == nil {
			done(result, err)
			return
		}
		c.spawn(func() { // fetching an epoch or creating a version may block
			if shouldRetry(plannedEpoch, err) {
				runWithReplan(c, attempt, shouldRetry, done)
			} else {
				done(result, err)
			}
		})
	})
}

// runWithReplanSync calls attempt, and calls it again if the ring changed meanwhile. Unlike
// runWithReplan, it blocks, and it registers the request so that Close waits for it.
func runWithReplanSync[Result any](
	ctx context.Context, c *Coordinator, attempt func() (Result, error),
) (result Result, err error) {
	if err := c.beginRequest(); err != nil {
		return result, err
	}
	defer c.runningWork.Done()
	for {
		plannedEpoch := c.cluster.Epoch().Number
		result, err := attempt()
		if err == nil || !c.refreshEpochForReplan(ctx, plannedEpoch, err) {
			return result, err
		}
	}
}

// refreshEpochForReplan reports whether a request that failed with err should be retried with a
// newer ring. If a replica rejected the request's epoch as stale, it fetches the newer epoch unless
// this node already has one. It returns true if this node's epoch then exceeds plannedEpoch. Each
// retry requires a newer epoch, so the retries terminate.
func (c *Coordinator) refreshEpochForReplan(ctx context.Context, plannedEpoch uint64, err error) bool {
	stale := newestStaleEpochError(err)
	if stale == nil || ctx.Err() != nil {
		return false
	}
	if c.cluster.Epoch().Number <= plannedEpoch {
		if err := c.peers.FetchEpoch(ctx, stale.Node, stale.Epoch); err != nil {
			return false
		}
	}
	return c.cluster.Epoch().Number > plannedEpoch && ctx.Err() == nil
}

// writeResult is the outcome of a write to one replica.
type writeResult struct {
	replica int // index in placement.nodes
	err     error
}

// errOwnerDown is the cause recorded for an owner that was skipped because it is down.
var errOwnerDown = errors.New("the owner is down")

// WriteToOwnersRequest writes an existing state to the current owners of its item.
type WriteToOwnersRequest struct {
	WriteRequest // HintFor, NewVersionHLC and Epoch are ignored
	// W is the write quorum. Any per-datacenter level requires a majority in every datacenter,
	// because the datacenter of the original write is unknown.
	W int
	// Excused, if set, is an owner that is not needed if all others have the state.
	Excused ring.NodeID
	// ExcuseMinority makes a majority of the owners enough if each of the others is down or has no space.
	ExcuseMinority bool
}

// WriteToOwners sends an item's state to all owners that are not down, and waits for all of them.
// It fails unless W owners have the state on disk; during a rebalance, that means W old and W new
// owners. Fallbacks do not count, because the state comes from a hinted copy that may be deleted
// afterward.
func (c *Coordinator) WriteToOwners(ctx context.Context, req WriteToOwnersRequest) error {
	_, err := runWithReplanSync(ctx, c, func() (struct{}, error) { return struct{}{}, c.writeToOwnersOnce(ctx, req) })
	return err
}

// writeToOwnersOnce makes one attempt, using the owners of the current ring epoch.
func (c *Coordinator) writeToOwnersOnce(ctx context.Context, req WriteToOwnersRequest) error {
	pl := c.itemPlacement(req.Item, req.Group, nil)
	if ring.IsPerDatacenter(req.W) {
		if err := pl.initDatacenterQuorums("restore", ring.EachQuorum, c.self); err != nil {
			return err
		}
	}
	write := req.WriteRequest
	write.Group = pl.group
	write.HintFor, write.NewVersionHLC, write.Epoch, write.Sync = ring.NodeID{}, 0, pl.epoch.Number, true
	failed := &QuorumError{Op: "restore", Kind: ErrOutcomeUnknown}
	answers := make(chan writeResult, pl.numOwners)
	sent := 0
	for replica, id := range pl.nodes[:pl.numOwners] {
		if pl.health[replica] == Down {
			failed.Causes = append(failed.Causes, NodeFailure{id.String(), errOwnerDown})
			continue
		}
		sent++
		c.replicas.Write(ctx, id, write, func(err error) { answers <- writeResult{replica, err} })
	}
	acked := make([]bool, pl.numOwners)
	for ; sent > 0; sent-- {
		select {
		case a := <-answers:
			if acked[a.replica] = a.err == nil; a.err != nil {
				failed.Causes = append(failed.Causes, NodeFailure{pl.nodes[a.replica].String(), a.err})
			}
		case <-ctx.Done():
			sent = 1 // stop waiting
		case <-c.closeCtx.Done():
			return ErrClosed
		}
	}
	mayRecover := func(f NodeFailure) bool {
		return !errors.Is(f.Err, errOwnerDown) && !c.localReplica.IsDiskFullError(f.Err)
	}
	excused := pl.lacksOnly(acked, req.Excused) || req.ExcuseMinority && ctx.Err() == nil &&
		!slices.ContainsFunc(failed.Causes, mayRecover) && len(pl.quorumShortfalls(acked, ring.Majority)) == 0
	if shortfalls := pl.quorumShortfalls(acked, req.W); len(shortfalls) > 0 && !excused {
		failed.Required, failed.Received, failed.Err = shortfalls[0][0], shortfalls[0][1], ctx.Err()
		return failed
	}
	if slices.Contains(acked, false) {
		c.deliveries.RecordGap() // the caller will delete its hint
	}
	return nil
}

// lacksOnly reports whether there are owners besides id, and all of them have acknowledged.
func (pl *placement) lacksOnly(acked []bool, id ring.NodeID) bool {
	for replica, ok := range acked {
		if !ok && pl.nodes[replica] != id {
			return false
		}
	}
	return slices.Contains(acked, true)
}

// quorumShortfalls returns a {required, received} pair for each group of owners (see
// quorum.OwnerSet) that has too few acknowledgments for the consistency level w. The requirement is
// capped at the size of the group.
func (pl *placement) quorumShortfalls(acked []bool, w int) (shortfalls [][2]int) {
	count := func(n, w int, include func(replica int) bool) {
		got := 0
		for replica, ok := range acked {
			if ok && include(replica) {
				got++
			}
		}
		if need := max(1, min(w, n)); got < need {
			shortfalls = append(shortfalls, [2]int{need, got})
		}
	}
	sets := pl.ownerSets(w)
	if sets == nil {
		count(pl.numOwners, pl.requiredResponses(w), func(int) bool { return true })
	}
	for _, set := range sets {
		count(set.N, set.QuorumSize, set.Replicas.Has)
	}
	return shortfalls
}

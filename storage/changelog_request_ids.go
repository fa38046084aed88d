package storage

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// A restore recognizes a rejected write by its request ID in a later state of the item, and an undo finds the writes
// of a transaction in the same way. A segment normally holds only an item's last state, but a hot linearizable item
// can add and evict an ID within one segment. The segment then also keeps the last state that had the ID. That
// costs one state for every few hundred writes.

// eviction describes a change to a linearizable item that has reached its limit of request IDs.
type eviction struct {
	before *causal.State
	ids    []causal.RequestID // those that the change evicts
}

// eviction returns nil unless the item is linearizable, and has recently had to evict request IDs.
func (it *itemUpdate) eviction() *eviction {
	if it.old.isSummary || stateBallot(it.old.state).IsZero() || stateBallot(it.new.state).IsZero() {
		return nil
	}
	evictedUpTo := it.new.state.Versions[0].Paxos.NewestEvictedMillis
	if evictedUpTo == 0 {
		return nil
	}
	e, old := &eviction{before: it.stateToRetain()}, &it.old.state.Versions[0]
	single := []causal.RequestID{old.RequestID}
	var locking []causal.RequestID // one proposal can unlock the item and evict the attempt's ID
	if lock := it.old.state.Lock(); lock != nil {
		locking = append(locking, lock.Attempt)
	}
	for _, sorted := range [][]causal.RequestID{old.Past.Replaced(), old.Paxos.RejectedIDs, single, locking} {
		for _, id := range sorted {
			if id.Millis() > evictedUpTo {
				break
			}
			if !id.IsZero() && !showsRequest(&it.new.state, id) {
				e.ids = append(e.ids, id)
			}
		}
	}
	return e
}

// showsRequest reports whether s, which may be nil, has a request's outcome or its lock.
func showsRequest(s *causal.State, id causal.RequestID) bool {
	if s == nil {
		return false
	}
	status := s.LookupRequest(id, 0, true)
	return status == causal.RequestApplied || status == causal.RequestRejected || s.Lock() != nil && s.Lock().Attempt == id
}

// stateToKeep returns the state that the segment must keep because of e, or nil. isFirstChange means that the segment
// has no earlier change of the item, so that the log already has e.before. The caller holds sh.mu.
func (sh *segmentShard) stateToKeep(key []byte, e *eviction, isFirstChange bool) (keep *causal.State) {
	logged := sh.loggedStates[string(key)]
	if !isFirstChange && !slices.ContainsFunc(e.ids, func(id causal.RequestID) bool { return !showsRequest(logged, id) }) {
		return nil
	}
	if sh.loggedStates == nil {
		sh.loggedStates = make(map[string]*causal.State)
	}
	if sh.loggedStates[string(key)] = e.before; isFirstChange {
		return nil
	}
	return e.before
}

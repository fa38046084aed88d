package replica

import (
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// maxInFlightAge is the age up to which a write may still be on its way to a replica without an old hint. Package
// handoff takes care of older writes.
const maxInFlightAge = 2 * time.Minute

// logMergesThatPrecedeFeeds takes the arguments and the results of storage.Store.StartMerge.
func (r *replica) logMergesThatPrecedeFeeds(merges []storage.MergeRequest, errs []error) {
	for i := range merges {
		if errs[i] == nil {
			r.logIfItPrecedesFeeds(merges[i].Key, merges[i].State)
		}
	}
}

// logIfItPrecedesFeeds adds a state that this replica has just stored to the backup log, if it was in flight when the
// bucket's change feed began: when backups were enabled, or a loss was accepted. No feed can replay such a write, and
// the scan with which a feed begins may have overtaken it.
func (r *replica) logIfItPrecedesFeeds(key storage.Key, state causal.State) {
	snap := r.cluster.Snapshot()
	if !snap.Archiving.Enabled {
		return
	}
	earliest := max(snap.Archiving.LogStart, snap.LatestLoss(key.Bucket))
	start := causal.NewHLC(earliest.Millis()+1000, 0).Boundary() // feeds start at whole seconds
	state = state.WithoutWatermarks()
	written := state.MaxHLC()
	if written > start {
		return
	}
	if now := r.clock.Peek(); now <= start || now.Time().Sub(written.Time()) > maxInFlightAge {
		return
	}
	// The state points into a peer's message, whose buffer is recycled.
	if state, err := causal.DecodeState(causal.AppendState(nil, state)); err == nil {
		r.store.BackupChangeLog().RecordState(key, state)
	}
}

package replica

import (
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

// maxInFlightAge is the age up to which a write may still be on its way to a replica without an old hint. Older
// writes arrive by handoff or repair.
const maxInFlightAge = 2 * time.Minute

// minLateRepairAge is the age from which a repaired write may be new to a change feed. A feed replays the 90 seconds
// before its scan, and the rest allows for the offsets of clocks.
const minLateRepairAge = 75 * time.Second

// logMergesThatPrecedeFeeds takes the arguments and the results of storage.Store.StartMerge.
func (r *replica) logMergesThatPrecedeFeeds(merges []storage.MergeRequest, errs []error) {
	for i := range merges {
		// The senders of hints and of anti-entropy ask the other nodes whether a scan may have missed a write (see
		// package handoff). A read repair cannot wait for that.
		if m := &merges[i]; !m.FromHint && IsLateRepair(r.cluster.Snapshot(), r.clock, m) {
			LogAgain(r.store, m.Key, m.State)
		} else if errs[i] == nil {
			r.logIfItPrecedesFeeds(m.Key, m.State)
		}
	}
}

// IsLateRepair reports whether m has repaired a write that is too old for a change feed to replay. It excludes
// linearizable items, because a majority of the owners has acknowledged each of their writes.
func IsLateRepair(snap *metadata.Snapshot, clock *causal.Clock, m *storage.MergeRequest) bool {
	return m.OldestRepaired != 0 && snap.Archiving.Enabled && m.Policy != causal.Linear &&
		clock.WallTime().Sub(m.OldestRepaired.Time()) >= minLateRepairAge
}

// LogAgain adds a copy of state to the backup log, so that change feeds deliver it.
func LogAgain(store *storage.Store, key storage.Key, state causal.State) {
	// The state may point into a peer's message, whose buffer is recycled.
	if state, err := causal.DecodeState(causal.AppendState(nil, state.WithoutWatermarks())); err == nil {
		store.BackupChangeLog().RecordState(key, state)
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
	LogAgain(r.store, key, state)
}

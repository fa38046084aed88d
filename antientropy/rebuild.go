package antientropy

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// Rebuild tracks the rebuild of one replica. The replica is excluded from quorums until it has
// fully synced with every other owner. Rebuild does no I/O and is not persisted.
type Rebuild struct {
	// gcThreshold is the highest tombstone GC threshold known when the rebuild started.
	gcThreshold causal.HLC
	// syncedOwners holds the owners whose data has been fully merged.
	syncedOwners map[ring.NodeID]rebuildSource
}

// rebuildSource describes another owner that the rebuilding replica has synced with.
type rebuildSource struct {
	// lowWatermark is the owner's low watermark from before the sync.
	lowWatermark causal.HLC
	// watermarkTrusted is false if the owner was rebuilding too. Such an owner may lack writes, so
	// FinalWatermarks ignores its low watermark.
	watermarkTrusted bool
}

// NewRebuild starts a rebuild. gcThreshold is the partition's highest tombstone GC threshold that
// this node knows of.
func NewRebuild(gcThreshold causal.HLC) *Rebuild {
	return &Rebuild{gcThreshold: gcThreshold, syncedOwners: make(map[ring.NodeID]rebuildSource)}
}

// GCThreshold returns the tombstone GC threshold at which the rebuild started. The caller must
// restart the rebuild if it learns of a higher one.
func (r *Rebuild) GCThreshold() causal.HLC { return r.gcThreshold }

// NeedsSync reports whether the replica has yet to sync with the given owner.
func (r *Rebuild) NeedsSync(id ring.NodeID) bool {
	_, done := r.syncedOwners[id]
	return !done
}

// HasSynced reports whether the replica has synced with any owner.
func (r *Rebuild) HasSynced() bool { return len(r.syncedOwners) > 0 }

// MarkSynced records that all of an owner's data has been merged. lowWatermark is that owner's
// watermark from before the sync. trusted is false if that owner is also rebuilding, in which case
// it contributes data but no watermark.
func (r *Rebuild) MarkSynced(id ring.NodeID, lowWatermark causal.HLC, trusted bool) {
	r.syncedOwners[id] = rebuildSource{lowWatermark, trusted}
}

// FinalWatermarks reports whether the replica has synced with all other owners and, if so, returns
// the replica's new watermarks. The new low watermark is the highest among the owners that were not
// rebuilding themselves. If every owner was rebuilding, the owners keep their combined data and
// restart from zero watermarks.
func (r *Rebuild) FinalWatermarks(others []ring.NodeID) (lowWatermark, gcThreshold causal.HLC, finished bool) {
	anyTrusted := false
	for _, id := range others {
		s, done := r.syncedOwners[id]
		if !done {
			return 0, 0, false
		}
		if s.watermarkTrusted {
			lowWatermark, anyTrusted = max(lowWatermark, s.lowWatermark), true
		}
	}
	if !anyTrusted {
		return 0, 0, true
	}
	return lowWatermark, min(r.gcThreshold, lowWatermark), true
}

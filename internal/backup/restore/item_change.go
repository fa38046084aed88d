package restore

import (
	"bytes"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
)

// ItemChange is the state of an item after a change. See pb.HistoryEntry.
type ItemChange struct {
	Kind      string
	Time      causal.HLC
	At        causal.HLC   // the first segment boundary with this state
	State     causal.State // as clients see it; empty if the item has no value
	BucketID  uint64
	Uncertain bool
}

// The values of ItemChange.Kind.
const (
	changeState   = "state"
	changeWritten = "written"
	changeDeleted = "deleted"
	changeExpired = "expired"
	changeTTL     = "ttl-changed"
	changeDropped = "bucket-dropped"
)

// classifyChange compares what clients saw before and at the boundary at. changed is the time of the item's
// last write. The kind is empty if clients saw no difference.
func classifyChange(before, after causal.State, changed, at causal.HLC) (kind string, when causal.HLC) {
	sameValue := func(a, b causal.Version) bool { return bytes.Equal(a.Value, b.Value) }
	sameTTL := func(a, b causal.Version) bool { return a.ExpiresAt == b.ExpiresAt }
	old, current := liveVersions(before), liveVersions(after)
	hasSameValues := slices.EqualFunc(old, current, sameValue)
	wasWritten := changed > at.Boundary()
	switch expiry := nextExpiry(before); {
	case hasSameValues && slices.EqualFunc(old, current, sameTTL):
		return "", 0
	case expiry <= at && (!wasWritten || len(current) == 0 && expiry < changed):
		return changeExpired, min(expiry.Next(), at)
	case !wasWritten:
		return changeState, at.Next()
	case len(current) == 0:
		return changeDeleted, min(changed, at)
	case hasSameValues:
		return changeTTL, min(changed, at)
	}
	return changeWritten, min(changed, at)
}

func liveVersions(s causal.State) []causal.Version {
	return slices.DeleteFunc(slices.Clone(s.Versions), func(v causal.Version) bool { return v.Tombstone })
}

// nextExpiry returns the last time at which no value of s has expired, or causal.MaxHLC if none expires.
func nextExpiry(s causal.State) causal.HLC {
	next := causal.MaxHLC
	for _, v := range liveVersions(s) {
		if v.ExpiresAt != 0 {
			next = min(next, v.ExpiresAt-1)
		}
	}
	return next
}

// nextBoundary returns the segment boundary that follows the boundary at.
func nextBoundary(at causal.HLC) causal.HLC { return history.BoundaryAtOrAfter(at.Next()) }

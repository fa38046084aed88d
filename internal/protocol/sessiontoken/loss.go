package sessiontoken

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// Loss describes the versions of one bucket that the cluster may have lost.
type Loss struct {
	Bucket uint64
	// SafeUntil is a timestamp up to which all versions survived. It may be 0.
	SafeUntil causal.HLC
	// MajoritySurvives is true if all versions survived that were on a majority of their owners.
	MajoritySurvives bool
}

// MayHaveObserved reports whether the session may have read or written one of the lost versions. The token
// does not know the buckets of its evicted entries, so these count for every bucket.
func (t *Token) MayHaveObserved(l Loss) bool {
	if !l.MajoritySurvives && min(t.evictionHorizon, t.maxObservedHLC) > l.SafeUntil {
		return true
	}
	return slices.ContainsFunc(t.entries, func(e entry) bool {
		survives := e.dot.HLC <= l.SafeUntil || l.MajoritySurvives && e.storedOnMajority
		return e.item.bucket == l.Bucket && !survives
	})
}

// Observe raises MaxObservedHLC to at least the given timestamp.
func (t *Token) Observe(at causal.HLC) { t.maxObservedHLC = max(t.maxObservedHLC, at) }

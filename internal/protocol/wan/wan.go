// Package wan decides which requests wait for another datacenter, and how much extra time they
// get. Clients and nodes share these rules, so that neither mistakes distance for overload.
package wan

import (
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

const (
	// minRoundTrip is the round trip below which the limits for one datacenter suffice.
	minRoundTrip = 5 * time.Millisecond
	// maxRoundTrip caps the measurement, because a longer round trip is not caused by distance.
	maxRoundTrip = time.Second
	// tripsPerRequest covers forwarding, a read and both phases of Paxos.
	tripsPerRequest = 4
)

// IsDistant reports whether a round trip is too long for the limits that suit one datacenter.
func IsDistant(roundTrip time.Duration) bool { return roundTrip >= minRoundTrip }

// Allowance returns the time to add to the latency thresholds and attempt timeouts of a request
// that waits for a datacenter at the given round trip. It is 0 for a nearby datacenter.
func Allowance(roundTrip time.Duration) time.Duration {
	if !IsDistant(roundTrip) {
		return 0
	}
	return tripsPerRequest * min(roundTrip, maxRoundTrip)
}

// Crosses reports whether a request at a consistency level of package ring must wait for another
// datacenter. isLocal reports whether an owner is alive and in the caller's datacenter.
func Crosses(level int, owners []ring.NodeID, isLocal func(ring.NodeID) bool) bool {
	if ring.IsLocal(level) {
		return false
	}
	numLocal := 0
	for _, id := range owners {
		if isLocal(id) {
			numLocal++
		}
	}
	if level == ring.EachQuorum {
		return numLocal < len(owners)
	}
	return numLocal < ring.RequiredResponses(level, len(owners))
}

// QuorumAllowance returns the allowance for the nearest owners that satisfy a level for which Crosses
// is true. allowanceOf returns that of one owner. For an owner that is down, it must return the highest.
//
// A linearizable request gets the allowance of all owners, because any of them may be the proposer.
func QuorumAllowance(
	level int, linearizable bool, owners []ring.NodeID, allowanceOf func(ring.NodeID) time.Duration,
) time.Duration {
	if len(owners) == 0 {
		return 0
	}
	allowances := make([]time.Duration, 0, ring.MaxPlacedReplicas)
	for _, id := range owners {
		allowances = append(allowances, allowanceOf(id))
	}
	slices.Sort(allowances)
	required := len(owners)
	if level != ring.EachQuorum && !linearizable {
		required = min(required, ring.RequiredResponses(level, len(owners)))
	}
	return allowances[required-1]
}

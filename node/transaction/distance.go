package transaction

import (
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/ring"
)

const (
	// tripsPerAttempt covers both Paxos phases of creating the record, locking and committing.
	tripsPerAttempt = 6
	// maxRoundTrip keeps attempts overdue before they count as abandoned.
	maxRoundTrip = time.Second
)

// recordRoundTrips returns the round trips to the nearest majority and to the farthest of the live
// owners of transaction records. Both are zero in a single datacenter.
func (m *Manager) recordRoundTrips() (majority, farthest time.Duration) {
	cluster := m.opts.Cluster
	epoch := cluster.Epoch()
	records, exists := m.opts.Metadata.Snapshot().TxnRecordBucket()
	if !exists || len(epoch.Base.Datacenters()) < 2 {
		return 0, 0
	}
	owners := epoch.Owners(0, epoch.Column(records.ID, records.ReplicationGroup))
	var trips []time.Duration
	for _, id := range owners {
		if id == cluster.Self() || cluster.Health(id) != coordinator.Down {
			trips = append(trips, min(cluster.RoundTrip(id), maxRoundTrip))
		}
	}
	return majorityAndFarthest(trips, len(owners))
}

// majorityAndFarthest sorts the round trips to the live owners and picks those of recordRoundTrips.
// It returns zeros if no majority is live.
func majorityAndFarthest(trips []time.Duration, numOwners int) (majority, farthest time.Duration) {
	required := ring.RequiredResponses(ring.Majority, numOwners)
	if len(trips) == 0 || len(trips) < required {
		return 0, 0
	}
	slices.Sort(trips)
	return trips[required-1], trips[len(trips)-1]
}

// overdueAfter extends attemptOverdueAfter for an attempt whose coordinator is far away.
func (m *Manager) overdueAfter() time.Duration {
	_, farthest := m.recordRoundTrips()
	return attemptOverdueAfter + tripsPerAttempt*farthest
}

// minConflictBackoff returns the time that a conflicting attempt needs for one step.
func (m *Manager) minConflictBackoff() time.Duration {
	majority, _ := m.recordRoundTrips()
	return 2 * majority
}

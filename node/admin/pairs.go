package admin

import (
	"slices"

	"github.com/starling-db/starling/ring"
)

// nodePair is a pair of members, ordered by ID. The first one initiates the anti-entropy session.
type nodePair [2]ring.NodeID

// roundRobinPairs schedules all pairs of members in rounds, so that no node appears twice in a
// round. If the argument named only is a nonzero node ID, the schedule is limited to the pairs that
// include that node.
func roundRobinPairs(members []ring.NodeID, only ring.NodeID) (rounds [][]nodePair) {
	members = slices.Clone(members)
	if len(members)%2 > 0 {
		members = append(members, ring.NodeID{}) // the node paired with this placeholder sits out
	}
	// Circle method: fix the first member and rotate the others by one after each round.
	for n := len(members); len(rounds) < n-1; members = slices.Concat(members[:1], members[2:], members[1:2]) {
		var round []nodePair
		for i := range n / 2 {
			pair := nodePair{members[i], members[n-1-i]}
			slices.SortFunc(pair[:], ring.NodeID.Compare)
			if !pair[0].IsZero() && (only.IsZero() || slices.Contains(pair[:], only)) {
				round = append(round, pair)
			}
		}
		rounds = append(rounds, round)
	}
	return rounds
}

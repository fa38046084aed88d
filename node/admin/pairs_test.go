package admin

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

// Every pair is scheduled exactly once, and no node appears in two pairs of the same round.
func TestRoundRobinPairs(t *testing.T) {
	for n := range 10 {
		members := make([]ring.NodeID, n)
		for i := range members {
			members[i] = ring.NodeID{byte(n - i)}
		}
		for _, only := range append(slices.Clone(members), ring.NodeID{}) {
			seen := map[nodePair]bool{}
			for _, round := range roundRobinPairs(members, only) {
				busy := map[ring.NodeID]bool{}
				for _, pair := range round {
					if busy[pair[0]] || busy[pair[1]] || seen[pair] || pair[0].Compare(pair[1]) >= 0 || pair[0].IsZero() {
						t.Fatalf("%d members: %v in %v after %v", n, pair, round, seen)
					}
					busy[pair[0]], busy[pair[1]], seen[pair] = true, true, true
				}
			}
			want := n * (n - 1) / 2
			if !only.IsZero() {
				want = n - 1
			}
			if len(seen) != want {
				t.Errorf("%d members, only %v: %d pairs, want %d", n, only, len(seen), want)
			}
		}
	}
}

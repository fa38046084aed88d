package cluster

import (
	"testing"

	"github.com/starling-db/starling/ring"
)

func TestRefreshQuorumNeedsVoters(t *testing.T) {
	voters := []ring.NodeID{{1}, {2}, {3}} // nodes 4 and 5 are joining
	for _, c := range []struct {
		responded []ring.NodeID
		want      bool
	}{
		{[]ring.NodeID{{3}, {4}, {5}}, false},
		{[]ring.NodeID{{2}, {3}}, false},
		{[]ring.NodeID{{2}, {3}, {4}}, true},
	} {
		if got := isRefreshQuorum(c.responded, 5, voters); got != c.want {
			t.Errorf("%v: got %t, want %t", c.responded, got, c.want)
		}
	}
}

// One of two equal datacenters has seen every change that a majority committed.
func TestHalfOfTheVotersIsRefreshQuorum(t *testing.T) {
	voters := []ring.NodeID{{1}, {2}, {3}, {4}}
	if !isRefreshQuorum(voters[:2], 4, voters) || isRefreshQuorum(voters[:1], 4, voters) {
		t.Error("two of four voters must suffice, and one must not")
	}
}

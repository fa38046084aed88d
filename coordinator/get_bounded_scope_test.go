package coordinator

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

func TestBoundScope(t *testing.T) {
	plan := func(numNodes int) *ring.Layout {
		var members []ring.Member
		for i := range numNodes {
			members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: "z", Weight: 1})
		}
		layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 3, Version: 1})
		if err != nil {
			t.Fatal(err)
		}
		return layout
	}
	e := ring.Genesis(plan(8))
	nodes := e.Base.Preference(0) // at N = 3: three owners, three fallbacks and two other nodes
	for name, tc := range map[string]struct {
		n, w, defaultW int
		silent         []ring.NodeID
		// whether the nodes can be ignored before and after a round has passed the ring change
		before, after bool
	}{
		"no node":                   {3, 1, 1, nil, true, true},
		"a fallback at W = 1":       {3, 1, 1, nodes[3:4], false, false},
		"other nodes at W = 1":      {3, 1, 1, nodes[6:], false, true},
		"an owner":                  {3, 2, 2, nodes[:1], true, true},
		"an owner and a fallback":   {3, 2, 2, nodes[2:4], false, false},
		"an owner and other nodes":  {3, 2, 2, slices.Concat(nodes[:1], nodes[6:]), false, true},
		"a level above the default": {3, 3, 2, nodes[:2], false, true},
		"half of the members":       {1, 1, 1, nodes[4:], false, true},
		"a majority of the members": {1, 1, 1, nodes[3:], false, false},
	} {
		scope := BoundScope{Epoch: e, Group: tc.n, W: tc.w, DefaultW: tc.defaultW}
		if got := scope.CanIgnore(tc.silent); got != tc.before {
			t.Errorf("%s, before a round: got %v, want %v", name, got, tc.before)
		}
		scope.IsPastRingChange = true
		if got := scope.CanIgnore(tc.silent); got != tc.after {
			t.Errorf("%s, after a round: got %v, want %v", name, got, tc.after)
		}
		scope.Epoch = &ring.Epoch{Base: e.Base, Next: plan(9)}
		if got, want := scope.CanIgnore(tc.silent), len(tc.silent) == 0; got != want {
			t.Errorf("%s, during a rebalance: got %v, want %v", name, got, want)
		}
	}
}

// At local_quorum, a replacement can finish without one owner in each datacenter. If those owners
// acknowledged a write by themselves, the new owner is complete and yet lacks it.
func TestBoundScopeAfterReplacementAtLocalQuorum(t *testing.T) {
	var members []ring.Member
	for i := range 6 {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: []string{"eu/z", "us/z"}[i%2], Weight: 1})
	}
	layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 6, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	silent := []ring.NodeID{members[0].ID}
	for w, want := range map[int]bool{2: false, 4: true, ring.Majority: true, ring.LocalQuorum: true, ring.EachQuorum: true} {
		scope := BoundScope{Epoch: ring.Genesis(layout), Group: 6, W: w, DefaultW: ring.LocalQuorum}
		if got := scope.CanIgnore(silent); got != want {
			t.Errorf("level %d, before a round: got %v, want %v", w, got, want)
		}
		if scope.IsPastRingChange = true; !scope.CanIgnore(silent) {
			t.Errorf("level %d, after a round: the node is not ignored", w)
		}
	}
}

package transfer

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

// TestMarkOptionalSources replaces node 1 of three. A dead source is optional unless the dead nodes alone
// could have formed a write quorum.
func TestMarkOptionalSources(t *testing.T) {
	base := planLayout(t, 1, 4, nil, 1, 2, 3)
	joint := must[*ring.Epoch](t)(ring.Genesis(base).Begin(planLayout(t, 2, 4, base, 2, 3, 4)))
	for _, c := range []struct {
		name     string
		quorums  []ring.Quorums
		dead     []ring.NodeID
		optional bool
	}{
		{"nobody is dead", majorityQuorums, nil, false},
		{"one of a quorum", []ring.Quorums{{N: 3, R: 3, W: 2}}, []ring.NodeID{nodeID(1)}, true},
		{"a whole quorum", majorityQuorums, []ring.NodeID{nodeID(1), nodeID(2)}, false},
		{"two of all", []ring.Quorums{{N: 3, R: 3, W: ring.All}}, []ring.NodeID{nodeID(1), nodeID(2)}, true},
		{"another bucket has W=1", []ring.Quorums{{N: 3, R: 2, W: 2}, {N: 3, R: 3, W: 1}},
			[]ring.NodeID{nodeID(1)}, false},
	} {
		tasks := Plan(joint, nodeID(4), c.quorums, nil, noNodeLost, 0)
		MarkOptionalSources(tasks, joint, c.quorums, func(n ring.NodeID) bool { return slices.Contains(c.dead, n) })
		var want []ring.NodeID
		if c.optional {
			want = c.dead
		}
		if got := slices.SortedFunc(slices.Values(tasks[0].OptionalSources),
			ring.NodeID.Compare); !slices.Equal(got, want) {
			t.Errorf("%s: optional sources %v, want %v", c.name, got, want)
		}
	}
}

// TestOptionalSource streams a range that requires all three sources. The optional source is read
// if and only if it is up.
func TestOptionalSource(t *testing.T) {
	for _, down := range []bool{false, true} {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			r.putOnSources("a", 10, 1)
			r.putOnSources("b", 10, 2)
			r.putOnSources("c", 10, 3)
			r.streamTask.NumRequiredSources, r.streamTask.OptionalSources, r.down[nodeID(3)] =
				3, []ring.NodeID{nodeID(3)}, down
			r.streamToEnd()
			if !r.isVisible("a") || !r.isVisible("b") || r.isVisible("c") == down {
				t.Errorf("down %v: a %v, b %v, c %v", down, r.isVisible("a"), r.isVisible("b"), r.isVisible("c"))
			}
		})
	}
}

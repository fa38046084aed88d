package transfer

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// MayBeIncomplete is true for exactly the partitions that the node owns in the current layout but
// has not yet streamed.
func TestMayBeIncomplete(t *testing.T) {
	_, joint, committed, members := rebalanceEpochs(t)
	again, err := committed.Begin(planNextLayout(t, committed, members))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		mv := &Mover{opts: MoverOptions{Self: m.ID}}
		plan := func(e *ring.Epoch, marks []storage.CompletedTransfer) []Task {
			tasks := Plan(e, m.ID, []ring.Quorums{{N: 3, R: 2, W: 2}}, marks,
				func(ring.NodeID) bool { return false }, 0)
			mv.incompletePartitions.Store(newIncompleteSet(e, tasks))
			return tasks
		}
		want := func(when string, e *ring.Epoch, notStreamed bool) {
			t.Helper()
			for p := range e.Partitions() {
				want := notStreamed && joint.Moves(p, 3) && slices.Contains(committed.Owners(p, 3), m.ID)
				if got := mv.MayBeIncomplete(e, p, 3); got != want {
					t.Errorf("%s, node %v is incomplete for partition %d: %t, want %t", when, m.ID, p, got, want)
				}
			}
		}
		plan(joint, nil)
		want("in the first rebalance", joint, false)
		want("after the commit, before a plan", committed, true)
		var marks []storage.CompletedTransfer
		for _, w := range plan(committed, nil) {
			marks = append(marks, storage.CompletedTransfer{Transfer: w.Transfer, NumSources: w.NumRequiredSources})
		}
		want("after the commit", committed, true)
		plan(again, nil)
		want("in the next rebalance, with nothing streamed", again, true)
		plan(again, marks)
		want("in the next rebalance, with the first one streamed", again, false)
	}
}

// planNextLayout plans a layout of the first five members.
func planNextLayout(t *testing.T, e *ring.Epoch, members []ring.Member) *ring.Layout {
	t.Helper()
	l, err := ring.Plan(ring.PlanInput{Members: members[:5], Partitions: 16, Replicas: 3, Version: 3, Previous: e.Base})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// rebalanceEpochs returns the epochs of a rebalance from the first five of seven nodes to the last five.
func rebalanceEpochs(t *testing.T) (stable, joint, committed *ring.Epoch, members []ring.Member) {
	t.Helper()
	for i := range 7 {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Weight: 1})
	}
	from, err := ring.Plan(ring.PlanInput{Members: members[:5], Partitions: 16, Replicas: 3, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	to, err := ring.Plan(ring.PlanInput{Members: members[2:], Partitions: 16, Replicas: 3, Version: 2, Previous: from})
	if err != nil {
		t.Fatal(err)
	}
	stable = ring.Genesis(from)
	if joint, err = stable.Begin(to); err != nil {
		t.Fatal(err)
	}
	if committed, err = joint.Commit(); err != nil {
		t.Fatal(err)
	}
	return stable, joint, committed, members
}

func TestCountMissingRanges(t *testing.T) {
	epoch := must[*ring.Epoch](t)
	first := planLayout(t, 1, 4, nil, 1, 2, 3)
	joining := epoch(ring.Genesis(first).Begin(planLayout(t, 2, 4, first, 2, 3, 4)))
	joined := epoch(joining.Commit())
	splitting := epoch(joined.Begin(must[*ring.Layout](t)(ring.Split(joined.Base, 8, 3))))
	streamed := completionMarkers(Plan(joined, nodeID(4), majorityQuorums, nil, noNodeLost, 0))
	// Each of four nodes owns three of the four partitions, and gains the last one when node 1 leaves.
	// After the commit, it must have streamed all three partitions whose owners changed.
	four := planLayout(t, 1, 4, nil, 1, 2, 3, 4)
	leaving := epoch(ring.Genesis(four).Begin(planLayout(t, 2, 4, four, 2, 3, 4)))
	for name, test := range map[string]struct {
		e        *ring.Epoch
		self     int
		complete []storage.CompletedTransfer
		want     MissingRangeCounts
	}{
		"joiner":                    {joining, 4, nil, MissingRangeCounts{4, 4}},
		"owner during a join":       {joining, 2, nil, MissingRangeCounts{}},
		"joiner after the commit":   {joined, 4, streamed[:1], MissingRangeCounts{3, 3}},
		"member during a leave":     {leaving, 2, nil, MissingRangeCounts{1, 0}},
		"member after a leave":      {epoch(leaving.Commit()), 2, nil, MissingRangeCounts{3, 3}},
		"incomplete during a split": {splitting, 4, streamed[:1], MissingRangeCounts{6, 6}},
		"complete during a split":   {splitting, 4, streamed, MissingRangeCounts{}},
	} {
		if got := countMissing(test.e, nodeID(test.self), majorityQuorums, test.complete); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

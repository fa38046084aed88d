package transfer

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A node is incomplete for just those partitions that it owns in the layout in force, and has not pulled.
func TestIncomplete(t *testing.T) {
	_, joint, committed, members := jointEpoch(t)
	again, err := committed.Begin(nextAfter(t, committed, members))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		mv := &Mover{opts: MoverOptions{Self: m.ID}}
		plan := func(e *ring.Epoch, marks []storage.CompletedTransfer) []Task {
			works := Plan(e, m.ID, []ring.Quorums{{N: 3, R: 2, W: 2}}, marks, func(ring.NodeID) bool { return false }, 0)
			mv.incomplete.Store(newIncompleteSet(e, works))
			return works
		}
		want := func(when string, e *ring.Epoch, unpulled bool) {
			t.Helper()
			for p := range e.Partitions() {
				want := unpulled && joint.Moves(p, 3) && slices.Contains(committed.Owners(p, 3), m.ID)
				if got := mv.MayBeIncomplete(e, p, 3); got != want {
					t.Errorf("%s, node %v is incomplete for partition %d: %t, want %t", when, m.ID, p, got, want)
				}
			}
		}
		plan(joint, nil)
		want("in the first move", joint, false)
		want("after the commit, before a plan", committed, true)
		var marks []storage.CompletedTransfer
		for _, w := range plan(committed, nil) {
			marks = append(marks, storage.CompletedTransfer{Transfer: w.Transfer, NumSources: w.NumRequiredSources})
		}
		want("after the commit", committed, true)
		plan(again, nil)
		want("in the next move, with nothing pulled", again, true)
		plan(again, marks)
		want("in the next move, with the first one pulled", again, false)
	}
}

// nextAfter plans a layout of the first five members.
func nextAfter(t *testing.T, e *ring.Epoch, members []ring.Member) *ring.Layout {
	t.Helper()
	l, err := ring.Plan(ring.PlanInput{Members: members[:5], Partitions: 16, Replicas: 3, Version: 3, Previous: e.Base})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// jointEpoch is a move from the first five of seven nodes to the last five.
func jointEpoch(t *testing.T) (stable, joint, committed *ring.Epoch, members []ring.Member) {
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

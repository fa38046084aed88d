package metadata

import (
	"errors"
	"slices"
	"testing"

	"github.com/starling-db/starling/ring"
)

// A node whose join was aborted may hold acknowledged writes, so DataHolders must list it until it
// completes its handoff, after each aborted join. It is listed as Departed, which bans it, only
// after it has been a member and left.
func TestAbortedJoinerRemainsDataHolder(t *testing.T) {
	c := bootstrapCluster(t, 3)
	joiner := nodeID(3)
	node := c.add(joiner, "n4")
	e := c.node(0).Snapshot().Epoch
	install := func(e *ring.Epoch) *ring.Epoch {
		t.Helper()
		if err := c.node(0).InstallEpoch(t.Context(), e); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		return e
	}
	begin := func(from *ring.Epoch, nodes ...int) *ring.Epoch { return install(beginRebalance(t, from, nodes...)) }
	want := func(what string, holds, departed bool) {
		t.Helper()
		c.converge(t)
		for i := range 4 {
			snap := c.node(i).Snapshot()
			_, left := snap.Departed[joiner]
			if slices.Contains(snap.DataHolders(), joiner) != holds || left != departed {
				t.Errorf("%s, to node %d: holders %v, departed %v", what, i, snap.DataHolders(), snap.Departed)
			}
		}
	}
	for range 2 {
		e = install(mustEpoch(begin(e, 0, 1, 2, 3).Abort()))
		want("aborted", true, false)
		if err := node.MarkHandoffComplete(t.Context()); err != nil {
			t.Fatal(err)
		}
		want("handed off", false, false)
	}
	e = install(mustEpoch(begin(e, 0, 1, 2, 3).Commit()))
	want("a member", true, false)
	install(mustEpoch(begin(e, 0, 1, 2).Commit()))
	want("has left", true, true)
	if err := node.MarkHandoffComplete(t.Context()); err != nil {
		t.Fatal(err)
	}
	want("gone", false, true)
	if _, knows := c.node(0).Snapshot().Nodes[joiner]; knows {
		t.Error("the departed node's address is still stored")
	}
}

// A rebalance is aborted before the joining node learns of it. The cluster still waits for that
// node's handoff, so the node must be able to adopt the metadata.
func TestAbortedJoinOfUnawareNode(t *testing.T) {
	c := bootstrapCluster(t, 3)
	joiner := nodeID(3)
	node := c.add(joiner, "n4")
	begun := beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 1, 2, 3)
	for _, e := range []*ring.Epoch{begun, mustEpoch(begun.Abort())} {
		if err := c.node(0).InstallEpoch(t.Context(), e); err != nil {
			t.Fatal(err)
		}
	}
	c.converge(t)
	if snap := node.Snapshot(); !snap.Bootstrapped() || snap.IsMember(joiner) ||
		!slices.Contains(snap.DataHolders(), joiner) {
		t.Fatalf("bootstrapped %v, holders %v", snap.Bootstrapped(), snap.DataHolders())
	}
	if err := node.MarkHandoffComplete(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if holders := c.node(0).Snapshot().DataHolders(); slices.Contains(holders, joiner) {
		t.Errorf("the node is still a data holder after its handoff: %v", holders)
	}
}

// Two operators concurrently recover the cluster on two survivors. Once each survivor has adopted
// the other's recovery, they form one cluster.
func TestConcurrentRecoveries(t *testing.T) {
	c := bootstrapCluster(t, 5)
	ctx, survivors := t.Context(), []ring.NodeID{nodeID(0), nodeID(1)}
	one, err := c.node(0).UnsafeRecover(ctx, survivors, LossContext{})
	two, err2 := c.node(1).UnsafeRecover(ctx, survivors, LossContext{})
	if err = errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	if c.node(0).Snapshot().Incarnation == c.node(1).Snapshot().Incarnation {
		t.Fatal("two recoveries have the same incarnation")
	}
	two, err = c.node(0).AdoptRecovery(ctx, two)
	one, err2 = c.node(1).AdoptRecovery(ctx, one)
	if err = errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(0).AdoptRecovery(ctx, one); err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(1).AdoptRecovery(ctx, two); err != nil {
		t.Fatal(err)
	}
	a, b := c.node(0).Snapshot(), c.node(1).Snapshot()
	if a.Incarnation != b.Incarnation || a.Incarnation>>32 != 1 ||
		!slices.Equal(a.Voters(), survivors) || !slices.Equal(b.Voters(), survivors) {
		t.Errorf("incarnations %x and %x, voters %v and %v", a.Incarnation, b.Incarnation, a.Voters(), b.Voters())
	}
	if again, err := c.node(0).UnsafeRecover(ctx, survivors, LossContext{}); err != nil ||
		c.node(0).Snapshot().Incarnation != a.Incarnation || len(again) == 0 {
		t.Errorf("recovered again: %v", err)
	}
	if _, err := c.node(2).AdoptRecovery(ctx, one); !errors.Is(err, ErrRecoveryRejected) {
		t.Errorf("AdoptRecovery on a node that is not a survivor: %v", err)
	}
}

package integration

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/ring"
)

// reweightEpoch returns the joint epoch of a rebalance that doubles one member's weight.
func (c *cluster) reweightEpoch(from *ring.Epoch, heavy int) *ring.Epoch {
	c.t.Helper()
	in := ring.PlanInput{Partitions: from.Base.Partitions(), Replicas: 3, Version: from.Base.Version() + 1, Previous: from.Base}
	for _, m := range from.Base.Members() {
		if m.ID == c.ID(heavy) {
			m.Weight *= 2
		}
		in.Members = append(in.Members, m)
	}
	l, err := ring.Plan(in)
	if err != nil {
		c.t.Fatal(err)
	}
	e, err := from.Begin(l)
	if err != nil {
		c.t.Fatal(err)
	}
	return e
}

func (c *cluster) proposeEpoch(at int, e *ring.Epoch) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, err := c.Node(at).ProposeEpoch(ctx, e)
	return err
}

// waitForEpoch waits until e is a node's latest epoch.
func (c *cluster) waitForEpoch(at int, e *ring.Epoch) {
	c.t.Helper()
	want := ring.AppendEpoch(nil, e)
	c.Eventually(c.Name(at)+" knows the epoch", func() bool {
		return bytes.Equal(ring.AppendEpoch(nil, c.Node(at).Epoch()), want)
	})
}

// Two proposers race to start a rebalance while one node is down, and the rebalance is then
// aborted. All nodes learn the outcome, which survives a full restart. Without a majority no
// rebalance starts.
func TestEpochConsensus(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 4, ManualRebalance: true})
		first := c.Node(0).Epoch()
		c.Stop(3)
		c.WaitReady()
		mine, theirs := c.reweightEpoch(first, 0), c.reweightEpoch(first, 1)
		errs := make(chan error, 1)
		go func() { errs <- c.proposeEpoch(1, theirs) }()
		won, lost := mine, c.proposeEpoch(0, mine)
		other := <-errs
		if lost != nil {
			won, lost, other = theirs, other, lost
		}
		var l *consensus.ProposalLostError
		if lost != nil || !errors.As(other, &l) || l.Epoch != 1 ||
			!bytes.Equal(ring.AppendEpoch(nil, l.Winner), ring.AppendEpoch(nil, won)) {
			t.Fatalf("competing proposals: the winner returned %v, the loser %v", lost, other)
		}
		aborted, err := won.Abort()
		if err != nil {
			t.Fatal(err)
		}
		c.waitForEpoch(2, won)
		if err := c.proposeEpoch(2, aborted); err != nil {
			t.Fatalf("abort: %v", err)
		}
		c.Start(3)
		for i := range 4 {
			c.waitForEpoch(i, aborted)
		}
		c.stopAll()
		for i := range 4 {
			c.Start(i)
		}
		c.WaitReady()
		for i := range 4 {
			c.waitForEpoch(i, aborted)
		}
		c.Stop(2)
		c.Stop(3)
		c.WaitReady()
		again := c.reweightEpoch(aborted, 0)
		c.Eventually("a proposal without a majority is refused", func() bool {
			var m *consensus.NoMajorityError
			return errors.As(c.proposeEpoch(0, again), &m) && m.Required == 3
		})
		if got := c.Node(0).Epoch().Number; got != 2 {
			t.Errorf("a minority committed epoch %d", got)
		}
	})
}

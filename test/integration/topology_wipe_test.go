package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/topology"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// waitDeparted waits until a node stops because it has left the cluster, and reports whether its data
// directory was then wiped.
func (c *cluster) waitDeparted(i int) (wiped bool) {
	c.t.Helper()
	n := c.Node(i)
	select {
	case <-n.Done():
	case <-time.After(2 * time.Minute):
		c.t.Fatalf("%s is still running", c.Name(i))
	}
	if !errors.Is(n.Err(), node.ErrDeparted) {
		c.t.Fatalf("%s has stopped with %v", c.Name(i), n.Err())
	}
	wiped, err := n.Renew()
	if err != nil {
		c.t.Fatal(err)
	}
	c.Stop(i)
	return wiped
}

// startAndCheckNotWiped starts a node and checks that it keeps running, and keeps its data, over several ring check
// intervals.
func (c *cluster) startAndCheckNotWiped(i int, why string) {
	c.t.Helper()
	id := c.ID(i)
	c.Start(i)
	n := c.Node(i)
	select {
	case <-n.Ready():
	case <-n.Done():
	case <-time.After(time.Minute):
		c.t.Fatalf("%s does not get ready: %s", c.Name(i), n.NotReady())
	}
	select {
	case <-n.Done():
		c.t.Errorf("%s: %s has stopped: %v", why, c.Name(i), n.Err())
	case <-time.After(5 * topology.RingCheckInterval):
	}
	if wiped, err := n.Renew(); wiped || err != nil || c.ID(i) != id {
		c.t.Errorf("%s: the data of %s was deleted, %v", why, c.Name(i), err)
	}
}

// A node leaves and restarts with its old data, with archiving enabled. It wipes the data only
// after a member has learned of its departure, and can then rejoin.
func TestWipeAndRejoin(t *testing.T) {
	long.Test(t)
	archived := withLongRequestTimeout(newArchiveConfigurer(t))
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
		archived(i, cfg)
		cfg.Renew = true
	}})
	c.setArchiving(true)
	c.startSpareNodes(3)
	c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
	for i := range 50 {
		c.put(i%4, &pb.PutRequest{
			Key: key(fmt.Sprint("item-", i), ""), Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	c.Crash(3)
	c.startAndCheckNotWiped(3, "a member that was dead")
	c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_LEAVE, 3))
	if c.waitDeparted(3) {
		t.Error("the data was deleted by the process that was a member")
	}
	c.Isolate(3)
	c.startAndCheckNotWiped(3, "nobody answers")
	before := c.ID(3)
	c.Heal()
	if !c.waitDeparted(3) {
		t.Error("the data was not wiped although the node had left before it started")
	}
	c.startSpareNodes(3)
	if c.ID(3) == before {
		t.Error("the node has its old id")
	}
	if e := c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3)); len(e.Base.Members()) != 4 {
		t.Errorf("%d members", len(e.Base.Members()))
	}
	for i := range 50 {
		c.checkQuorumRead(i%4, key(fmt.Sprint("item-", i), ""), fmt.Sprint(i))
	}
}

// A departed node must not wipe its data on reaching a different cluster with the same name and
// addresses.
func TestNoWipeInAnotherCluster(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) { cfg.Renew = true }})
	c.startSpareNodes(3)
	c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
	c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_LEAVE, 3))
	c.waitDeparted(3)
	for i := range 3 {
		c.Stop(i)
		c.Wipe(i)
	}
	for i := range 3 {
		c.Start(i)
	}
	c.WaitReady()
	c.startAndCheckNotWiped(3, "another cluster")
}

// A departed node that holds hints for a down node keeps its data across restarts, whether it left
// voluntarily or was removed while dead.
func TestNoWipeWithPendingHints(t *testing.T) {
	long.Test(t)
	for _, kind := range []pb.RingChange_Kind{pb.RingChange_KIND_LEAVE, pb.RingChange_KIND_REMOVE} {
		t.Run(kind.String(), func(t *testing.T) {
			c := newParallelCluster(t, testcluster.Options{Configure: func(i int, cfg *config.Config) {
				// n4 and n5 share no partition.
				cfg.Renew, cfg.Zone = true, []string{"a", "b", "c", "c", "c"}[i]
			}})
			crashAndWait := func(i int) {
				c.Crash(i)
				for _, by := range c.runningNodes() {
					c.Eventually(c.Name(i)+" is dead", func() bool { return c.Liveness(i, by) == pb.Liveness_LIVENESS_DEAD })
				}
			}
			crashAndWait(4)
			for i := range 200 {
				c.put(i%4, &pb.PutRequest{
					Key:   key(fmt.Sprint("item-", i), ""),
					Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
				})
			}
			if len(c.Node(3).Store().HintStore().Stats()) == 0 {
				t.Fatal("n4 holds no hints for n5")
			}
			if kind == pb.RingChange_KIND_REMOVE {
				crashAndWait(3)
			}
			c.applyRingChanges(0, c.ringChange(kind, 3))
			for range 2 {
				c.Stop(3)
				c.startAndCheckNotWiped(3, "it keeps hints for n5")
			}
			c.Start(4)
			// After handing off its hints, the node may need one more restart to wipe its data.
			if !c.waitDeparted(3) {
				c.Start(3)
				if !c.waitDeparted(3) {
					t.Error("the data was not wiped after the hints were delivered")
				}
			}
			for i := range 200 {
				c.checkQuorumRead(i%3, key(fmt.Sprint("item-", i), ""), fmt.Sprint(i))
			}
		})
	}
}

package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func (c *cluster) crashPermanently(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.Crash(i)
	}
	c.Eventually("all nodes consider the crashed nodes dead", func() bool {
		for _, by := range c.runningNodes() {
			for _, i := range nodes {
				if c.Liveness(i, by) != pb.Liveness_LIVENESS_DEAD {
					return false
				}
			}
		}
		return true
	})
}

// With W=all and R=1, every old owner must learn of a rebalance. A permanently dead owner blocks
// the rebalance until an operator skips it.
func TestSkipDeadOwnerUnblocksRebalance(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 4})
	c.createBucket(&pb.Bucket{Name: "all", N: 3, R: levelOne, W: levelAll})
	for i := range 60 {
		c.put(0, &pb.PutRequest{Bucket: "all", Key: key(fmt.Sprint(i), ""), Value: fmt.Append(nil, i)})
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	skip := func(node int) error {
		_, err := c.Admin(0).SkipNodes(ctx, &pb.SkipNodesRequest{Nodes: []string{c.Name(node)}})
		return err
	}
	c.crashPermanently(3)
	wantReason(t, "skip without a rebalance", skip(3), pb.Reason_REASON_RING_CHANGE)
	if err := c.stageRingChanges(1, c.ringChange(pb.RingChange_KIND_REMOVE, 3)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Admin(1).ApplyChanges(ctx, &pb.ApplyChangesRequest{}); err != nil {
		t.Fatal(err)
	}
	c.Eventually("the rebalance waits only for the dead node", func() bool {
		r, err := c.Admin(0).DescribeRing(ctx, &pb.DescribeRingRequest{})
		if err != nil || len(r.GetWaiting()) == 0 {
			return false
		}
		return !slices.ContainsFunc(r.GetMembers(), func(m *pb.RingMember) bool {
			return m.GetName() != "n4" && (m.GetProgress().GetRanges() == 0 || m.GetProgress().GetRangesDone() < m.GetProgress().GetRanges())
		})
	})
	wantReason(t, "skip of a remaining member", skip(2), pb.Reason_REASON_RING_CHANGE)
	if err := skip(3); err != nil {
		t.Fatal(err)
	}
	c.waitRebalanced(0, 2)
	for i := range 60 {
		c.checkValues(i%3, "all", key(fmt.Sprint(i), ""), fmt.Sprint(i))
	}
}

// One owner is permanently dead while another rebuilds after a disk rollback. Neither the removal
// nor the rebuild can finish until an operator accepts the loss of the dead node's data.
func TestSkipDeadNodeDuringRebuild(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	put := func(value string) {
		for i := range 40 {
			c.put(i%3, &pb.PutRequest{
				Key: key(fmt.Sprint("item-", i), ""), Value: []byte(value), Options: &pb.WriteOptions{W: levelAll},
			})
		}
	}
	put("old")
	c.Stop(1)
	rollBackDisk := c.SnapshotDisk(1)
	c.startAndWaitReady(1)
	put("new")
	c.Eventually("the peers have recorded n2's clock bound", func() bool {
		return !slices.ContainsFunc([]int{0, 2, 4}, func(i int) bool { return !hooks(c.Node(i)).KnowsClockBoundOf(c.Node(1)) })
	})
	c.Stop(1)
	c.crashPermanently(3)
	rollBackDisk()
	c.Start(1)
	c.Eventually("n2 detects the disk rollback", func() bool {
		return strings.Contains(c.Log(1), "disk rollback detected")
	})
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 3)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Admin(0).ApplyChanges(ctx, &pb.ApplyChangesRequest{}); err != nil {
		t.Fatal(err)
	}
	c.Eventually("all nodes know of the rebalance", func() bool {
		return !slices.ContainsFunc(c.runningNodes(), func(i int) bool { return !c.Node(i).Epoch().Joint() })
	})
	if _, err := c.Admin(0).SkipNodes(ctx, &pb.SkipNodesRequest{Nodes: []string{c.Name(3)}, AcceptLoss: true}); err != nil {
		t.Fatal(err)
	}
	c.waitRebalanced(0, 2)
	c.Eventually("n2 has rebuilt its copies", func() bool { return strings.Contains(c.Log(1), "finished rebuilding replicas") })
	for i := range 40 {
		c.checkValues(i%3, "", key(fmt.Sprint("item-", i), ""), "new", "old")
	}
}

// A node that was only partitioned learns that it has been marked as lost. It must stop, because
// the cluster no longer waits for it.
func TestRunningNodeDeclaredDead(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3})
	if err := hooks(c.Node(0)).DeclarePeerDead(t.Context(), c.ID(2)); err != nil {
		t.Fatal(err)
	}
	select {
	case <-c.Node(2).Done():
	case <-time.After(time.Minute):
		t.Fatal("the node is still running")
	}
	if err := c.Node(2).Err(); err == nil || errors.Is(err, node.ErrDeparted) {
		t.Errorf("the node stopped with %v, want an error other than ErrDeparted", err)
	}
}

// Three of five nodes are permanently lost. After a forced recovery the other two continue, take
// over their partitions, and reject a lost node that returns.
func TestRecoverFromMajorityLoss(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{})
		for i := range 100 {
			c.put(i%5, &pb.PutRequest{
				Key: key(fmt.Sprint("item-", i), ""), Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
			})
		}
		kept := 0
		for i := range 100 {
			owners, _ := c.Owners("", fmt.Append(nil, "item-", i))
			if slices.Contains(owners, 0) || slices.Contains(owners, 1) {
				kept++
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		recover := func(at int, req *pb.RecoverRequest) (*pb.RecoverResponse, error) {
			return c.Admin(at).Recover(ctx, req)
		}
		_, err := recover(0, &pb.RecoverRequest{Survivors: []string{"n1", "n2"}})
		wantReason(t, "others are alive", err, pb.Reason_REASON_RING_CHANGE)
		c.crashPermanently(4)
		_, err = recover(0, &pb.RecoverRequest{Survivors: []string{"n1", "n2", "n3", "n4"}})
		wantReason(t, "a majority is left", err, pb.Reason_REASON_RING_CHANGE)
		c.crashPermanently(2, 3)
		if err := c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 4)); err != nil {
			t.Fatal(err)
		}
		_, err = c.Admin(0).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		wantReason(t, "no majority is left", err, pb.Reason_REASON_QUORUM_UNAVAILABLE)
		_, err = recover(0, &pb.RecoverRequest{Survivors: []string{"n2"}})
		wantReason(t, "a survivor that was left out", err, pb.Reason_REASON_RING_CHANGE)
		first, err := recover(0, &pb.RecoverRequest{Survivors: []string{"n1", "n2"}})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // recovery is idempotent
			if _, err := recover(1, &pb.RecoverRequest{Document: first.GetDocument()}); err != nil {
				t.Fatal(err)
			}
		}
		c.Eventually("the removal of the others can be begun", func() bool {
			_, err := c.Admin(1).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
			return err == nil
		})
		c.waitRebalanced(0, 2)
		if members := c.Node(1).Epoch().Base.Members(); len(members) != 2 {
			t.Fatalf("%d members", len(members))
		}
		check := func() {
			t.Helper()
			found := 0
			for i := range 100 {
				found += len(c.get(i%2, &pb.GetRequest{
					Key: key(fmt.Sprint("item-", i), ""), Options: &pb.ReadOptions{R: levelQuorum},
				}).GetVersions())
			}
			if found != kept {
				t.Errorf("%d items are there, want the %d of which a survivor had a copy", found, kept)
			}
		}
		check()
		c.put(0, &pb.PutRequest{
			Key: key("new", ""), Value: []byte("v"),
			Options: &pb.WriteOptions{W: consistencyReplicas(2), Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
		})
		// Count the rejections, because the survivors can reject each other until both have recovered.
		rejections := func() int { return strings.Count(c.Log(0)+c.Log(1), "missed a recovery") }
		before := rejections()
		c.Start(2)
		c.Eventually("the returning node is rejected", func() bool { return rejections() > before })
		check()
		if c.Node(0).Epoch().Number != 2 || c.Node(2).Epoch().Number != 0 {
			t.Error("the lost node rejoined the recovered cluster")
		}
	})
}

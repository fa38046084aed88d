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
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// startSpareNodes starts spare nodes and waits until the others see them.
func (c *cluster) startSpareNodes(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.Start(i)
	}
	for _, i := range nodes {
		for _, by := range c.runningNodes(i) {
			c.Eventually(c.Name(i)+" is seen", func() bool { return c.Liveness(i, by) == pb.Liveness_LIVENESS_ALIVE })
		}
	}
}

func (c *cluster) stageRingChanges(at int, changes ...*pb.RingChange) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, err := c.Admin(at).StageChanges(ctx, &pb.StageChangesRequest{Changes: changes})
	return err
}

// applyRingChanges stages and applies ring changes, and waits for the rebalance to finish.
func (c *cluster) applyRingChanges(at int, changes ...*pb.RingChange) *ring.Epoch {
	c.t.Helper()
	c.waitRebalanced(at, c.beginRingChanges(at, changes...)+1)
	return c.Node(at).Epoch()
}

// beginRingChanges stages and applies ring changes, and returns the rebalance's first epoch.
func (c *cluster) beginRingChanges(at int, changes ...*pb.RingChange) uint64 {
	c.t.Helper()
	if err := c.stageRingChanges(at, changes...); err != nil {
		c.t.Fatalf("stage %v: %v", changes, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	resp, err := c.Admin(at).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
	// On a busy machine, members may briefly appear dead or not ready.
	for err != nil && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
		resp, err = c.Admin(at).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
	}
	if err != nil {
		c.t.Fatalf("apply %v: %v", changes, err)
	}
	return resp.GetEpoch()
}

// waitRebalanced waits until all running nodes have reached at least the given epoch.
func (c *cluster) waitRebalanced(at int, epoch uint64) {
	c.t.Helper()
	c.EventuallyWithin(2*time.Minute, fmt.Sprintf("the rebalance to epoch %d has ended", epoch),
		func() bool { return c.Node(at).Epoch().Number >= epoch })
	for _, i := range c.runningNodes() {
		c.Eventually(c.Name(i)+" knows it", func() bool { return c.Node(i).Epoch().Number >= epoch })
	}
}

func (c *cluster) ringChange(kind pb.RingChange_Kind, i int) *pb.RingChange {
	return &pb.RingChange{Kind: kind, Node: c.Name(i)}
}

// waitItemsOnlyOnOwners waits until each item is on its owners, and nowhere else.
func (c *cluster) waitItemsOnlyOnOwners(keys []storage.Key) {
	c.t.Helper()
	c.EventuallyWithin(3*time.Minute, "all items are on their owners, and nowhere else", func() bool {
		e := c.Node(c.runningNodes()[0]).Epoch()
		for _, k := range keys {
			var holders []ring.NodeID
			for _, i := range c.runningNodes() {
				if s, err := c.Node(i).Store().Get(context.Background(), k); err == nil && len(s.Versions) > 0 {
					holders = append(holders, c.ID(i))
				}
			}
			p, group := e.PartitionOf(ring.Token(k.Token)), e.Column(k.Bucket, 3)
			owners := slices.SortedFunc(slices.Values(e.Owners(p, group)), ring.NodeID.Compare)
			if slices.SortFunc(holders, ring.NodeID.Compare); !slices.Equal(owners, holders) {
				return false
			}
		}
		return true
	})
}

// startAndAbortJoin starts a rebalance that adds nodes, aborts it, and waits until those nodes report that
// they have no data left to hand off.
func (c *cluster) startAndAbortJoin(at int, nodes ...int) {
	c.t.Helper()
	var changes []*pb.RingChange
	for _, i := range nodes {
		changes = append(changes, c.ringChange(pb.RingChange_KIND_ADD, i))
	}
	c.beginRingChanges(at, changes...)
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if _, err := c.Admin(at).AbortMove(ctx, &pb.AbortMoveRequest{}); err != nil {
		c.t.Fatal(err)
	}
	members := func() int {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		r, err := c.Admin(at).DescribeRing(ctx, &pb.DescribeRingRequest{})
		if err != nil {
			c.t.Fatal(err)
		}
		return len(r.GetMembers())
	}
	before := len(c.Node(at).Epoch().Base.Members())
	c.Eventually("the nodes of the aborted join have handed off their data", func() bool { return members() == before })
}

// A cluster grows, a dead node is replaced by an empty one with the same name, and two nodes leave
// and stop. Every item is on its owners after each step, and finally on no other node.
func TestTopologyChanges(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 2})
	var keys []storage.Key
	id := c.lookUpBucket(0, "default").GetId()
	for i := range 200 {
		k := key(fmt.Sprint("item-", i), "")
		c.put(i%3, &pb.PutRequest{
			Bucket: "default", Key: k, Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
		keys = append(keys, storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, k.GetPartitionKey())), Partition: k.GetPartitionKey()})
	}
	check := func() {
		t.Helper()
		for i := range keys {
			at := c.runningNodes()[i%len(c.runningNodes())]
			c.checkQuorumRead(at, key(fmt.Sprint("item-", i), ""), fmt.Sprint(i))
		}
	}
	c.startSpareNodes(3, 4)
	c.startAndAbortJoin(0, 3, 4)
	grown := c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_ADD, 3), c.ringChange(pb.RingChange_KIND_ADD, 4))
	if n := len(grown.Base.Members()); n != 5 || grown.Joint() {
		t.Fatalf("%d members after two have joined", n)
	}
	c.waitItemsOnlyOnOwners(keys)
	check()

	// n2 loses its disk. It cannot rejoin under its old name until an operator stages its
	// replacement.
	c.Crash(1)
	c.Wipe(1)
	c.Eventually("n2 is dead", func() bool { return c.Liveness(1, 0) == pb.Liveness_LIVENESS_DEAD })
	wantReason(t, "a leave of a dead node", c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_LEAVE, 1)),
		pb.Reason_REASON_RING_CHANGE)
	wantReason(t, "a removal of a live node", c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 2)),
		pb.Reason_REASON_RING_CHANGE)
	wantReason(t, "an unknown node", c.stageRingChanges(0, &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: "n9"}),
		pb.Reason_REASON_UNKNOWN_NODE)
	lost := c.ID(1)
	if err := c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REPLACE, 1)); err != nil {
		t.Fatal(err)
	}
	c.Start(1)
	c.Eventually("n2 has come back with another id", func() bool {
		st, err := c.Status(0)
		return err == nil && slices.ContainsFunc(st.GetNodes(), func(n *pb.NodeStatus) bool {
			return n.GetName() == "n2" && !n.GetMember() && n.GetLiveness() == pb.Liveness_LIVENESS_ALIVE
		})
	})
	replaced := c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_REPLACE, 1))
	if _, there := replaced.Base.Member(lost); there || c.ID(1) == lost || len(replaced.Base.Members()) != 5 {
		t.Fatal("n2 was not replaced by a new node of the same name")
	}
	c.waitItemsOnlyOnOwners(keys)
	check()

	shrunk := c.applyRingChanges(2, c.ringChange(pb.RingChange_KIND_LEAVE, 0),
		c.ringChange(pb.RingChange_KIND_LEAVE, 3))
	if n := len(shrunk.Base.Members()); n != 3 {
		t.Fatalf("%d members after two have left", n)
	}
	for _, i := range []int{0, 3} {
		select {
		case <-c.Node(i).Done():
		case <-time.After(2 * time.Minute):
			t.Fatalf("%s did not stop by itself", c.Name(i))
		}
		if err := c.Node(i).Err(); !errors.Is(err, node.ErrDeparted) {
			t.Errorf("%s has stopped with %v", c.Name(i), err)
		}
		c.Stop(i)
	}
	c.waitItemsOnlyOnOwners(keys)
	check()
}

// Two operators request different changes on opposite sides of a network partition. The majority
// side succeeds, the other gets an error with the number of missing nodes, and both converge on the
// same ring.
func TestConflictingRingChangesAcrossPartition(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	for _, i := range []int{0, 1} {
		for _, j := range []int{2, 3, 4} {
			c.CutLinkBothWays(i, j)
		}
	}
	reweight := func(at, node int) error {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		change := c.ringChange(pb.RingChange_KIND_WEIGHT, node)
		change.Weight = 3
		if err := c.stageRingChanges(at, change); err != nil {
			return err
		}
		_, err := c.Admin(at).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		return err
	}
	c.Eventually("the minority detects the partition", func() bool {
		return c.Liveness(2, 0)+c.Liveness(3, 0)+c.Liveness(4, 0) == 3*pb.Liveness_LIVENESS_DEAD
	})
	minorityErr := reweight(0, 1)
	if err := reweight(3, 2); err != nil {
		t.Fatalf("the majority was refused: %v", err)
	}
	wantReason(t, "the minority", minorityErr, pb.Reason_REASON_QUORUM_UNAVAILABLE)
	if info := errorInfoOf(minorityErr).GetMetadata(); info["required"] != "3" || info["live"] != "2" {
		t.Errorf("error metadata: %v", info)
	}
	c.Heal()
	c.waitRebalanced(0, 2)
	for i := range 5 {
		for j, want := range []uint32{1, 1, 3, 1, 1} {
			if m, _ := c.Node(i).Epoch().Base.Member(c.ID(j)); m.Weight != want {
				t.Errorf("%s gives %s weight %d, want %d", c.Name(i), c.Name(j), m.Weight, want)
			}
		}
	}
}

// A leaving node delivers its hints for a down node to the live owners. It keeps running with its
// replicas until the down node is removed. A removed node that returns stops by itself and cannot
// become a member again.
func TestDepartingNodeHandsOffHints(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{})
	c.Crash(4)
	c.Eventually("n5 is dead", func() bool {
		for _, i := range c.runningNodes() {
			if c.Liveness(4, i) != pb.Liveness_LIVENESS_DEAD {
				return false
			}
		}
		return true
	})
	for i := range 100 {
		c.put(i%4, &pb.PutRequest{
			Key: key(fmt.Sprint("item-", i), ""), Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	if c.pendingHints(0) == 0 {
		t.Fatal("no node holds hints for n5")
	}
	c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_LEAVE, 0))
	c.Eventually("all live owners have their items", func() bool {
		id, e := c.lookUpBucket(1, "default").GetId(), c.Node(1).Epoch()
		for i := range 100 {
			k := storage.Key{Bucket: id, Partition: fmt.Append(nil, "item-", i)}
			k.Token = uint64(ring.TokenOf(id, k.Partition))
			for _, at := range c.runningNodes(0) {
				s, err := c.Node(at).Store().Get(context.Background(), k)
				if slices.Contains(e.Owners(e.PartitionOf(ring.Token(k.Token)), 3), c.ID(at)) && (err != nil || len(s.Versions) == 0) {
					return false
				}
			}
		}
		return true
	})
	select {
	case <-c.Node(0).Done():
		t.Error("n1 has stopped, though n5 may need its copies")
	default:
		if len(c.Node(0).Store().HintStore().Stats()) == 0 {
			t.Error("n1 no longer holds hints for n5")
		}
	}
	c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_REMOVE, 4))
	select {
	case <-c.Node(0).Done():
	case <-time.After(time.Minute):
		t.Fatal("n1 is still running although no node needs its data")
	}
	c.Stop(0)
	for i := range 100 {
		c.checkQuorumRead(1+i%3, key(fmt.Sprint("item-", i), ""), fmt.Sprint(i))
	}
	c.Start(4)
	select {
	case <-c.Node(4).Done():
	case <-time.After(time.Minute):
		t.Fatal("n5 is still running after its removal")
	}
	if err := c.Node(4).Err(); !errors.Is(err, node.ErrDeparted) {
		t.Errorf("n5 has stopped with %v", err)
	}
	back := &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: c.ID(4).String()}
	if err := c.stageRingChanges(1, back); reasonOf(err) != "RING_CHANGE" && reasonOf(err) != "UNKNOWN_NODE" {
		t.Errorf("n5 may join again: %v", err)
	}
}

// Nodes with auto-join enabled join in one rebalance, unless a busy machine delays one of them (see
// TestIsJoinBatchReady).
func TestAutoJoin(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, SpareNodes: 2, Configure: func(_ int, c *config.Config) { c.AutoJoin = true }})
		c.startSpareNodes(1, 2)
		for i := range c.Size() {
			c.EventuallyWithin(3*time.Minute, c.Name(i)+" knows three members", func() bool {
				e := c.Node(i).Epoch()
				return e != nil && !e.Joint() && len(e.Base.Members()) == 3
			})
		}
	})
}

// A change that is withdrawn while ApplyChanges waits for a node to become ready is not applied.
func TestWithdrawnChangeIsNotApplied(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, ManualRebalance: true})
	c.CutLinkBothWays(2, 3)
	c.Start(3)
	join := &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: c.Name(3)}
	c.Eventually("the join is staged", func() bool { return c.stageRingChanges(0, join) == nil })
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	applied := make(chan error, 1)
	go func() {
		_, err := c.Admin(0).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		applied <- err
	}()
	c.Eventually("the apply waits for the new node", func() bool {
		return strings.Contains(c.Log(0), "waiting for nodes to become ready")
	})
	if _, err := c.Admin(0).StageChanges(ctx, &pb.StageChangesRequest{WithdrawAll: true}); err != nil {
		t.Fatal(err)
	}
	c.Heal()
	wantReason(t, "a withdrawn change", <-applied, pb.Reason_REASON_RING_CHANGE)
	if e := c.Node(0).Epoch(); e.Number != 0 {
		t.Errorf("the ring is at epoch %d", e.Number)
	}
}

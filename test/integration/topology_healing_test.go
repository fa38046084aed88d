package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/testhook"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

const healingDelay = 10 * time.Second

// healingCluster is a cluster with self-healing on and a few items.
type healingCluster struct {
	*cluster
	keys []storage.Key
}

// newHealingCluster puts node i in zones[i], if zones has such an entry.
func newHealingCluster(t *testing.T, o testcluster.Options, zones ...string) *healingCluster {
	configure := o.Configure
	o.Configure = func(i int, cfg *config.Config) {
		if cfg.Partitions = 16; i < len(zones) {
			cfg.Zone = zones[i]
		}
		if configure != nil {
			configure(i, cfg)
		}
	}
	c := &healingCluster{cluster: newCluster(t, o)}
	id := c.lookUpBucket(0, "default").GetId()
	for i := range 30 {
		k := key(fmt.Sprint("item-", i), "")
		c.put(0, &pb.PutRequest{Key: k, Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll}})
		c.keys = append(c.keys, storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, k.PartitionKey)), Partition: k.PartitionKey})
	}
	c.setHealing(&pb.SetSelfHealingRequest{On: proto.Bool(true), DelayMs: proto.Int64(healingDelay.Milliseconds())})
	return c
}

func (c *healingCluster) setHealing(req *pb.SetSelfHealingRequest) {
	c.t.Helper()
	if _, err := c.Admin(0).SetSelfHealing(c.t.Context(), req); err != nil {
		c.t.Fatal(err)
	}
}

// poll waits for a condition that is too expensive to check as often as Eventually does.
func (c *healingCluster) poll(what string, check func() (ok bool, state any)) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(time.Second) {
		ok, state := check()
		if ok {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("timed out waiting for %s: %v", what, state)
		}
	}
}

func (c *healingCluster) healingStatus(at int) *pb.SelfHealingStatus {
	c.t.Helper()
	status, err := c.Admin(at).Status(c.t.Context(), &pb.StatusRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return status.GetSelfHealing()
}

// waitHeldBack waits until the first two nodes report an obstacle, and checks that the ring then stays as it is.
func (c *healingCluster) waitHeldBack(state pb.SelfHealingStatus_State, detail string) {
	c.t.Helper()
	epoch := c.Node(0).Epoch().Number
	for at := range 2 {
		c.poll(detail, func() (bool, any) {
			s := c.healingStatus(at)
			return s.GetState() == state && strings.Contains(s.GetDetail(), detail), s
		})
	}
	time.Sleep(2 * healingDelay)
	if e := c.Node(0).Epoch(); e.Number != epoch {
		c.t.Fatalf("the ring changed to epoch %d although %q", e.Number, detail)
	}
}

// waitMembers waits until exactly the given nodes are members, and have all items. It also waits until each has learned
// the others' epochs through gossip, because a member that fails earlier may have missed a removal.
func (c *healingCluster) waitMembers(nodes ...int) {
	c.t.Helper()
	c.poll(fmt.Sprint("the members ", nodes), func() (bool, any) {
		e := c.Node(0).Epoch()
		isMissing := func(i int) bool { _, member := e.Base.Member(c.ID(i)); return !member }
		return !e.Joint() && len(e.Base.Members()) == len(nodes) && !slices.ContainsFunc(nodes, isMissing), c.healingStatus(0)
	})
	c.waitItemsOnlyOnOwners(c.keys)
	epoch := c.Node(0).Epoch().Number
	for _, at := range nodes {
		gossip := testhook.Component[membership.Membership](c.Node(at))
		isBehind := func(i int) bool { peer, _ := gossip.Node(c.ID(i)); return i != at && peer.Meta.GetEpoch() < epoch }
		c.Eventually(c.Name(at)+" knows the members' epochs", func() bool { return !slices.ContainsFunc(nodes, isBehind) })
	}
}

// checkHistory checks the beginnings and aborts in the ring's history.
func (c *healingCluster) checkHistory(want ...string) {
	c.t.Helper()
	r, err := c.Admin(0).DescribeRing(c.t.Context(), &pb.DescribeRingRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	var got []string
	for _, e := range r.GetHistory() {
		who := map[bool]string{true: "auto", false: "operator"}[e.GetAutomatic()]
		switch e.GetKind() {
		case pb.RingEvent_KIND_BEGUN:
			got = append(got, fmt.Sprintf("%s -%v +%v", who, e.GetRemoved(), e.GetAdded()))
		case pb.RingEvent_KIND_ABORTED:
			got = append(got, who+" abort")
		}
	}
	if !slices.Equal(got, want) || len(r.GetLosses()) > 0 {
		c.t.Errorf("history %q with losses %v, want %q", got, r.GetLosses(), want)
	}
}

func (c *healingCluster) checkAudited(target string) {
	c.t.Helper()
	isEntry := func(line string) bool { return strings.Contains(line, "SelfHeal") && strings.Contains(line, target) }
	for i := range c.Size() {
		if slices.ContainsFunc(strings.Split(c.Log(i), "\n"), isEntry) {
			return
		}
	}
	c.t.Errorf("no node has audited %q", target)
}

// A dead member is removed. When it returns, it hands over a write that only it has, wipes itself and
// joins again with its weight, even if its settings would bootstrap a new cluster in an empty directory.
func TestHealingRemovesAndReadmits(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		c.applyRingChanges(0, &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: "n4", Weight: 2})
		weak := key("weak", "")
		for i := 0; ; i++ {
			if owners, _ := c.Owners("default", weak.PartitionKey); slices.Contains(owners, 3) {
				break
			}
			weak = key(fmt.Sprint("weak-", i), "")
		}
		c.Isolate(3)
		c.put(3, &pb.PutRequest{Key: weak, Value: []byte("only here"), Options: &pb.WriteOptions{W: consistencyReplicas(1)}})
		c.Stop(3)
		c.Heal()
		c.waitMembers(0, 1, 2)
		c.checkAudited("remove n4")

		c.Configure(3, func(cfg *config.Config) { cfg.BootstrapExpect, cfg.Join = 1, nil })
		c.Start(3)
		if !c.waitDeparted(3) {
			t.Fatal("the removed node did not wipe its data")
		}
		c.Start(3)
		c.waitMembers(0, 1, 2, 3)
		if m, _ := c.Node(0).Epoch().Base.Member(c.ID(3)); m.Weight != 2 {
			t.Errorf("the node returned with weight %d, want 2", m.Weight)
		}
		c.checkQuorumRead(0, weak, "only here")
		c.checkHistory("operator -[] +[]", "auto -[n4] +[]", "auto -[] +[n4]")
	})
}

// A volume fails to mount, so an empty node replaces the member of its name. When the volume is back, the
// old node hands over its data and replaces its successor, although it is alone in its zone and the bucket's
// W includes its successor.
func TestHealingReplacesEmptyDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3}, "a", "b", "c")
		if _, err := c.Admin(0).AlterBucket(t.Context(), &pb.AlterBucketRequest{Name: "default", W: levelAll}); err != nil {
			t.Fatal(err)
		}
		c.Stop(2)
		mount := c.SnapshotDisk(2)
		c.Wipe(2)
		c.Start(2)
		c.waitMembers(0, 1, 2)

		c.Stop(2)
		mount()
		c.Start(2)
		if !c.waitDeparted(2) {
			t.Fatal("the old directory was not wiped")
		}
		c.Start(2)
		c.waitMembers(0, 1, 2)
		c.checkHistory("auto -[n3] +[n3]", "auto -[n3] +[n3]")
	})
}

// With N=2, the dead successor of a returned directory is half of the owners of its partitions.
func TestHealingReturnsDirectoryWithTwoReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3}, "a", "b", "c")
		c.createBucket(&pb.Bucket{Name: "pairs", N: 2, R: levelAll, W: levelAll})
		var keys []*pb.ItemKey
		write := func() {
			for range 20 {
				k := key(fmt.Sprint("pair-", len(keys)), "")
				c.put(0, &pb.PutRequest{Bucket: "pairs", Key: k, Value: k.PartitionKey})
				keys = append(keys, k)
			}
		}
		write()
		c.Stop(2)
		mount := c.SnapshotDisk(2)
		c.Wipe(2)
		c.Start(2)
		c.waitMembers(0, 1, 2)
		write()

		c.Stop(2)
		mount()
		c.Start(2)
		if !c.waitDeparted(2) {
			t.Fatal("the old directory was not wiped")
		}
		c.Start(2)
		c.waitMembers(0, 1, 2)
		c.checkHistory("auto -[n3] +[n3]", "auto -[n3] +[n3]")
		for _, k := range keys {
			c.checkValues(0, "pairs", k, string(k.PartitionKey))
		}
	})
}

// Each obstacle is reported and holds self-healing back until it is gone.
func TestHealingWaitsForObstacles(t *testing.T) {
	long.Test(t)
	const blocked, waiting = pb.SelfHealingStatus_STATE_BLOCKED, pb.SelfHealingStatus_STATE_WAITING
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4, SpareNodes: 3}, "a", "a", "b", "c", "b", "c", "c")
		c.createBucket(&pb.Bucket{Name: "cache", N: 3, R: levelAll, W: consistencyReplicas(1)})
		if got := c.healingStatus(0).GetBlockingBuckets(); !slices.Equal(got, []string{"cache"}) {
			t.Errorf("blocking buckets %q, want cache", got)
		}
		c.Crash(3)
		c.waitHeldBack(blocked, `bucket "cache"`)

		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(time.Hour.Milliseconds())})
		if _, err := c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "cache"}); err != nil {
			t.Fatal(err)
		}
		c.waitHeldBack(waiting, "suspended")

		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(0), MaxPerDay: proto.Uint32(1)})
		c.startSpareNodes(4) // in another zone
		c.waitHeldBack(blocked, "share a zone")

		c.SetDiskFree(5, 1<<20)
		c.startSpareNodes(5)
		c.waitHeldBack(blocked, "n6 needs")

		c.startSpareNodes(6)
		c.waitMembers(0, 1, 2, 6)

		c.Crash(2)
		c.waitHeldBack(blocked, "limit of actions")
		c.checkHistory("auto -[n4] +[n7]")
	})
}

// A node that an operator removed stays out: it does not wipe itself, and its name is not used again.
func TestHealingLeavesOperatorsRemovalAlone(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(time.Hour.Milliseconds())})
		c.Crash(3)
		c.poll("the removal to be staged", func() (bool, any) {
			err := c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 3))
			return err == nil, err
		})
		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(0)})
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "staged")
		c.applyRingChanges(0)
		c.Start(3)
		if c.waitDeparted(3) {
			t.Fatal("the node wiped its data")
		}
		c.Wipe(3)
		c.startSpareNodes(3)
		c.Crash(2)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "only 2 of its 3 replicas")
		c.checkHistory("operator -[n4] +[]")
	})
}

// A second death blocks the commit, so the rebalance is aborted. It is repeated once that node is back.
func TestHealingAbortsStuckRebalance(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{SpareNodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions = 64 // so that any two nodes share a partition
		}})
		c.startSpareNodes(5)
		c.SetDistance([]int{2}, []int{0, 1, 4, 5}, 200*time.Millisecond) // n3 crashes before it can serve a page
		c.Crash(3)
		c.EventuallyWithin(time.Minute, "the rebalance has begun", func() bool { return c.Node(0).Epoch().Number > 0 })
		c.Crash(2)
		c.poll("the abort", func() (bool, any) { return c.Node(0).Epoch().Number == 2, c.healingStatus(0) })
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n3, n4 may hold the only copies")
		c.Start(2)
		c.waitMembers(0, 1, 2, 4, 5)
		c.checkHistory("auto -[n4] +[n6]", "auto abort", "auto -[n4] +[n6]")
		c.checkAudited("abort: replace n4 with n6")
	})
}

// A bucket that is altered during an automatic rebalance can make it wait for the dead member. That member
// was dead before the change, so the operator must not be told to accept a loss.
func TestStalledHealingDoesNotSuggestLoss(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.TransferRate = 1
		}})
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: levelAll}) // the commit then waits for the spare
		c.startSpareNodes(3)
		c.Crash(2)
		c.EventuallyWithin(time.Minute, "the rebalance has begun", func() bool { return c.Node(0).Epoch().Number > 0 })
		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(time.Hour.Milliseconds())})
		weaken := &pb.AlterBucketRequest{Name: "default", R: levelAll, W: consistencyReplicas(1)}
		if _, err := c.Admin(0).AlterBucket(t.Context(), weaken); err != nil {
			t.Fatal(err)
		}
		r, err := c.Admin(0).DescribeRing(t.Context(), &pb.DescribeRingRequest{})
		advice := strings.Join(r.GetWaiting(), "\n")
		if err != nil || strings.Contains(advice, "cluster skip") || !strings.Contains(advice, "down: n3.") ||
			!strings.Contains(advice, "starling cluster abort") {
			t.Errorf("error %v, advice:\n%s", err, advice)
		}
		c.setHealing(&pb.SetSelfHealingRequest{SuspendMs: proto.Int64(0)})
		c.poll("the abort", func() (bool, any) { return c.Node(0).Epoch().Number == 2, c.healingStatus(0) })
		c.checkHistory("auto -[n3] +[n4]", "auto abort")
	})
}

// A spare dies while it replaces a member. After the abort, the cluster stops waiting for its handoff, which
// would hold up garbage collection and backups. The spare can still be used when it returns.
func TestHealingGivesUpDeadSpare(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1})
		if _, err := c.Admin(0).AlterBucket(t.Context(), &pb.AlterBucketRequest{Name: "default", W: levelAll}); err != nil {
			t.Fatal(err)
		}
		c.startSpareNodes(3)
		c.SetDistance([]int{3}, []int{0, 1}, 200*time.Millisecond) // the spare crashes before it has streamed a page
		c.Crash(2)
		c.EventuallyWithin(time.Minute, "the rebalance has begun", func() bool { return c.Node(0).Epoch().Number > 0 })
		c.Crash(3)
		c.poll("the end of the wait for the spare", func() (bool, any) {
			r, err := c.Admin(0).DescribeRing(t.Context(), &pb.DescribeRingRequest{})
			return err == nil && r.GetEpoch() == 2 && len(r.GetMembers()) == 3, r.GetMembers()
		})
		c.Start(3)
		c.waitMembers(0, 1, 3)
		c.checkHistory("auto -[n3] +[n4]", "auto abort", "auto -[n3] +[n4]")
		c.checkAudited("stop waiting for n4")
	})
}

// A drill that lasts longer than the delay changes nothing.
func TestDrillSuspendsHealing(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4, Configure: func(_ int, cfg *config.Config) { cfg.Drills = config.DrillsOn }})
		_, err := c.Admin(3).Disturb(t.Context(), &pb.DisturbRequest{
			Node: "n4", How: pb.Disturbance_DISTURBANCE_PAUSE, Ms: (6 * healingDelay).Milliseconds(),
		})
		if err != nil {
			t.Fatal(err)
		}
		c.waitHeldBack(pb.SelfHealingStatus_STATE_WAITING, "suspended")
		c.poll("the end of the fault", func() (bool, any) {
			s := c.healingStatus(0)
			return s.GetState() == pb.SelfHealingStatus_STATE_IDLE, s
		})
		c.checkHistory()
	})
}

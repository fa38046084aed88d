package integration

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// newHealingBlobCluster returns two views of a cluster with simulated disks and one spare node.
func newHealingBlobCluster(t *testing.T, members int) (*healingCluster, *blobCluster) {
	c := newHealingCluster(t, testcluster.Options{
		Nodes: members, SpareNodes: 1, DiskBytes: slices.Repeat([]int64{256 << 20}, members+1),
		Configure: func(_ int, cfg *config.Config) {
			cfg.DiskReserve, cfg.MemTableBytes, cfg.TransferRate = rebalanceReserve, 1<<20, 128<<10
		},
	})
	return c, &blobCluster{cluster: c.cluster}
}

// waitBlocked waits until every running member reports the obstacle.
func (c *healingCluster) waitBlocked(reason, remedy string) {
	c.t.Helper()
	for _, i := range c.runningNodes() {
		if _, member := c.Node(0).Epoch().Base.Member(c.ID(i)); !member {
			continue
		}
		cl := c.ClientAt(i)
		c.poll(remedy, func() (bool, any) {
			h, err := cl.DescribeSelfHealing(c.t.Context())
			return err == nil && h.State == client.SelfHealingBlocked && h.Reason == reason && h.Remedy == remedy, h
		})
	}
	c.waitSample(`self_healing_blocked{reason="` + reason + `"} 1`)
}

func (c *healingCluster) waitRebalanceBlocked(reason, remedy string) {
	c.t.Helper()
	cl := c.ClientAt(0)
	c.poll(remedy, func() (bool, any) {
		s, err := cl.Status(c.t.Context())
		if err != nil {
			return false, err
		}
		b := s.BlockedRebalance
		return b != nil && b.Reason == reason && b.Remedy == remedy, b
	})
	c.waitSample(`rebalance_blocked{reason="` + reason + `"} 1`)
}

// waitSample waits until some node exports a line among its metrics.
func (c *healingCluster) waitSample(line string) {
	c.t.Helper()
	exports := func(i int) bool {
		reply, err := c.HTTPClient().Get("http://" + c.HTTPAddr(i) + "/metrics")
		if err != nil {
			c.t.Fatal(err)
		}
		defer func() { _ = reply.Body.Close() }()
		text, err := io.ReadAll(reply.Body)
		return err == nil && strings.Contains(string(text), "\nstarling_"+line+"\n")
	}
	c.poll(line, func() (bool, any) { return slices.ContainsFunc(c.runningNodes(), exports), "no node exports it" })
}

func (c *healingCluster) returnAndWipe(i int) {
	c.t.Helper()
	c.Start(i)
	if !c.waitDeparted(i) {
		c.t.Fatal("the removed node did not wipe its data")
	}
	c.Start(i)
}

func TestHealingNamesFullDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, blobs := newHealingBlobCluster(t, 5)
		c.startSpareNodes(5)
		c.SetDiskFree(3, rebalanceReserve/2)
		blobs.await("the disk is full", func() bool { return blobs.isFull(3) })
		blobs.putBlobs(20)
		time.Sleep(5 * time.Second)
		c.Crash(4)
		c.waitBlocked("disk_space", "free disk space on n4; or start n5; or run starling cluster replace n5 n6 && starling cluster apply")
		c.SetDiskFree(3, 100<<20)
		c.waitMembers(0, 1, 2, 3, 5)
		c.waitSample(`self_healing_actions{action="replace"} 1`)
		blobs.checkBlobs()
	})
}

func TestHealingReadmitsToFullCluster(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, blobs := newHealingBlobCluster(t, 4)
		blobs.mustPutBlobs(200)
		c.Crash(3)
		c.EventuallyWithin(time.Minute, "the removal has begun", func() bool { return c.Node(0).Epoch().Number > 0 })
		for i := range 3 {
			c.SetDiskFree(i, streamingFloor-1<<20)
		}
		c.waitBlocked("disk_space", "free disk space on n1, n2, n3")
		c.returnAndWipe(3)
		c.poll("the join", func() (bool, any) { return c.Node(0).Epoch().Number == 4, c.healingStatus(0) })
		c.checkHistory("auto -[n4] +[]", "auto -[] +[n4]")
		c.waitSample(`self_healing_actions{action="add"} 1`)
		blobs.checkBlobs()
	})
}

// The dead member cannot be removed without the returned node, which therefore must not wait for it.
func TestHealingReplacesDeadOwnerWithReturnedNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		weak := key("weak", "")
		for owners := []int(nil); !slices.Contains(owners, 3); owners, _ = c.Owners("default", weak.PartitionKey) {
			weak.PartitionKey = append(weak.PartitionKey, '+')
		}
		c.Isolate(3)
		c.put(3, &pb.PutRequest{Key: weak, Value: []byte("only here"), Options: &pb.WriteOptions{W: consistencyReplicas(1)}})
		c.Stop(3)
		c.Heal()
		c.waitMembers(0, 1, 2)
		time.Sleep(healingDelay)
		c.Crash(2)
		c.waitBlocked("placement", "start a spare node in the zone of n3; or start n3")

		c.Stop(1) // one owner is too few
		c.Start(3)
		time.Sleep(3 * healingDelay)
		if err := c.Node(3).Err(); err != nil {
			t.Fatalf("the node stopped although only one owner was up: %v", err)
		}
		if len(c.Node(3).Store().HintStore().Stats()) == 0 {
			t.Fatal("the node deleted its hints although only one owner was up")
		}
		c.Stop(3)
		c.Start(1)
		c.returnAndWipe(3)
		c.waitMembers(0, 1, 3)
		c.checkQuorumRead(0, weak, "only here")
	})
}

func TestHealingMetrics(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		c.waitSample(`self_healing_state{state="idle"} 1`)
		c.createBucket(&pb.Bucket{Name: "cache", N: 3, R: levelAll, W: consistencyReplicas(1)})
		c.Crash(3)
		c.waitBlocked("data_loss", "start n4; or run starling cluster remove n4 && starling cluster apply")
		c.waitSample(`self_healing_state{state="blocked"} 1`)
		c.waitSample(`self_healing_actions{action="remove"} 0`)
		_, err := c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "cache"})
		must(t, err)
		c.waitSample(`self_healing_actions{action="remove"} 1`)
		c.waitSample(`self_healing_state{state="idle"} 1`)
	})
}

// newRollbackBesideDeadMember returns a cluster in which n3 has started from an old disk, and n4 is dead.
func newRollbackBesideDeadMember(t *testing.T, members int) *healingCluster {
	c := newHealingCluster(t, testcluster.Options{Nodes: members})
	c.Stop(2)
	rollBack := c.SnapshotDisk(2)
	c.Start(2)
	c.WaitReady()
	(&blobCluster{cluster: c.cluster}).mustPutBlobs(10)
	time.Sleep(healingDelay)
	c.Stop(2)
	c.Crash(3)
	rollBack()
	c.Start(2)
	return c
}

func TestHealingNamesAbstainingMember(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRollbackBesideDeadMember(t, 4)
		c.waitBlocked("no_majority", "start n4; or stop n3 and run starling cluster recover n1 n2")
		c.Stop(2)
		var recovery *pb.RecoverResponse
		var err error
		c.poll("the recovery", func() (bool, any) {
			recovery, err = c.Admin(0).Recover(t.Context(), &pb.RecoverRequest{Survivors: []string{"n1", "n2"}})
			return err == nil, err
		})
		_, err = c.Admin(1).Recover(t.Context(), &pb.RecoverRequest{Document: recovery.GetDocument()})
		must(t, err)
		c.waitBlocked("no_majority", "run starling cluster apply")
		c.applyRingChanges(0)
		c.waitSample(`self_healing_state{state="idle"} 1`)
	})
}

// A rebuild needs the dead member, and self-healing needs the rebuild. The remedies lead out of that cycle.
func TestHealingNamesRebuildThatNeedsDeadMember(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRollbackBesideDeadMember(t, 5)
		c.waitBlocked("node_down", "start n4; or run starling cluster remove n4 && starling cluster apply")
		must(t, c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_REMOVE, 3)))
		_, err := c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
		must(t, err)
		c.waitBlocked("node_down", "start n4; or run starling cluster skip n4 --accept-loss; or run starling cluster abort")
		_, err = c.Admin(0).SkipNodes(t.Context(), &pb.SkipNodesRequest{Nodes: []string{"n4"}, AcceptLoss: true})
		must(t, err)
		c.waitMembers(0, 1, 2, 4)
	})
}

func TestBlockedRebalanceWithoutHealing(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, blobs := newHealingBlobCluster(t, 3)
		c.setHealing(&pb.SetSelfHealingRequest{On: proto.Bool(false)})
		blobs.mustPutBlobs(40)
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: levelAll}) // the commit then needs the new node
		c.startSpareNodes(3)
		c.SetDiskFree(3, streamingFloor-1<<20)
		c.poll("the plan", func() (bool, any) {
			must(t, c.stageRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3)))
			_, err := c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{Force: true})
			return err == nil, err
		})
		c.waitRebalanceBlocked("disk_space", "free disk space on n4; or run starling cluster abort")
		c.Crash(3)
		c.waitRebalanceBlocked("node_down", "start n4; or run starling cluster abort")
		_, err := c.Admin(0).AbortMove(t.Context(), &pb.AbortMoveRequest{})
		must(t, err)
		c.waitRebalanceBlocked("node_down", "start n4; or run starling cluster skip n4")
		c.Start(3)
		c.waitSample(`rebalance_blocked{reason="node_down"} 0`)
	})
}

func TestHealingOverThinLinkIsNotBlocked(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, blobs := newHealingBlobCluster(t, 3)
		blobs.mustPutBlobs(80)
		c.startSpareNodes(3)
		c.LimitBandwidth([]int{0, 1}, []int{3}, 32<<10)
		c.Crash(2)
		c.poll("the replacement", func() (bool, any) { return c.Node(0).Epoch().Number == 2, c.healingStatus(0) })
		began := time.Now()
		c.poll("the end of streaming", func() (bool, any) {
			if s := c.healingStatus(0); s.GetState() == pb.SelfHealingStatus_STATE_BLOCKED {
				t.Fatalf("after %v: %v", time.Since(began), s)
			}
			p := blobs.progressOf(3)
			return p.GetEpoch() == 2 && p.GetRangesDone() == p.GetRanges(), p
		})
		if took := time.Since(began); took < 5*healingDelay {
			t.Errorf("streaming took only %v, which is too short to count as blocked", took)
		}
	})
}

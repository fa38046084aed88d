package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// restartEmpty restarts a node in an empty directory. revert discards that directory, and returns to the node's own.
func (c *healingCluster) restartEmpty(i int) (revert func()) {
	c.Stop(i)
	mount := c.SnapshotDisk(i)
	c.Wipe(i)
	c.Start(i)
	return func() {
		c.Stop(i)
		mount()
		c.Start(i)
	}
}

// restartWiped waits until a removed node has wiped itself, and starts it again.
func (c *healingCluster) restartWiped(i int) {
	c.t.Helper()
	if !c.waitDeparted(i) {
		c.t.Fatalf("%s did not wipe its data", c.Name(i))
	}
	c.Start(i)
}

// A rollout with a wrong directory stops at its second node, and each of the remedies ends the block.
func TestHealingStopsRolloutOfEmptyNodes(t *testing.T) {
	for remedy, last := range map[string]string{
		"revert": "auto -[n3] +[n3]", "confirm": "operator -[n4] +[n4]", "ephemeral": "auto -[n4] +[n4]",
	} {
		t.Run(remedy, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newHealingCluster(t, testcluster.Options{Nodes: 4})
				revertFirst := c.restartEmpty(2)
				c.waitMembers(0, 1, 2, 3)
				revertSecond := c.restartEmpty(3)
				c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n3 and n4 both lost")
				const want = "restart n4 with its previous data directory; or run starling cluster replace n4 && starling cluster apply; " +
					"or run starling cluster self-healing on --disks ephemeral"
				if got := c.healingStatus(0).GetRemedy(); got != want {
					t.Errorf("the remedy is %q, want %q", got, want)
				}
				if c.Node(3).NotReady() == "" {
					t.Error("the second empty node is ready, so a rollout would continue")
				}
				switch remedy {
				case "revert":
					revertFirst()
					revertSecond()
					c.restartWiped(2)
				case "confirm":
					c.applyRingChanges(0, &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: "n4"})
				case "ephemeral":
					c.setHealing(&pb.SetSelfHealingRequest{Disks: pb.DiskKind_DISK_KIND_EPHEMERAL})
				}
				c.waitMembers(0, 1, 2, 3)
				c.checkHistory("auto -[n3] +[n3]", last)
			})
		})
	}
}

// In a slow rollout, each member is removed before it restarts. The second one may rejoin only with its own directory.
func TestHealingStopsSlowRolloutOfEmptyNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		c.Stop(2)
		c.waitMembers(0, 1, 3)
		c.Wipe(2)
		c.Start(2)
		c.waitMembers(0, 1, 2, 3)

		c.Stop(3)
		c.waitMembers(0, 1, 2)
		mount := c.SnapshotDisk(3)
		c.Wipe(3)
		c.Start(3)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n3 and n4 both lost")

		c.Stop(3)
		mount()
		c.Start(3)
		c.restartWiped(3)
		c.waitMembers(0, 1, 2, 3)
	})
}

func TestRevertedNodeKeepsDataUntilItCanRejoin(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.setHealing(&pb.SetSelfHealingRequest{MaxPerDay: new(uint32(1))})
		revert := c.restartEmpty(2)
		c.waitMembers(0, 1, 2)
		revert()
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n3 keeps its data until it can rejoin: self-healing has reached its limit")
		time.Sleep(3 * healingDelay) // a stalled handoff would be reported by now
		for _, k := range c.keys {
			if s, err := c.Node(2).Store().Get(t.Context(), k); err != nil || len(s.Versions) == 0 {
				t.Fatalf("the node has given up %s (error: %v)", k.Partition, err)
			}
		}
		status, err := c.ClientAt(0).Status(t.Context())
		must(t, err)
		if status.BlockedRebalance != nil {
			t.Errorf("the wait counts as a blocked rebalance: %+v", status.BlockedRebalance)
		}
		c.setHealing(&pb.SetSelfHealingRequest{MaxPerDay: new(uint32(2))})
		c.restartWiped(2)
		c.waitMembers(0, 1, 2)
	})
}

func TestCorruptNodeKeepsDataUntilItCanRejoin(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.restartEmpty(1)
		c.waitMembers(0, 1, 2)
		k, _ := c.damage(2)
		must(t, c.failOn(2, k, 8))
		c.setHealing(&pb.SetSelfHealingRequest{Disks: pb.DiskKind_DISK_KIND_EPHEMERAL})
		if err := c.failOn(2, k, 5); !errors.Is(err, node.ErrRebuild) {
			t.Fatalf("with ephemeral disks, the node stopped with %v, want ErrRebuild", err)
		}
	})
}

// Three of five members keep crashing, so only a minority has a record of that. Then one of them stays down.
func TestHealingKeepsDeadMemberInSharedCrash(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 5})
		c.crashLoop(4, 2, 3, 4)
		for at := range 5 {
			h, err := c.ClientAt(at).DescribeSelfHealing(t.Context())
			must(t, err)
			if h.State != client.SelfHealingBlocked {
				t.Errorf("between the crashes, %s reports %v, want blocked", c.Name(at), h.State)
			}
		}
		c.Crash(2)
		time.Sleep(healingDelay)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n4, n5 keep failing")
		c.checkHistory()
		c.waitMembers(0, 1, 3, 4) // once the others have recovered
	})
}

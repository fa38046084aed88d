package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A member that moves to the far side of a network partition during another's removal can acknowledge
// writes together with that node. It must not be removed as if it were the only dead one.
func TestHealingCountsRemovalThatDeadMemberMissed(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const second, first = 3, 4 // in one zone, so the removal of one does not need the other
		c := newHealingCluster(t, testcluster.Options{Nodes: 5}, "a", "b", "c", "c", "c")
		k := key("far", "")
		for i := 0; ; i++ {
			if owners, _ := c.Owners("default", k.PartitionKey); slices.Contains(owners, second) {
				break
			}
			k = key(fmt.Sprint("far-", i), "")
		}
		c.Isolate(first)
		c.EventuallyWithin(time.Minute, "the removal has begun", func() bool { return c.Node(0).Epoch().Number > 0 })
		c.Isolate(second)
		c.RestoreLink(first, second)
		c.RestoreLink(second, first)
		time.Sleep(4 * healingDelay) // until gossip has found the two sides
		c.put(second, &pb.PutRequest{Key: k, Value: []byte("far")})
		c.poll("the first removal", func() (bool, any) { return c.Node(0).Epoch().Number >= 2, c.healingStatus(0) })
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "n4, n5 may hold the only copies")

		c.Crash(first)
		c.Heal()
		c.waitMembers(0, 1, 2, second)
		time.Sleep(3 * healingDelay)
		c.Crash(second)
		c.waitMembers(0, 1, 2)
		c.checkQuorumRead(0, k, "far")
	})
}

// The survivors remember across a restart that the second dead member knew of the first removal.
func TestHealingRemovesTwoInTurn(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 5})
		c.Crash(4)
		c.waitMembers(0, 1, 2, 3)
		c.Crash(3)
		time.Sleep(2 * time.Second)
		for i := range 3 {
			c.Crash(i)
		}
		for i := range 3 {
			c.Start(i)
		}
		c.poll("n1 to be ready", func() (bool, any) { return c.Node(0).NotReady() == "", c.Node(0).NotReady() })
		c.waitMembers(0, 1, 2)
		c.checkHistory("auto -[n5] +[]", "auto -[n4] +[]")
	})
}

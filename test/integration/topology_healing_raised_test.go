package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Raising W does not copy the writes that a dead member has acknowledged alone, so it must not let
// self-healing remove that member.
func TestHealingRemembersFormerW(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const blocked = pb.SelfHealingStatus_STATE_BLOCKED
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: levelAll, W: consistencyReplicas(1)})
		k := key("alone", "")
		for i := 0; ; i++ {
			if owners, _ := c.Owners("default", k.PartitionKey); slices.Contains(owners, 3) {
				break
			}
			k = key(fmt.Sprint("alone-", i), "")
		}
		time.Sleep(5 * time.Second)
		c.Isolate(3)
		c.put(3, &pb.PutRequest{Key: k, Value: []byte("only here")})
		c.Stop(3)
		c.Heal()
		c.waitHeldBack(blocked, "whose W is 1")

		c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: consistencyReplicas(2), W: consistencyReplicas(2)})
		c.waitHeldBack(blocked, "whose W was 1")
		c.Stop(0)
		c.Start(0)
		c.poll("n1 to be ready", func() (bool, any) { return c.Node(0).NotReady() == "", c.Node(0).NotReady() })
		c.waitHeldBack(blocked, "whose W was 1")

		// Once the member has been back for the delay, it is like any other.
		c.Start(3)
		time.Sleep(3 * healingDelay)
		c.Stop(3)
		c.waitMembers(0, 1, 2)
		c.checkQuorumRead(0, k, "only here")
	})
}

package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

func TestAllowanceFollowsEachRegion(t *testing.T) {
	const near, far = 20 * time.Millisecond, 200 * time.Millisecond
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			cfg.Zone, cfg.Partitions = []string{"eu/a", "us/a", "ap/a"}[i], 16
		}})
		c.SetDistance([]int{0}, []int{1}, near)
		c.SetDistance([]int{0, 1}, []int{2}, far)
		want := func(level *pb.Consistency, roundTrip time.Duration) {
			t.Helper()
			got := hooks(c.Node(0)).Allowance(&pb.PutRequest{Key: key("k", ""), Options: &pb.WriteOptions{W: level}})
			if (got / 4).Round(near) != roundTrip {
				t.Errorf("%v gets %v, want four round trips of %v", level, got, roundTrip)
			}
		}
		time.Sleep(30 * time.Second) // the nodes measure the distances
		want(consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM), 0)
		want(levelQuorum, near)
		want(levelAll, far)
		c.Crash(1)
		time.Sleep(10 * time.Second)
		want(levelQuorum, far)
	})
}

func TestHealingKeepsNineReplicas(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		zones := strings.Fields("eu/a eu/b eu/c us/a us/b us/c ap/a ap/b ap/c ap/c")
		c := newHealingCluster(t, testcluster.Options{Nodes: 9, SpareNodes: 1}, zones...)
		c.applyRingChanges(0, &pb.RingChange{
			Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", Datacenters: map[string]uint32{"eu": 3, "us": 3, "ap": 3},
		})
		c.Crash(8)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "only 8 of its 9 replicas")
		c.startSpareNodes(9)
		c.waitMembers(0, 1, 2, 3, 4, 5, 6, 7, 9)
	})
}

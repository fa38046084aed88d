package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

// newThreeRegionCluster starts 3 + 3 + 3 members at local_quorum. The spares 9, 10 and 11 belong to one region each.
func newThreeRegionCluster(t *testing.T) *healingCluster {
	o := testcluster.Options{Nodes: 9, SpareNodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.Partitions = 4 }}
	c := newHealingCluster(t, o, strings.Fields("dc0/z dc0/z dc0/z dc1/z dc1/z dc1/z dc2/z dc2/z dc2/z dc0/z dc1/z dc2/z")...)
	local := consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM)
	c.alterBucket(&pb.AlterBucketRequest{Name: "default", R: local, W: local})
	c.applyRingChanges(0, placementChange("default", nineReplicas))
	c.Settle()
	return c
}

func (c *healingCluster) waitJoined(i int) {
	c.t.Helper()
	c.poll(c.Name(i)+" as a member with all of its items", func() (bool, any) {
		e := c.Node(0).Epoch()
		_, member := e.Base.Member(c.ID(i))
		for _, k := range c.keys {
			if member && e.IsOwner(e.PartitionOf(ring.Token(k.Token)), e.Column(k.Bucket, 3), c.ID(i)) {
				state, err := c.Node(i).Store().Get(c.t.Context(), k)
				member = err == nil && !state.IsEmpty()
			}
		}
		return member && !e.Joint(), c.healingStatus(0)
	})
}

// Each region heals as soon as it has a spare.
func TestHealingReplacesOneNodeInEachRegion(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newThreeRegionCluster(t)
		for _, i := range []int{2, 5, 8} {
			c.Crash(i)
		}
		for spare := 9; spare < 12; spare++ {
			c.Start(spare)
			c.waitJoined(spare)
		}
		c.checkHistory("operator -[] +[]", "auto -[n3] +[n10]", "auto -[n6] +[n11]", "auto -[n9] +[n12]")
	})
}

// A region that has missed two rebalances delivers the writes that it took meanwhile.
func TestRegionReturnsAfterRebalances(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newThreeRegionCluster(t)
		isolated := c.ClientAt(6, client.InDatacenter("dc2"))
		for i := 6; i < 9; i++ {
			for _, other := range []int{0, 1, 2, 3, 4, 5, 9, 10} {
				c.CutLinkBothWays(i, other)
			}
		}
		c.Crash(5)
		c.Start(9)
		c.Start(10)
		for i, change := range []*pb.RingChange{
			{Kind: pb.RingChange_KIND_REPLACE, Node: c.Name(5), With: c.Name(10)}, {Kind: pb.RingChange_KIND_ADD, Node: c.Name(9)},
		} {
			c.poll("the start of the rebalance", func() (bool, any) {
				err := c.stageRingChanges(0, change)
				if err == nil {
					_, err = c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
				}
				return err == nil, err
			})
			c.waitJoined(10 - i)
		}
		c.putAndGetTen(isolated, "default", "isolated", 2)
		c.Heal()
		c.EventuallyWithin(time.Minute, "the other regions have the writes", func() bool {
			for i := range 20 {
				got, err := c.tryGet(9+i/10, &pb.GetRequest{Key: key(fmt.Sprint("isolated", i%10), "")})
				if err != nil || len(got.GetVersions()) != 1 {
					return false
				}
			}
			return true
		})
		c.poll("the end of streaming and of the drops", func() (bool, any) {
			view, err := c.Admin(0).DescribeRing(t.Context(), &pb.DescribeRingRequest{})
			for _, m := range view.GetMembers() {
				if p := m.GetProgress(); !m.GetDeparting() &&
					(p.GetEpoch() != view.GetEpoch() || p.GetRangesDone() < p.GetRanges() || p.GetLeftovers() > 0) {
					return false, m
				}
			}
			return err == nil, err
		})
	})
}

// W = 2 and local_quorum need equally many replicas, but only the former accepts them from two regions.
func TestHealingRemembersWOfAnotherKind(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newThreeRegionCluster(t)
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: consistencyReplicas(2)})
		c.Start(9)
		c.Start(10)
		c.Crash(2)
		c.Crash(5)
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "whose W is 2")
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM)})
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, "whose W was 2")
	})
}

package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Expendable buckets let the removal commit, and lose only what the dead member held alone. The member can
// still return and hand over its recent writes.
func TestHealingExpendableBuckets(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 4})
		one := consistencyReplicas(1)
		replicas := map[string]uint32{"cache": 3, "pairs": 2, "single": 1}
		survivors := make(map[string][]*pb.ItemKey)
		var alone *pb.ItemKey
		for bucket, n := range replicas {
			c.createBucket(&pb.Bucket{Name: bucket, N: n, R: one, W: one})
			for i := range 40 {
				k := key(fmt.Sprint("k", i), "")
				c.put(0, &pb.PutRequest{Bucket: bucket, Key: k, Value: k.PartitionKey, Options: &pb.WriteOptions{W: levelAll}})
				owners, _ := c.Owners(bucket, k.PartitionKey)
				if !slices.Equal(owners, []int{3}) {
					survivors[bucket] = append(survivors[bucket], k)
				}
				if bucket == "cache" && slices.Contains(owners, 3) {
					alone = key(string(k.PartitionKey), "alone")
				}
			}
		}
		time.Sleep(5 * time.Second)
		c.Isolate(3)
		c.put(3, &pb.PutRequest{Bucket: "cache", Key: alone, Value: []byte("only here")})
		c.Stop(3)
		c.Heal()
		c.setHealing(&pb.SetSelfHealingRequest{ExpendableBuckets: []string{"cache", "single"}})
		c.waitHeldBack(pb.SelfHealingStatus_STATE_BLOCKED, `bucket "pairs"`)
		c.checkHistory()

		c.setHealing(&pb.SetSelfHealingRequest{ExpendableBuckets: []string{"pairs"}})
		c.waitMembers(0, 1, 2)
		for bucket, keys := range survivors {
			for i, k := range keys {
				c.checkValues(i%3, bucket, k, string(k.PartitionKey))
			}
		}

		c.Start(3)
		if !c.waitDeparted(3) {
			t.Fatal("the removed node did not wipe its data")
		}
		c.Start(3)
		c.waitMembers(0, 1, 2, 3)
		c.checkValues(0, "cache", alone, "only here")

		r, err := c.Admin(1).DescribeRing(t.Context(), &pb.DescribeRingRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, loss := range r.GetLosses() {
			for _, a := range loss.GetAffected() {
				got = append(got, fmt.Sprint(loss.GetNodes(), a.GetBuckets(), a.GetExtent()))
			}
		}
		want := []string{"[n4] [cache pairs] LOSS_EXTENT_RECENT_WRITES", "[n4] [single] LOSS_EXTENT_PARTITIONS"}
		if !slices.Equal(got, want) {
			t.Errorf("recorded losses %q, want %q", got, want)
		}
	})
}

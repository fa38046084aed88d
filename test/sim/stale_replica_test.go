package sim

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// TestWritesThroughStaleReplica sends writes that derive their value from the stored item to a
// former owner, whose copies were deleted and purged elsewhere. The node is first a fallback, and
// then an owner again.
func TestWritesThroughStaleReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFormerOwnerCluster(t, 0)
		ctx, c := context.Background(), r.scriptedCluster.c
		for _, b := range []*pb.Bucket{
			{Name: "sums", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_COUNTER},
			{Name: "read-one", N: 3, R: replicaCountLevel(1)},
		} {
			made, err := c.admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: b})
			r.must(err)
			r.bucketIDs[b.Name] = made.GetBucket().GetId()
		}
		time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
		heavy := r.pickItemMovedByWeight()
		viaFallback, viaOwner, keepsTTL := r.putNewItem("sums"), r.putNewItem("sums"), r.putNewItem("read-one")

		keepReplica := matchRequests(r.oldOwner, -1, "ReadMoves", "PullRange", "CompareItems")
		r.blockRequests(matchRequests(r.oldOwner, -1, "ReadMoves"))
		r.setWeight(heavy, 3)
		for _, k := range r.items {
			_, err := c.kv(r.b).Delete(ctx, &pb.DeleteRequest{Bucket: r.bucketOf(k), Key: itemKey(k)})
			r.must(err)
		}
		r.advanceClocks(purgeableAge)
		r.await("the deletes are purged", 2*twoRoundsTimeout, r.checkPurged)

		one := &pb.WriteOptions{W: replicaCountLevel(1)}
		increment := func(k storage.Key) error {
			_, err := c.kv(r.oldOwner).Increment(ctx, &pb.IncrementRequest{Bucket: "sums", Key: itemKey(k), Total: 1, Options: one})
			return err
		}
		isolate := func(cut bool) {
			for _, other := range nodesExcept(4, []int{r.oldOwner}) {
				r.setPartitioned(hostID(r.oldOwner), hostID(other), cut)
			}
			time.Sleep(time.Minute) // the failure detectors notice
		}
		isolate(true)
		if increment(viaFallback) == nil {
			t.Error("a fallback incremented its stale copy")
		}
		isolate(false)

		r.blockRequests(keepReplica, matchRequests(-1, r.oldOwner, "CompareItems"))
		r.setWeight(heavy, 1)
		r.must(increment(viaOwner))
		time.Sleep(time.Second) // the write reaches the other owners
		for want, k := range []storage.Key{viaFallback, viaOwner} {
			if got, err := causal.CounterValue(r.state(r.b, k)); err != nil || got.Int64() != int64(want) {
				t.Errorf("counter %s is %v (%v), want %d", k.Partition, got, err, want)
			}
		}

		ttl := &pb.TimeToLive{
			Kind: &pb.TimeToLive_None{}, Keep: &pb.KeepTimeToLive{Initial: &pb.KeepTimeToLive_Ms{Ms: 60_000}},
		}
		put, err := c.kv(r.oldOwner).Put(ctx, &pb.PutRequest{Bucket: "read-one", Key: itemKey(keepsTTL), Ttl: ttl, Options: one})
		if err != nil || put.GetExpiresAtMs() == 0 {
			t.Errorf("a new item did not get its initial TTL: %v, %v", put, err)
		}
	})
}

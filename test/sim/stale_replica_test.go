package sim

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// TestWritesThroughStaleReplica sends writes that derive their value from the stored item to a
// former owner, whose copies were deleted and purged elsewhere. The node is first a fallback, and
// then an owner again.
func TestWritesThroughStaleReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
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

// TestCountersDuringRebalance checks that an idle counter stays readable and writable through every
// node while a rebalance streams. An earlier rebalance has already changed the counter's owners.
func TestCountersDuringRebalance(t *testing.T) {
	for name, change := range map[string]*pb.RingChange{
		"MoreReplicas":  {Kind: pb.RingChange_KIND_REPLICAS, Bucket: "sums", N: 4},
		"FewerReplicas": {Kind: pb.RingChange_KIND_REPLICAS, Bucket: "sums", N: 1},
		"Split":         {Kind: pb.RingChange_KIND_SPLIT, Partitions: 16},
		"Leave":         {Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(0)},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { checkCountersDuring(newFormerOwnerCluster(t, 0), change) })
		})
	}
}

func (r *formerOwnerCluster) createCounterBucket() {
	bucket := &pb.Bucket{Name: "sums", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_COUNTER}
	made, err := r.scriptedCluster.c.admin(0).CreateBucket(context.Background(), &pb.CreateBucketRequest{Bucket: bucket})
	r.must(err)
	r.bucketIDs["sums"] = made.GetBucket().GetId()
	time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
}

func checkCountersDuring(r *formerOwnerCluster, change *pb.RingChange) {
	ctx, c := context.Background(), r.scriptedCluster.c
	r.createCounterBucket()
	heavy := r.pickItemMovedByWeight()
	for range 4 {
		r.putNewItem("sums")
	}
	r.setWeight(heavy, 3)
	time.Sleep(2 * causal.RetryWindow)

	r.blockRequests(matchRequests(-1, -1, "PullRange", "CompareItems", "ReadMoves"))
	r.must(r.operator.stageAndApply(ctx, r.c, true, change))
	time.Sleep(5 * time.Second)
	for node, k := range r.items {
		if _, err := c.kv(node).Increment(ctx, &pb.IncrementRequest{Bucket: "sums", Key: itemKey(k), Total: 1}); err != nil {
			r.Errorf("increment through %s: %v", nodeName(node), err)
			continue
		}
		got, err := c.kv(node).Get(ctx, &pb.GetRequest{Bucket: "sums", Key: itemKey(k)})
		if v := got.GetVersions(); len(v) != 1 || string(v[0].GetValue()) != "42" {
			r.Errorf("get through %s: got %v (%v), want 42", nodeName(node), v, err)
		}
	}
}

// TestRemovedNodeReturns restarts a node that was removed as dead. Its handover must not bring back
// an item that was deleted and purged meanwhile.
func TestRemovedNodeReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := &handoverScenario{formerOwnerCluster: newFormerOwnerCluster(t, 0)}
		c := h.scriptedCluster.c
		h.bucketIDs[linearBucket] = createLinearizableBucket(h.rebalanceScenario, c)
		h.pickItemMovedByWeight()
		h.putNewItem("default")
		h.putNewItem(linearBucket)
		c.crash(h.oldOwner, 0)
		h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, Node: nodeName(h.oldOwner)})
		for _, k := range h.items {
			_, err := c.kv(h.b).Delete(t.Context(), &pb.DeleteRequest{Bucket: h.bucketOf(k), Key: itemKey(k)})
			h.must(err)
		}
		h.advanceClocks(purgeableAge)
		h.await("the deletes are purged", 2*twoRoundsTimeout, h.checkPurged)

		h.dropRequests()
		h.must(c.start(h.oldOwner))
		time.Sleep(time.Minute)
		h.must(h.checkPurged())
	})
}

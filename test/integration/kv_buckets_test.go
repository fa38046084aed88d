package integration

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// Buckets can be created, altered, listed and dropped through any node, and a node that was down
// catches up.
func TestBucketLifecycle(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: withLongSlowReplicaWait})
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.DefaultTimeout)
		defer cancel()
		wanted := &pb.Bucket{
			Name: "birds", N: 5, R: consistencyReplicas(2), W: levelAll, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW,
		}
		c.createBucket(wanted)
		first := c.lookUpBucket(3, "birds")
		if first.GetN() != 5 || !proto.Equal(first.GetR(), consistencyReplicas(2)) ||
			!proto.Equal(first.GetW(), levelAll) ||
			first.GetConflict() != wanted.GetConflict() || first.GetDurability() != pb.Durability_DURABILITY_SYNC {
			t.Errorf("created bucket: %v", first)
		}
		again, err := c.Admin(4).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: wanted})
		if err != nil || again.GetCreated() || again.GetBucket().GetId() != first.GetId() {
			t.Errorf("repeated CreateBucket: %v, %v", again, err)
		}
		checkInvalidBucketRequests(ctx, c)

		c.alterBucket(&pb.AlterBucketRequest{Name: "birds", W: levelQuorum})
		for i := range c.Size() {
			c.Eventually(c.Name(i)+" knows the change", func() bool {
				b := c.lookUpBucket(i, "birds")
				return proto.Equal(b.GetW(), levelQuorum) && proto.Equal(b.GetR(), consistencyReplicas(2)) &&
					b.GetId() == first.GetId()
			})
		}
		dropBucketWhileNodeDown(ctx, c, first)
	})
}

func checkInvalidBucketRequests(ctx context.Context, c *cluster) {
	c.t.Helper()
	_, err := c.Admin(2).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "birds", N: 3}})
	wantReason(c.t, "a bucket of a name that is taken", err, pb.Reason_REASON_BUCKET_EXISTS)
	for name, b := range map[string]*pb.Bucket{
		"without a name":         {},
		"with a name too long":   {Name: string(make([]byte, 256))},
		"with N above the nodes": {Name: "big", N: 6},
		"with N above seven":     {Name: "big", N: 8},
		"with R above N":         {Name: "r", N: 3, R: consistencyReplicas(4)},
		"with a policy unknown":  {Name: "p", Conflict: 9},
	} {
		_, err := c.Admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: b})
		wantReason(c.t, "a bucket "+name, err, pb.Reason_REASON_INVALID_ARGUMENT)
	}
	_, err = c.Admin(0).AlterBucket(ctx, &pb.AlterBucketRequest{Name: "nowhere", W: levelOne})
	wantReason(c.t, "altering an unknown bucket", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	_, err = c.Admin(0).DropBucket(ctx, &pb.DropBucketRequest{Name: "nowhere"})
	wantReason(c.t, "dropping an unknown bucket", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	_, err = c.Admin(0).DropBucket(ctx, &pb.DropBucketRequest{Name: "default"})
	wantReason(c.t, "a drop of the default bucket", err, pb.Reason_REASON_INVALID_ARGUMENT)
}

// dropBucketWhileNodeDown drops and recreates the bucket, and creates a second bucket, while one node is
// down.
func dropBucketWhileNodeDown(ctx context.Context, c *cluster, first *pb.Bucket) {
	c.t.Helper()
	k := key("swift", "s")
	c.put(0, &pb.PutRequest{Bucket: "birds", Key: k, Value: []byte("old"), Options: &pb.WriteOptions{W: levelAll}})
	const downNode = 4
	c.crashAndWaitDead(downNode)
	c.put(0, &pb.PutRequest{
		Bucket: "birds", Key: key("hint", ""), Value: []byte("a hint for the node that is away"),
		Options: &pb.WriteOptions{W: levelQuorum},
	})
	c.Eventually("the bucket is dropped", func() bool { // a timed-out drop may still apply
		_, err := c.Admin(1).DropBucket(ctx, &pb.DropBucketRequest{Name: "birds"})
		return err == nil || reasonOf(err) == "UNKNOWN_BUCKET"
	})
	for i := range downNode {
		c.Eventually(c.Name(i)+" knows of the drop", func() bool { return c.lookUpBucket(i, "birds") == nil })
		_, err := c.tryGet(i, &pb.GetRequest{Bucket: "birds", Key: k})
		wantReason(c.t, "a get from a bucket that was dropped", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	}
	c.createBucket(&pb.Bucket{Name: "birds"})
	c.createBucket(&pb.Bucket{Name: "bats", N: 5})
	c.put(2, &pb.PutRequest{Bucket: "bats", Key: k, Value: []byte("new")})

	c.startAndWaitReady(downNode)
	c.Eventually("the restarted node learns of all bucket changes", func() bool {
		birds, bats := c.lookUpBucket(downNode, "birds"), c.lookUpBucket(downNode, "bats")
		return bats.GetN() == 5 && birds.GetN() == 3 && birds.GetId() != first.GetId()
	})
	c.waitHintsDrained()
	for i := range c.Size() {
		c.checkValues(i, "birds", k)
		c.checkValues(i, "bats", k, "new")
	}
	for i := range c.Size() { // writes in flight during the drop are removed after their timeout
		c.Eventually(c.Name(i)+" holds nothing of the bucket that was dropped", func() bool { return bucketIsEmpty(c.Node(i).Store(), first.GetId()) })
	}
	c.stopAll()
	for i := range c.Size() {
		s := c.Storage(i)
		if !bucketIsEmpty(s, first.GetId()) {
			c.t.Errorf("the disk of %s still has items of a bucket that was dropped", c.Name(i))
		}
		if hints := s.HintStore().Stats(); len(hints) > 0 {
			c.t.Errorf("%s still has hints: %v", c.Name(i), hints)
		}
		if err := s.Close(); err != nil {
			c.t.Error(err)
		}
	}
}

// bucketIsEmpty reports whether a store has no item of a bucket.
func bucketIsEmpty(s *storage.Store, bucket uint64) bool {
	start, end := storage.TokenRangeBounds(0, 1<<64-1)
	items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: bucket, Start: start, End: end, LimitItems: 10, LimitBytes: 1 << 20})
	return err == nil && len(items) == 0
}

// A bucket's creation needs only a majority, so another node may not have heard of it.
func TestNewBucketThroughNodeThatMissedIt(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.SetLinkDelay(0, 2, 200*time.Millisecond)
		ctx := t.Context()
		var requests sync.WaitGroup
		defer requests.Wait()
		// create returns when a majority has the bucket, while the request still waits for node 2.
		create := func(name string) string {
			requests.Wait()
			requests.Go(func() {
				if _, err := c.Admin(0).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: name}}); err != nil {
					t.Error(err)
				}
			})
			c.Eventually("a majority has "+name, func() bool {
				list, _ := c.Admin(1).ListBuckets(ctx, &pb.ListBucketsRequest{})
				return slices.ContainsFunc(list.GetBuckets(), func(b *pb.Bucket) bool { return b.GetName() == name })
			})
			return name
		}
		if list, err := c.Admin(2).ListBuckets(ctx, &pb.ListBucketsRequest{Name: create("listed")}); len(list.GetBuckets()) != 1 {
			t.Errorf("list: %v, %v", list, err)
		}
		if _, err := c.Admin(2).AlterBucket(ctx, &pb.AlterBucketRequest{Name: create("altered"), W: levelAll}); err != nil {
			t.Errorf("alter: %v", err)
		}
		if _, err := c.Admin(2).DropBucket(ctx, &pb.DropBucketRequest{Name: create("dropped")}); err != nil {
			t.Errorf("drop: %v", err)
		}
		resize := replicationChange(create("resized"), 2)
		if _, err := c.Admin(2).StageChanges(ctx, &pb.StageChangesRequest{Changes: []*pb.RingChange{resize}}); err != nil {
			t.Errorf("stage: %v", err)
		}
	})
}

package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// checkReplicas checks the replication factor of buckets, including internal ones, once the cluster has settled.
func (c *cluster) checkReplicas(when string, want map[string]int) {
	c.t.Helper()
	time.Sleep(time.Minute) // an unwanted rebalance would begin meanwhile
	c.Settle()
	for name, n := range want {
		if b, _ := hooks(c.Node(0)).metadataManager.Snapshot().Bucket(name); b.N != n {
			c.t.Errorf("%s, bucket %s has N=%d, want %d", when, name, b.N, n)
		}
	}
}

// A cluster grows from one node to four, one node at a time. Every item then survives the loss of the first node.
func TestGrowingClusterGetsItsReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, SpareNodes: 3, Configure: withFewPartitions})
		cl := c.Client()
		c.createBucket(&pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		c.createBucket(&pb.Bucket{Name: "chosen", N: 1})
		c.createBucket(&pb.Bucket{Name: "kept"})
		c.createBucket(&pb.Bucket{Name: "lowered"})
		must(t, c.stageRingChanges(0, replicationChange("kept", 1)))
		// The DynamoDB API creates the log of a table's stream with the N of the table.
		const streamLog = metadata.StreamLogPrefix + "1"
		_, _, err := hooks(c.Node(0)).metadataManager.Catalog().Create(metadata.WithTableAccess(t.Context()),
			&pb.Bucket{Name: streamLog, N: 1, Schema: []byte(`{"Table":"linear"}`)})
		must(t, err)
		const numItems = 20
		for i := range numItems {
			k, value := client.NewKey(fmt.Sprint(i), ""), fmt.Append(nil, i)
			_, err := cl.Set(t.Context(), "default", k, value)
			must(t, err)
			_, err = cl.Transactions().Write(t.Context(), []client.Action{
				client.ItemRef{Bucket: "linear", Key: k}.Put(value),
				client.ItemRef{Bucket: "linear", Key: client.NewKey("last", "")}.Put(value),
			})
			must(t, err)
		}

		for i, n := range []int{2, 3, 3} {
			c.startSpareNodes(i + 1)
			c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, i+1))
			if i == 0 {
				c.applyRingChanges(0, replicationChange("lowered", 1))
			}
			c.checkReplicas(fmt.Sprintf("with %d nodes", i+2), map[string]int{
				"default": n, "linear": n, metadata.TransactionBucket: n, streamLog: n,
				"chosen": 1, "kept": 1, "lowered": 1,
			})
			c.createBucket(&pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR}) // as at every start
		}

		c.Crash(0)
		for i := range numItems {
			for _, bucket := range []string{"default", "linear"} {
				got := c.get(1, &pb.GetRequest{Bucket: bucket, Key: key(fmt.Sprint(i), "")})
				if values := valuesOf(got.GetVersions()); !slices.Equal(values, []string{fmt.Sprint(i)}) {
					t.Errorf("item %d of %s has the values %q", i, bucket, values)
				}
			}
		}
	})
}

// The plan of an automatic join raises N too. It cannot cover a bucket that is created while the data moves.
func TestBucketCreatedDuringJoinGetsItsReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, SpareNodes: 2, Configure: func(i int, cfg *config.Config) {
			cfg.Partitions, cfg.AutoJoin = smallPartitionCount, i > 0
		}})
		c.startSpareNodes(1, 2)
		c.Eventually("the join begins", func() bool { return c.Node(0).Epoch().Joint() })
		resp, err := c.Admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "late"}})
		if err != nil || resp.GetBucket().GetN() != 1 {
			t.Fatalf("the bucket was not created during the join: %v, %v", resp, err)
		}
		c.checkReplicas("after the join", map[string]int{"default": 3, "late": 3})
	})
}

// An aborted join leaves each bucket in its own replication group, which must not make its N count as chosen.
func TestJoinAfterAbortRaisesReplicas(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, SpareNodes: 2, Configure: withFewPartitions})
		c.createBucket(&pb.Bucket{Name: "other"})
		c.startSpareNodes(1, 2)
		joins := []*pb.RingChange{c.ringChange(pb.RingChange_KIND_ADD, 1), c.ringChange(pb.RingChange_KIND_ADD, 2)}
		must(t, c.stageRingChanges(0, joins...))
		plan, err := c.Admin(0).PlanChanges(t.Context(), &pb.PlanChangesRequest{})
		must(t, err)
		if w := slices.Sorted(slices.Values(plan.GetWarnings())); len(slices.Compact(w)) != len(w) {
			t.Errorf("the plan repeats a warning for each bucket: %q", plan.GetWarnings())
		}
		_, err = c.Admin(0).ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
		must(t, err)
		_, err = c.Admin(0).AbortMove(t.Context(), &pb.AbortMoveRequest{})
		must(t, err)
		c.checkReplicas("after the abort", map[string]int{"default": 1, "other": 1})
		c.applyRingChanges(0, joins...)
		c.checkReplicas("after the second join", map[string]int{"default": 3, "other": 3})
	})
}

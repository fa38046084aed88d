package sim

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestPromiseNeedsNoQuorum sends a last-write-wins batch at W=1 to a node that was just cut off. The request ID predates
// the node's start, so only a promise can prove the attempt.
func TestPromiseNeedsNoQuorum(t *testing.T) {
	for _, timeout := range []time.Duration{200 * time.Millisecond, time.Second, 5 * time.Second} {
		t.Run(timeout.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				id := causal.RequestID{6: 0x70, 8: 0x80}.WithMillis(time.Now().UnixMilli() - 1) // a UUIDv7
				r := newFormerOwnerCluster(t, 0)
				c := r.scriptedCluster.c
				bucket := &pb.Bucket{Name: "latest", N: 4, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW}
				_, err := c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: bucket})
				r.must(err)
				time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
				for _, other := range nodesExcept(4, []int{0}) {
					r.setPartitioned(hostID(0), hostID(other), true)
				}

				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				got, err := c.kv(0).BatchPut(ctx, &pb.BatchPutRequest{
					Bucket: "latest", Options: &pb.WriteOptions{W: replicaCountLevel(1), ExpiresMs: newExpiry()},
					Items: []*pb.BatchPutItem{{Key: &pb.ItemKey{PartitionKey: []byte("k")}, RequestId: id[:]}},
				})
				if err != nil || got.GetResults()[0].GetOk() == nil {
					t.Errorf("with a timeout of %v: got %v, %v", timeout, got, err)
				}
			})
		})
	}
}

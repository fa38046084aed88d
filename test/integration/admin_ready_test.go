package integration

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestForwardToAStartingNode checks that a starting owner holds a forwarded write until it is
// ready. If the deadline passes first, the write is rejected as definitely not applied.
func TestForwardToAStartingNode(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 4})
	c.createBucket(&pb.Bucket{Name: "one", N: 1})
	const owner, skewedNode = 2, 3
	k := key("a", "")
	for c.firstOwnerOf(t, "one", k) != owner {
		k.PartitionKey = append(k.GetPartitionKey(), 'a')
	}
	c.SetClockOffset(skewedNode, time.Hour) // alive but not ready, so the starting owner waits for it
	c.Eventually(c.Name(skewedNode)+" finds its clock off", func() bool {
		return strings.Contains(c.reasonNotReady(skewedNode), "its clock differs by")
	})
	for range 10 { // on a busy machine the rejection may miss the deadline
		c.Stop(owner)
		c.Start(owner)
		for err := c.putWithShortTimeout(k); err != nil; err = c.putWithShortTimeout(k) {
			if strings.Contains(err.Error(), "waiting for the other members to become ready") {
				return
			}
		}
	}
	t.Error("no put was definitely rejected while the owner waited for its peers")
}

// putWithShortTimeout sends a put whose timeout is shorter than a starting node's wait for its peers.
func (c *cluster) putWithShortTimeout(k *pb.ItemKey) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 700*time.Millisecond)
	defer cancel()
	_, err := c.KV(0).Put(ctx, &pb.PutRequest{
		Bucket: "one", Key: k, Value: []byte("x"), RequestId: requestID(), Options: &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	})
	return err
}

func (c *cluster) firstOwnerOf(t *testing.T, bucket string, k *pb.ItemKey) int {
	t.Helper()
	owners, _ := c.Owners(bucket, k.GetPartitionKey())
	return owners[0]
}

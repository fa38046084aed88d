package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestNamesOfDroppedBucketsAreForgotten checks that nodes garbage-collect the names of dropped
// buckets, but only while all nodes are up. This is observable in the next new bucket, whose
// generation exceeds that of every collected name.
func TestNamesOfDroppedBucketsAreForgotten(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const nodes = 3
		c, err := newCluster(&Plan{
			Seed: 1, Nodes: nodes, Partitions: 64, MemTableBytes: 1 << 20, MaxSiblings: 100,
			Clocks: make([]ClockSkew, nodes),
		}, newTestTrace(t))
		if err != nil {
			t.Fatal(err)
		}
		defer time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
		defer c.close()
		for i := range nodes {
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.awaitReady(10*time.Second, nodesExcept(nodes, nil)); err != nil {
			t.Fatal(err)
		}
		create := func(name string) *pb.Bucket {
			t.Helper()
			made, err := c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: name}})
			if err != nil {
				t.Fatal(err)
			}
			return made.GetBucket()
		}
		for i := range 80 {
			name := fmt.Sprint("test", i)
			create(name)
			if _, err := c.admin(1).DropBucket(t.Context(), &pb.DropBucketRequest{Name: name}); err != nil {
				t.Fatal(err)
			}
		}
		c.stop(2)
		time.Sleep(2 * time.Minute)
		if b := create("early"); b.GetId() != metadata.BucketID("early", 1) {
			t.Error("names were forgotten while a node was down")
		}
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if b := create("late"); b.GetId() != metadata.BucketID("late", 2) {
			t.Error("the names were not forgotten")
		}
	})
}

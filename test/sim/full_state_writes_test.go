package sim

import (
	"context"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// TestWritesReplicateFullState checks that replication sends an item's full state. If only one owner
// has a version, the next write that it coordinates must deliver both versions to the others.
func TestWritesReplicateFullState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedCluster(t, 0, nil, func(c *cluster) {
			for _, m := range c.members {
				m.cfg.RepairInterval = 0 // anti-entropy would mask the bug
			}
		})
		k := r.key("item")
		owners := r.owners(k)
		r.putOnOneOwner(owners[0], k)
		_, err := r.c.kv(owners[0]).Put(context.Background(), &pb.PutRequest{
			Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition},
			Value: []byte("second"), Options: &pb.WriteOptions{W: replicaCountLevel(3)},
		})
		r.must(err)
		for _, i := range owners {
			if n := len(r.state(i, k).Versions); n != 2 {
				t.Errorf("%s has %d versions, want both", nodeName(i), n)
			}
		}
	})
}

package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// TestFailedSyncIsNotAcknowledged makes every sync fail on one owner. Any write that is still
// acknowledged at W=all must be on that owner's disk after a power failure.
func TestFailedSyncIsNotAcknowledged(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedCluster(t, 0, nil, func(*cluster) {})
		victim := r.owners(r.put("before"))[0]
		disk := r.c.members[victim].disk
		disk.setFaults(diskFaults{syncFailureRate: 1})
		refused := 0
		for i := range 16 {
			k := r.key(fmt.Sprint("item-", i))
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, err := r.c.kv((victim+1)%4).Put(ctx, &pb.PutRequest{
				Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition}, Value: k.Partition,
				Options: &pb.WriteOptions{W: replicaCountLevel(3), Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
			})
			cancel()
			if err == nil {
				r.keys = append(r.keys, k)
			} else {
				refused++
			}
		}
		r.c.crash(victim, 0)
		disk.setFaults(diskFaults{})
		r.must(r.c.start(victim))
		for _, k := range r.keys {
			for _, i := range r.owners(k) {
				if i == victim && len(r.state(i, k).Versions) == 0 {
					t.Errorf("%s was acknowledged by all its owners, and is lost on %s", k.Partition, nodeName(i))
				}
			}
		}
		if refused == 0 {
			t.Error("no write was rejected, so the failing disk was not tested")
		}
	})
}

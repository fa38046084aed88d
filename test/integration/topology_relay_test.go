package integration

import (
	"crypto/rand"
	"math"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestValuesCrossOnce counts the bytes that a write to 3 + 3 + 3 replicas causes between the datacenters,
// in both directions and with all headers.
func TestValuesCrossOnce(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 9, Configure: inDatacentersOf(3)})
		c.createBucket(&pb.Bucket{Name: "plain", Datacenters: nineReplicas, W: levelAll})
		c.createBucket(&pb.Bucket{Name: "linear", Datacenters: nineReplicas, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		dc0, dc1, dc2 := []int{0, 1, 2}, []int{3, 4, 5}, []int{6, 7, 8}
		meters := []func() int{c.meterLink(dc0, dc1), c.meterLink(dc0, dc2), c.meterLink(dc1, dc2)}
		check := func(kind string, size, overhead int) {
			t.Helper()
			const count = 20
			got := math.MaxInt
			for range 5 { // the best round has the least background traffic
				for _, reset := range meters {
					reset()
				}
				c.writeRandomValues(kind, count, size)
				time.Sleep(10 * time.Millisecond) // for the owners beyond the quorum
				got = min(got, (meters[0]()+meters[1]()+meters[2]())/(2*count))
			}
			t.Logf("%s of %d bytes: %d bytes for each remote datacenter", kind, size, got)
			if got < size || got > size+overhead {
				t.Errorf("want one copy and at most %d more bytes", overhead)
			}
		}
		for _, size := range []int{100, 1 << 10, 16 << 10} {
			check("put", size, 600)
			check("batch", size, 600)
			check("linear", size, 1400)
		}

		// All five remaining owners are needed, even if the proposer has picked dead ones as relays.
		for _, i := range []int{3, 4, 6, 7} {
			c.Crash(i)
		}
		c.writeRandomValues("linear", 5, 1<<10)
	})
}

// writeRandomValues writes incompressible values to new keys through the first node.
func (c *cluster) writeRandomValues(kind string, count, size int) {
	batch := &pb.BatchPutRequest{Bucket: "plain"}
	for range count {
		k, value := key(rand.Text()[:10], ""), make([]byte, size)
		rand.Read(value)
		switch kind {
		case "put":
			c.put(0, &pb.PutRequest{Bucket: "plain", Key: k, Value: value})
		case "linear":
			c.put(0, &pb.PutRequest{Bucket: "linear", Key: k, Value: value})
		case "batch":
			batch.Items = append(batch.Items, &pb.BatchPutItem{Key: k, Value: value})
		}
	}
	if kind == "batch" {
		_, err := c.KV(0).BatchPut(c.t.Context(), batch)
		must(c.t, err)
	}
}

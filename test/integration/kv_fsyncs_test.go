package integration

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// At 200 writes per second, writes share no fsyncs, so each costs one per replica and round trip. The
// only other fsyncs may be those of the clock bounds. The peers' log positions must need none.
func TestFsyncsPerWriteAtLowRate(t *testing.T) {
	const (
		numNodes  = 3
		numWrites = 300
		interval  = time.Second / 200
		// Each node raises its clock bound at most five times per second.
		clockBoundFsyncs = numNodes * 5.0 / 200
		tolerance        = 0.05
	)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: numNodes, Configure: func(_ int, cfg *config.Config) {
			cfg.RepairInterval = 0 // watermark rounds start at random times, and each takes six fsyncs
		}})
		c.createBucket(&pb.Bucket{Name: "lww", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		c.createBucket(&pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		for _, load := range []struct {
			name, bucket string
			roundTrips   float64
		}{
			{"lww put", "lww", 1},
			{"linearizable put that prepares a ballot", "linear", 2},
			{"linearizable put with a prepared ballot", "linear", 1},
		} {
			before := c.metricSum("storage_fsyncs_total")
			for i := range numWrites {
				c.put(i%numNodes, &pb.PutRequest{
					Bucket: load.bucket, Key: key(numberedName("item", i), ""), Value: []byte("value"),
				})
				time.Sleep(interval)
			}
			got := (c.metricSum("storage_fsyncs_total") - before) / numWrites
			t.Logf("%s: %.3f fsyncs", load.name, got)
			least, most := load.roundTrips*2, load.roundTrips*numNodes+clockBoundFsyncs+tolerance
			if got < least || got > most {
				t.Errorf("%s: %.3f fsyncs per write, want %.0f to %.3f", load.name, got, least, most)
			}
		}
	})
}

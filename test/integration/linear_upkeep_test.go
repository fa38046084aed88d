package integration

import (
	"crypto/rand"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// counterWorkload maintains counters in a linearizable bucket and tracks their expected value.
type counterWorkload struct {
	*cluster
	keys        []string
	wantCount   int64
	clockOffset time.Duration // clock offset of all nodes
}

// requestID returns a request ID whose timestamp matches the nodes' clocks.
func (c *counterWorkload) requestID() []byte {
	id, err := causal.NewRequestID(time.Now().Add(c.clockOffset).UnixMilli(), rand.Reader)
	must(c.t, err)
	return id[:]
}

// incrementAndVerify increments and verifies each counter, rotating through the running nodes.
func (c *counterWorkload) incrementAndVerify(when string) {
	c.t.Helper()
	c.wantCount++
	alive := c.runningNodes()
	for i, k := range c.keys {
		at := alive[(i+int(c.wantCount))%len(alive)]
		got := c.mustChange(at, &pb.ChangeRequest{
			Bucket: "line", Key: key(k, ""), Action: &pb.ChangeRequest_Add{Add: 1}, RequestId: c.requestID(),
		})
		if got.GetNumber() != c.wantCount {
			c.t.Errorf("%s: %s has %d by %s, want %d", when, k, got.GetNumber(), c.Name(at), c.wantCount)
		}
		c.checkLinearizableRead(alive[i%len(alive)], "line", k, strconv.FormatInt(c.wantCount, 10))
	}
	if got := len(c.bucketContents(alive[0], "line")); got != len(c.keys) {
		c.t.Errorf("%s: a scan shows %d items, want %d", when, got, len(c.keys))
	}
}

// countReplicas counts the replicas of the counters on running nodes, including tombstones.
func (c *counterWorkload) countReplicas() (n int) {
	id := c.lookUpBucket(c.runningNodes()[0], "line").GetId()
	for _, k := range c.keys {
		for _, i := range c.runningNodes() {
			s, err := c.Node(i).Store().Get(c.t.Context(), storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, []byte(k))), Partition: []byte(k)})
			if must(c.t, err); len(s.Versions) > 0 {
				n++
			}
		}
	}
	return n
}

// Background maintenance must not disturb linearizable buckets: no write is lost or applied twice,
// and every item remains writable.
func TestLinearizableBucketMaintenance(t *testing.T) {
	long.Test(t)
	base := newParallelCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 2, Configure: func(_ int, cfg *config.Config) {
		cfg.RepairInterval, cfg.ScrubInterval, cfg.ScrubRate = time.Second, time.Second, 1<<30
	}})
	c := &counterWorkload{cluster: base}
	for i := range 20 {
		c.keys = append(c.keys, numberedName("k", i))
	}
	c.createLinearizableBucket("line")
	c.incrementAndVerify("at first")

	c.startSpareNodes(3, 4)
	c.applyRingChanges(1, c.cluster.ringChange(pb.RingChange_KIND_ADD, 3),
		c.cluster.ringChange(pb.RingChange_KIND_ADD, 4))
	c.incrementAndVerify("after two nodes have joined")
	c.applyRingChanges(2, &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "line", N: 5})
	c.incrementAndVerify("with five replicas")

	c.Crash(1)
	c.incrementAndVerify("while an owner is away")
	id := c.lookUpBucket(0, "line").GetId()
	c.corruptItems(1, id, key(c.keys[0], ""), key(c.keys[1], ""))
	c.startAndWaitReady(1)
	c.incrementAndVerify("when it is back, with damaged records")
	c.Eventually("the corrupt records are repaired", func() bool { return c.scrubMetric(1, "mended_total") == 2 && c.scrubMetric(1, "waiting") == 0 })
	c.Eventually("all replicas are equal", func() bool { return c.countDifferences(c.runningNodes()) == 0 })
	c.incrementAndVerify("then")

	c.applyRingChanges(2, c.cluster.ringChange(pb.RingChange_KIND_LEAVE, 0),
		&pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "line", N: 3})
	<-c.Node(0).Done()
	c.Stop(0)
	c.incrementAndVerify("after a node has left")

	for _, k := range c.keys {
		c.mustChange(2, &pb.ChangeRequest{
			Bucket: "line", Key: key(k, ""), Action: &pb.ChangeRequest_Delete{Delete: true},
		})
	}
	c.clockOffset = 10 * time.Minute
	for i := 1; i < 5; i++ {
		c.Stop(i)
		c.SetClockOffset(i, c.clockOffset)
	}
	c.startAndWaitReady(1, 2, 3, 4)
	c.Eventually("the tombstones are purged", func() bool { return c.countReplicas() == 0 })
	c.wantCount = 0
	c.incrementAndVerify("after the purge")
}

package node_test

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
	count       int64
	clockOffset time.Duration // clock offset of all nodes
}

// requestID returns a request ID whose timestamp matches the nodes' clocks.
func (c *counterWorkload) requestID() []byte {
	id, err := causal.NewRequestID(time.Now().Add(c.clockOffset).UnixMilli(), rand.Reader)
	must(c.t, err)
	return id[:]
}

// add increments and verifies each counter, rotating through the running nodes.
func (c *counterWorkload) add(when string) {
	c.t.Helper()
	c.count++
	alive := c.alive()
	for i, k := range c.keys {
		at := alive[(i+int(c.count))%len(alive)]
		got := c.changeItem(at, &pb.ChangeRequest{Bucket: "line", Key: key(k, ""), Action: &pb.ChangeRequest_Add{Add: 1}, RequestId: c.requestID()})
		if got.GetNumber() != c.count {
			c.t.Errorf("%s: %s has %d by %s, want %d", when, k, got.GetNumber(), c.Name(at), c.count)
		}
		c.wantLatest(alive[i%len(alive)], "line", k, strconv.FormatInt(c.count, 10))
	}
	if got := len(c.contents(alive[0], "line")); got != len(c.keys) {
		c.t.Errorf("%s: a scan shows %d items, want %d", when, got, len(c.keys))
	}
}

// countReplicas counts the replicas of the counters on running nodes, including tombstones.
func (c *counterWorkload) countReplicas() (n int) {
	id := c.bucket(c.alive()[0], "line").GetId()
	for _, k := range c.keys {
		for _, i := range c.alive() {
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
		c.keys = append(c.keys, numbered("k", i))
	}
	c.createLinearizableBucket("line")
	c.add("at first")

	c.startSpareNodes(3, 4)
	c.apply(1, c.cluster.change(pb.RingChange_KIND_ADD, 3), c.cluster.change(pb.RingChange_KIND_ADD, 4))
	c.add("after two nodes have joined")
	c.apply(2, &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "line", N: 5})
	c.add("with five replicas")

	c.Crash(1)
	c.add("while an owner is away")
	id := c.bucket(0, "line").GetId()
	c.corruptItems(1, id, key(c.keys[0], ""), key(c.keys[1], ""))
	c.startAndWaitReady(1)
	c.add("when it is back, with damaged records")
	c.Eventually("the corrupt records are repaired", func() bool { return c.scrubMetric(1, "mended_total") == 2 && c.scrubMetric(1, "waiting") == 0 })
	c.Eventually("all replicas are equal", func() bool { return c.countDifferences(c.alive()) == 0 })
	c.add("then")

	c.apply(2, c.cluster.change(pb.RingChange_KIND_LEAVE, 0), &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "line", N: 3})
	<-c.Node(0).Done()
	c.Stop(0)
	c.add("after a node has left")

	for _, k := range c.keys {
		c.changeItem(2, &pb.ChangeRequest{Bucket: "line", Key: key(k, ""), Action: &pb.ChangeRequest_Delete{Delete: true}})
	}
	c.clockOffset = 10 * time.Minute
	for i := 1; i < 5; i++ {
		c.Stop(i)
		c.SetClock(i, c.clockOffset)
	}
	c.startAndWaitReady(1, 2, 3, 4)
	c.Eventually("the tombstones are purged", func() bool { return c.countReplicas() == 0 })
	c.count = 0
	c.add("after the purge")
}

package integration

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

const (
	// The rates are low, so that a few megabytes take long enough to watch.
	paceRate, paceFloor = 2 << 20, 512 << 10
	paceBlobs           = 400
)

// newPaceCluster returns three members and a spare. Repair is throttled far below the floor.
func newPaceCluster(t *testing.T) *blobCluster {
	return &blobCluster{cluster: newCluster(t, testcluster.Options{
		Nodes: 3, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions, cfg.RepairRate, cfg.RepairInterval = 32, 16<<10, 0
			cfg.TransferRate, cfg.TransferMinRate = paceRate, paceFloor
		},
	})}
}

// prepareJoin stores the data and starts the spare. With W=all, the join commits only after the spare has
// streamed everything, so all data arrives in one stream.
func (c *blobCluster) prepareJoin() {
	c.mustPutBlobs(paceBlobs)
	c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: levelAll})
	c.startSpareNodes(3)
}

// startSlowClients reads through the first n nodes until stop is called. After a few seconds, it slows the
// links between the members, so that the latency of the reads stays above its baseline.
func (c *blobCluster) startSlowClients(n int) (stop func()) {
	c.put(0, &pb.PutRequest{Key: key("read", ""), Value: []byte("v")})
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for at := range n {
		clients.Go(func() {
			for workers.Sleep(ctx, 40*time.Millisecond) {
				if _, err := c.tryGet(at, &pb.GetRequest{Key: key("read", "")}); err != nil {
					c.t.Errorf("a read through %s failed: %v", c.Name(at), err)
					return
				}
			}
		})
	}
	time.Sleep(4 * time.Second)
	c.SetDistance([]int{0}, []int{1, 2}, 4*time.Millisecond)
	c.SetDistance([]int{1}, []int{2}, 4*time.Millisecond)
	time.Sleep(3 * time.Second)
	return func() { cancel(); clients.Wait() }
}

// memberProgress returns the progress of node i as a client sees it.
func (c *blobCluster) memberProgress(cl *client.Client, i int) client.MoveProgress {
	c.t.Helper()
	r, err := cl.DescribeRing(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	for _, m := range r.Members {
		if m.Name == c.Name(i) && m.Progress != nil {
			return *m.Progress
		}
	}
	return client.MoveProgress{}
}

// checkEstimate checks that work is running at the floor, and ends about when it is said to.
func (c *blobCluster) checkEstimate(bytesPerSecond uint64, limit string, left time.Duration, done func() bool) {
	c.t.Helper()
	if bytesPerSecond < paceFloor*8/10 || bytesPerSecond > paceFloor*12/10 || limit != "transfer_min_rate" {
		c.t.Errorf("%d bytes/s, limited by %q; want the floor of %d", bytesPerSecond, limit, paceFloor)
	}
	began := time.Now()
	for !done() && time.Since(began) < time.Minute {
		time.Sleep(time.Second)
	}
	if took := time.Since(began); left < took/2 || left > took*8/5 {
		c.t.Errorf("the estimate was %v, but the rest took %v", left, took)
	}
}

// With default settings, a join under client load runs at 0.3 of the transfer rate from its start.
func TestDefaultJoinStartsAtFloor(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := &blobCluster{cluster: newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: withFewPartitions})}
		c.prepareJoin()
		defer c.startSlowClients(3)()
		c.beginRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
		p := hooks(c.Node(3)).StreamingProgress()
		for deadline := time.Now().Add(10 * time.Second); p.BytesSinceStartup < paceBlobs*blobBytes/2; {
			if time.Now().After(deadline) {
				t.Fatalf("streamed only %d bytes in 10 seconds", p.BytesSinceStartup)
			}
			time.Sleep(10 * time.Millisecond)
			p = hooks(c.Node(3)).StreamingProgress()
		}
		share := float64(p.FetchedBytes) / time.Since(p.StartTime).Seconds() / float64(config.Default().TransferRate)
		if share < 0.3 || share > 0.4 {
			t.Errorf("streamed at %.2f of the transfer rate, want a third", share)
		}
	})
}

func TestJoinKeepsAndReportsFloor(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newPaceCluster(t)
		c.prepareJoin()
		cl := c.ClientAt(0)
		defer c.startSlowClients(3)()
		c.beginRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3))
		time.Sleep(9 * time.Second)
		p := c.memberProgress(cl, 3)
		c.checkEstimate(p.BytesPerSecond, p.Limit, p.TimeLeft, func() bool {
			p = c.memberProgress(cl, 3)
			return p.RangesDone == p.Ranges
		})
		if p.Limit != "" || p.TimeLeft != 0 {
			t.Errorf("after streaming: %+v", p)
		}
	})
}

func TestRebuildKeepsAndReportsFloor(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newPaceCluster(t)
		c.Stop(2)
		rollBack := c.SnapshotDisk(2)
		c.startAndWaitReady(2)
		c.mustPutBlobs(paceBlobs)
		c.waitHintsDrained()
		cl := c.ClientAt(0)
		stopClients := c.startSlowClients(2)
		defer stopClients()
		c.Stop(2)
		rollBack()
		c.Start(2)
		c.Eventually("the rebuild begins", func() bool { return c.memberProgress(cl, 2).Rebuild != nil })
		time.Sleep(14 * time.Second)
		r := c.memberProgress(cl, 2).Rebuild
		if r == nil || r.Partitions != 32 || r.PartitionsFetched == 0 {
			t.Fatalf("progress %+v", r)
		}
		c.checkEstimate(r.BytesPerSecond, r.Limit, r.TimeLeft, func() bool { return c.memberProgress(cl, 2).Rebuild == nil })

		// A rebuild that waits for an owner says so.
		stopClients()
		c.Stop(2)
		rollBack = c.SnapshotDisk(2)
		c.startAndWaitReady(2)
		c.mustPutBlobs(3)
		time.Sleep(3 * time.Second) // the peers save the node's log position
		c.Stop(1)
		c.Stop(2)
		rollBack()
		c.Start(2)
		time.Sleep(12 * time.Second)
		r = c.memberProgress(cl, 2).Rebuild
		if r == nil || r.PartitionsFetched != 32 || r.Limit != "stalled" || r.TimeLeft != 0 {
			t.Errorf("progress while an owner is down: %+v", r)
		}
	})
}

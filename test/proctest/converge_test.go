//go:build unix

package proctest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

var convergeItemsFlag = flag.Int("converge-items", 2000,
	"how many items of 1 KiB TestConvergence stores on each of three replicas")

// repairPollInterval is the interval at which repair progress is polled.
const repairPollInterval = time.Second

// maxConvergeTime is the time limit for convergence after one replica loses 1% of its items.
const maxConvergeTime = time.Minute

// TestConvergence silently removes items from one of three replicas, first 1% and then all of them.
// Anti-entropy must restore them without operator action, at the default throttle and under client
// load.
func TestConvergence(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 3, Args: []string{"--repair-interval", "10s"}})
	tr := newTraffic(c)
	storeItems(t, tr, *convergeItemsFlag)
	c.Within(2*WaitTimeout, "each partition has completed two watermark rounds", func() bool { return c.sumMetrics("starling_round_partitions_total") >= 2*256 })

	lost, bytes, took, sent, _ := c.measureRepair(tr, 100)
	checkDuration(t, "the lost items were repaired", took, maxConvergeTime)
	t.Logf("%d items (%d bytes) were repaired after %v; anti-entropy sent %.0f bytes", lost, bytes, took, sent)
	if sent > 2*float64(bytes) {
		t.Errorf("%.0f bytes were sent for %d that differed", sent, bytes)
	}
	healthy := tr.openLoop(convergeOpsPerSec, *loadTimeFlag)
	lost, bytes, took, sent, duringRepair := c.measureRepair(tr, 1)
	t.Logf("%d items (%d bytes) were repaired after %v; anti-entropy sent %.0f bytes", lost, bytes, took, sent)
	tail := float64(duringRepair.percentile(0.99)) / float64(healthy.percentile(0.99))
	t.Logf("healthy:   %v%s", healthy, healthy.errorSummary())
	t.Logf("meanwhile: %v%s", duringRepair, duringRepair.errorSummary())
	t.Logf("p99 was %.2f times the healthy one", tail)
	if *enforceTargetsFlag && tail > 2 {
		t.Errorf("p99 was %.2f times the healthy one, want 2 at most", tail)
	}
	c.Within(WaitTimeout, "starling verify succeeds", func() bool {
		return exec.Command(c.Binary, "verify", "--addr", c.Node(0).Client).Run() == nil
	})
}

// convergeOpsPerSec is the client load during repair, in operations per second.
const convergeOpsPerSec = 100

// storeItems writes items to all replicas.
func storeItems(t *testing.T, tr *traffic, items int) {
	t.Helper()
	var g errgroup.Group
	g.SetLimit(4 * numLoadClients)
	for i := range items {
		g.Go(func() error {
			value := make([]byte, 1<<10)
			// Random values defeat compression in the file system and in sstables.
			_, _ = rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%032d", i))).Read(value)
			_, err := tr.clients[i%numLoadClients].Put(context.Background(), bucket,
				client.NewKey(fmt.Sprint("item/", i), ""), value, client.W(client.All))
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// sumMetrics returns the total of the named metrics over all reachable nodes.
func (c *Cluster) sumMetrics(names ...string) (sumMetrics float64) {
	for _, n := range c.Servers {
		if metrics, err := probe.Metrics(context.Background(), n); err == nil {
			for _, name := range names {
				sumMetrics += metrics[name]
			}
		}
	}
	return sumMetrics
}

// measureRepair removes one in every oneIn items from the last node, which replicates all items. It
// returns the number and size of the lost items, the time from the node's restart until they are
// repaired, the bytes sent for repair, and the client operations in that period.
func (c *Cluster) measureRepair(
	tr *traffic, oneIn int,
) (lost, bytes int, took time.Duration, sent float64, seen loadPhase) {
	c.t.Helper()
	last := c.Size() - 1
	_, b := epochAndBucket(c.t.(*testing.T), tr.clients[0])
	c.Terminate(WaitTimeout, last)
	lost, bytes = loseItems(c.t, c.Node(last), b.ID, oneIn)
	var before, repaired float64
	for _, n := range c.Servers[:last] { // the last node's counters restart at zero
		metrics, err := probe.Metrics(context.Background(), n)
		if err != nil {
			c.t.Fatal(err)
		}
		before += metrics["starling_repair_bytes_total"]
		repaired += metrics["starling_repair_items_fetched_total"] + metrics["starling_repair_items_pushed_total"]
	}
	c.Restart(last)
	start := time.Now()
	done := make(chan struct{})
	var load sync.WaitGroup
	load.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				p := tr.openLoop(convergeOpsPerSec, time.Second)
				seen.samples, seen.duration = append(seen.samples, p.samples...), seen.duration+p.duration
			}
		}
	})
	end := sync.OnceFunc(func() {
		close(done)
		load.Wait()
	})
	defer end()
	c.Within(10*time.Minute, "the lost items are repaired", func() bool {
		time.Sleep(repairPollInterval) // a scrape costs milliseconds and must not slow the clients
		return c.sumMetrics("starling_repair_items_fetched_total",
			"starling_repair_items_pushed_total")-repaired >= float64(lost)
	})
	took, sent = time.Since(start), c.sumMetrics("starling_repair_bytes_total")-before
	end()
	return lost, bytes, took, sent, seen
}

// loseItems removes one in every oneIn items of a bucket from a stopped node's store.
func loseItems(t testing.TB, n *Node, bucket uint64, oneIn int) (lost, bytes int) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: n.Dir})
	if err != nil {
		t.Fatal(err)
	}
	items, _, err := s.Range(context.Background(), storage.RangeRequest{Bucket: bucket})
	for i, item := range items {
		if i%oneIn != 0 {
			continue
		}
		k, kerr := storage.DecodeRangeKey(bucket, item.Key)
		err = errors.Join(err, kerr, s.FaultInjector().InjectLoss(context.Background(), k, false))
		lost++
		bytes += len(causal.AppendState(nil, item.State))
	}
	if err := errors.Join(err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return lost, bytes
}

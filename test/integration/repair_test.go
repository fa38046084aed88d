package integration

import (
	"context"
	"fmt"
	"slices"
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

// repairMetricSum sums an anti-entropy counter over all running nodes.
func (c *cluster) repairMetricSum(name string) int {
	c.t.Helper()
	sum := 0
	for i := range c.Size() {
		if c.Node(i) != nil {
			sum += c.repairMetric(i, name)
		}
	}
	return sum
}

// repairMetric returns an anti-entropy counter of one node.
func (c *cluster) repairMetric(i int, name string) int {
	c.t.Helper()
	return int(c.metricValue(i, "repair_"+name))
}

// Two owners silently lose different items, and one also has wrong Merkle counts. Without reads or
// hints, anti-entropy restores all items and then finds nothing more to repair.
func TestReplicasAreRepairedWithoutReads(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Configure: func(i int, cfg *config.Config) {
		cfg.RepairInterval = time.Second
		if i == 3 { // this node loses items that its Merkle leaves still count, which only a scrub reveals
			cfg.ScrubInterval = time.Second
		}
	}})
	const items = 200
	keys := make([]*pb.ItemKey, items)
	for i := range keys {
		keys[i] = key(fmt.Sprint("item-", i), "")
		c.put(i%c.Size(), &pb.PutRequest{
			Bucket: "default", Key: keys[i], Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	if got := c.get(0, &pb.GetRequest{Bucket: "default", Key: keys[0]}); len(got.GetVersions()) != 1 {
		t.Fatal("nothing was written")
	}
	id := c.lookUpBucket(0, "default").GetId()
	storageKeyOf := func(k *pb.ItemKey) storage.Key {
		return storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, k.GetPartitionKey())), Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
	}
	type copied struct {
		on  int
		key storage.Key
	}
	var lost []copied
	for _, i := range []int{1, 3} {
		c.crashAndWaitDead(i)
		s := c.Storage(i)
		for j, k := range keys {
			state, err := s.Get(context.Background(), storageKeyOf(k))
			if err != nil {
				t.Fatal(err)
			}
			if len(state.Versions) == 0 || j%4 != i%4 {
				continue
			}
			lost = append(lost, copied{i, storageKeyOf(k)})
			if err := s.FaultInjector().InjectLoss(context.Background(),
				storageKeyOf(k), i == 3 && j%8 == 3); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		c.startAndWaitReady(i)
	}
	if len(lost) < 20 {
		t.Fatalf("only %d copies were lost", len(lost))
	}
	// A busy machine delays repair rounds.
	c.EventuallyWithin(3*time.Minute, "the lost items are repaired", func() bool {
		return !slices.ContainsFunc(lost, func(l copied) bool {
			state, err := c.Node(l.on).Store().Get(context.Background(), l.key)
			return err != nil || len(state.Versions) == 0
		})
	})
	waitForExchanges := func() {
		exchanges := c.repairMetricSum("exchanges_total")
		c.Eventually("anti-entropy has run again", func() bool { return c.repairMetricSum("exchanges_total") >= exchanges+30 })
	}
	waitForExchanges() // wait out the anti-entropy sessions that began before the last repair
	differedBefore := c.repairMetricSum("partitions_differed_total")
	waitForExchanges()
	if now := c.repairMetricSum("partitions_differed_total"); now != differedBefore {
		t.Errorf("%d partitions differed before, %d after the repair", differedBefore, now)
	}
	if n := c.repairMetricSum("items_refused_total"); n != 0 {
		t.Errorf("%d items were refused", n)
	}
	copies := make([]int, items)
	for i := range c.Size() {
		c.Crash(i)
		s := c.Storage(i)
		for j, k := range keys {
			state, err := s.Get(context.Background(), storageKeyOf(k))
			if err != nil {
				t.Fatal(err)
			}
			if (state.Digest() != causal.Digest{}) {
				copies[j]++
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for j, n := range copies {
		if n != 3 {
			t.Errorf("item %d has %d copies, want 3", j, n)
		}
	}
}

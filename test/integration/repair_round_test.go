package integration

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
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

// metricValue returns the value of one of a node's metrics. name omits the "starling_" prefix and
// includes any labels.
func (c *cluster) metricValue(i int, name string) float64 {
	c.t.Helper()
	found := regexp.MustCompile(`(?m)^starling_` + regexp.QuoteMeta(name) + ` ([0-9.e+]+)$`).
		FindStringSubmatch(c.fetchMetrics(i))
	if found == nil {
		c.t.Fatalf("%s has no metric %s", c.Name(i), name)
	}
	v, err := strconv.ParseFloat(found[1], 64)
	if err != nil {
		c.t.Fatal(err)
	}
	return v
}

func (c *cluster) metricSum(name string) (sum float64) {
	for i := range c.Size() {
		if c.Node(i) != nil {
			sum += c.metricValue(i, name)
		}
	}
	return sum
}

// storedWatermarks returns the N=3 replica watermarks on a stopped node's disk, by partition.
func (c *cluster) storedWatermarks(i int) map[int]storage.Watermarks {
	c.t.Helper()
	s := c.Storage(i)
	defer s.Close()
	return watermarksByPartition(s)
}

func watermarksByPartition(s *storage.Store) map[int]storage.Watermarks {
	out := map[int]storage.Watermarks{}
	for _, marks := range s.WatermarkStore().All() {
		if marks.Group == 3 {
			out[marks.Partition] = marks
		}
	}
	return out
}

const roundTestPartitions = 32

func withFrequentWatermarkRounds(_ int, cfg *config.Config) {
	cfg.RepairInterval = time.Second
	cfg.RequestTimeout = 2 * time.Second
	cfg.Partitions = roundTestPartitions
}

// Low watermarks advance while all eligible coordinators are up, stall while one is down, and
// resume when it returns.
func TestRoundsAdvanceLowWatermarks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: withFrequentWatermarkRounds})
		for i := range 40 {
			c.put(i%c.Size(), &pb.PutRequest{Bucket: "default", Key: key(fmt.Sprint("item-", i), ""), Value: []byte("x")})
		}
		// Each of the five nodes owns three fifths of the partitions, or one partition fewer.
		c.EventuallyWithin(5*time.Minute, "each of n5's partitions has a low watermark",
			func() bool { return len(watermarksByPartition(c.Node(4).Store())) >= roundTestPartitions*3/5-1 })
		c.crashAndWaitDead(4)
		stored := c.storedWatermarks(4)
		if len(stored) < roundTestPartitions*3/5-1 {
			t.Errorf("only %d partitions have a low watermark on disk", len(stored))
		}
		for p, marks := range stored {
			if age := time.Since(marks.LowWatermark.Time()); marks.Rebuilding ||
				marks.GCThreshold > marks.LowWatermark || age < 0 || age > time.Minute {
				t.Errorf("partition %d: %+v, %v old", p, marks, age)
			}
		}
		if !long.Enabled() {
			return // the rest waits for more watermark rounds
		}
		failed := make([]float64, c.Size())
		for _, i := range c.runningNodes() {
			failed[i] = c.metricValue(i, "round_partitions_failed_total")
		}
		// All five nodes are eligible coordinators of every partition. A node leads one round at a
		// time, so once one of its rounds fails, those that began before the loss have ended.
		for _, i := range c.runningNodes() {
			c.Eventually("a round of "+c.Name(i)+" fails", func() bool { return c.metricValue(i, "round_partitions_failed_total") > failed[i] })
		}
		advanced := c.metricSum("round_partitions_total")
		time.Sleep(3 * time.Second)
		if now := c.metricSum("round_partitions_total"); now != advanced {
			t.Errorf("the watermarks of %v partitions advanced without n5", now-advanced)
		}
		c.startAndWaitReady(4)
		c.Eventually("low watermarks advance again", func() bool {
			return c.metricSum("round_partitions_total") >= advanced+roundTestPartitions
		})
	})
}

// A node refuses to close a timestamp from before it learned the current ring. Until then it
// accepted writes under the previous ring, whose replicas a watermark round may not contact.
func TestClosedTimestampCoversCurrentRing(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{ManualRebalance: true, Configure: func(i int, cfg *config.Config) {
		withFewPartitions(i, cfg)
		cfg.RepairInterval = 0
	}})
	nextHLC := func() causal.HLC {
		h, err := hooks(c.Node(0)).NextHLC()
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	if err := hooks(c.Node(0)).CloseTimestampThrough(t.Context(), nextHLC()); err != nil {
		t.Fatalf("at the first epoch: %v", err)
	}
	joint := c.jointEpochForLeave(4, 1)
	c.deliverEpoch(joint, 0)
	before := nextHLC()
	ended, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	c.deliverEpoch(ended, 0)
	if err := hooks(c.Node(0)).CloseTimestampThrough(t.Context(), before); err == nil || !strings.Contains(err.Error(), "watermark round because the ring changed too recently") {
		t.Errorf("a time before the present ring: %v", err)
	}
	if err := hooks(c.Node(0)).CloseTimestampThrough(t.Context(), nextHLC()); err != nil {
		t.Errorf("a time since then: %v", err)
	}
}

// A node returns with a watermark below the others' GC threshold. Its replicas are excluded from
// quorums until they are rebuilt, and no data is lost or misread meanwhile.
func TestStaleCopyIsRebuilt(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Configure: withFrequentWatermarkRounds})
	const items = 60
	for i := range items {
		c.put(i%c.Size(), &pb.PutRequest{
			Bucket: "default", Key: key(fmt.Sprint("item-", i), ""),
			Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	c.Eventually("GC thresholds are set", func() bool {
		return c.metricSum("round_partitions_total") >= 4*roundTestPartitions
	})
	c.crashAndWaitDead(1)
	s := c.Storage(1)
	var stale []storage.Watermarks
	// Partitions where peers can detect that a low watermark of 1 is stale.
	hasGCThreshold := make(map[int]bool)
	for _, marks := range s.WatermarkStore().All() {
		if marks.GCThreshold > 1 {
			hasGCThreshold[marks.Partition] = true
		}
		stale = append(stale, storage.Watermarks{Group: marks.Group, Partition: marks.Partition, LowWatermark: 1})
	}
	if len(hasGCThreshold) == 0 {
		t.Fatal("no partition has a GC threshold")
	}
	bits := 0
	for p := roundTestPartitions; p > 1; p /= 2 {
		bits++
	}
	if err := s.WatermarkStore().Set(context.Background(), bits, stale); err != nil {
		t.Fatal(err)
	}
	id := c.lookUpBucket(0, "default").GetId()
	for i := range items / 2 { // also drop half of its items; reads must not expose the loss
		k := key(fmt.Sprint("item-", i), "")
		token := uint64(ring.TokenOf(id, k.GetPartitionKey()))
		if !hasGCThreshold[int(token>>(64-bits))] {
			continue
		}
		err := s.FaultInjector().InjectLoss(context.Background(), storage.Key{Bucket: id, Token: token, Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}, false)
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	c.startAndWaitReady(1)
	for i := range items {
		got := c.get(1, &pb.GetRequest{
			Bucket: "default", Key: key(fmt.Sprint("item-", i), ""), Options: &pb.ReadOptions{R: levelOne},
		})
		if len(got.GetVersions()) != 1 {
			t.Errorf("item %d has %d versions", i, len(got.GetVersions()))
		}
	}
	c.Eventually("everything is rebuilt", func() bool { return c.metricValue(1, "rebuilding_partitions") == 0 })
	if at, err := c.Node(1).Store().Meta("node/archive-rollback"); len(at) == 0 {
		t.Errorf("change feeds would trust the node's erasure records, because it has recorded no rollback (%v)", err)
	}
	c.crashAndWaitDead(1)
	for p, marks := range c.storedWatermarks(1) {
		if marks.Rebuilding || marks.LowWatermark < 2 {
			t.Errorf("partition %d: %+v", p, marks)
		}
	}
}

// A node with an old hint for an unknown bucket cannot tell which partitions the hint affects. It
// must block watermark rounds for all partitions, but keep serving requests.
func TestHintOfAnUnknownBucket(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, Configure: withFrequentWatermarkRounds})
	c.crashAndWaitDead(1)
	s := c.Storage(1)
	clock := causal.NewClock(time.Now, time.Second, s.HLCBound())
	clock.RaiseBound(causal.MaxHLC)
	s.UseClock(clock)
	old := causal.NewHLC(time.Now().Add(-time.Hour).UnixMilli(), 0)
	state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, old, causal.Write{Value: []byte("x")})
	errs := s.Merge(context.Background(), []storage.MergeRequest{{
		Key: storage.Key{Bucket: 4711, Token: 5, Partition: []byte("k")}, State: state, FallbackFor: storage.NodeID(c.ID(2)), Sync: true,
	}})
	if err := errors.Join(errs[0], s.Close()); err != nil {
		t.Fatal(err)
	}
	c.startAndWaitReady(1)
	c.Eventually("the hint blocks watermark rounds", func() bool {
		return strings.Contains(c.Log(0)+c.Log(1)+c.Log(2), c.Name(1)+" still holds undelivered hints for writes made before the anti-entropy watermark round")
	})
	c.put(1, &pb.PutRequest{Bucket: "default", Key: key("a", ""), Value: []byte("x")})
}

// With nothing to repair, a round sends less than 64 bytes in total per partition and pair of
// owners.
func TestIdleWatermarkRoundTraffic(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, testIdleWatermarkRoundTraffic)
}

// The test starts the rounds itself. With a short repair interval, it would also count a random number of
// scheduled anti-entropy sessions, and the bytes of unfinished rounds.
func testIdleWatermarkRoundTraffic(t *testing.T) {
	const partitions = 256 // more partitions amortize the per-message overhead
	c := newCluster(t, testcluster.Options{Configure: func(i int, cfg *config.Config) {
		withFrequentWatermarkRounds(i, cfg)
		cfg.Partitions, cfg.RepairInterval = partitions, time.Hour
	}})
	for i := range 1000 {
		c.put(i%c.Size(), &pb.PutRequest{
			Bucket: "default", Key: key(fmt.Sprint("item-", i), ""), Value: []byte("x"),
			Options: &pb.WriteOptions{W: levelAll},
		})
	}
	time.Sleep(time.Minute) // the sessions and rounds that follow a start
	numAdvanced := func() (n uint64) {
		for i := range c.Size() {
			n += hooks(c.Node(i)).watermarkRounds.Stats().PartitionsAdvanced
		}
		return n
	}
	rounds := func(n int) {
		for range n {
			target := numAdvanced() + partitions
			for i := range c.Size() {
				hooks(c.Node(i)).watermarkRounds.ExpediteRounds()
			}
			c.Eventually("a round of each partition", func() bool { return numAdvanced() >= target })
		}
	}
	rounds(2)
	const pairs, want = 3, 64
	begun, before := numAdvanced(), c.bulkBytes()
	repaired := c.metricSum("repair_items_fetched_total") + c.metricSum("repair_items_pushed_total")
	rounds(3)
	bytes, advanced := c.bulkBytes()-before, float64(numAdvanced()-begun)
	each := bytes / advanced / pairs
	t.Logf("%.0f bytes for %.0f partitions: %.1f for each pair", bytes, advanced, each)
	if each >= want || bytes == 0 {
		t.Errorf("a quiet round sends %.1f bytes for each partition and pair, want less than %d", each, want)
	}
	if now := c.metricSum("repair_items_fetched_total") + c.metricSum("repair_items_pushed_total"); now != repaired {
		t.Errorf("%v items were repaired", now-repaired)
	}
}

// bulkBytes returns the total bytes sent and received on the bulk peer streams, which carry
// background traffic.
func (c *cluster) bulkBytes() float64 {
	return c.metricSum(`peer_sent_bytes_total{stream="bulk"}`) + c.metricSum(`peer_received_bytes_total{stream="bulk"}`)
}

// A node detects a disk rollback that happened while the whole cluster was down. No watermark
// reveals the rollback, but the peers have persisted how far the node's clock had advanced.
func TestDiskRollbackAfterFullOutage(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
	all := []int{0, 1, 2, 3, 4}
	put := func(value string) {
		for i := range 20 {
			c.put(i%c.Size(), &pb.PutRequest{Bucket: "default", Key: key(fmt.Sprint("item-", i), ""), Value: []byte(value)})
		}
	}
	put("old")
	c.stopAll()
	rollBackDisk := c.SnapshotDisk(1)
	c.startAndWaitReady(all...)
	put("new")
	c.Eventually("the peers have recorded n2's clock bound", func() bool {
		return !slices.ContainsFunc([]int{0, 2, 3, 4}, func(i int) bool { return !hooks(c.Node(i)).KnowsClockBoundOf(c.Node(1)) })
	})
	c.stopAll()
	rollBackDisk()
	c.startAndWaitReady(all...)
	c.Eventually("n2 detects the disk rollback", func() bool {
		return strings.Contains(c.Log(1), "disk rollback detected")
	})
	for _, i := range []int{0, 2, 3, 4} {
		if strings.Contains(c.Log(i), "the data directory is older") {
			t.Errorf("%s wrongly detected a disk rollback", c.Name(i))
		}
	}
}

package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

const (
	thinBytesPerSecond = 10_000_000 / 8
	thinRoundTrip      = 150 * time.Millisecond
	thinBucket         = "far"
)

// thinLoad is a set of incompressible values.
type thinLoad struct{ valueBytes, items int }

var (
	smallValues  = thinLoad{100, 20_000}
	mediumValues = thinLoad{10_000, 600}
	hugeValues   = thinLoad{16 << 20, 2}
)

// thinCluster has nodes in the datacenters eu and us. Every node owns every item of thinBucket.
type thinCluster struct {
	*cluster
	eu, us []int
	keys   []storage.Key
}

// newThinCluster starts three nodes in eu and the given number in us. One more node in us is a spare.
func newThinCluster(
	t *testing.T, numInUS int, repairInterval time.Duration, also ...func(int, *config.Config),
) *thinCluster {
	c := &thinCluster{eu: []int{0, 1, 2}, us: indexesBelow(4 + numInUS)[3:]}
	c.cluster = newCluster(t, testcluster.Options{
		Nodes: 3 + numInUS, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
			cfg.Zone = fmt.Sprintf("%s/%d", []string{"eu", "us"}[min(i/3, 1)], i)
			cfg.Partitions, cfg.RepairInterval = 16, repairInterval
			cfg.PeerCompression = true // the bound on the overhead of small items assumes it
			for _, configure := range also {
				configure(i, cfg)
			}
		},
	})
	c.SetDistance(c.eu, c.us, thinRoundTrip)
	c.us = c.us[:numInUS]
	level := consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM)
	if numInUS == 0 {
		level = levelQuorum
	}
	c.createBucket(&pb.Bucket{
		Name: thinBucket, N: uint32(3 + numInUS), R: level, W: level, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW,
	})
	time.Sleep(20 * time.Second) // the nodes measure the distance
	return c
}

func (c *thinCluster) storageKey(i int) storage.Key {
	bucket, partition := hooks(c.Node(0)).BucketID(thinBucket), []byte(numberedName("item-", i))
	return storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, partition)), Partition: partition}
}

// write writes the items through a node.
func (c *thinCluster) write(at int, load thinLoad) {
	c.t.Helper()
	c.keys = nil
	var items []*pb.BatchPutItem
	for i := range load.items {
		c.keys = append(c.keys, c.storageKey(i))
		items = append(items, &pb.BatchPutItem{Key: key(string(c.keys[i].Partition), ""), Value: make([]byte, load.valueBytes)})
		_, _ = rand.Read(items[i].Value)
	}
	for batch := range slices.Chunk(items, min(max(1<<20/load.valueBytes, 1), 500)) {
		if len(batch) == 1 {
			c.put(at, &pb.PutRequest{Bucket: thinBucket, Key: batch[0].Key, Value: batch[0].Value})
		} else if _, err := c.KV(at).BatchPut(c.t.Context(), &pb.BatchPutRequest{Bucket: thinBucket, Items: batch}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// plant stores the items in eu without hints.
func (c *thinCluster) plant(load thinLoad) {
	c.t.Helper()
	var merges []storage.MergeRequest
	for i := range load.items {
		at, err := hooks(c.Node(0)).NextHLC()
		if err != nil {
			c.t.Fatal(err)
		}
		v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: at}, Value: make([]byte, load.valueBytes)}
		_, _ = rand.Read(v.Value)
		c.keys = append(c.keys, c.storageKey(i))
		merges = append(merges, storage.MergeRequest{
			Key: c.keys[i], Policy: causal.LastWriteWins, Group: 3 + len(c.us), State: causal.State{Versions: []causal.Version{v}},
		})
	}
	for _, i := range c.eu {
		for batch := range slices.Chunk(merges, 500) {
			for _, err := range c.Node(i).Store().Merge(c.t.Context(), batch) {
				if err != nil {
					c.t.Fatal(err)
				}
			}
		}
	}
}

// payload returns the size of the keys and encoded states on the nodes in us. It fails unless each of
// them has every item.
func (c *thinCluster) payload() (bytes int64) {
	c.t.Helper()
	for _, i := range c.us {
		for _, k := range c.keys {
			s, err := c.Node(i).Store().Get(c.t.Context(), k)
			if err != nil || len(s.Versions) == 0 {
				c.t.Fatalf("%s lacks %s: %v", c.Name(i), k.Partition, err)
			}
			bytes += int64(len(k.Partition) + len(causal.AppendState(nil, s.WithoutWatermarks())))
		}
	}
	return bytes
}

// thinResult describes bulk work on the thin link.
type thinResult struct {
	sent     int64   // bytes sent in both directions
	overhead float64 // sent per byte of payload
	// use is the share of the bandwidth from eu to us that was used while the first 95% of the bytes crossed.
	use                    float64
	p50, p99               time.Duration // latency of clients' reads that cross the link
	failedReads, suspected int
}

// measure limits the link, calls start and waits until done returns true. A client reads meanwhile.
func (c *thinCluster) measure(start func(), done func() bool) (r thinResult) {
	c.t.Helper()
	out, back := c.LimitBandwidth(c.eu, indexesBelow(c.Size())[3:], thinBytesPerSecond)
	const interval = 100 * time.Millisecond
	var sent []int64
	stop := make(chan struct{})
	every := func(d time.Duration, f func()) {
		for {
			select {
			case <-stop:
				return
			case <-time.After(d):
				f()
			}
		}
	}
	var observers sync.WaitGroup
	stopObservers := sync.OnceFunc(func() { close(stop); observers.Wait() })
	defer stopObservers()
	observers.Go(func() { every(interval, func() { sent = append(sent, out.BytesSent()) }) })
	start()
	began := time.Now()
	var latencies []time.Duration
	suspicions := c.countSuspicions()
	observers.Go(func() {
		every(interval, func() {
			began := time.Now()
			read := &pb.GetRequest{Bucket: thinBucket, Key: key("absent", ""), Options: &pb.ReadOptions{R: levelAll}}
			if _, err := c.tryGet(0, read); err != nil {
				r.failedReads++
			}
			latencies = append(latencies, time.Since(began))
		})
	})
	for time.Sleep(time.Second); !done(); time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			c.t.Fatalf("not finished after %d bytes", out.BytesSent())
		}
	}
	stopObservers()
	total := out.BytesSent()
	first, _ := slices.BinarySearch(sent, total/100)
	last, _ := slices.BinarySearch(sent, total*95/100)
	r.use = 0.94 * float64(total) / thinBytesPerSecond / (time.Duration(last-first) * interval).Seconds()
	r.sent = total + back.BytesSent()
	r.overhead = float64(r.sent) / float64(c.payload())
	slices.Sort(latencies)
	r.p50, r.p99 = latencies[len(latencies)/2], latencies[len(latencies)*99/100]
	r.suspected = c.countSuspicions() - suspicions
	c.t.Logf("%v for %d bytes: %+v", time.Since(began), c.payload(), r)
	return r
}

// countCopies counts the stored items of all nodes.
func (c *thinCluster) countCopies() (n int) {
	for _, i := range c.runningNodes() {
		for _, leaf := range c.Node(i).Store().MerkleTrees().Leaves(nil, []uint64{c.keys[0].Bucket}, 0, storage.LeafCount-1) {
			n += int(leaf.Items)
		}
	}
	return n
}

func (c *thinCluster) countSuspicions() (n int) {
	for i := range c.Size() {
		n += strings.Count(c.Log(i), "requests are timing out") + strings.Count(c.Log(i), "moved no bytes")
	}
	return n
}

func (c *thinCluster) check(r thinResult) {
	c.t.Helper()
	if r.overhead > 1.3 || r.use < 0.7 {
		c.t.Errorf("sent %.2f times the payload and used %.0f%% of the link, want at most 1.3 and at least 70%%",
			r.overhead, 100*r.use)
	}
	c.checkUndisturbed(r)
}

func (c *thinCluster) checkUndisturbed(r thinResult) {
	c.t.Helper()
	if r.failedReads > 0 || r.suspected > 0 || r.p99 > 5*thinRoundTrip/2 {
		c.t.Errorf("clients or the failure detector were disturbed: %+v", r)
	}
}

// handOff lets us miss writes through the given coordinators, each of which then holds a hint for every item.
func (c *thinCluster) handOff(load thinLoad, coordinators ...int) thinResult {
	for _, i := range c.us {
		c.Stop(i)
	}
	for _, at := range coordinators {
		c.write(at, load)
	}
	time.Sleep(5 * time.Second)
	if got, want := c.pendingHints(0), load.items*len(c.us)*len(coordinators); got != want {
		c.t.Fatalf("%d hints, want %d", got, want)
	}
	return c.measure(func() {
		var starts sync.WaitGroup
		for _, i := range c.us {
			starts.Go(func() {
				if err := c.TryStart(i); err != nil {
					c.t.Error(err)
				}
			})
		}
		starts.Wait()
		c.WaitReady()
	}, func() bool { return c.pendingHints(0) == 0 })
}

func thinHints(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 3, time.Hour)
	c.check(c.handOff(load, 0))
}

// thinHintsBesideRounds has watermark rounds due while the hints are too recent to block them.
func thinHintsBesideRounds(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 3, 2*time.Second)
	c.checkUndisturbed(c.handOff(load, 0))
	time.Sleep(time.Minute) // sessions log when they end
	fetchedFromEU := regexp.MustCompile(`peer=n[123] fetched=[1-9].*`)
	for _, i := range c.us {
		if found := fetchedFromEU.FindString(c.Log(i)); found != "" {
			t.Errorf("%s fetched items that had hints: %s", c.Name(i), found)
		}
	}
}

func thinSharedHints(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 3, time.Hour)
	c.check(c.handOff(load, c.eu...))
}

func thinRepair(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 1, 0)
	c.plant(load)
	var id string
	c.check(c.measure(func() { id = c.startRepair(0, &pb.StartRepairRequest{Bucket: thinBucket}).GetId() }, func() bool {
		task, err := c.getTask(0, id)
		if err != nil || task.GetState() == pb.TaskState_TASK_STATE_FAILED {
			t.Fatalf("%v: %v", task, err)
		}
		return task.GetState() == pb.TaskState_TASK_STATE_DONE
	}))
}

// thinJoin adds the first node in us, which receives a replica of every item. It ends when the former
// owners have handed over and dropped theirs.
func thinJoin(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 0, time.Hour)
	c.plant(load)
	c.us = []int{3}
	c.startSpareNodes(3)
	time.Sleep(10 * time.Second)
	var epoch uint64
	c.check(c.measure(func() { epoch = c.beginRingChanges(0, c.ringChange(pb.RingChange_KIND_ADD, 3)) },
		func() bool {
			p := hooks(c.Node(3)).StreamingProgress()
			streamed := p.Items >= uint64(load.items) && p.CompletedRanges == p.PlannedRanges
			return c.Node(0).Epoch().Number > epoch && streamed && c.countCopies() == 3*load.items
		}))
}

// thinRebuild rolls back the disk of the node in us, which then fetches every item again.
func thinRebuild(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 1, time.Hour)
	c.Stop(3)
	rollBack := c.SnapshotDisk(3)
	c.Start(3)
	c.WaitReady()
	c.write(3, load)
	c.Eventually("every owner has the items", func() bool { return c.countCopies() == 4*load.items })
	time.Sleep(time.Minute) // the peers save the node's log position
	c.Stop(3)
	rollBack()
	r := c.measure(func() { c.Start(3) }, func() bool {
		isRebuilding := func(k storage.Key) bool { return c.Node(3).Store().WatermarksFor(4, k.Token).Rebuilding }
		return c.countCopies() == 4*load.items && !slices.ContainsFunc(c.keys, isRebuilding)
	})
	if r.overhead > 2 || r.suspected > 0 {
		t.Errorf("want at most twice the payload, and no suspected node: %+v", r)
	}
}

// thinVerify compares a node in eu with one in us that lacks every item.
func thinVerify(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 1, 0)
	c.plant(load)
	out, _ := c.LimitBandwidth(c.eu, c.us, thinBytesPerSecond/20)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	eu, us := c.ID(0), c.ID(3)
	began := time.Now()
	result, err := c.Admin(1).Compare(ctx, &pb.CompareRequest{NodeId: eu[:], WithId: us[:], Look: true})
	t.Logf("%v for %d bytes", time.Since(began), out.BytesSent())
	if err != nil || result.GetUnlike() != uint64(load.items) {
		t.Errorf("found %d of %d differences: %v", result.GetUnlike(), load.items, err)
	}
	if limit := int64(100*load.items + 1<<20); out.BytesSent() > limit {
		t.Errorf("sent %d bytes, want at most %d", out.BytesSent(), limit)
	}
}

// thinRestore restores a bucket whose readers and owners are on both sides of the link.
func thinRestore(t *testing.T, load thinLoad) {
	c := newThinCluster(t, 1, time.Hour, withLongRequestTimeout(newArchiveConfigurer(t)))
	c.setArchiving(true)
	c.createBucket(&pb.Bucket{Name: "source", N: 2})
	want := make(map[string][]byte)
	for i := range load.items {
		k, value := numberedName("item-", i), incompressibleValue(load.valueBytes)
		c.put(0, &pb.PutRequest{Bucket: "source", Key: key(k, ""), Value: value})
		want[k] = value
	}
	time.Sleep(time.Second)
	restore := &pb.RestoreBucketRequest{Bucket: "source", To: "copy", AtMs: c.waitArchived(0).UnixMilli(), Apply: true}
	r := c.measure(func() {
		_, err := c.Admin(0).RestoreBucket(t.Context(), restore)
		must(t, err)
	}, func() bool {
		b := c.lookUpBucket(0, "copy")
		return b != nil && !b.GetRestoring()
	})
	c.checkUndisturbed(r)
	if payload := int64(2 * load.items * load.valueBytes); r.sent == 0 || r.sent > payload {
		t.Errorf("sent %d bytes for replicas of %d", r.sent, payload)
	}
	c.LimitBandwidth(c.eu, c.us, 1<<30)
	db := c.Client()
	for k, value := range want {
		item, err := db.Get(t.Context(), "copy", client.NewKey(k, ""))
		if err != nil || len(item.Versions) != 1 || !bytes.Equal(item.Versions[0].Value, value) {
			t.Fatalf("%s was not restored: %v", k, err)
		}
	}
}

// Bulk work across 10 Mbit/s and 150 ms uses the link well, sends each item once, and leaves room for
// clients and the failure detector.
func TestThinLink(t *testing.T) {
	long.Test(t)
	runThinLinkCases(t, map[string]thinLinkCase{
		"shared hints of 10 KB": {thinSharedHints, thinLoad{10_000, 300}},
		"hints of 16 MiB":       {thinHints, thinLoad{16 << 20, 1}},
		"repair of 16 MiB":      {thinRepair, hugeValues},
		"join of 16 MiB":        {thinJoin, hugeValues},
	})
}

// TestThinLinkWithOtherSizes completes the matrix of TestThinLink.
func TestThinLinkWithOtherSizes(t *testing.T) {
	long.Test(t)
	runThinLinkCases(t, map[string]thinLinkCase{
		"hints of 100 bytes":     {thinHints, smallValues},
		"hints of 10 KB":         {thinHints, mediumValues},
		"hints beside rounds":    {thinHintsBesideRounds, mediumValues},
		"shared hints of 16 MiB": {thinSharedHints, thinLoad{16 << 20, 1}},
		"repair of 100 bytes":    {thinRepair, thinLoad{100, 60_000}},
		"repair of 10 KB":        {thinRepair, thinLoad{10_000, 1800}},
		"join of 100 bytes":      {thinJoin, thinLoad{100, 60_000}},
		"join of 10 KB":          {thinJoin, thinLoad{10_000, 1800}},
	})
}

// TestThinLinkRecovery covers the bulk work that TestThinLink omits.
func TestThinLinkRecovery(t *testing.T) {
	long.Test(t)
	runThinLinkCases(t, map[string]thinLinkCase{
		"rebuild of 10 KB":    {thinRebuild, thinLoad{10_000, 1800}},
		"rebuild of 16 MiB":   {thinRebuild, hugeValues},
		"verify of 100 bytes": {thinVerify, thinLoad{100, 60_000}},
		"restore of 10 KB":    {thinRestore, thinLoad{10_000, 900}},
		"restore of 16 MiB":   {thinRestore, thinLoad{16 << 20, 4}},
	})
}

type thinLinkCase struct {
	run  func(*testing.T, thinLoad)
	load thinLoad
}

func runThinLinkCases(t *testing.T, cases map[string]thinLinkCase) {
	for name, test := range cases {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { test.run(t, test.load) })
		})
	}
}

// A client's large write succeeds locally, and its replication times out. The hints that follow do not
// send the value again.
func TestThinLinkLateWrite(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newThinCluster(t, 3, 0) // anti-entropy cannot know that a client's write is in flight
		r := c.measure(func() {
			c.keys = []storage.Key{c.storageKey(0)}
			value := make([]byte, 16<<20)
			_, _ = rand.Read(value)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			put := &pb.PutRequest{Bucket: thinBucket, Key: key(string(c.keys[0].Partition), ""), Value: value}
			if _, err := c.KV(0).Put(ctx, put); err != nil {
				t.Fatal(err)
			}
			c.Eventually("the write has timed out", func() bool { return c.pendingHints(0) > 0 })
		}, func() bool { return c.pendingHints(0) == 0 })
		if r.overhead > 1.3 || r.suspected > 0 {
			t.Errorf("want at most 1.3 times the payload, and no suspected node: %+v", r)
		}
	})
}

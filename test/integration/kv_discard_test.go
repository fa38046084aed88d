package integration

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/long"
)

const discardedBytesMetric = "expired_discarded_bytes_total"

func withRepairInterval(d time.Duration) func(int, *config.Config) {
	return func(_ int, cfg *config.Config) { cfg.RepairInterval = d }
}

func incompressibleValue(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.Read(value) // never fails
	return value
}

// awaitDiscarded waits until a node has discarded at least the given number of bytes.
func (c *cluster) awaitDiscarded(at, bytes int) {
	c.t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); c.metricValue(at, discardedBytesMetric) < float64(bytes); {
		if time.Now().After(deadline) {
			c.t.Fatalf("%s discarded %v bytes, want %d", c.Name(at), c.metricValue(at, discardedBytesMetric), bytes)
		}
		time.Sleep(5 * time.Second)
	}
}

// An isolated replica misses a touch and discards the value. The touched item must return with its value,
// in the cluster and in a restore. So must an expired item in a restore of an earlier time.
func TestTouchOfDiscardedValue(t *testing.T) {
	archive := newArchiveConfigurer(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			archive(i, cfg)
			cfg.RepairInterval, cfg.ArchiveInterval = 3*time.Second, 10*time.Second
		}})
		c.setArchiving(true)
		c.createBucket(&pb.Bucket{Name: "sessions"})
		values := map[string][]string{"touched": {"kept"}, "expired": {"gone"}, "empty": {""}}
		for k, v := range values {
			c.putWithTTL(0, time.Minute, &pb.PutRequest{Bucket: "sessions", Key: key(k, ""), Value: []byte(v[0])})
		}
		time.Sleep(30 * time.Second)
		beforeExpiry := time.Now().Truncate(time.Second)
		time.Sleep(5 * time.Second)
		c.Isolate(2)
		for _, k := range []string{"touched", "empty"} {
			c.touch(0, &pb.TouchRequest{Bucket: "sessions", Key: key(k, ""), Ttl: ttlOf(time.Hour)})
		}
		c.awaitDiscarded(2, len("kept")+len("gone"))
		c.Heal()
		c.WaitReady()
		for at := range c.Size() {
			for k, want := range map[string]string{"touched": "[kept]", "expired": "[]"} {
				got := c.get(2-at, &pb.GetRequest{Bucket: "sessions", Key: key(k, ""), Options: &pb.ReadOptions{R: levelAll}})
				if fmt.Sprint(valuesOf(got.GetVersions())) != want || k == "expired" && len(got.GetVersions()) > 0 {
					t.Errorf("%s: got %v, want %s", k, got.GetVersions(), want)
				}
			}
		}
		time.Sleep(time.Second)
		now := c.waitArchived(0)
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "sessions", To: "early", AtMs: beforeExpiry.UnixMilli()})
		c.wantContents(0, "early", values)
		delete(values, "expired")
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "sessions", To: "late", AtMs: now.UnixMilli()})
		c.wantContents(0, "late", values)
		c.wantContents(2, "sessions", values)
	})
}

// A discarded value is absent for direct reads, conditions and indexes.
func TestDiscardedValueIsAbsent(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: withRepairInterval(time.Second)})
		db, ctx, k := c.Client(), t.Context(), client.NewKey("k", "")
		const value = `{"n":1}`
		policies := []client.Conflict{
			client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge, client.ConflictLinearizable,
		}
		for i, policy := range policies {
			bucket := numberedName("b", i)
			_, _, err := db.CreateBucket(ctx, client.Bucket{Name: bucket, Conflict: policy})
			must(t, err)
			_, err = db.Indexes(bucket).Create(ctx, "n", []client.IndexField{{Pointer: "/n", Type: client.IndexNumber}})
			must(t, err)
			_, err = db.Set(ctx, bucket, k, []byte(value), client.TTL(time.Second))
			must(t, err)
		}
		time.Sleep(time.Second)
		c.Stop(2)
		for at := range 2 {
			c.awaitDiscarded(at, len(policies)*len(value))
			if entries, err := indexcheck.Verify(c.Node(at).Store()); entries != 0 || err != nil {
				t.Errorf("%s has %d index entries: %v", c.Name(at), entries, err)
			}
			must(t, indexcheck.VerifyCounts(c.Node(at).Store(), nil))
		}
		for i := range policies {
			bucket := numberedName("b", i)
			if item, err := db.Get(ctx, bucket, k); err != nil || len(item.Versions) > 0 {
				t.Errorf("%v: got %+v, %v", policies[i], item, err)
			}
			_, err := c.tryTouch(0, &pb.TouchRequest{Bucket: bucket, Key: key("k", ""), Ttl: ttlOf(time.Hour)})
			wantReason(t, "a touch", err, pb.Reason_REASON_PRECONDITION_FAILED)
			c.put(0, &pb.PutRequest{Bucket: bucket, Key: key("k", ""), Value: []byte("new")})
			if got := c.get(1, &pb.GetRequest{Bucket: bucket, Key: key("k", "")}).GetVersions(); len(got) != 1 {
				t.Errorf("%v: after a put, the versions are %v", policies[i], got)
			}
		}
	})
}

// A healthy cluster purges its expired values instead of discarding them. A node whose clock is in
// doubt discards nothing.
func TestValuesAreDiscardedOnlyWhenSafeAndNeeded(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: withRepairInterval(10 * time.Second)})
		wantNoDiscards := func(when string, nodes ...int) {
			t.Helper()
			for _, at := range nodes {
				if c.metricValue(at, discardedBytesMetric) > 0 {
					t.Fatalf("%s, %s discarded a value", when, c.Name(at))
				}
			}
		}
		for i := range 12 { // one of them expires at the worst moment between two rounds
			c.putWithTTL(0, time.Second, &pb.PutRequest{Key: key("purged", fmt.Sprint(i)), Value: []byte("v")})
			time.Sleep(time.Second)
		}
		const longerThanDiscardDelay = 140 * time.Second
		time.Sleep(longerThanDiscardDelay)
		wantNoDiscards("in a healthy cluster", 0, 1, 2)

		c.putWithTTL(0, time.Second, &pb.PutRequest{Key: key("discarded", ""), Value: []byte("v")})
		c.SetClockOffset(2, time.Hour) // this also stops the rounds
		time.Sleep(longerThanDiscardDelay)
		c.awaitDiscarded(0, 1)
		time.Sleep(15 * time.Second)
		wantNoDiscards("with a fast clock", 2)
	})
}

// tableBytes returns the size of a node's tables and blob files. Its logs have a bounded size.
func (c *cluster) tableBytes(at int) (total int64) {
	for name, size := range c.Disk(at).Files() {
		if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") {
			total += size
		}
	}
	return total
}

// With the default repair interval and one of three nodes down, an expired item keeps at most 150 bytes
// on disk besides its key. The figure here even includes its hint.
func TestExpiredItemsShrinkWhileNodeIsDown(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		const (
			items, valueBytes = 6000, 2000
			loadDuration      = 5 * time.Minute
		)
		c := newCluster(t, testcluster.Options{
			Nodes: 3, DiskBytes: []int64{8 << 30, 8 << 30, 8 << 30}, Configure: withRepairInterval(10 * time.Minute),
		})
		c.Stop(2)
		for i := range items {
			c.put(i%2, &pb.PutRequest{
				Key: key(numberedName("session", i), ""), Value: incompressibleValue(valueBytes), Ttl: ttl(time.Minute),
			})
			time.Sleep(loadDuration / items)
		}
		if got := c.metricValue(0, discardedBytesMetric); got < items*valueBytes/2 {
			t.Errorf("only %v bytes were discarded during the load", got)
		}
		c.awaitDiscarded(0, items*valueBytes)
		time.Sleep(2 * time.Minute)
		for at := range 2 {
			perItem := c.tableBytes(at) / items
			t.Logf("%s: %d bytes per expired item, and %d hints", c.Name(at), perItem, c.pendingHints(at))
			if perItem > 150+int64(len(numberedName("session", 0))) {
				t.Errorf("%s keeps %d bytes per expired item: %v", c.Name(at), perItem, c.Disk(at).Files())
			}
		}
	})
}

// Full nodes accept writes again once their values have expired, although they cannot take part in a round.
func TestExpiryFreesFullDisks(t *testing.T) {
	long.Test(t)
	for numFull := 1; numFull <= 3; numFull++ {
		t.Run(fmt.Sprint(numFull), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testExpiryFreesFullDisks(t, numFull) })
		})
	}
}

func testExpiryFreesFullDisks(t *testing.T, numFull int) {
	const reserve = 16 << 20
	c := newCluster(t, testcluster.Options{
		Nodes: 3, DiskBytes: []int64{1 << 30, 1 << 30, 1 << 30},
		Configure: func(_ int, cfg *config.Config) {
			cfg.DiskReserve, cfg.MemTableBytes, cfg.RepairInterval = reserve, 2<<20, 10*time.Minute
		},
	})
	c.put(0, &pb.PutRequest{Key: key("permanent", ""), Value: []byte("v"), Options: allOwnersWriteOptions()})
	for i := range 128 {
		c.putWithTTL(0, 15*time.Second, &pb.PutRequest{Key: key(numberedName("k", i), ""), Value: incompressibleValue(128 << 10)})
	}
	time.Sleep(time.Second)
	for at := range numFull {
		c.Disk(at).LeaveFree(reserve * 3 / 4)
		c.Eventually("the disk is full", func() bool { return c.metricValue(at, "disk_full") > 0 })
	}
	putEverywhere := func() error {
		_, err := c.tryPut(2, &pb.PutRequest{Key: key("new", ""), Value: []byte("v"), Options: allOwnersWriteOptions()})
		return err
	}
	_, _ = c.tryPut(2, &pb.PutRequest{Key: key("hinted", ""), Value: []byte("v")}) // succeeds with one full disk
	if putEverywhere() == nil {
		t.Fatal("a full node accepted a write")
	}
	start := time.Now()
	for err := putEverywhere(); err != nil; err = putEverywhere() {
		if time.Since(start) > 150*time.Second {
			t.Fatalf("writes still fail: %v; the files of n1 are %v", err, c.Disk(0).Files())
		}
		time.Sleep(2 * time.Second)
	}
	t.Logf("writes resumed after %v", time.Since(start))
	c.checkValues(0, "", key("permanent", ""), "v")
}

package integration

import (
	"crypto/rand"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A node with a full spool later finds its writes in its database. The writes that it has meanwhile given to
// other owners must reach the change feed too.
func TestFeedHasWritesThatMovedDuringOverflow(t *testing.T) {
	t.Parallel()
	join := func(c *cluster) {
		c.Start(4)
		time.Sleep(5 * time.Second) // the others see the node
		c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_ADD, 4))
	}
	leave := func(c *cluster) { c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_LEAVE, 0)) }
	for name, tc := range map[string]struct{ move, afterMove func(*cluster) }{
		"join":  {join, func(*cluster) {}},
		"leave": {leave, func(*cluster) {}},
		// Only the process that removed the writes knows that they need a rescan.
		"join and restart": {join, func(c *cluster) { c.Stop(0); c.Start(0) }},
		"join and crash":   {join, func(c *cluster) { c.Crash(0); c.Start(0) }},
		"join and removal": {join, func(c *cluster) {
			c.crashPermanently(0)
			c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_REMOVE, 0))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := checkFeedAcrossOverflow(t, tc.move, tc.afterMove)
				if name == "leave" {
					c.Eventually("the node has left", func() bool { return strings.Contains(c.Log(0), "left the cluster") })
				}
			})
		})
	}
}

// checkFeedAcrossOverflow writes through node 0 while its spool is full, and calls move to take items from it.
// It calls afterMove before the archive returns.
func checkFeedAcrossOverflow(t *testing.T, move, afterMove func(*cluster)) *cluster {
	c, archive := newSmallSpools(t)
	from := time.Now()

	must(t, os.Rename(archive.Archive, archive.Archive+".away"))
	filler := make([]byte, 600<<10)
	for _, k := range c.newKeys("default", 2, true) {
		_, _ = rand.Read(filler) // it never fails
		c.put(0, &pb.PutRequest{Key: k, Value: filler})
	}
	time.Sleep(2 * time.Second)
	keys := c.newKeys("default", 200, true)
	for _, k := range keys {
		c.put(0, &pb.PutRequest{Key: k, Value: []byte("v")})
	}
	c.Eventually("the spool overflows", func() bool { return strings.Contains(c.Log(0), "spool is full") })
	lastWrite := time.Now()

	move(c)
	c.EventuallyWithin(3*time.Minute, "node 0 drops an item", func() bool {
		time.Sleep(time.Second)
		for _, k := range keys {
			if len(c.replicaState(0, "default", k).Versions) == 0 {
				return true
			}
		}
		return false
	})
	time.Sleep(5 * time.Second) // the segment that records the drop is discarded
	afterMove(c)
	must(t, os.Rename(archive.Archive+".away", archive.Archive))

	feed := c.startWatch(c.ClientAt(1), "default", client.WatchOptions{From: from})
	feed.waitCheckpointAfter(lastWrite)
	feed.stop()
	values, missing := feed.values(), 0
	for _, k := range keys {
		if values[string(k.GetPartitionKey())] != "v" {
			missing++
		}
	}
	if missing > 0 {
		t.Errorf("the change feed lacks %d of %d writes before its checkpoint", missing, len(keys))
	}
	c.waitLatestRestorable(func() {})
	for _, p := range verifyArchive(t, archive).Problems {
		if !strings.Contains(p.Description, "overflowed") {
			t.Errorf("the intact archive has a problem: %s", p.Description)
		}
	}
	return c
}

// A rescan reaches back into the finished overflows of other nodes. It must not count as another overflow
// there, or the nodes would request rescans and full backups from each other forever.
func TestRescansEndAfterAllSpoolsOverflow(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, archive := newSmallSpools(t)
		c.createLinearizableBucket("linear")
		owners, _ := c.Owners("linear", []byte("hot"))
		for from := range 4 {
			for to := range 4 {
				c.SetLinkDelay(from, to, time.Duration(2+from+to)*time.Millisecond)
			}
		}
		// A proposal that its own node rejects is missing from that node's database, so it needs a rescan.
		contend := func() {
			var writers sync.WaitGroup
			for _, i := range owners {
				kv := c.KV(i)
				writers.Go(func() { _, _ = kv.Change(t.Context(), linearizablePut("linear", "hot", "v")) })
			}
			writers.Wait()
		}

		must(t, os.Rename(archive.Archive, archive.Archive+".away"))
		filler := make([]byte, 600<<10)
		for i := range 24 {
			_, _ = rand.Read(filler) // it never fails
			c.put(i%4, &pb.PutRequest{Key: key(rand.Text(), ""), Value: filler})
			contend()
			time.Sleep(time.Second)
		}
		must(t, os.Rename(archive.Archive+".away", archive.Archive))
		for range 40 {
			contend()
			time.Sleep(time.Second)
		}
		c.waitLatestRestorable(contend)
		if problems := verifyArchive(t, archive).Problems; len(problems) < 2 || len(problems) > 8 {
			t.Errorf("the archive has %d gaps, want about one overflow per node", len(problems))
		}
	})
}

// newSmallSpools returns four members and a spare with spools of 1 MiB, and the settings of their archive.
func newSmallSpools(t *testing.T) (*cluster, config.Config) {
	var archive config.Config
	configure := newArchiveConfigurer(t)
	configure(0, &archive)
	c := newCluster(t, testcluster.Options{Nodes: 4, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
		configure(i, cfg)
		cfg.Partitions, cfg.ArchiveSpool = 16, 1<<20
	}})
	c.setArchiving(true)
	c.waitArchived(0)
	return c, archive
}

// waitLatestRestorable calls load every second until a restore to the latest time is accepted.
func (c *cluster) waitLatestRestorable(load func()) {
	c.t.Helper()
	c.EventuallyWithin(3*time.Minute, "the latest time is restorable", func() bool {
		load()
		time.Sleep(time.Second)
		_, err := c.Admin(1).RestoreBucket(c.t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "copy"})
		return err == nil
	})
}

package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

// withFeedCluster runs test on a cluster with slow hinted handoff and the bucket "feed". Backups are off.
func withFeedCluster(t *testing.T, nodes int, test func(*testing.T, *cluster)) {
	testcluster.Test(t, func(t *testing.T) {
		withArchive := newArchiveConfigurer(t)
		c := newCluster(t, testcluster.Options{Nodes: nodes, Configure: func(i int, cfg *config.Config) {
			withArchive(i, cfg)
			withSlowHints(i, cfg)
			if i > 0 { // the node that enables backups insists on anti-entropy
				cfg.RepairInterval = 0
			}
		}})
		_, _, err := c.through(0).CreateBucket(t.Context(), client.Bucket{Name: "feed"})
		must(t, err)
		time.Sleep(5 * time.Second)
		test(t, c)
	})
}

// Two owners lack a write during the scan of a feed, and the feed cannot start early enough to replay it.
func TestLateHintsReachAFeedFromBeginning(t *testing.T) {
	for _, obstacle := range []string{"backups were off", "a hint is on a dead node"} {
		t.Run(obstacle, func(t *testing.T) {
			withFeedCluster(t, 5, func(t *testing.T, c *cluster) {
				ctx, hasDeadNode := t.Context(), obstacle == "a hint is on a dead node"
				if hasDeadNode {
					c.setArchiving(true)
					time.Sleep(5 * time.Second)
				}
				k := c.keyWithOwners("feed", "k", 0, 0)
				owners, fallbacks := c.Owners("feed", k.Partition)
				small, large := owners[:2], append([]int{owners[2]}, fallbacks...)
				c.split(small, large)
				value := strings.Repeat("7", 1000<<10) // its handoff takes a minute
				must(t, callError(c.through(large[0]).Set(ctx, "feed", k, []byte(value))))
				time.Sleep(3 * time.Minute)
				if hasDeadNode {
					c.crashAndDetect(slices.Max(fallbacks))
				}
				c.Heal()
				c.SetLinkDelay(large[0], small[0], 50*time.Millisecond) // keeps the scan from the owner that has the write
				time.Sleep(5 * time.Second)
				// A node refuses feeds while a peer's log header lists the dead node. A write renews the headers.
				must(t, callError(c.through(large[0]).Set(ctx, "default", k, nil)))
				time.Sleep(10 * time.Second)
				if !hasDeadNode {
					c.setArchiving(true)
					time.Sleep(3 * time.Second)
				}
				for range 20 {
					must(t, firstPageError(c.through(small[0]).Query(ctx, "feed", k.Partition, client.Range{Prefix: []byte("other")})))
				}
				w := c.startWatch(c.through(small[0]), "feed", client.WatchOptions{Beginning: true})
				w.waitCheckpointAfter(time.Now())
				if len(w.values()) > 0 {
					t.Fatal("the scan has found the write, so the test proves nothing")
				}

				w.stop()
				checkpoints := w.checkpoints()
				if hasDeadNode {
					c.Start(slices.Max(fallbacks))
				}
				time.Sleep(time.Minute)
				c.awaitHandoff()
				w = c.startWatch(c.through(small[0]), "feed", client.WatchOptions{From: checkpoints[len(checkpoints)-1]})
				w.waitCheckpointAfter(time.Now())
				if got := w.values()[string(k.Partition)]; got != value {
					t.Errorf("the feed has delivered %d bytes, want %d", len(got), len(value))
				}
			})
		})
	}
}

// No scan can miss a write that only one owner lacks, so the end of a simple outage must not repeat its writes.
func TestHintsForOneOwnerCauseNoEvents(t *testing.T) {
	withFeedCluster(t, 5, func(t *testing.T, c *cluster) {
		c.setArchiving(true)
		time.Sleep(5 * time.Second)
		c.crashAndDetect(4)
		must(t, callError(c.through(0).Set(t.Context(), "feed", c.keyWithOwners("feed", "k", 1, 4), []byte("7"))))
		time.Sleep(time.Minute)
		from := time.Now()
		c.Start(4)
		c.awaitHandoff()
		w := c.startWatch(c.through(0), "feed", client.WatchOptions{From: from})
		w.waitCheckpointAfter(time.Now())
		if got := w.values(); len(got) > 0 {
			t.Errorf("the feed has delivered %v", got)
		}
	})
}

// A write that is still on its way to an owner when backups are enabled precedes the log, and may also miss a scan.
func TestWriteInFlightAtStartOfLogReachesFeeds(t *testing.T) {
	withFeedCluster(t, 3, func(t *testing.T, c *cluster) {
		c.crashAndDetect(2)
		must(t, callError(c.through(0).Set(t.Context(), "feed", client.NewKey("k", ""), []byte("7"))))
		time.Sleep(time.Second)
		c.setArchiving(true)
		time.Sleep(3 * time.Second)
		from := time.Now()
		c.Start(2)
		c.awaitHandoff()
		w := c.startWatch(c.through(0), "feed", client.WatchOptions{From: from})
		w.waitCheckpointAfter(time.Now())
		if got := w.values()["k"]; got != "7" {
			t.Errorf("the feed has delivered %q, want 7", got)
		}
	})
}

package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Purges wait for the archive frontier, so a segment that waited for free space would wait forever.
func TestSegmentLargerThanFreeSpaceIsArchived(t *testing.T) {
	t.Parallel()
	for name, eighths := range map[string]int64{"full disk": 7, "nearly full disk": 10} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				d := newSmallDisks(t, newArchiveConfigurer(t))
				bucket := d.create(client.ConflictLWW)
				d.setArchiving(true)
				d.waitArchived(0)

				random := rand.NewChaCha8([32]byte{})
				items := make([]client.PutItem, 30)
				coordinator := client.Through(d.Conn(0))
				time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1100 * time.Millisecond)))
				for i := range items {
					items[i] = client.PutItem{Key: client.NewKey(fmt.Sprint(i), ""), Value: make([]byte, 100<<10)}
					_, _ = random.Read(items[i].Value)
					d.ok(coordinator.Put(t.Context(), bucket, items[i].Key, items[i].Value, client.W(client.All)))
				}
				d.fill(eighths, 0)
				if !strings.Contains(d.Log(0), "failed to write changes to the archive spool") {
					t.Fatal("the spool did not overflow")
				}

				d.waitArchived(1)
				d.Disk(0).LeaveFree(32 << 20)
				d.restoreAndWait(1, &pb.RestoreBucketRequest{Bucket: bucket, To: "copy", AllowPartial: true})
				d.wantItems("copy", items)
			})
		})
	}
}

// overflowedCluster is a cluster whose node 0 has a spool of 1 MiB, which overflowed during an outage of
// the archive.
type overflowedCluster struct {
	smallDisks
	cfg    config.Config
	bucket string
	feed   *watchRecorder
	// items are the writes of the overflow segment, which were made from firstWrite to lastWrite.
	items                 []client.PutItem
	firstWrite, lastWrite time.Time
}

// newOverflowedCluster returns when the outage has just ended.
func newOverflowedCluster(t *testing.T, numItems, itemBytes int) *overflowedCluster {
	c, configure := new(overflowedCluster), newArchiveConfigurer(t)
	configure(0, &c.cfg)
	c.smallDisks = newSmallDisks(t, configure, func(i int, cfg *config.Config) {
		if i == 0 {
			cfg.ArchiveSpool = 1 << 20
		}
	})
	c.bucket = c.create(client.ConflictLWW)
	c.setArchiving(true)
	c.waitRestorable()
	c.feed = c.startWatch(c.ClientAt(1), c.bucket, client.WatchOptions{})

	must(t, os.Rename(c.cfg.Archive, c.cfg.Archive+".away"))
	random := rand.NewChaCha8([32]byte{})
	put := func(name string, size int) client.PutItem {
		item := client.PutItem{Key: client.NewKey(name, ""), Value: make([]byte, size)}
		_, _ = random.Read(item.Value)
		c.ok(client.Through(c.Conn(0)).Put(t.Context(), c.bucket, item.Key, item.Value, client.W(client.All)))
		return item
	}
	put("filler1", 600<<10)
	put("filler2", 600<<10)
	time.Sleep(2 * time.Second)
	c.firstWrite = time.Now()
	for i := range numItems {
		c.items = append(c.items, put(fmt.Sprint(i), itemBytes))
	}
	c.lastWrite = time.Now()
	c.Eventually("the spool overflows", func() bool { return strings.Contains(c.Log(0), "spool is full") })
	must(t, os.Rename(c.cfg.Archive+".away", c.cfg.Archive))
	return c
}

// waitRestorable waits until the present can be restored without AllowPartial.
func (c *overflowedCluster) waitRestorable() {
	c.t.Helper()
	c.waitArchived(1)
	c.eventuallyWithWrites("the latest time is restorable", func() bool {
		time.Sleep(time.Second)
		_, err := c.Admin(1).RestoreBucket(c.t.Context(), &pb.RestoreBucketRequest{Bucket: c.bucket, To: "copy"})
		return err == nil
	})
}

// parts returns node 0's log objects that span the writes of the overflow.
func (c *overflowedCluster) parts() []archive.Name {
	id := c.ID(0)
	paths, err := filepath.Glob(filepath.Join(c.cfg.Archive, "*", "log", fmt.Sprintf("%x", id[:]), "*", "*"))
	must(c.t, err)
	var names []archive.Name
	for _, path := range paths {
		path = filepath.ToSlash(path)
		n, ok := archive.ParseName(path[strings.LastIndex(path, "/log/")+1:])
		if ok && n.From.Time().Before(c.firstWrite) && n.End.Time().After(c.lastWrite) {
			names = append(names, n)
		}
	}
	return names
}

// waitFirstPart returns between the first two parts.
func (c *overflowedCluster) waitFirstPart() {
	c.t.Helper()
	for start := time.Now(); len(c.parts()) == 0; time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > time.Minute {
			c.t.Fatal("no part was uploaded")
		}
	}
	time.Sleep(20 * time.Millisecond) // for node 0's report
	if n := len(c.parts()); n != 1 {
		c.t.Fatalf("%d parts were uploaded, want 1", n)
	}
}

// wantNoProgress checks that the overflow's writes do not count as archived.
func (c *overflowedCluster) wantNoProgress() {
	c.t.Helper()
	if until := time.UnixMilli(c.describeArchive(1).GetUntilMs()); until.After(c.firstWrite) {
		c.t.Errorf("%v is restorable, but the writes at %v are not archived", until, c.firstWrite)
	}
	if slices.ContainsFunc(c.feed.checkpoints(), c.firstWrite.Before) {
		c.t.Error("the change feed has passed writes that are not archived")
	}
}

// wantAllWrites checks the change feeds, a restore from the log, the plan of the latest restore, and Verify.
func (c *overflowedCluster) wantAllWrites() {
	c.t.Helper()
	resumed := c.startWatch(c.ClientAt(2), c.bucket, client.WatchOptions{From: c.firstWrite.Truncate(time.Second)})
	for _, feed := range []*watchRecorder{c.feed, resumed} {
		feed.waitCheckpointAfter(c.lastWrite)
		values := feed.values()
		for _, item := range c.items {
			if values[string(item.Key.Partition)] != string(item.Value) {
				c.t.Errorf("the change feed lacks %v", item.Key)
			}
		}
		feed.stop()
	}
	at := c.lastWrite.Truncate(time.Second).Add(time.Second)
	c.waitRestorable()
	req := &pb.RestoreBucketRequest{Bucket: c.bucket, To: "copy", AtMs: at.UnixMilli()}
	if _, err := c.Admin(1).RestoreBucket(c.t.Context(), req); err == nil || !strings.Contains(err.Error(), "overflowed") {
		c.t.Errorf("a restore to a time during the overflow returned %v", err)
	}
	req.AllowPartial = true
	c.restoreAndWait(1, req)
	c.wantItems("copy", c.items)

	for _, p := range verifyArchive(c.t, c.cfg).Problems {
		if !strings.Contains(p.Description, "overflowed") {
			c.t.Errorf("the intact archive has a problem: %s", p.Description)
		}
	}
}

// A segment whose parts stop coming does not count as archived, and its writes reach the archive later.
func TestInterruptedSegmentParts(t *testing.T) {
	long.Test(t)
	t.Parallel()
	for name, interrupt := range map[string]func(*overflowedCluster){
		"upload fails": func(c *overflowedCluster) {
			must(c.t, os.Rename(c.cfg.Archive, c.cfg.Archive+".away"))
			time.Sleep(5 * time.Second)
			must(c.t, os.Rename(c.cfg.Archive+".away", c.cfg.Archive))
			c.wantNoProgress()
			// A feed fails if it needs an unreachable archive, and its client resumes it.
			c.feed.stop()
			from := slices.MaxFunc(c.feed.checkpoints(), time.Time.Compare)
			c.feed = c.startWatch(c.ClientAt(1), c.bucket, client.WatchOptions{From: from})
		},
		"crash":    func(c *overflowedCluster) { c.Crash(0); c.startAndWaitReady(0) },
		"shutdown": func(c *overflowedCluster) { c.Stop(0); c.startAndWaitReady(0) },
		// The node's peers archive its writes, but the first part has recorded an overflow.
		"node is lost": func(c *overflowedCluster) {
			c.Crash(0)
			c.Wipe(0)
			c.Eventually("the node is dead", func() bool { return c.Liveness(0, 1) == pb.Liveness_LIVENESS_DEAD })
			replace := c.ringChange(pb.RingChange_KIND_REPLACE, 0)
			must(c.t, c.stageRingChanges(1, replace))
			c.Start(0)
			time.Sleep(5 * time.Second) // the others see the node
			c.applyRingChanges(1, replace)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newOverflowedCluster(t, 8, 200<<10)
				c.waitFirstPart()
				c.wantNoProgress()
				interrupt(c)
				c.wantAllWrites()
			})
		})
	}
}

func TestVerifyDetectsLostParts(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newOverflowedCluster(t, 6, 200<<10)
		c.waitRestorable()
		parts := c.parts()
		if len(parts) < 3 {
			t.Fatalf("got the parts %v, want at least 3", parts)
		}
		for _, part := range parts {
			paths, err := filepath.Glob(filepath.Join(c.cfg.Archive, "*", part.String()))
			must(t, err)
			hidden := c.cfg.Archive + ".part"
			must(t, os.Rename(paths[0], hidden))
			problems := fmt.Sprint(verifyArchive(t, c.cfg).Problems)
			if !strings.Contains(problems, fmt.Sprintf("log segment %d is missing", part.SeqNum)) {
				t.Errorf("without %v, verify reports %s", part, problems)
			}
			must(t, os.Rename(hidden, paths[0]))
		}
	})
}

// A part holds at least one item, so it can exceed the spool's limit.
func TestItemsLargerThanTheSpoolAreArchived(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) { newOverflowedCluster(t, 2, 1<<20).wantAllWrites() })
}

// Over a thin link, the remaining parts could take hours.
func TestDisablingBackupsStopsSegmentParts(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newOverflowedCluster(t, 10, 300<<10)
		c.waitFirstPart()
		c.setArchiving(false)
		time.Sleep(time.Minute)
		if n := len(c.parts()); n > 2 {
			t.Errorf("%d parts were uploaded, want at most 2", n)
		}
	})
}

package node_test

import (
	"crypto/rand"
	"os"
	"strings"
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
	for name, move := range map[string]func(*cluster){
		"join": func(c *cluster) {
			c.Start(4)
			time.Sleep(5 * time.Second) // the others see the node
			c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_ADD, 4))
		},
		"leave": func(c *cluster) { c.applyRingChanges(1, c.ringChange(pb.RingChange_KIND_LEAVE, 0)) },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := checkFeedAcrossOverflow(t, move)
				if name == "leave" {
					c.Eventually("the node has left", func() bool { return strings.Contains(c.Log(0), "left the cluster") })
				}
			})
		})
	}
}

// checkFeedAcrossOverflow writes through node 0 while its spool is full, and calls move to take items from it.
func checkFeedAcrossOverflow(t *testing.T, move func(*cluster)) *cluster {
	var archive config.Config
	configure := newArchiveConfigurer(t)
	configure(0, &archive)
	c := newCluster(t, testcluster.Options{Nodes: 4, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
		configure(i, cfg)
		cfg.Partitions, cfg.ArchiveSpool = 16, 1<<20
	}})
	c.setArchiving(true)
	c.waitArchived(0)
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
	c.EventuallyWithin(5*time.Minute, "the latest time is restorable", func() bool {
		time.Sleep(time.Second)
		_, err := c.Admin(1).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "copy"})
		return err == nil
	})
	for _, p := range verifyArchive(t, archive).Problems {
		if !strings.Contains(p.Description, "overflowed") {
			t.Errorf("the intact archive has a problem: %s", p.Description)
		}
	}
	return c
}

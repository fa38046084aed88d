package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/past"
)

// TestErasureSparesItsSourceCluster erases in a copy that another cluster has restored. The source is idle at first, and
// later down, so it looks like a cluster that was lost.
func TestErasureSparesItsSourceCluster(t *testing.T) {
	for name, isWhole := range map[string]bool{"one bucket": false, "whole cluster": true} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testErasureSparesItsSourceCluster(t, isWhole) })
		})
	}
}

func testErasureSparesItsSourceCluster(t *testing.T, isWhole bool) {
	source := newErasureCluster(t, 1, client.ConflictSiblings)
	source.setBoth("people")
	_, err := source.db.StartFullBackup(t.Context())
	must(t, err)
	time.Sleep(30 * time.Second)
	source.mark()
	_, folder := openMaintenance(t, source.archive)
	staging := startOnArchive(t, source.archive, testcluster.Options{Nodes: 1})
	time.Sleep(15 * time.Second)
	if isWhole {
		_, err := staging.db.RestoreCluster(t.Context(), client.ClusterRestoreRequest{At: source.times[0], SkipUsers: true, Apply: true})
		must(t, err)
		staging.Eventually("the bucket is restored", func() bool { return !staging.lookUpBucket(0, "people").GetRestoring() })
		staging.enableBackups()
		if _, err := staging.tryErase("people", client.ErasureRequest{}); !errors.Is(err, client.ErrArchive) {
			t.Errorf("an erasure that cannot tell whether its source is running: %v", err)
		}
		source.mark()
	} else {
		staging.enableBackups()
		staging.restoreAndWait(0, &pb.RestoreBucketRequest{
			Bucket: "people", Cluster: folder, AtMs: source.times[0].UnixMilli(), To: "people",
		})
	}
	source.Stop(0)
	time.Sleep(2*archive.IdleUploadInterval + 5*time.Second)
	wantLine(t, staging.finish(staging.startErasure("people")).Unreached, "in use")
	source.Start(0)
	source.WaitReady()
	source.db = source.ClientAt(0)
	source.search("people", true, past.Scan, past.GetAt)
}

// TestErasureNamesAllRestoredCopies checks that an erasure also names dropped copies, and the copies of copies.
func TestErasureNamesAllRestoredCopies(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictSiblings)
		c.setBoth("people")
		c.mark()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", AtMs: c.times[0].UnixMilli(), To: "second"})
		_, err := c.db.StartFullBackup(t.Context())
		must(t, err)
		time.Sleep(30 * time.Second)
		c.times = nil
		c.mark()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "second", AtMs: c.times[0].UnixMilli(), To: "a-third"})
		must(t, c.db.DropBucket(t.Context(), "second"))

		e := c.finish(c.startErasure("people"))
		c.search("second", true, past.GetAt)
		wantLine(t, e.Unreached, `the backups of the dropped copies ["second"]`)
		wantLine(t, e.Unreached, `bucket "a-third", which is a restored copy`)

		c.create("second", client.ConflictSiblings) // as the erasure advises
		c.finish(c.startErasure("second"))
		c.search("second", false, past.GetAt)
	})
}

// An erasure must not reach the source of an unrelated bucket that once had the same name.
func TestErasureSparesTheSourceOfANamesake(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictSiblings)
		c.setBoth("people")
		c.mark()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", AtMs: c.times[0].UnixMilli(), To: "scratch"})
		c.nextSecond()
		c.waitArchived(0)
		for _, name := range []string{"people", "scratch"} {
			must(t, c.db.DropBucket(t.Context(), name))
		}
		c.create("scratch", client.ConflictSiblings)
		e := c.finish(c.startErasure("scratch"))
		wantLine(t, e.Covered, `former bucket "scratch"`)
		c.search("people", true, past.Export, past.GetAt)
		wantLine(t, e.Unreached, `bucket "people", from which`)
	})
}

package data

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/compat/release"
)

// The archive and its key are stored beside the directories of the nodes.
const (
	archiveDir = "archive"
	keyFile    = "archive.key"
)

// configureArchive points a node to the archive in dir, if there is one.
func configureArchive(dir string, o *config.Config) {
	if _, err := os.Stat(filepath.Join(dir, keyFile)); err == nil {
		o.Archive, o.ArchiveKey = filepath.Join(dir, archiveDir), filepath.Join(dir, keyFile)
	}
}

// TestRestoresEarlierArchives restores buckets from the archive of each release into a new cluster.
func TestRestoresEarlierArchives(t *testing.T) {
	for _, r := range release.All {
		if r.HasBackups {
			t.Run(r.Name, func(t *testing.T) {
				t.Parallel()
				now := time.Now()
				// The watchdog of testcluster.Test would tick through every second of the skipped years.
				synctest.Test(t, func(t *testing.T) {
					time.Sleep(time.Until(now)) // the fake clock starts before the archive was written
					restoreArchive(t, r, r.Testdata(""))
				})
			})
		}
	}
}

func restoreArchive(t *testing.T, r release.Release, golden string) {
	dir := unpackGolden(t, golden)
	items, err := loadGoldenItems(filepath.Join(golden, "items.json"))
	if err != nil {
		t.Fatal(err)
	}
	c := testcluster.New(t, testcluster.Options{
		Nodes: numNodes, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, o *config.Config) {
			configureArchive(dir, o)
			configureZone(r, i, o)
		},
	})
	cl := c.Client()
	policies := map[string]client.Conflict{
		"grown": client.ConflictSiblings, "last": client.ConflictLWW, linearBucket: client.ConflictLinearizable,
	}
	if r.HasPlacements {
		policies[placedBucket] = client.ConflictSiblings
	}
	if r.HasQuotas {
		policies[fullBucket] = client.ConflictSiblings
		policies[expiredBucket] = client.ConflictSiblings
		policies[expiredLinearBucket] = client.ConflictLinearizable
	}
	if r.HasRetryMarks {
		policies[indexedBucket] = client.ConflictSiblings
	}
	for name, policy := range policies {
		request := client.RestoreRequest{Bucket: name, To: name, Apply: true}
		if got, err := cl.RestoreBucket(t.Context(), request, client.Timeout(time.Minute)); err != nil || got.Bucket.Conflict != policy {
			t.Fatalf("restore %s: %+v, %v", name, got, err)
		}
	}
	awaitRestored(t, c, slices.Collect(maps.Keys(policies))...)
	comparePastReads(t, cl, dir, slices.Collect(maps.Keys(policies)), items)
	for _, want := range items {
		if _, restored := policies[want.Bucket]; !restored {
			continue
		}
		got := readItem(t, cl, want.Bucket, want.key(), client.Default)
		if !slices.Equal(liveValues(got), liveValues(want)) {
			t.Errorf("%v is restored as %+v, want %+v", want, got.Versions, want.Versions)
		}
	}
	checkLinearizableItems(t, cl, linearBucket)
	if r.HasPlacements {
		checkPlacedBucket(t, cl)
	}
	if r.HasQuotas {
		checkQuota(t, c)
		checkArchivedDiscards(t, dir)
		checkDiscardedItems(t, cl)
		checkRestoreAcrossLoss(t, c, loadLoss(t, dir))
	}
	if r.HasRetryMarks {
		checkIndexQuota(t, c)
	}
}

// awaitRestored waits until all nodes know the buckets, and have finished restoring them.
func awaitRestored(t *testing.T, c *testcluster.Cluster, buckets ...string) {
	t.Helper()
	for i := range c.Size() {
		node := c.ClientAt(i)
		c.Eventually("the buckets are restored", func() bool {
			all, err := node.ListBuckets(t.Context())
			restored := slices.DeleteFunc(all, func(b client.Bucket) bool { return b.Restoring || !slices.Contains(buckets, b.Name) })
			return err == nil && len(restored) == len(buckets)
		})
	}
}

// liveValues describes the values of an item. It omits their order and the time of expiry, because a
// restore creates new versions, each with the TTL that it had left.
func liveValues(i item) (values []string) {
	for _, v := range i.Versions {
		if !v.Tombstone {
			values = append(values, fmt.Sprintf("%d bytes, CRC %08x, expires: %t", v.Bytes, v.CRC, !v.Expires.IsZero()))
		}
	}
	slices.Sort(values)
	return values
}

package data

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// strictBucket is the strict bucket of outage.tar.gz.
const strictBucket = "stock"

// strictKeys lists the items of strictBucket that were written at its default W. It has one more, which only
// the node that is away has stored.
var strictKeys = []string{"after the backup", "before the backup", "before the outage"}

// TestEarlierOutagesResume opens outage.tar.gz, whose only full backup is provisional.
func TestEarlierOutagesResume(t *testing.T) {
	for _, r := range release.All {
		if r.HasStrictBuckets {
			t.Run(r.Name, func(t *testing.T) {
				if *rewrite {
					generateOutageGolden(t, r, r.Testdata(""))
				}
				t.Run("data directories", func(t *testing.T) { resumeOutage(t, r.Testdata("")) })
				t.Run("archive", func(t *testing.T) { restoreProvisionalBackup(t, r.Testdata("")) })
			})
		}
	}
}

func generateOutageGolden(t *testing.T, r release.Release, golden string) {
	t.Helper()
	r.GenerateGolden(t, "../../..", "data/testdata/writer", "TestWriteOutage", golden)
}

// restoreProvisionalBackup restores the strict bucket into a new cluster.
func restoreProvisionalBackup(t *testing.T, golden string) {
	dir := t.TempDir()
	must(t, release.UnpackFile(filepath.Join(golden, "outage.tar.gz"), dir))
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(resumeTime))
		c := testcluster.New(t, testcluster.Options{
			Nodes: 3, IgnoreUnrelatedGoroutines: true,
			Configure: func(_ int, o *config.Config) {
				o.Partitions = 16
				configureArchive(dir, o)
			},
		})
		keys, warnings := restoreStrictBucket(t, c)
		if !slices.Equal(keys, strictKeys) || !strings.Contains(warnings, "provisional") {
			t.Errorf("restored %q with the warnings %q, want %q and a warning about the provisional backup", keys, warnings, strictKeys)
		}
	})
}

// resumeOutage starts the nodes that were up, which must remember their provisional backups. When the last node
// returns, they must replace those backups with complete ones.
func resumeOutage(t *testing.T, golden string) {
	dir := t.TempDir()
	must(t, release.UnpackFile(filepath.Join(golden, "outage.tar.gz"), dir))
	provisionalObjects := func() []string {
		paths, err := filepath.Glob(filepath.Join(dir, archiveDir, "*/base/*/*/*-provisional"))
		must(t, err)
		return paths
	}
	earlier := provisionalObjects()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(resumeTime))
		c := testcluster.New(t, testcluster.Options{
			Nodes: numNodes, RealDisk: true, UnstartedNodes: []int{away}, IgnoreUnrelatedGoroutines: true,
			Configure: func(i int, o *config.Config) {
				o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
				configureArchive(dir, o)
			},
		})
		checkLeafLog(t, c)
		checkStrictQuorum(t, c)
		if h, err := c.Client().DescribeSelfHealing(t.Context()); err != nil || h.Disks != client.DisksEphemeral {
			t.Errorf("self-healing is %+v (%v), want ephemeral disks", h, err)
		}
		awaitFullBackup(t, c, true)
		if now := provisionalObjects(); len(earlier) == 0 || !slices.Equal(now, earlier) {
			t.Errorf("the provisional backups are %q, want only the release's: %q", now, earlier)
		}

		c.Start(away)
		c.WaitReady()
		awaitFullBackup(t, c, false)
		keys, warnings := restoreStrictBucket(t, c)
		if len(keys) != len(strictKeys)+1 || !strings.HasPrefix(keys[len(keys)-1], "weak") || strings.Contains(warnings, "provisional") {
			t.Errorf("restored %q with the warnings %q, want the weak write too, from a complete backup", keys, warnings)
		}
	})
}

// checkLeafLog checks that the first node's leaf log has the write that the node that is away missed.
func checkLeafLog(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	buckets, err := c.Client().ListBuckets(t.Context(), client.OnlyBucket("queue"))
	must(t, err)
	id := buckets[0].ID
	leaf := storage.LeafOf(uint64(ring.TokenOf(id, []byte("jobs"))))
	var logged bool
	must(t, c.Node(0).Store().MerkleTrees().ViewLog(t.Context(), id, leaf, func(v *storage.LeafLogView) error {
		_, err := v.Changes(t.Context(), writeTime.UnixMilli(), 1<<20, func(key []byte, _ merkle.Hash) error {
			logged = logged || strings.Contains(string(key), "missed")
			return nil
		})
		return err
	}))
	if !logged {
		t.Error("the leaf log lacks the last write")
	}
}

// checkStrictQuorum checks that a fallback stands in for the node that is away only on request.
func checkStrictQuorum(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	var key client.Key
	for i := 0; key.Partition == nil; i++ {
		if owners, _ := c.Owners(strictBucket, fmt.Append(nil, i)); slices.Contains(owners, away) {
			key = client.NewKey(fmt.Sprint(i), "")
		}
	}
	cl := c.Client()
	c.Eventually("a sloppy read uses a fallback", func() bool {
		_, err := cl.Get(t.Context(), strictBucket, key, client.R(client.All), client.Sloppy())
		return err == nil
	})
	_, err := cl.Get(t.Context(), strictBucket, key, client.R(client.All))
	if !errors.Is(err, client.ErrQuorum) && !errors.Is(err, client.ErrUnavailable) {
		t.Errorf("a read of all owners returned %v, want a failed quorum", err)
	}
}

func awaitFullBackup(t *testing.T, c *testcluster.Cluster, provisional bool) {
	t.Helper()
	cl := c.Client()
	c.EventuallyWithin(3*time.Minute, fmt.Sprint("the full backup is done; provisional: ", provisional), func() bool {
		time.Sleep(time.Second)
		a, err := cl.DescribeArchive(t.Context())
		return err == nil && a.FullBackup != nil && a.FullBackup.Done && (a.FullBackup.Provisional > 0) == provisional
	})
}

// restoreStrictBucket restores the latest state of strictBucket, and returns its sorted keys and the warnings.
func restoreStrictBucket(t *testing.T, c *testcluster.Cluster) (keys []string, warnings string) {
	t.Helper()
	cl := c.Client()
	got, err := cl.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: strictBucket, To: "copy", Apply: true})
	must(t, err)
	if !got.Bucket.Strict {
		t.Error("the restored bucket is not strict")
	}
	awaitRestored(t, c, "copy")
	for page, err := range cl.Scan(t.Context(), "copy", client.ScanOptions{}) {
		must(t, err)
		for _, item := range page.Items {
			keys = append(keys, string(item.Key.Partition))
		}
	}
	slices.Sort(keys)
	return keys, strings.Join(got.Warnings, "\n")
}

package data

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
)

var rewrite = flag.Bool("rewrite", false, "regenerate testdata with the earlier releases")

const numNodes = 4

// openTime is the time on the nodes' clocks when they open the data, three years after it was written.
var openTime = time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC)

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

// newCluster returns a cluster of stopped nodes, with their data directories in dir and their clocks set
// to now.
func newCluster(
	t *testing.T, r release.Release, dir string, now time.Time, change ...func(*config.Config),
) *testcluster.Cluster {
	t.Helper()
	return newClusterWithVersions(t, r, dir, now, nil, change...)
}

// newClusterWithVersions is like newCluster; see testcluster.Options.EarlierVersions.
func newClusterWithVersions(
	t *testing.T, r release.Release, dir string, now time.Time, versions map[int]string, change ...func(*config.Config),
) *testcluster.Cluster {
	t.Helper()
	c := testcluster.New(t, testcluster.Options{
		Nodes: numNodes, RealDisk: true, SkipWaitReady: true, EarlierVersions: versions,
		UnstartedNodes: []int{0, 1, 2, 3}, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, o *config.Config) {
			o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
			o.ScrubRate = 0 // see checkScrub
			configureArchive(dir, o)
			configureZone(r, i, o)
			for _, f := range change {
				f(o)
			}
		},
	})
	for i := range numNodes {
		c.SetClockOffset(i, time.Until(now))
	}
	return c
}

// unpackGolden returns a new directory with the contents of nodes.tar.gz in the directory golden.
func unpackGolden(t *testing.T, golden string) string {
	t.Helper()
	dir := t.TempDir()
	if err := release.UnpackFile(filepath.Join(golden, "nodes.tar.gz"), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// generateGolden runs testdata/writer in the sources of the release, and stores its output in golden.
func generateGolden(t *testing.T, r release.Release, golden string) {
	t.Helper()
	r.GenerateGolden(t, "../../..", "data/testdata/writer", "TestWrite", golden)
}

// TestOpensEarlierDataDirectories checks that the current version can read the data directories of
// each release. It opens the stores directly, and then starts a cluster on them.
func TestOpensEarlierDataDirectories(t *testing.T) {
	release.Each(t, func(t *testing.T, r release.Release) {
		if *rewrite {
			generateGolden(t, r, r.Testdata(""))
		}
		checkGoldenData(t, r, r.Testdata(""))
	})
}

// TestRegeneratedData checks that -rewrite works, without changing the golden data.
func TestRegeneratedData(t *testing.T) {
	long.Test(t)
	release.Each(t, func(t *testing.T, r release.Release) {
		golden := t.TempDir()
		generateGolden(t, r, golden)
		checkGoldenData(t, r, golden)
		if r.HasBackups {
			restoreArchive(t, r, golden)
		}
		if r.HasQuotas {
			resumeCluster(t, r, golden)
		}
		if r.HasRetryMarks {
			generateWideGolden(t, r, golden)
			resumeWideCluster(t, golden)
		}
		if r == release.Sixth {
			generateUnfinishedGolden(t, golden)
			resumeUnfinishedWork(t, golden)
		}
		if r.HasStrictBuckets {
			generateOutageGolden(t, r, golden)
			resumeOutage(t, golden)
			restoreProvisionalBackup(t, golden)
		}
	})
}

func checkGoldenData(t *testing.T, r release.Release, golden string) {
	dir := unpackGolden(t, golden)
	records, err := dumpDataDirs(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	if differs := compareGolden(filepath.Join(golden, "records.txt"), records); differs != nil {
		t.Fatal(differs)
	}
	switch r {
	case release.Second:
		checkFormat(t, dir, 2)
	case release.Third:
		checkFormat(t, dir, 3)
	case release.Fourth:
		checkFormat(t, dir, 5)
		checkQueues(t, dir)
	case release.Fifth:
		checkFormat(t, dir, 6)
		checkQueues(t, dir)
	case release.Sixth, release.Seventh, release.Eighth:
		checkFormat(t, dir, 7)
		checkQueues(t, dir)
	}
	// Watermark rounds would let the nodes purge the golden tombstones before a slow run has checked them.
	c := newCluster(t, r, dir, openTime, func(o *config.Config) { o.RepairInterval = 0 })
	for i := range numNodes {
		c.Start(i)
	}
	c.WaitReady()
	for i := range numNodes {
		if got := c.Node(i).Store().Identity().Format; got != currentFormat {
			t.Errorf("%s serves with a directory of format %d, want %d", nodeName(i), got, currentFormat)
		}
	}
	checkScrub(t, c)
	cl := c.Client()
	c.Eventually("no hints are left", func() bool {
		h, err := cl.Hints(t.Context())
		return err == nil && len(h.Hints) == 0 && len(h.Missing) == 0
	})
	if differs := compareGolden(filepath.Join(golden, "buckets.txt"), listBuckets(t, cl)); differs != nil {
		t.Error(differs)
	}
	items, err := loadGoldenItems(filepath.Join(golden, "items.json"))
	if err != nil || len(items) == 0 {
		t.Fatalf("%d items, %v", len(items), err)
	}
	if r.HasLinearizable {
		checkLinearizableItems(t, cl, linearBucket)
	}
	if r.HasPlacements {
		checkPlacedBucket(t, cl)
		checkBucketDefaults(t, cl)
	}
	for _, i := range items {
		checkItem(t, cl, i)
	}
}

// checkScrub checks that a scrub finds no corrupt record. It replaces the overdue background passes,
// which would compete with the test's requests for the race detector's single thread.
func checkScrub(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	for i := range numNodes {
		found, err := c.Node(i).Store().MerkleTrees().Recount(t.Context(), storage.LeafRange{WholeStore: true},
			func(int) error { return nil })
		if err != nil || found.Items == 0 || found != (storage.RecountStats{Items: found.Items}) {
			t.Errorf("scrub of %s: %+v, %v; want only intact items", nodeName(i), found, err)
		}
	}
}

// checkFormat checks the highest format version of the data directories. Up to release 0.8, a directory got a
// format with the first record that needed it, and a node may own none of those records.
func checkFormat(t *testing.T, dir string, format uint64) {
	t.Helper()
	var formats []uint64
	for i := range numNodes {
		s, err := storage.Open(storage.Options{Dir: filepath.Join(dir, nodeName(i))})
		must(t, err)
		formats = append(formats, s.Identity().Format)
		must(t, s.Close())
	}
	if slices.Max(formats) != format {
		t.Errorf("the directories have the formats %d, want the highest to be %d", formats, format)
	}
}

// checkItem checks that an item still has all of its unexpired versions, and that a write with the
// causal context issued by the earlier release supersedes them. It reads from all owners, or from a
// quorum in the linearizable bucket.
func checkItem(t *testing.T, cl *client.Client, want item) {
	t.Helper()
	level := client.All
	if want.Bucket == linearBucket {
		level = client.Quorum // linearizable buckets reject the level all
	}
	got := readItem(t, cl, want.Bucket, want.key(), level)
	want.Versions = slices.DeleteFunc(want.Versions, func(v version) bool { return !v.Expires.IsZero() && v.Expires.Before(openTime) })
	if !slices.Equal(got.Versions, want.Versions) {
		t.Errorf("%v has versions %+v, want %+v", want, got.Versions, want.Versions)
	}
	seen, err := client.ParseContext(want.Context)
	if err != nil {
		t.Fatalf("%v: %v", want, err)
	}
	if _, err := cl.Put(t.Context(), want.Bucket, want.key(), []byte("successor"), client.WithContext(seen), client.W(level)); err != nil {
		t.Fatalf("%v: write with the earlier release's context: %v", want, err)
	}
	if after := readItem(t, cl, want.Bucket, want.key(), level); len(after.Versions) != 1 ||
		after.Versions[0].Bytes != len("successor") {
		t.Errorf("%v has %+v after a write with the earlier release's context, want only the new version", want, after.Versions)
	}
}

// compareGolden compares got with a golden file, and returns an error for the first line that differs.
func compareGolden(file, got string) error {
	golden, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	want, have := strings.Split(string(golden), "\n"), strings.Split(got, "\n")
	for i := range min(len(want), len(have)) {
		if want[i] != have[i] {
			return fmt.Errorf("%s, line %d:\n%s\nand now there is:\n%s", file, i+1, want[i], have[i])
		}
	}
	if len(want) != len(have) {
		return fmt.Errorf("%s has %d lines, and now there are %d", file, len(want), len(have))
	}
	return nil
}

// TestCorruptionIsDetected flips one bit in the middle of each SSTable and WAL file that holds records. Listing
// the data must then fail or differ from the golden file.
func TestCorruptionIsDetected(t *testing.T) {
	dir := unpackGolden(t, release.First.Testdata(""))
	files, err := filepath.Glob(filepath.Join(dir, "*", "db", "*.[sl][so][tg]"))
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		return err == nil && info.Size() < 1<<10 // the WAL of the node that was down
	})
	if want := 2*numNodes - 1; len(files) != want {
		t.Fatalf("%d tables and logs with records, want %d: %v", len(files), want, files)
	}
	for _, file := range files {
		name, err := filepath.Rel(dir, file)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			dir := unpackGolden(t, release.First.Testdata(""))
			damaged := filepath.Join(dir, name)
			content, err := os.ReadFile(damaged)
			if err != nil {
				t.Fatal(err)
			}
			content[len(content)/2] ^= 1
			if err := os.WriteFile(damaged, content, 0o600); err != nil {
				t.Fatal(err)
			}
			records, err := dumpDataDirs(dir, nil)
			if err == nil {
				err = compareGolden(release.First.Testdata("records.txt"), records)
			}
			if err == nil {
				t.Error("the flipped bit was not detected")
			}
			t.Log(err)
		})
	}
}

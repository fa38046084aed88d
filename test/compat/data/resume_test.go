package data

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/diskgrowth"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

var (
	// writeTime is the time on the nodes' clocks when testdata/writer began.
	writeTime = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	// resumeTime is shortly after it ended.
	resumeTime = writeTime.Add(2 * time.Hour)
)

const (
	// away is the index of the node that was down when the others stopped.
	away = 3
	// fullBucket has reached its quota of goldenQuota bytes.
	fullBucket  = "full"
	goldenQuota = 100
)

// TestEarlierClustersResume checks that quotas, limits, losses, discarded values and self-healing stay in
// effect. Some of that state lasts only a day, so the cluster starts on the day on which it stopped. The node
// that was down stays down.
func TestEarlierClustersResume(t *testing.T) {
	for _, r := range release.All {
		if r.HasQuotas {
			t.Run(r.Name, func(t *testing.T) {
				t.Parallel()
				resumeCluster(t, r, r.Testdata(""))
			})
		}
	}
}

func resumeCluster(t *testing.T, r release.Release, golden string) {
	dir := unpackGolden(t, golden)
	var discarded int
	for i := range numNodes {
		discarded += checkStore(t, r, dir, i)
	}
	if want := 3 * discardedVersions; discarded != want {
		t.Errorf("the nodes have %d discarded values, want %d", discarded, want)
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(resumeTime))
		c := newCluster(t, r, dir, resumeTime)
		for i := range away {
			c.Start(i)
		}
		c.WaitReady()
		checkQuota(t, c)
		checkDiscardedItems(t, c.Client())
		checkLoss(t, c.Client(), loadLoss(t, dir))
		checkHealingRecords(t, c.Client())
		if r.HasRetryMarks {
			checkLimits(t, c)
			checkIndexQuota(t, c)
			checkArchiverRecords(t, c)
		}
		checkHealingActs(t, r, c)
	})
}

// checkStore checks the records of a stopped node that it would silently rebuild if it could not read them.
// It returns the number of discarded values.
func checkStore(t *testing.T, r release.Release, dir string, i int) (discarded int) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: filepath.Join(dir, nodeName(i))})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	if s.MerkleTrees().HasUncountedSizes() {
		t.Errorf("%s has to count the sizes of its buckets again", nodeName(i))
	}
	if r.HasRetryMarks {
		checkIndexesAwaitCount(t, s)
	}

	var warnings strings.Builder
	log := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if record, err := s.Meta("node/restored"); err != nil || record == nil {
		t.Errorf("%s has no record of a finished restore: %v", nodeName(i), err)
	}
	restore.LoadRestoredBuckets(s, log)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	growth := diskgrowth.New(diskgrowth.Options{Store: s, Logger: log})
	growth.Run(canceled) // only loads the history
	if len(growth.LargestBuckets()) == 0 {
		t.Errorf("%s has no history of its disk usage", nodeName(i))
	}
	if warnings.Len() > 0 {
		t.Errorf("%s warns: %s", nodeName(i), &warnings)
	}
	if discarded = countDiscarded(t, s); discarded > 0 && s.Identity().Format < 6 {
		t.Errorf("%s has discarded values in a directory of format %d, want at least 6", nodeName(i), s.Identity().Format)
	}
	return discarded
}

// checkArchiverRecords checks that the running nodes could read their absences and the ID of their archive.
// A node that cannot only logs a warning.
func checkArchiverRecords(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	for i := range away {
		for line := range strings.Lines(c.Log(i)) {
			if strings.Contains(line, "malformed") {
				t.Errorf("%s logs: %s", nodeName(i), line)
			}
		}
	}
}

// checkQuota checks that fullBucket has its quota and its exact size, and rejects a write.
func checkQuota(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	cl := c.Client()
	buckets, err := cl.ListBuckets(t.Context(), client.OnlyBucket(fullBucket), client.WithUsage())
	must(t, err)
	if got := buckets[0].MaxBytes; got != goldenQuota {
		t.Errorf("the quota is %d bytes, want %d", got, goldenQuota)
	}
	if got, want := buckets[0].Bytes, int64(len("filler")+goldenQuota); got != want {
		t.Errorf("the full bucket has %d bytes, want %d", got, want)
	}
	// Writes pass until the nodes have measured the bucket. Each attempt adds a sibling.
	c.Eventually("the quota rejects a write", func() bool {
		time.Sleep(time.Second)
		_, err := cl.Put(t.Context(), fullBucket, client.NewKey("more", ""), []byte("value"))
		return errors.Is(err, client.ErrBucketQuota)
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

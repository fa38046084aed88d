package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// TestDrillMetrics records the results of restore and failover drills, also through other nodes,
// and checks the metrics for drill age, failed drills, and missed RPOs and RTOs.
func TestDrillMetrics(t *testing.T) {
	long.Test(t)
	configure, dir := newArchiveConfigurer(t), ""
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWith(t, func(cfg *config.Config) {
			configure(0, cfg)
			dir = cfg.Archive
		}, "default", "default", "default")
		cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
		must(t, err)
		defer func() { must(t, cl.Close()) }()
		want := func(when string, age time.Duration, failed, rpo, rto float64) {
			t.Helper()
			got := readMetric(t, c, "drill_age_seconds")
			if got < age.Seconds()-1 || got > age.Seconds()+1 {
				t.Errorf("%s: the last drill was %v s ago, want %v", when, got, age)
			}
			for name, want := range map[string]float64{"drill_failed": failed, "buckets_rpo_missed": rpo, "buckets_rto_missed": rto} {
				if got := readMetric(t, c, name); got != want {
					t.Errorf("%s: %s is %v, want %v", when, name, got, want)
				}
			}
		}

		want("without an archive", 0, 0, 0, 0)
		must(t, cl.SetArchiving(t.Context(), true))
		_, _, err = cl.CreateBucket(t.Context(), client.Bucket{Name: "wanted", RPO: time.Minute, RTO: 10 * time.Second})
		must(t, err)
		time.Sleep(15 * time.Minute)
		want("without a drill", 15*time.Minute, 0, 0, 0)

		record := func(bucket string, took time.Duration, problems ...string) {
			must(t, cl.RecordDrill(t.Context(), client.Drill{
				Began: time.Now(), Problems: problems, Restore: &client.RestoreDrill{Bucket: bucket, Took: took, Bytes: 1 << 30},
			}))
			time.Sleep(12 * time.Minute)
		}
		record("default", time.Minute, "too slow")
		want("after a restore of another bucket", 12*time.Minute, 1, 0, 1)
		const failovers = 30 // more than the number of recent drills that a node keeps
		for range failovers {
			must(t, cl.RecordDrill(t.Context(), client.Drill{Began: time.Now(), Failover: &client.FailoverDrill{Node: "n2"}}))
			time.Sleep(time.Minute)
		}
		want("after failover drills", (12+failovers)*time.Minute, 1, 0, 1)
		described, err := cl.DescribeArchive(t.Context())
		must(t, err)
		if d := described.LastDrill; d == nil || d.Restore == nil || len(d.Problems) != 1 {
			t.Errorf("after failover drills, the last restore drill is %+v", d)
		}
		record("wanted", 9*time.Second)
		record("default", time.Minute)
		want("after one of this bucket", 12*time.Minute, 0, 0, 0)

		must(t, os.Rename(dir, dir+".away"))
		_, err = cl.Put(t.Context(), "default", client.NewKey("k", ""), nil)
		must(t, err)
		time.Sleep(5 * time.Minute)
		want("during an archive outage", 17*time.Minute, 0, 1, 0)
		must(t, os.Rename(dir+".away", dir))

		notes, err := filepath.Glob(filepath.Join(dir, "*", "note", "drill-*"))
		must(t, err)
		if len(notes) != 3+failovers {
			t.Fatalf("the archive has %q", notes)
		}
		must(t, os.WriteFile(notes[failovers], []byte("damaged"), 0o600))
		drills, err := cl.ListDrills(t.Context(), "", 3)
		must(t, err)
		if len(drills) != 3 || drills[1].Restore.Took != 9*time.Second || len(drills[2].Problems) != 1 || !strings.Contains(drills[2].Problems[0], "is corrupt") {
			t.Errorf("with a damaged report: %+v", drills)
		}
	})
}

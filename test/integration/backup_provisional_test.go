package integration

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// backupOutage is a cluster with an archive and the default timeouts and intervals.
type backupOutage struct {
	*cluster
	archive config.Config
	want    map[string][]string // the contents of the default bucket
}

func testBackupOutage(t *testing.T, o testcluster.Options, test func(*testing.T, *backupOutage)) {
	testcluster.Test(t, func(t *testing.T) {
		c := &backupOutage{want: map[string][]string{}}
		newArchiveConfigurer(t)(0, &c.archive)
		o.Configure = func(_ int, cfg *config.Config) {
			cfg.Archive, cfg.ArchiveKey, cfg.Partitions, cfg.ArchiveSpool = c.archive.Archive, c.archive.ArchiveKey, 16, 1<<20
		}
		c.cluster = newCluster(t, o)
		for i := range 40 {
			c.set(0, numberedName("old", i))
		}
		test(t, c)
	})
}

func (c *backupOutage) set(at int, k string, opts ...client.CallOption) {
	c.t.Helper()
	_, err := client.Through(c.Conn(at)).Put(c.t.Context(), "default", client.NewKey(k, ""), []byte(k), opts...)
	must(c.t, err)
	c.want[k] = []string{k}
}

func (c *backupOutage) await(what string, holds func(*pb.FullBackupProgress) bool) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !holds(c.describeArchive(0).GetFullBackup()); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			c.t.Fatalf("the full backup is not %s: %v", what, c.describeArchive(0))
		}
	}
}

func (c *backupOutage) awaitProvisional() {
	c.t.Helper()
	c.await("provisional", func(p *pb.FullBackupProgress) bool { return p.GetDone() && p.GetProvisional() > 0 })
}

func (c *backupOutage) awaitComplete() {
	c.t.Helper()
	c.await("complete", func(p *pb.FullBackupProgress) bool { return p.GetDone() && p.GetProvisional() == 0 })
}

func mentionsProvisional(warnings []string) bool {
	return strings.Contains(strings.Join(warnings, " "), "provisional")
}

// wantRestore checks a restore of the default bucket, and whether it and the archive's report admit a possible loss.
func (c *backupOutage) wantRestore(to string, provisional bool) {
	c.t.Helper()
	c.waitArchived(0)
	report := verifyArchive(c.t, c.archive)
	if got := report.ProvisionalTimes.End() == report.RestorableTimes.End(); got != provisional || len(report.RestorableTimes) == 0 {
		c.t.Errorf("restorable: %v; provisional: %v; problems: %v", report.RestorableTimes, report.ProvisionalTimes, report.Problems)
	}
	resp := c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "default", To: to})
	if mentionsProvisional(resp.GetWarnings()) != provisional {
		c.t.Errorf("the restore warns %q; want provisional = %t", resp.GetWarnings(), provisional)
	}
	c.wantContents(0, to, c.want)
}

func (c *backupOutage) provisionalObjects() []string {
	paths, err := filepath.Glob(filepath.Join(c.archive.Archive, "*/base/*/*/*-provisional"))
	must(c.t, err)
	return paths
}

func (c *backupOutage) watermarks() (all []storage.Watermarks) {
	for p := range uint64(16) {
		all = append(all, c.Node(0).Store().WatermarksFor(3, p<<60), c.Node(1).Store().WatermarksFor(3, p<<60))
	}
	return all
}

// loseWithOnlyCopy crashes the third node after it alone has acknowledged a write.
func (c *backupOutage) loseWithOnlyCopy(k string) {
	c.Isolate(2)
	time.Sleep(15 * time.Second)
	c.set(2, k, client.W(client.One))
	time.Sleep(10 * time.Second) // if backups are enabled, the node archives the write
	c.Crash(2)
	c.Heal()
}

func TestProvisionalFirstBackup(t *testing.T) {
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.loseWithOnlyCopy("weak")
		delete(c.want, "weak")
		c.set(0, "hinted")
		before := c.watermarks()
		c.setArchiving(true)
		c.awaitProvisional()
		c.set(0, "later")
		c.wantRestore("during", true)
		if after := c.watermarks(); !slices.Equal(before, after) {
			t.Errorf("the watermarks changed from %v to %v", before, after)
		}

		c.Start(2)
		c.awaitComplete()
		c.want["weak"] = []string{"weak"}
		c.wantRestore("after", false)
	})
}

// TestProvisionalBackupKeepsArchivedWeakWrite checks that a provisional backup does not hide the log before it,
// whether or not that log has a gap.
func TestProvisionalBackupKeepsArchivedWeakWrite(t *testing.T) {
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.setArchiving(true)
		c.awaitComplete()
		c.loseWithOnlyCopy("weak")
		c.set(0, "deleted")
		c.waitArchived(0)
		logs := func() []string {
			paths, err := filepath.Glob(filepath.Join(c.archive.Archive, "*/log/*/*/*"))
			must(t, err)
			return paths
		}
		earlier := logs()
		c.set(0, "in the gap")
		_, err := client.Through(c.Conn(0)).Delete(t.Context(), "default", client.NewKey("deleted", ""))
		must(t, err)
		delete(c.want, "deleted")
		c.waitArchived(0)
		gap := slices.DeleteFunc(logs(), func(path string) bool { return slices.Contains(earlier, path) })

		_, err = c.Admin(0).StartFullBackup(t.Context(), &pb.StartFullBackupRequest{})
		must(t, err)
		c.awaitProvisional()
		c.wantRestore("unbroken", false)
		for _, path := range gap {
			must(t, os.Remove(path))
		}
		c.wantRestore("broken", true)
	})
}

func TestProvisionalBackupInNewArchive(t *testing.T) {
	long.Test(t)
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.setArchiving(true)
		c.awaitComplete()
		c.Crash(2)
		newArchiveConfigurer(t)(0, &c.archive)
		restart := func(i int) {
			c.Configure(i, func(cfg *config.Config) { cfg.Archive, cfg.ArchiveKey = c.archive.Archive, c.archive.ArchiveKey })
			if c.Node(i) != nil {
				c.Stop(i)
			}
			c.Start(i)
			time.Sleep(20 * time.Second)
		}
		restart(0)
		restart(1)
		c.awaitProvisional()
		c.wantRestore("during", true)
		during := c.waitArchived(0)

		before := c.provisionalObjects()
		restart(0)
		time.Sleep(time.Minute)
		if after := c.provisionalObjects(); !slices.Equal(before, after) {
			t.Errorf("a restart repeated the backup: %q became %q", before, after)
		}
		restart(2)
		c.awaitComplete()
		c.wantRestore("after", false)
		_, err := c.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "x", AtMs: during.UnixMilli()})
		must(t, err)
	})
}

func TestProvisionalBackupAfterOverflow(t *testing.T) {
	long.Test(t)
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.createBucket(&pb.Bucket{Name: "filler"})
		c.setArchiving(true)
		c.awaitComplete()
		c.loseWithOnlyCopy("weak")
		must(t, os.Rename(c.archive.Archive, c.archive.Archive+".away"))
		filler := make([]byte, 500_000)
		for i := range 6 {
			_, _ = rand.Read(filler) // it never fails
			c.put(0, &pb.PutRequest{Bucket: "filler", Key: key(numberedName("k", i), ""), Value: filler})
		}
		c.eventuallyWithWrites("the spool overflows", func() bool { return strings.Contains(c.Log(0)+c.Log(1), "spool is full") })
		c.set(0, "overflowed")
		must(t, os.Rename(c.archive.Archive+".away", c.archive.Archive))
		c.awaitProvisional()
		c.wantRestore("during", true)
	})
}

func TestProvisionalBackupOmitsUncoveredBuckets(t *testing.T) {
	long.Test(t)
	testBackupOutage(t, testcluster.Options{Nodes: 4}, func(t *testing.T, c *backupOutage) {
		c.createBucket(&pb.Bucket{Name: "weak", W: consistencyReplicas(1)})
		c.createBucket(&pb.Bucket{Name: "raised", W: consistencyReplicas(1)})
		c.createBucket(&pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		c.Crash(3)
		time.Sleep(20 * time.Second)
		c.alterBucket(&pb.AlterBucketRequest{Name: "raised", W: consistencyReplicas(2)})
		c.setArchiving(true)
		time.Sleep(time.Minute)
		c.await("waiting", func(p *pb.FullBackupProgress) bool { return strings.Contains(p.GetProblem(), "the only copies") })
		for bucket, want := range map[string]bool{"default": true, "linear": true, "weak": false, "raised": false} {
			_, err := c.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: bucket, To: "copy"})
			if (err == nil) != want {
				t.Errorf("the restore of %s returned %v; want restorable = %t", bucket, err, want)
			}
		}
		if objects := c.provisionalObjects(); len(objects) != 3 {
			t.Errorf("want one object from each live node, got %q", objects)
		}
		for _, bucket := range []string{"weak", "raised"} {
			_, err := c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: bucket})
			must(t, err)
		}
		c.awaitProvisional()
		c.applyRingChanges(0, &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, Node: c.Name(3)})
		c.awaitComplete()
		c.wantRestore("after", false)
	})
}

func TestPeriodicBackupWaitsForDeadNode(t *testing.T) {
	long.Test(t)
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.Configure(0, func(cfg *config.Config) { cfg.BaseInterval = time.Minute })
		c.Stop(0)
		c.Start(0)
		c.WaitReady()
		c.setArchiving(true)
		c.awaitComplete()
		c.loseWithOnlyCopy("weak")
		time.Sleep(3 * time.Minute)
		if objects := c.provisionalObjects(); len(objects) > 0 {
			t.Errorf("the nodes wrote %q", objects)
		}
		c.wantRestore("during", false)
	})
}

// The other nodes still take the crashed one for alive when they learn the new W.
func TestProvisionalBackupRemembersRecentW(t *testing.T) {
	testBackupOutage(t, testcluster.Options{Nodes: 3}, func(t *testing.T, c *backupOutage) {
		c.createBucket(&pb.Bucket{Name: "covered"})
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: levelOne})
		time.Sleep(5 * time.Second)
		c.Isolate(2)
		c.set(2, "only on the third node")
		c.alterBucket(&pb.AlterBucketRequest{Name: "default", W: levelQuorum})
		c.Crash(2)
		c.setArchiving(true)
		time.Sleep(90 * time.Second)
		if p := c.describeArchive(0).GetFullBackup(); !strings.Contains(p.GetProblem(), "the only copies") {
			t.Errorf("the backup does not wait for the write at the former default W: %v", p)
		}
		for bucket, want := range map[string]bool{"default": false, "covered": true} {
			_, err := c.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: bucket, To: "copy"})
			if (err == nil) != want {
				t.Errorf("the restore of %s returned %v; want restorable = %t", bucket, err, want)
			}
		}
	})
}

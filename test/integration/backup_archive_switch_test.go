package integration

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	archivehistory "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
)

// switchingCluster is a cluster whose archive changes while it takes writes.
type switchingCluster struct {
	*cluster
	first config.Config
	want  map[string][]string
}

func testSwitch(t *testing.T, test func(*testing.T, *switchingCluster)) {
	testSwitchIn(t, nil, test)
}

// testSwitchIn keeps the archive in s, or in a directory if s is nil.
func testSwitchIn(t *testing.T, s *store.Store, test func(*testing.T, *switchingCluster)) {
	testcluster.Test(t, func(t *testing.T) {
		c, configure := &switchingCluster{want: map[string][]string{}}, newArchiveConfigurer(t)
		configure(0, &c.first)
		open := store.Open
		if s != nil {
			open = func(string, store.Options) (*store.Store, error) { return s, nil }
			must(t, os.WriteFile(c.first.ArchiveKey, []byte(archive.Key{2}.Text()), 0o600))
			_, err := backup.Init(t.Context(), s, archive.Key{2}, rand.Reader)
			must(t, err)
		}
		c.cluster = newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			configure(i, cfg)
			cfg.Partitions, cfg.ArchiveInterval = 16, 2*time.Second
		}, OpenArchive: open})
		c.setArchiving(true)
		c.writeFor(30)
		test(t, c)
	})
}

func (c *switchingCluster) writeFor(seconds int) {
	for i := range seconds {
		k := numberedName("k", len(c.want))
		c.put(i%c.Size(), &pb.PutRequest{Key: key(k, ""), Value: []byte(k)})
		c.want[k] = []string{k}
		time.Sleep(time.Second)
	}
}

func (c *switchingCluster) restartWith(to config.Config, nodes ...int) {
	for _, i := range nodes {
		c.Configure(i, func(cfg *config.Config) { cfg.Archive, cfg.ArchiveKey = to.Archive, to.ArchiveKey })
		c.Stop(i)
		c.Start(i)
		c.WaitReady()
		c.writeFor(6)
	}
}

// wantUsable checks that the archive soon verifies cleanly and restores every write.
func (c *switchingCluster) wantUsable(cfg config.Config) {
	c.t.Helper()
	c.writeFor(40)
	c.waitArchived(0)
	if problems := verifyArchive(c.t, cfg).Problems; len(problems) > 0 {
		c.t.Fatalf("the archive has problems: %v", problems)
	}
	c.wantFullBackupAfterGaps(cfg)
	c.wantRestorable()
}

// wantFullBackupAfterGaps checks that no gap of a switch can reach the last request for a full backup.
// Whether a restart leaves such a gap depends on timing, so the check uses the switch notes.
func (c *switchingCluster) wantFullBackupAfterGaps(cfg config.Config) {
	c.t.Helper()
	s, secret, folder := openArchiveFolder(c.t, cfg)
	var last time.Time
	for entry, err := range s.Sub(folder).List(c.t.Context(), archive.SwitchPrefix, "") {
		must(c.t, err)
		if sw, ok := secret.ParseSwitchName(entry.Name); ok && sw.Span.End.Time().After(last) {
			last = sw.Span.End.Time()
		}
	}
	requested := time.UnixMilli(c.describeArchive(0).GetFullBackup().GetRequestedMs())
	if last.IsZero() || requested.Sub(last) < archivehistory.MaxRestartOverlap {
		c.t.Errorf("the switch ended at %v, and the full backup was requested at %v", last, requested)
	}
}

func (c *switchingCluster) wantRestorable() {
	c.t.Helper()
	c.waitArchived(0)
	to := numberedName("restored", len(c.want))
	c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "default", To: to})
	c.wantContents(0, to, c.want)
}

func (c *switchingCluster) objects(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(c.first.Archive, pattern))
	must(c.t, err)
	return paths
}

func TestArchiveSwitchNodeByNodeAndBack(t *testing.T) {
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		var second config.Config
		newArchiveConfigurer(t)(0, &second)
		early := c.objects("*/log/*/*/0000000005-*")[0]
		c.restartWith(second, 1)
		if p := c.describeArchive(0).GetFullBackup(); !strings.Contains(p.GetProblem(), "different archives") {
			t.Errorf("the status does not mention the two archives: %v", p)
		}
		c.createBucket(&pb.Bucket{Name: "meanwhile"})
		c.restartWith(second, 2, 0)
		c.wantUsable(second)
		away := time.Now()
		c.restartWith(c.first, 0, 1, 2)
		c.wantUsable(c.first)

		_, err := c.Admin(0).RestoreBucket(t.Context(), &pb.RestoreBucketRequest{Bucket: "default", To: "x", AtMs: away.UnixMilli()})
		if err == nil {
			t.Error("a time that only the other archive has was accepted")
		}
		packs, err := filepath.Glob(filepath.Join(filepath.Dir(early), "*+*")) // a pack may hold a copy
		must(t, err)
		for _, path := range append(packs, early) {
			must(t, os.Remove(path))
		}
		if problems := verifyArchive(t, c.first).Problems; len(problems) != 1 {
			t.Errorf("want one problem for a loss before the switch, got %v", problems)
		}
	})
}

func TestArchiveSwitchAfterEmptying(t *testing.T) {
	long.Test(t)
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		time.Sleep(20 * time.Minute) // the second pack is about to be uploaded
		must(t, os.Rename(filepath.Dir(c.objects("*/log")[0]), filepath.Join(t.TempDir(), "old")))
		c.writeFor(60)
		time.Sleep(10 * time.Minute) // the third pack is due
		c.wantRestorable()
		if problems := fmt.Sprint(verifyArchive(t, c.first).Problems); !strings.Contains(problems, "was emptied") {
			t.Errorf("the loss is not among the problems %s", problems)
		}
	})
}

// The log of a new node begins with an object without a duration, which is no evidence against an emptied archive.
// In a young archive, the cluster metadata is none either.
func TestCrashOfNewNodeIsNoEmptying(t *testing.T) {
	for name, crashAtMs := range map[string]int{"before its first check": 4600, "after it": 5700} {
		t.Run(name, func(t *testing.T) { testcluster.Test(t, func(t *testing.T) { crashNewNode(t, crashAtMs) }) })
	}
}

func crashNewNode(t *testing.T, crashAtMs int) {
	const spare = 3
	var first config.Config
	configure := newArchiveConfigurer(t)
	configure(0, &first)
	c := newCluster(t, testcluster.Options{
		Nodes: 3, SpareNodes: 1, UnstartedNodes: []int{spare}, Configure: func(i int, cfg *config.Config) {
			configure(i, cfg)
			cfg.Partitions, cfg.ArchiveInterval = 16, 10*time.Second
		},
	})
	minute := time.Now().Truncate(time.Minute).Add(time.Minute)
	sleepUntil := func(ms int) { time.Sleep(time.Until(minute.Add(time.Duration(ms) * time.Millisecond))) }
	sleepUntil(1500)
	c.setArchiving(true) // the first segments end at second 4
	sleepUntil(3900)
	c.Start(spare)
	sleepUntil(4200)
	// Staging gives the node the metadata, so that it starts its log.
	must(t, c.stageRingChanges(0, &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: c.Name(spare)}))
	sleepUntil(crashAtMs - 50)
	c.createBucket(&pb.Bucket{Name: "b"}) // its sync makes the state of the archiver durable
	sleepUntil(crashAtMs)
	c.Crash(spare)
	c.Start(spare)
	time.Sleep(90 * time.Second)
	if problems := verifyArchive(t, first).Problems; len(problems) > 0 || strings.Contains(c.Log(spare), "emptied") {
		t.Errorf("the archive was taken for emptied: %v", problems)
	}
}

func TestArchiveSwitchToNewKeyInPlace(t *testing.T) {
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		beforeSwitch := time.Now().Add(-20 * time.Second)
		must(t, os.Rename(c.first.Archive, filepath.Join(t.TempDir(), "old")))
		must(t, os.Mkdir(c.first.Archive, 0o700))
		st, err := store.Open(c.first.Archive, store.Options{})
		must(t, err)
		newKey := archive.Key{1}
		_, err = backup.Init(t.Context(), st, newKey, rand.Reader)
		must(t, err)
		c.writeFor(10)
		if uploaded := c.objects("*/*"); len(uploaded) > 0 {
			t.Fatalf("the nodes used the old key for %v", uploaded)
		}
		for _, n := range c.describeArchive(0).GetNodes() {
			if !strings.Contains(n.GetProblem(), "different key") {
				t.Errorf("the status does not mention the key: %v", n)
			}
		}
		must(t, os.WriteFile(c.first.ArchiveKey, []byte(newKey.Text()), 0o600))
		c.wantUsable(c.first)

		c.Stop(2) // the feed needs the archive for this node's changes
		feed := c.startWatch(c.ClientAt(0), "default", client.WatchOptions{From: beforeSwitch})
		c.Eventually("the feed fails", func() bool { return feed.lastErr() != nil })
		if err := feed.lastErr(); !strings.Contains(err.Error(), "another archive") {
			t.Errorf("the feed failed with %v", err)
		}
	})
}

func TestArchiveSwitchIgnoresNewAddress(t *testing.T) {
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		before, same := c.describeArchive(0).GetFullBackup().GetRequestedMs(), c.first
		same.Archive = "file://" + same.Archive
		c.restartWith(same, 0, 1, 2)
		time.Sleep(70 * time.Second)
		if c.describeArchive(0).GetFullBackup().GetRequestedMs() != before {
			t.Error("a full backup was requested for an unchanged archive")
		}
	})
}

func TestArchiveSwitchWithNodeDown(t *testing.T) {
	long.Test(t)
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		var second config.Config
		newArchiveConfigurer(t)(0, &second)
		for i := range c.Size() {
			c.Configure(i, func(cfg *config.Config) { cfg.Archive, cfg.ArchiveKey = second.Archive, second.ArchiveKey })
			c.Stop(i)
			if i < 2 {
				c.Start(i)
			}
		}
		time.Sleep(7 * time.Minute)
		c.Start(2)
		c.WaitReady()
		c.wantUsable(second)
	})
}

func TestUploadsWithUnreadableMarker(t *testing.T) {
	backend := memarchive.New()
	versioned := memarchive.NewVersioned(backend.Store()).Store()
	testSwitchIn(t, versioned, func(t *testing.T, c *switchingCluster) {
		cold := slices.DeleteFunc(backend.Names(), func(name string) bool {
			return name != archive.MarkerName && !strings.Contains(name, archive.MetadataPrefix)
		})
		backend.SetFailureHook(func(operation, name string) error {
			if operation == "read" && slices.Contains(cold, name) {
				return store.ErrCold
			}
			return nil
		})
		c.restartWith(c.first, 0, 1, 2)
		c.wantRestorable()

		backend.SetFailureHook(nil)
		must(t, versioned.Delete(t.Context(), archive.MarkerName))
		c.restartWith(c.first, 0)
		c.wantRestorable()
		must(t, versioned.Replace(t.Context(), archive.MarkerName, strings.NewReader("garbage"), 7))
		c.restartWith(c.first, 1)
		c.wantRestorable()

		must(t, versioned.Delete(t.Context(), archive.MarkerName))
		_, err := backup.Init(t.Context(), versioned, archive.Key{1}, rand.Reader)
		must(t, err)
		time.Sleep(time.Second)
		before := len(backend.Names())
		c.writeFor(10)
		if n := len(backend.Names()) - before; n > 0 {
			t.Errorf("%d objects were uploaded with the replaced key", n)
		}
	})
}

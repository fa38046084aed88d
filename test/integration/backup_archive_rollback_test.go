package integration

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	archivehistory "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Each node process archives its own log. After a disk rollback, the new process's log covers the
// previous process's time span but lacks its writes. If the previous log is lost, both restore
// planning and Verify must report it.
func TestLostLogBeforeADiskRollback(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		configure := withLongRequestTimeout(newArchiveConfigurer(t))
		var cfg config.Config
		configure(0, &cfg)
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: configure})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createBucket(&pb.Bucket{Name: "b"})
		c.Stop(1)
		rollBackDisk := c.SnapshotDisk(1)
		logFolders := func() []string {
			folders, err := filepath.Glob(filepath.Join(cfg.Archive, "*", "log", "*", "*"))
			must(t, err)
			return folders
		}
		earlier := logFolders()
		c.startAndWaitReady(1)
		c.waitArchived(0) // the first segments after a restart contain the writes of all nodes
		sleepUntilNextSecond()
		c.put(1, &pb.PutRequest{Bucket: "b", Key: key("k", ""), Value: []byte("v")})
		c.waitArchived(0)
		c.waitArchived(0)
		c.Stop(1)
		lost := slices.DeleteFunc(logFolders(), func(folder string) bool { return slices.Contains(earlier, folder) })
		if len(lost) != 1 {
			t.Fatalf("new processes: %v, want one", lost)
		}
		at := time.Now()
		rollBackDisk()
		c.startAndWaitReady(1)
		c.waitArchived(0)
		c.waitArchived(0)

		archiveStore, secret, folder := openArchiveFolder(t, cfg)
		nodeLog := "log/" + filepath.Base(filepath.Dir(lost[0]))
		verifyNamesLog := func() bool {
			report := verifyArchive(t, cfg)
			return slices.ContainsFunc(report.Problems, func(p maintenance.Problem) bool { return strings.Contains(p.Description, nodeLog) })
		}
		// Unlike a restore, this replay plan does not depend on when the full backups were taken.
		replay := func() error {
			h, err := archivehistory.Read(t.Context(), archiveStore.Sub(folder), secret)
			must(t, err)
			end := archive.BoundaryBefore(at)
			_, err = h.PlanChangesFromLog(t.Context(), archivehistory.Bucket{}, end.Boundary(), end)
			return err
		}
		if err := replay(); err != nil || verifyNamesLog() {
			t.Fatalf("the intact archive is reported as incomplete: %v", err)
		}
		must(t, os.RemoveAll(lost[0]))
		if err := replay(); err == nil || !strings.Contains(err.Error(), nodeLog) {
			t.Errorf("replay: %v, want a refusal that names %s", err, nodeLog)
		}
		if !verifyNamesLog() {
			t.Errorf("verify does not name %s", nodeLog)
		}
	})
}

// openArchiveFolder opens an archive, and returns the folder of its only cluster.
func openArchiveFolder(t testing.TB, cfg config.Config) (s *store.Store, secret archive.Key, folder string) {
	t.Helper()
	text, err := os.ReadFile(cfg.ArchiveKey)
	must(t, err)
	secret, err = archive.ParseKey(text)
	must(t, err)
	s, err = store.Open(cfg.Archive, store.Options{})
	must(t, err)
	folders, err := archivehistory.ListClusterFolders(t.Context(), s)
	must(t, err)
	return s, secret, folders[0]
}

// verifyArchive reads every object of an archive's only cluster.
func verifyArchive(t testing.TB, cfg config.Config) *maintenance.Report {
	t.Helper()
	s, secret, folder := openArchiveFolder(t, cfg)
	a, err := maintenance.Open(t.Context(), maintenance.Options{
		Store: s, Key: secret, Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata,
	})
	must(t, err)
	report, err := a.Verify(t.Context(), folder, 1)
	must(t, err)
	return report
}

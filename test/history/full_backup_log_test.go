package history

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

const backupFinished = "finished this node's part of a full backup"

// wantLogged checks how many lines in the log of the first node contain a text.
func (f *fixture) wantLogged(when, text string, want int) {
	f.t.Helper()
	if got := strings.Count(f.Log(0), text); got != want {
		f.t.Errorf("%s: %q was logged %d times, want %d", when, text, got, want)
	}
}

func TestEachFullBackupIsLoggedOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := startWithoutBackups(t, 1, func(c *config.Config) {
			c.BaseInterval, c.RepairInterval = 5*time.Minute, time.Minute
		})
		// A second replication group makes each backup span several objects.
		_, _, err := f.db.CreateBucket(t.Context(), client.Bucket{Name: "b", N: 1})
		must(0, err)
		f.setArchiving(true)
		time.Sleep(time.Minute)
		f.wantLogged("after the first backup", backupFinished, 1)
		f.fullBackup()
		f.wantLogged("after a requested backup", backupFinished, 2)
		time.Sleep(4 * time.Minute)
		f.wantLogged("after a periodic backup", backupFinished, 3)
		f.Stop(0)
		f.restart(0)
		time.Sleep(time.Minute)
		f.wantLogged("after a restart", backupFinished, 3)
	})
}

func TestProvisionalAndCompleteBackupAreLogged(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := startWithoutBackups(t, 3, func(*config.Config) {})
		f.db = client.Through(f.Conn(0))
		f.Stop(2)
		time.Sleep(10 * time.Second)
		f.setArchiving(true)
		time.Sleep(time.Minute)
		f.wantLogged("during the outage", backupFinished, 1)
		f.wantLogged("during the outage", "provisional=0", 0)
		f.restart(2)
		time.Sleep(2 * time.Minute)
		f.wantLogged("after the outage", backupFinished, 2)
		f.wantLogged("after the outage", "provisional=0", 1)
	})
}

func TestFailingFullBackupIsLoggedOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := startWithoutBackups(t, 1, func(*config.Config) {})
		folder := filepath.Join(strings.TrimPrefix(f.archive.Location, "file://"), hex.EncodeToString(must(f.Status(0)).GetClusterId()))
		must(0, os.MkdirAll(folder, 0o700))
		obstacle := filepath.Join(folder, string(archive.KindFullBackup))
		must(0, os.WriteFile(obstacle, nil, 0o600))
		f.setArchiving(true)
		time.Sleep(2 * time.Minute)
		f.wantLogged("while it fails", "level=WARN msg=\"full backup failed", 1)
		f.wantLogged("while it fails", backupFinished, 0)
		must(0, os.Remove(obstacle))
		time.Sleep(time.Minute)
		f.wantLogged("after the repair", backupFinished, 1)
	})
}

package devcmd

import (
	"crypto/rand"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/backupcmd"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

func TestPruningDeletesOldObjects(t *testing.T) {
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	setup, key := backupcmd.ArchiveSetup{Location: t.TempDir(), KeyFile: filepath.Join(t.TempDir(), "key")},
		archive.Key{1}
	must(t, os.WriteFile(setup.KeyFile, []byte(key.Text()), 0o600))
	st, err := store.Open(setup.Location, store.Options{})
	must(t, err)
	_, err = backup.Init(t.Context(), st, key, rand.Reader)
	must(t, err)
	disk := vfs.NewMem()
	runCluster := func(t *testing.T) {
		cluster := memcluster.StartWithOptions(t, func(o *node.Options) {
			o.FS = disk
			o.Config.Archive, o.Config.ArchiveKey, o.Config.BaseInterval = setup.Location, setup.KeyFile, 25*time.Second
		}, "default")
		c, err := client.Open(t.Context(), cluster.Addrs(), client.DialWith(cluster.Dial))
		must(t, err)
		defer c.Close()
		must(t, c.SetArchiving(t.Context(), true))
		for range 6 {
			_, err := c.Set(t.Context(), "default", client.NewKey("k", ""), nil)
			must(t, err)
			time.Sleep(10 * time.Second)
		}
	}
	start := time.Now().Truncate(time.Hour) // pruning also checks the real modification times of files
	// Retention counts back from the latest restorable time, so the cluster must run again.
	var first []string // the log objects of the first run
	for _, days := range []time.Duration{0, retentionDays - 1, retentionDays + 2} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(start) + days*24*time.Hour)
			runCluster(t)
			defer startPruning(t.Context(), setup, slog.New(slog.NewTextHandler(t.Output(), nil)))()
			synctest.Wait()
		})
		logs, err := filepath.Glob(filepath.Join(setup.Location, "*", string(archive.KindLog), "*", "*", "*"))
		if must(t, err); days == 0 {
			first = logs
		}
		deleted := slices.ContainsFunc(first, func(name string) bool { return !slices.Contains(logs, name) })
		if want := days > retentionDays; deleted != want {
			t.Errorf("after %d days: deleted = %t, want %t", days, deleted, want)
		}
	}
}

package cli

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// clockError puts every timestamp from the wrong clock on the next day, because fake time starts at
// midnight on January 1, 2000.
const (
	clockError = 30 * time.Hour
	wrongDay   = "20000102T"
)

// busyCluster is a restartable cluster with TLS, backups, users, a dropped bucket and a ring history.
type busyCluster struct {
	cli
	archive *memarchive.Backend
	options []node.Options
}

func startBusyCluster(t *testing.T) *busyCluster {
	c := &busyCluster{archive: memarchive.New()}
	key, err := archive.NewKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	keyFile := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(keyFile, []byte(key.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Init(t.Context(), c.archive.Store(), key, rand.Reader); err != nil {
		t.Fatal(err)
	}
	certs := filepath.Join(t.TempDir(), "certs")
	cli{}.mustRun(t, "cert", "init", "--cluster", "test", "--dir", certs)
	c.environ = []string{"STARLING_CERT_DIR=" + certs}
	c.cluster = memcluster.StartWithOptions(t, func(o *node.Options) {
		o.FS = vfs.NewMem()
		o.API = servercmd.NewAPI
		o.OpenArchive = func(string, store.Options) (*store.Store, error) { return c.archive.Store(), nil }
		o.Config.Archive, o.Config.ArchiveKey = "/archive", keyFile
		o.Config.Certs = certs
		o.Config.Partitions = 8
		o.Config.RepairInterval = 10 * time.Second
		c.options = append(c.options, *o)
	}, "eu/a", "eu/b", "us/a")
	c.mustRunLines(t, "backup enable", "user grant ann view", "set k v -w all", "bucket create dropped",
		"bucket drop dropped", "cluster weight n1 2", "cluster apply")
	time.Sleep(10 * time.Second)
	return c
}

// restart starts the nodes with the given numbers from their disks.
func (c *busyCluster) restart(t *testing.T, numbers ...int) {
	for _, number := range numbers {
		c.cluster.StartNode(t, func(o *node.Options) { *o = c.options[number-1] })
	}
}

// wantRecovery checks that nothing from the wrong clock remains. The last three nodes must be running.
func (c *busyCluster) wantRecovery(t *testing.T) {
	t.Helper()
	corrected := time.Now()
	time.Sleep(90 * time.Second)
	for _, n := range c.cluster.Nodes[len(c.cluster.Nodes)-3:] {
		if reason := n.Real().NotReady(); reason != "" {
			t.Fatalf("%s is not ready: %s", n.Name, reason)
		}
		for _, w := range n.Real().Store().WatermarkStore().All() {
			if at := w.LowWatermark.Time(); at.Before(corrected) || at.After(time.Now()) {
				t.Fatalf("%s has a low watermark of %v at %v", n.Name, at, time.Now())
			}
		}
	}
	c.mustRunLines(t, "set k later -w all --strict")
	if i := slices.IndexFunc(c.archive.Names(), func(name string) bool { return strings.Contains(name, wrongDay) }); i >= 0 {
		t.Errorf("the archive has the object %s", c.archive.Names()[i])
	}
}

func TestLoneNodeRecoversFromFastClock(t *testing.T) {
	t.Run("at boot", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startBusyCluster(t)
			c.stopNodes(1, 2, 3)
			c.cluster.SetClockOffset(clockError)
			c.restart(t, 1)
			time.Sleep(2 * time.Minute)
			c.cluster.SetClockOffset(0)
			c.restart(t, 2, 3)
			c.wantRecovery(t)
		})
	})
	t.Run("after a jump", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := startBusyCluster(t)
			c.stopNodes(1, 2)
			time.Sleep(30 * time.Second)
			c.cluster.SetClockOffset(clockError)
			time.Sleep(2 * time.Minute)
			c.cluster.SetClockOffset(0)
			c.restart(t, 1, 2)
			c.wantRecovery(t)
		})
	})
}

func TestLoneNodeArchivesItsWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startBusyCluster(t)
		c.mustRunLines(t, "bucket create weak --conflict lww -r one -w one")
		c.stopNodes(1, 2, 3)
		time.Sleep(time.Minute)
		c.restart(t, 1)
		time.Sleep(30 * time.Second)
		c.wantLine(t, "set k alone -b weak --addr n1:7400", cmdenv.ExitOK)
		written := archive.BoundaryBefore(time.Now())
		time.Sleep(10 * time.Second)
		if !slices.ContainsFunc(c.archive.Names(), func(object string) bool {
			_, object, _ = strings.Cut(object, "/log/")
			name, ok := archive.ParseName("log/" + object)
			return ok && name.End > written
		}) {
			t.Errorf("no log object ends after %v: %q", written, c.archive.Names())
		}
	})
}

//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286 && !release_dbc9d3c5 && !release_eec294f3 && !release_114fb7af

package writer

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/compat/release"
)

// TestWriteOutage generates outage.tar.gz, a cluster that enabled backups while a node was down.
func TestWriteOutage(t *testing.T) {
	if *writeFlag == "" {
		t.Fatal("the -write flag is required")
	}
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(written))
		initArchive(t, dir)
		c := testcluster.New(t, testcluster.Options{
			Nodes: nodes, RealDisk: true,
			Configure: func(i int, o *config.Config) {
				o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
				configureArchive(dir, o)
			},
		})
		w := &writer{t: t, c: c, cl: c.Client(), dir: dir, keys: map[string][]client.Key{}}
		w.must(w.cl.SetSelfHealing(t.Context(), client.SelfHealingChange{Disks: client.DisksEphemeral}))
		w.create(client.Bucket{Name: "stock", Strict: true})
		w.create(client.Bucket{Name: "last", Conflict: client.ConflictLWW}) // for awaitArchive
		w.put("stock", "before the outage", "", "value", client.W(client.All))
		w.fillLargeLeaf()
		w.stopWithOnlyCopy()

		w.put("stock", "before the backup", "", "value")
		w.put("queue", "jobs", "missed", "value")
		w.must(nil, w.cl.SetArchiving(t.Context(), true))
		c.EventuallyWithin(3*time.Minute, "the provisional backup is done", func() bool {
			time.Sleep(time.Second)
			a, err := w.cl.DescribeArchive(t.Context())
			return err == nil && a.FullBackup != nil && a.FullBackup.Done && a.FullBackup.Provisional > 0
		})
		w.put("stock", "after the backup", "", "value")
		w.awaitArchive()
		for i := range away {
			c.Stop(i)
		}
		w.must(nil, release.Pack(dir, filepath.Join(*writeFlag, "outage.tar.gz")))
	})
}

// fillLargeLeaf gives one partition key more than 32 items and 1 MiB on every node, so that its later writes
// enter the leaf log.
func (w *writer) fillLargeLeaf() {
	w.t.Helper()
	w.create(client.Bucket{Name: "queue", N: nodes})
	for i := range 40 {
		w.put("queue", "jobs", fmt.Sprint(i), strings.Repeat("x", 32<<10), client.W(client.All))
	}
}

// stopWithOnlyCopy stops the node that is away after it alone has acknowledged a write.
func (w *writer) stopWithOnlyCopy() {
	w.t.Helper()
	var key string
	for i := 0; key == ""; i++ {
		if owners, _ := w.c.Owners("stock", fmt.Append(nil, "weak ", i)); slices.Contains(owners, away) {
			key = fmt.Sprint("weak ", i)
		}
	}
	w.c.Isolate(away)
	w.awaitDown(away)
	w.must(client.Through(w.c.Conn(away)).Put(w.t.Context(), "stock", client.NewKey(key, ""), []byte("value"), client.W(client.One)))
	w.c.Stop(away) // its links stay cut, or they would deliver the messages that it has sent
	w.cl = w.c.Client()
}

package node_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

const stagingFreeBytes = 16 << 20

// stagingDisk always reports stagingFreeBytes, and records whether a temporary file of a full backup
// exceeded them.
type stagingDisk struct {
	vfs.FS
	numFiles, numTooLarge atomic.Int64
}

func (d *stagingDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: stagingFreeBytes, TotalBytes: 1 << 30}, nil
}

func (d *stagingDisk) Remove(path string) error {
	if info, err := d.Stat(path); err == nil && strings.HasPrefix(d.PathBase(path), "base-") {
		d.numFiles.Add(1)
		if info.Size() > stagingFreeBytes {
			d.numTooLarge.Add(1)
		}
	}
	return d.FS.Remove(path)
}

func TestFullBackupOfPartitionLargerThanFreeSpace(t *testing.T) {
	long.Test(t)
	for _, numItems := range []int{30, 300} {
		synctest.Test(t, func(t *testing.T) {
			w := newProxyFixture(t)
			disk := &stagingDisk{FS: vfs.NewMem()}
			c := memcluster.StartWithOptions(t, func(o *node.Options) {
				o.Config.Archive, o.Config.ArchiveKey = "memory", w.keyFile
				o.Config.Partitions = 16
				o.Config.DiskReserve = 2 << 20
				o.FS = disk
				o.OpenArchive = func(string, store.Options) (*store.Store, error) { return w.archiveBackend.Store(), nil }
			}, "default")
			db, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
			must(t, err)
			defer db.Close()
			want := map[string]map[string][]byte{"a": {}, "b": {}}
			for bucket, items := range want {
				_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: bucket, N: 1})
				must(t, err)
				// The items are in the last 256 leaves of partition 1, where its backup does not expect them.
				for i := 0; len(items) < numItems; i++ {
					name := fmt.Sprint(i)
					if ring.TokenOf(c.Nodes[0].Real().BucketID(bucket), []byte(name))>>56 != 0x1f {
						continue
					}
					items[name] = make([]byte, 64<<10)
					rand.Read(items[name])
					_, err := db.Set(t.Context(), bucket, client.NewKey(name, ""), items[name])
					must(t, err)
				}
			}
			time.Sleep(3 * time.Second)
			must(t, db.SetArchiving(t.Context(), true))
			// Bucket a3 depends on the full backup that the restore of a2 writes.
			for _, r := range []client.RestoreRequest{{Bucket: "a", To: "a2"}, {Bucket: "b", To: "b2"}, {Bucket: "a2", To: "a3"}} {
				time.Sleep(3 * time.Minute)
				r.Apply = true
				_, err := db.RestoreBucket(t.Context(), r)
				must(t, err)
				time.Sleep(time.Minute)
				for name, value := range want[r.To[:1]] {
					got, err := db.Get(t.Context(), r.To, client.NewKey(name, ""))
					if err != nil || !got.Found() || !bytes.Equal(got.Versions[0].Value, value) {
						t.Fatalf("item %s of %s differs: %v", name, r.To, err)
					}
				}
			}
			if disk.numFiles.Load() == 0 || disk.numTooLarge.Load() > 0 {
				t.Errorf("%d of %d temporary files exceeded the free space", disk.numTooLarge.Load(), disk.numFiles.Load())
			}
		})
	}
}

package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

const stagingFreeBytes = 16 << 20

// stagingDisk always reports stagingFreeBytes, and records whether a temporary file of a full backup
// exceeded them.
type stagingDisk struct {
	vfs.FS
	failLargeWrites       atomic.Bool // applies to the temporary files of full backups
	isFull                atomic.Bool // makes those writes fail for lack of space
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

func (d *stagingDisk) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := d.FS.Create(path, category)
	if err == nil && d.failLargeWrites.Load() && strings.HasPrefix(d.PathBase(path), "base-") {
		if d.isFull.Load() {
			return smallWritesFile{file, syscall.ENOSPC}, nil
		}
		return smallWritesFile{file, errors.New("injected write error")}, nil
	}
	return file, err
}

// smallWritesFile fails every write that is large enough to hold an item of fillBucket.
type smallWritesFile struct {
	vfs.File
	err error
}

func (f smallWritesFile) Write(b []byte) (int, error) {
	if len(b) >= 32<<10 {
		return 0, f.err
	}
	return f.File.Write(b)
}

// stagingNode is a single node with 16 partitions and little free space.
type stagingNode struct {
	*testing.T
	disk    *stagingDisk
	cluster *memcluster.Cluster
	db      *client.Client
}

func startStagingNode(w *archiveProxyFixture, archiveStore *store.Store) *stagingNode {
	disk := &stagingDisk{FS: vfs.NewMem()}
	c := memcluster.StartWithOptions(w, func(o *node.Options) {
		o.Config.Archive, o.Config.ArchiveKey = "memory", w.keyFile
		o.Config.Partitions = 16
		o.Config.DiskReserve = 2 << 20
		o.FS = disk
		o.OpenArchive = func(string, store.Options) (*store.Store, error) { return archiveStore, nil }
	}, "default")
	db, err := client.Open(w.Context(), c.Addrs(), client.DialWith(c.Dial))
	must(w, err)
	w.Cleanup(func() { must(w, db.Close()) })
	return &stagingNode{T: w.T, disk: disk, cluster: c, db: db}
}

// fillBucket creates a bucket and returns its items. They are in the last 256 leaves of partition 1,
// where its backup does not expect them.
func (n *stagingNode) fillBucket(bucket string, numItems int) map[string][]byte {
	_, _, err := n.db.CreateBucket(n.Context(), client.Bucket{Name: bucket, N: 1})
	must(n, err)
	items := map[string][]byte{}
	for i := 0; len(items) < numItems; i++ {
		name := fmt.Sprint(i)
		if ring.TokenOf(hooks(n.cluster.Nodes[0].Real()).BucketID(bucket), []byte(name))>>56 != 0x1f {
			continue
		}
		items[name] = make([]byte, 64<<10)
		rand.Read(items[name])
		_, err := n.db.Set(n.Context(), bucket, client.NewKey(name, ""), items[name])
		must(n, err)
	}
	time.Sleep(3 * time.Second)
	return items
}

// checkRestore waits for the full backup of a bucket, restores it and compares the result with want.
func (n *stagingNode) checkRestore(from, to string, want map[string][]byte) {
	time.Sleep(3 * time.Minute)
	_, err := n.db.RestoreBucket(n.Context(), client.RestoreRequest{Bucket: from, To: to, Apply: true})
	must(n, err)
	time.Sleep(time.Minute)
	for name, value := range want {
		got, err := n.db.Get(n.Context(), to, client.NewKey(name, ""))
		if err != nil || !got.Found() || !bytes.Equal(got.Versions[0].Value, value) {
			n.Fatalf("item %s of %s differs: %v", name, to, err)
		}
	}
}

func TestFullBackupOfPartitionLargerThanFreeSpace(t *testing.T) {
	long.Test(t)
	for _, numItems := range []int{30, 300} {
		synctest.Test(t, func(t *testing.T) {
			w := newProxyFixture(t)
			n := startStagingNode(w, w.archiveBackend.Store())
			a := n.fillBucket("a", numItems)
			b := n.fillBucket("b", numItems)
			must(t, n.db.SetArchiving(t.Context(), true))
			n.checkRestore("a", "a2", a)
			n.checkRestore("b", "b2", b)
			n.checkRestore("a2", "a3", a) // depends on the full backup that the restore of a2 wrote
			if n.disk.numFiles.Load() == 0 || n.disk.numTooLarge.Load() > 0 {
				t.Errorf("%d of %d temporary files exceeded the free space", n.disk.numTooLarge.Load(), n.disk.numFiles.Load())
			}
		})
	}
}

func TestFullBackupResumesSoonAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newProxyFixture(t)
		n := startStagingNode(w, w.archiveBackend.Store())
		n.fillBucket("a", 3)
		n.disk.isFull.Store(true)
		must(t, n.db.SetArchiving(t.Context(), true))
		for _, fails := range []bool{true, false} {
			n.disk.failLargeWrites.Store(fails)
			time.Sleep(90 * time.Second)
			status, err := n.db.DescribeArchive(t.Context())
			must(t, err)
			if status.FullBackup.Done == fails {
				t.Errorf("full backup: got %+v, want Done = %t", status.FullBackup, !fails)
			}
		}
	})
}

// A split gives the number of a partly uploaded partition to another range of the ring.
func TestFullBackupAcrossPartitionSplit(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := newProxyFixture(t)
		direct := w.archiveBackend.Store()
		var n *stagingNode
		var didSplit atomic.Bool
		var overrides memarchive.Overrides
		overrides.Create = func(ctx context.Context, path string, object io.Reader, size int64) error {
			// Only an object with some of the items is this large.
			if size > 1<<20 && !didSplit.Swap(true) {
				split := client.RingChange{Kind: client.SplitPartitions, Partitions: 32}
				_, stageErr := n.db.StageChanges(ctx, client.Staging{Changes: []client.RingChange{split}})
				_, _, applyErr := n.db.ApplyChanges(ctx, "")
				if err := errors.Join(stageErr, applyErr); err != nil {
					t.Error(err)
				}
			}
			return direct.Create(ctx, path, object, size)
		}
		n = startStagingNode(w, overrides.Apply(direct))
		items := n.fillBucket("a", 150)
		must(t, n.db.SetArchiving(t.Context(), true))
		n.checkRestore("a", "copy", items)
		if got := n.cluster.Nodes[0].Real().Epoch().Partitions(); got != 32 {
			t.Errorf("the ring has %d partitions, want 32", got)
		}
		for _, path := range w.archiveBackend.Names() {
			folder, name, _ := strings.Cut(path, "/")
			if parsed, ok := archive.ParseName(name); !ok || parsed.Kind != archive.KindFullBackup {
				continue
			}
			object, err := archived.Open(t.Context(), direct.Sub(folder), w.key, name)
			must(t, err)
			_, err = object.FullBackupHeader()
			must(t, err)
		}
	})
}

// A split gives the range of a failed partition the numbers of two partitions that were backed up.
func TestFailedFullBackupAcrossPartitionSplit(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := newProxyFixture(t)
		n := startStagingNode(w, w.archiveBackend.Store())
		checkDone := func(want bool) {
			t.Helper()
			status, err := n.db.DescribeArchive(t.Context())
			must(t, err)
			if status.FullBackup.Done != want {
				t.Errorf("full backup: got %+v, want Done = %t", status.FullBackup, want)
			}
		}
		items := n.fillBucket("a", 3)
		n.disk.failLargeWrites.Store(true)
		must(t, n.db.SetArchiving(t.Context(), true))
		time.Sleep(3 * time.Minute)
		checkDone(false)

		split := client.RingChange{Kind: client.SplitPartitions, Partitions: 32}
		_, err := n.db.StageChanges(t.Context(), client.Staging{Changes: []client.RingChange{split}})
		must(t, err)
		_, _, err = n.db.ApplyChanges(t.Context(), "")
		must(t, err)
		time.Sleep(11 * time.Minute) // longer than the retry delay
		checkDone(false)

		n.disk.failLargeWrites.Store(false)
		time.Sleep(11 * time.Minute)
		checkDone(true)
		n.checkRestore("a", "copy", items)
	})
}

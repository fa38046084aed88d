package cli

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

// smallDisk is a file system whose free space shrinks as its files grow.
type smallDisk struct {
	vfs.FS
	mu                   sync.Mutex
	capacity, lowestFree int64
	numSorts             int // attempts to restore
}

func (d *smallDisk) usedBytes(path string) (total int64) {
	if info, err := d.Stat(path); err == nil && !info.IsDir() {
		return info.Size()
	}
	names, _ := d.List(path) // the path may have just been removed
	for _, name := range names {
		total += d.usedBytes(d.PathJoin(path, name))
	}
	return total
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	free := max(d.capacity-d.usedBytes("/"), 0)
	d.lowestFree = min(d.lowestFree, free)
	return vfs.DiskUsage{AvailBytes: uint64(free), TotalBytes: uint64(d.capacity)}, nil
}

// RemoveAll records the space that temporary files have used.
func (d *smallDisk) RemoveAll(path string) error {
	_, _ = d.GetDiskUsage(path)
	if _, err := d.Stat(path); err == nil && d.PathBase(path) == "restore" {
		d.mu.Lock()
		d.numSorts++
		d.mu.Unlock()
	}
	return d.FS.RemoveAll(path)
}

func (d *smallDisk) setFree(free int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = d.usedBytes("/") + free
	d.lowestFree = free
}

const (
	// As in production, the half reserve that background work leaves must exceed the memtable's contents,
	// because ingesting a table can force a flush.
	smallDiskReserve = 12 << 20
	// backgroundFloor is the free space at which background work stops.
	backgroundFloor = smallDiskReserve * 3 / 2
)

// withSmallDisk runs a test on one node whose bucket carts holds 4 MB.
func withSmallDisk(t *testing.T, free int64, test func(*testing.T, cli, *client.Client, *smallDisk)) {
	s := scenario{dir: t.TempDir()}
	configure := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		disk := &smallDisk{FS: vfs.NewMem(), capacity: 1 << 30}
		c := cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
			configure(&o.Config)
			o.Config.DiskReserve = smallDiskReserve
			o.Config.MemTableBytes = 64 << 20 // Pebble flushes at half of this, which would change the free space
			o.FS = disk
		}, "default")}
		c.mustRun(t, "backup", "enable")
		c.mustRun(t, "bucket", "create", "carts", "-n", "1")
		time.Sleep(3 * time.Minute)
		db, err := client.Open(t.Context(), c.cluster.Addrs(), client.DialWith(c.cluster.Dial))
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, 100_000)
		for i := range 40 {
			_, _ = random.Read(value)
			if _, err := db.Set(t.Context(), "carts", client.Key{Partition: fmt.Append(nil, i)}, value); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(20 * time.Second)
		disk.setFree(free)
		time.Sleep(20 * time.Second) // the spool deletes its uploaded files to make room
		disk.setFree(free)
		time.Sleep(2 * time.Second)
		test(t, c, db, disk)
	})
}

func (d *smallDisk) wantReserveIntact(t *testing.T, wantSorts int) {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lowestFree < smallDiskReserve || d.numSorts != wantSorts {
		t.Errorf("only %d bytes were free, after %d attempts to restore", d.lowestFree, d.numSorts)
	}
}

func TestRestoreWaitsForDiskSpace(t *testing.T) {
	for name, free := range map[string]int64{"no space to sort": backgroundFloor + 1<<20, "no space to write": backgroundFloor + 5<<20} {
		t.Run(name, func(t *testing.T) {
			withSmallDisk(t, free, func(t *testing.T, c cli, db *client.Client, disk *smallDisk) {
				plan := c.run(t, "restore", "carts", "--at", "latest", "--to", "copy")
				if !strings.Contains(plan.stderr, "needs about 8.0 MiB") {
					t.Errorf("the dry run does not state the space: %s", plan.stderr)
				}
				quick, err := db.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "carts", To: "copy", SkipEstimate: true})
				if err != nil || quick.NodeBytes != 0 {
					t.Errorf("with SkipEstimate: %+v, %v", quick, err)
				}
				if _, err := db.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "carts", To: "copy", Apply: true}); err != nil {
					t.Fatal(err)
				}
				for range 20 {
					time.Sleep(time.Second)
					c.mustRun(t, "set", "live", "value")
				}
				disk.wantReserveIntact(t, 1)
				if status := c.run(t, "backup", "status"); !strings.Contains(status.out+status.stderr, "MiB free") {
					t.Errorf("the status does not name the cause: %+v", status)
				}
				enough := int64(backgroundFloor + 9<<20) // the stated space
				if name == "no space to write" {
					enough += 7 << 20 // ingesting over the first attempt's items can flush the source's too
				}
				disk.setFree(enough)
				time.Sleep(20 * time.Second)
				if got := c.run(t, "get", "39", "-b", "copy"); got.stderr != "" {
					t.Errorf("%s\n%+v", got.stderr, c.run(t, "backup", "status"))
				}
				disk.wantReserveIntact(t, 2)
			})
		})
	}
}

func TestUndoLeavesDiskReserve(t *testing.T) {
	withSmallDisk(t, backgroundFloor+1<<20, func(t *testing.T, c cli, _ *client.Client, disk *smallDisk) {
		if r := c.run(t, "undo", "carts", "--from", "50s", "--to", "40s"); r.code == 0 || !strings.Contains(r.stderr, "MiB free") {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
		disk.wantReserveIntact(t, 0)
	})
}

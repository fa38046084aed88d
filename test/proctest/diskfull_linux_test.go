package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

// smallDisk is a small tmpfs mounted on a node's data directory.
type smallDisk struct {
	t   *testing.T
	dir string
}

// moveToSmallDisk moves a stopped node's data directory to a tmpfs of the given size.
func moveToSmallDisk(t *testing.T, n *Node, size string) *smallDisk {
	t.Helper()
	aside := n.Dir + ".aside"
	if err := errors.Join(os.Rename(n.Dir, aside), os.Mkdir(n.Dir, 0o750)); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", n.Dir, "tmpfs", 0, "size="+size); err != nil {
		t.Skipf("a small file system can't be mounted: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(n.Dir, syscall.MNT_DETACH) })
	if err := os.CopyFS(n.Dir, os.DirFS(aside)); err != nil {
		t.Fatal(err)
	}
	return &smallDisk{t, n.Dir}
}

func (d *smallDisk) freeBytes() int64 {
	d.t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(d.dir, &s); err != nil {
		d.t.Fatal(err)
	}
	return int64(s.Bavail) * s.Bsize
}

// fill grows a filler file until at most leave bytes are free.
func (d *smallDisk) fill(leave int64) {
	d.t.Helper()
	f, err := os.OpenFile(filepath.Join(d.dir, "foreign"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		d.t.Fatal(err)
	}
	block := make([]byte, 64<<10)
	for err == nil && d.freeBytes() > leave {
		_, err = f.Write(block)
	}
	if err != nil && !errors.Is(err, syscall.ENOSPC) {
		d.t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		d.t.Fatal(err)
	}
}

// hasBallast reports whether the node's ballast file has disk space allocated.
func (d *smallDisk) hasBallast() bool {
	info, err := os.Stat(filepath.Join(d.dir, "ballast"))
	if err != nil {
		return false
	}
	return info.Sys().(*syscall.Stat_t).Blocks*512 >= 1<<20
}

// removeFiller removes the filler file.
func (d *smallDisk) removeFiller() {
	d.t.Helper()
	if err := os.Remove(filepath.Join(d.dir, "foreign")); err != nil {
		d.t.Fatal(err)
	}
}

// fullDiskCluster is a test cluster in which one node, the victim, has a small disk.
type fullDiskCluster struct {
	*Cluster
	t      *testing.T
	victim int
	disk   *smallDisk
	// Clients configured with every node's address, and with only the victim's.
	clusterClient, victimClient *client.Client
	epoch                       *ring.Epoch
	unreplicatedBucket          client.Bucket // has N=1

	ackedKeys map[string][]client.Key // acknowledged, by bucket
}

const unreplicatedBucketName = "single"

// put writes a new key and, if the write is acknowledged, records the key for verification.
func (f *fullDiskCluster) put(cl *client.Client, bucket, key string, opts ...client.CallOption) error {
	k := client.NewKey(key, "")
	_, err := cl.Put(context.Background(), bucket, k, []byte("value of "+key), opts...)
	if err == nil {
		f.ackedKeys[bucket] = append(f.ackedKeys[bucket], k)
	}
	return err
}

func (f *fullDiskCluster) mustPut(cl *client.Client, bucket, key string, opts ...client.CallOption) {
	f.t.Helper()
	if err := f.put(cl, bucket, key, opts...); err != nil {
		f.t.Fatalf("put %q into %s: %v", key, bucket, err)
	}
}

// victimOnlyKey returns the nth key of which the victim holds the only copy.
func (f *fullDiskCluster) victimOnlyKey(nth int) string {
	f.t.Helper()
	id := f.victimID()
	for i := 0; ; i++ {
		key := fmt.Sprint("only", i)
		owners := f.epoch.Base.Owners(f.epoch.Base.PartitionOf(ring.TokenOf(f.unreplicatedBucket.ID, []byte(key))), 1)
		if owners[0] != id {
			continue
		}
		if nth--; nth < 0 {
			return key
		}
	}
}

func (f *fullDiskCluster) victimID() ring.NodeID {
	f.t.Helper()
	st, err := f.clusterClient.Status(context.Background())
	if err != nil {
		f.t.Fatal(err)
	}
	for _, n := range st.Nodes {
		if n.Name == f.Node(f.victim).Name {
			return ring.NodeID(n.ID)
		}
	}
	f.t.Fatal("the victim has no id")
	return ring.NodeID{}
}

// wantDiskFullError checks that a write to a key owned only by the victim fails with DISK_FULL, and that
// the error includes the free and reserved space.
func (f *fullDiskCluster) wantDiskFullError(key string) {
	f.t.Helper()
	err := f.put(f.clusterClient, unreplicatedBucketName, key, client.Strict())
	var e *client.Error
	if !errors.As(err, &e) || e.Reason != "DISK_FULL" || !errors.Is(err, client.ErrUnavailable) || e.Metadata["free"] == "" || e.Metadata["reserve"] == "" {
		f.t.Fatalf("a write to the full node: %v", err)
	}
}

// checkAckedReadable checks that every acknowledged write is readable.
func (f *fullDiskCluster) checkAckedReadable() {
	f.t.Helper()
	for bucket, keys := range f.ackedKeys {
		for _, k := range keys {
			got, err := f.clusterClient.Get(context.Background(), bucket, k, client.Strict())
			if err != nil || len(got.Versions) != 1 || string(got.Versions[0].Value) != "value of "+string(k.Partition) {
				f.t.Errorf("%s in %s: %+v, %v", k.Partition, bucket, got, err)
			}
		}
	}
}

// TestFullDisk fills the disk of one of three nodes with an unrelated file, first into the reserve
// and then completely. It kills and restarts the node on the full disk, and then frees the space.
func TestFullDisk(t *testing.T) {
	long.Test(t)
	const reserve = 48 << 20
	f := &fullDiskCluster{t: t, victim: 1, ackedKeys: make(map[string][]client.Key)}
	f.Cluster = New(t, Options{Nodes: 3, Args: []string{"--disk-reserve", "48MiB"}})
	n := f.Node(f.victim)
	f.Terminate(WaitTimeout, f.victim)
	f.disk = moveToSmallDisk(t, n, "256m")
	f.Restart(f.victim)
	f.WaitReady()
	f.clusterClient, f.victimClient = f.Client(), f.ClientFor([]string{n.Client})
	b, _, err := f.clusterClient.CreateBucket(context.Background(), client.Bucket{Name: unreplicatedBucketName, N: 1})
	if err != nil {
		t.Fatal(err)
	}
	f.unreplicatedBucket = b
	f.epoch, _ = epochAndBucket(t, f.clusterClient)
	metric := func(name string) float64 {
		m, err := probe.Metrics(context.Background(), n)
		if err != nil {
			return -1
		}
		return m["starling_"+name]
	}
	f.Within(WaitTimeout, "the ballast file is allocated", f.disk.hasBallast)
	for i := range 20 {
		f.mustPut(f.clusterClient, bucket, fmt.Sprint("before", i), client.Strict())
	}
	f.mustPut(f.clusterClient, unreplicatedBucketName, f.victimOnlyKey(0), client.Strict())

	f.disk.fill(reserve - 4<<20)
	took := f.Within(WaitTimeout, "the node detects the full disk", func() bool { return metric("disk_full") == 1 })
	t.Logf("the full disk was detected after %v", took)
	if took > 2*time.Second {
		t.Errorf("the full disk was detected after %v", took)
	}
	f.wantDiskFullError(f.victimOnlyKey(1))
	f.checkAckedReadable()
	for i := range 20 { // writes sent to the full node succeed too
		f.mustPut(f.victimClient, bucket, fmt.Sprint("full", i), client.Strict())
	}
	if err := probe.Ready(t.Context(), n.Addrs); err != nil {
		t.Errorf("the full node: %v", err)
	}

	f.disk.fill(0)
	f.checkAckedReadable()
	f.Kill9(f.victim)
	f.disk.fill(0) // the node may have freed the WAL of a flushed memtable in the meantime
	if left := f.disk.freeBytes(); left > 0 || !f.disk.hasBallast() {
		t.Errorf("before the restart: %d bytes free, ballast allocated: %t; want 0 and true", left, f.disk.hasBallast())
	}
	f.Restart(f.victim)
	f.WaitReady()
	if f.disk.hasBallast() {
		t.Error("the node started on the full disk without releasing its ballast")
	}
	f.wantDiskFullError(f.victimOnlyKey(1))
	f.checkAckedReadable()
	for i := range 20 {
		f.mustPut(f.clusterClient, bucket, fmt.Sprint("restarted", i), client.Strict())
	}
	if refusals := metric("disk_full_refusals_total"); refusals == 0 {
		t.Error("no refusals are counted")
	}

	f.disk.removeFiller()
	resumed := time.Now()
	took = f.Within(WaitTimeout, "writes resume automatically", func() bool {
		return f.put(f.clusterClient, unreplicatedBucketName, f.victimOnlyKey(1), client.Strict()) == nil
	})
	t.Logf("writes resumed after %v", took)
	f.Within(WaitTimeout, "the ballast file is recreated", f.disk.hasBallast)
	awaitNoHints(f.Cluster, f.clusterClient, resumed)
	f.checkAckedReadable()
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, f.Cluster, f.clusterClient))
}

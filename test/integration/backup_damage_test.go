package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/memcluster"
)

// largeFileBytes is the size of a value that makes the file which holds it stand out.
const largeFileBytes = 20_000

// rottingDisk is a node's disk. It can damage the staged file of a full backup before that is read.
type rottingDisk struct {
	vfs.FS
	damagesFullBackup atomic.Bool // cleared once it has happened
}

func (d *rottingDisk) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	if info, err := d.Stat(path); err == nil && info.Size() > largeFileBytes &&
		strings.HasPrefix(d.PathBase(path), "base-") && d.damagesFullBackup.CompareAndSwap(true, false) {
		if err := d.flipBit(path, info.Size()/2); err != nil {
			return nil, err
		}
	}
	return d.FS.Open(path, opts...)
}

func (d *rottingDisk) flipBit(path string, offset int64) error {
	file, err := d.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	var b [1]byte
	if _, err = file.ReadAt(b[:], offset); err == nil {
		_, err = file.WriteAt([]byte{b[0] ^ 1}, offset)
	}
	return errors.Join(err, file.Close())
}

// damageFixture is a cluster with backups, whose bucket "carts" has one replica. No other node can therefore
// make up for a damaged file.
type damageFixture struct {
	*archiveProxyFixture
	disks map[string]*rottingDisk // by node name
}

func withDamageFixture(t *testing.T, nodes int, configure func(*config.Config), test func(*damageFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &damageFixture{newProxyFixture(t), map[string]*rottingDisk{}}
		f.cluster = memcluster.StartWithOptions(t, func(o *node.Options) {
			name := o.Config.Name
			f.disks[name] = &rottingDisk{FS: vfs.NewMem()}
			o.FS, o.Config.Archive, o.Config.ArchiveKey, o.Config.Partitions = f.disks[name], "memory", f.keyFile, 16
			o.OpenArchive = func(string, store.Options) (*store.Store, error) { return f.storeForNode(name), nil }
			if configure != nil {
				configure(&o.Config)
			}
		}, slices.Repeat([]string{"default"}, nodes)...)
		var err error
		f.client, err = client.Open(t.Context(), f.cluster.Addrs(), client.DialWith(f.cluster.Dial))
		must(t, err)
		t.Cleanup(func() { must(t, f.client.Close()) })
		must(t, f.client.SetArchiving(t.Context(), true))
		time.Sleep(5*time.Second + 300*time.Millisecond) // writes stay clear of second boundaries
		_, _, err = f.client.CreateBucket(t.Context(), client.Bucket{Name: "carts", N: 1, Conflict: client.ConflictLWW})
		must(t, err)
		time.Sleep(5 * time.Second)
		test(f)
	})
}

func (f *damageFixture) setArchiveLinks(fault linkFault) {
	f.setFault(fault, slices.Collect(maps.Keys(f.disks))...)
}

// writeLarge sets a key of "carts" to an incompressible value, and waits until that is spooled.
func (f *damageFixture) writeLarge(key string, size int) string {
	value := make([]byte, size)
	_, _ = rand.Read(value) // it never fails
	f.write("carts", key, string(value))
	time.Sleep(2 * time.Second)
	return string(value)
}

// damageSpool damages the first large spool file that has the given suffix, and returns the index of its node.
func (f *damageFixture) damageSpool(suffix string, damage func(d *rottingDisk, path string, size int64) error) int {
	f.Helper()
	for i, n := range f.cluster.Nodes {
		disk := f.disks[n.Name]
		names, err := disk.List("/data/spool")
		must(f, err)
		for _, name := range slices.Sorted(slices.Values(names)) {
			path := "/data/spool/" + name
			if info, err := disk.Stat(path); err == nil && info.Size() > largeFileBytes && strings.HasSuffix(name, suffix) {
				must(f, damage(disk, path, info.Size()))
				return i
			}
		}
	}
	f.Fatalf("no spool has a large %s file", suffix)
	return 0
}

// spoolBytes returns the size of the files in the spool of the node with the given index.
func (f *damageFixture) spoolBytes(node int) (total int64) {
	disk := f.disks[f.cluster.Nodes[node].Name]
	names, err := disk.List("/data/spool")
	must(f, err)
	for _, name := range names {
		if info, err := disk.Stat("/data/spool/" + name); err == nil {
			total += info.Size()
		}
	}
	return total
}

func damageData(d *rottingDisk, path string, size int64) error   { return d.flipBit(path, size/2) }
func damageFooter(d *rottingDisk, path string, size int64) error { return d.flipBit(path, size-12) }
func deleteFile(d *rottingDisk, path string, _ int64) error      { return d.Remove(path) }

// keepWriting writes to the default bucket once a second.
func (f *damageFixture) keepWriting(seconds int) {
	for range seconds {
		f.write("default", numberedName("busy", len(f.writes)), "v")
		time.Sleep(time.Second)
	}
}

func (f *damageFixture) archiveFolder() string {
	folders, err := archived.ListClusterFolders(f.Context(), f.archiveBackend.Store())
	must(f, err)
	return folders[0]
}

// archiveProblems reads every object of the archive, and describes what is missing or corrupt.
func (f *damageFixture) archiveProblems() (problems []string) {
	a, err := maintenance.Open(f.Context(), maintenance.Options{
		Store: f.archiveBackend.Store(), Key: f.key, Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata,
	})
	must(f, err)
	report, err := a.Verify(f.Context(), f.archiveFolder(), 1)
	must(f, err)
	for _, p := range report.Problems {
		if !p.NoFullBackup {
			problems = append(problems, p.Description)
		}
	}
	return problems
}

func (f *damageFixture) isInexact(at time.Time) bool {
	h, err := archived.Read(f.Context(), f.archiveBackend.Store().Sub(f.archiveFolder()), f.key)
	must(f, err)
	_, inexact, err := h.IsInexactAt(f.Context(), archive.BoundaryBefore(at))
	must(f, err)
	return inexact
}

// wantRestore checks that the archive is intact, and that it restores "carts" to the given time, or to the latest.
func (f *damageFixture) wantRestore(at time.Time, want map[string]string) {
	f.Helper()
	if problems := f.archiveProblems(); len(problems) > 0 {
		f.Errorf("the archive has problems: %q", problems)
	}
	f.wantProblems("")
	_, err := f.client.RestoreBucket(f.Context(), client.RestoreRequest{Bucket: "carts", To: "copy", At: at, Apply: true})
	must(f, err)
	got, err := scanValues(f.Context(), f.client, "copy")
	for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
		time.Sleep(time.Second) // the bucket opens when the restore is done
		got, err = scanValues(f.Context(), f.client, "copy")
	}
	if must(f, err); !maps.Equal(got, want) {
		f.Errorf("the restore has the keys %q, which differ from the %d written items", slices.Sorted(maps.Keys(got)), len(want))
	}
}

// wantFeed checks the latest values that a change feed of "carts" delivers between two times.
func (f *damageFixture) wantFeed(from, until time.Time, want map[string]string) {
	f.Helper()
	recorder := &watchRecorder{latestEvents: map[string]client.Event{}, seenValues: map[string]bool{}}
	ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
	defer cancel()
	for changes, err := range f.client.Watch(ctx, "carts", client.WatchOptions{From: from}) {
		must(f, err)
		if recorder.recordChanges(changes, nil); changes.Until.After(until) {
			break
		}
	}
	must(f, ctx.Err())
	if got := recorder.values(); !maps.Equal(got, want) {
		f.Errorf("the feed has the keys %q, which differ from the %d written items", slices.Sorted(maps.Keys(got)), len(want))
	}
}

func TestDamagedSpoolFileIsReplaced(t *testing.T) {
	dataKey := newDataKeyFile(t)
	for name, test := range map[string]struct {
		damage             func(*rottingDisk, string, int64) error
		dataKey            string
		restarts, viaProxy bool
	}{
		"data":                   {damage: damageData},
		"deleted":                {damage: deleteFile},
		"data key and proxy":     {damage: damageData, dataKey: dataKey, viaProxy: true},
		"data, then a restart":   {damage: damageData, restarts: true},
		"footer, then a restart": {damage: damageFooter, restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			withDamageFixture(t, 2, func(c *config.Config) { c.DataKey = test.dataKey }, func(f *damageFixture) {
				from := time.Now()
				f.setArchiveLinks(linkDenied)
				want := map[string]string{"ann": f.writeLarge("ann", largeFileBytes), "bob": f.writeLarge("bob", 10)}
				damaged, at := f.damageSpool(".slice", test.damage), time.Now()
				if test.restarts {
					f.cluster.Restart(f, damaged)
					time.Sleep(15 * time.Second)
				}
				if f.setArchiveLinks(linkHealthy); test.viaProxy {
					f.setFault(linkDenied, f.cluster.Nodes[damaged].Name)
				}
				f.keepWriting(15)
				f.setArchiveLinks(linkHealthy)
				f.keepWriting(15)

				// A restarted node no longer knows that the file had only one bucket.
				if test.restarts {
					at = time.Now().Add(-10 * time.Second)
				}
				if f.isInexact(at) {
					f.Error("the time is inexact, although no item of the bucket has changed since")
				}
				f.wantFeed(from, at, want)
				f.wantRestore(at, want)
			})
		})
	}
}

// The database has only an item's latest state, so the times at which it had the lost one must count as inexact.
func TestReplacementAdmitsWhatItLacks(t *testing.T) {
	for name, restarts := range map[string]bool{"same process": false, "restart": true} {
		t.Run(name, func(t *testing.T) {
			withDamageFixture(t, 2, nil, func(f *damageFixture) {
				before := time.Now()
				f.setArchiveLinks(linkDenied)
				f.writeLarge("ann", largeFileBytes)
				f.keepWriting(3)
				during := time.Now()
				want := map[string]string{"ann": f.writeLarge("ann", 10)}
				if damaged := f.damageSpool(".slice", damageData); restarts {
					f.cluster.Restart(f, damaged)
					time.Sleep(15 * time.Second)
				}
				f.setArchiveLinks(linkHealthy)
				f.keepWriting(20)
				if f.isInexact(before) || !f.isInexact(during) {
					f.Errorf("inexact before the damaged file: %t; after it: %t", f.isInexact(before), f.isInexact(during))
				}
				f.wantRestore(time.Time{}, want)
			})
		})
	}
}

// After a restart, the peers' takeover lets the frontier pass the files in the spool, before the node has found the
// damage in them. The replacement has the deletes only if their tombstones have not been purged.
func TestReplacementAfterRestartHasDeletes(t *testing.T) {
	configure := func(c *config.Config) { c.RepairInterval, c.ArchiveSpool = 20*time.Second, 1<<20 }
	withDamageFixture(t, 3, configure, func(f *damageFixture) {
		const numKeys = 30
		for i := range numKeys {
			f.write("carts", numberedName("deleted", i), "v")
		}
		f.keepWriting(10)
		f.setArchiveLinks(linkDenied)
		want := map[string]string{}
		for i := range numKeys {
			f.write("carts", numberedName("deleted", i), "")
			key := numberedName("kept", i)
			for len(want[key]) < largeFileBytes {
				want[key] += rand.Text()
			}
			f.write("carts", key, want[key])
		}
		time.Sleep(2 * time.Second)
		// The replacement waits while the spool is more than half full.
		for i := 0; f.spoolBytes(0) < 750<<10; i++ {
			want[numberedName("filler", i)] = f.writeLarge(numberedName("filler", i), largeFileBytes)
		}
		damaged := f.damageSpool(".slice", damageData)
		f.cluster.Nodes[damaged].Stop()
		f.setArchiveLinks(linkHealthy)
		time.Sleep(time.Minute)
		f.setArchiveLinks(linkDenied)
		f.cluster.Restart(f, damaged)
		time.Sleep(3 * time.Minute)
		f.setArchiveLinks(linkHealthy)
		f.keepWriting(30)
		f.wantRestore(time.Time{}, want)
	})
}

func TestDamagedFileOfDroppedBucketLeavesAGap(t *testing.T) {
	withDamageFixture(t, 1, nil, func(f *damageFixture) {
		f.setArchiveLinks(linkDenied)
		f.writeLarge("ann", largeFileBytes)
		at := time.Now()
		f.damageSpool(".slice", damageData)
		time.Sleep(2 * time.Second)
		must(f, f.client.DropBucket(f.Context(), "carts"))
		time.Sleep(30 * time.Second) // the node deletes the items
		f.setArchiveLinks(linkHealthy)
		f.keepWriting(45)
		_, err := f.client.RestoreBucket(f.Context(), client.RestoreRequest{Bucket: "carts", To: "copy", At: at})
		if err == nil || !strings.Contains(err.Error(), "was damaged") {
			f.Errorf("a restore that lacks the write returned %v", err)
		}
		_, err = f.client.RestoreBucket(f.Context(), client.RestoreRequest{
			Bucket: "default", To: "copy", At: time.Now().Add(-5 * time.Second),
		})
		must(f, err)
	})
}

// The replacement needs space in the spool, which only the uploads of the later files can free. It is also larger
// than the spool.
func TestDamagedFileDoesNotBlockFullSpool(t *testing.T) {
	withDamageFixture(t, 1, func(c *config.Config) { c.ArchiveSpool = 1 << 20 }, func(f *damageFixture) {
		f.setArchiveLinks(linkDenied)
		want := map[string]string{"ann": f.writeLarge("ann", largeFileBytes)}
		for i := range 4 {
			want[numberedName("k", i)] = f.writeLarge(numberedName("k", i), 400<<10)
		}
		f.damageSpool(".slice", damageData)
		f.setArchiveLinks(linkHealthy)
		f.keepWriting(60)
		f.wantProblems("")
		f.wantFeed(f.writes[0].at.Add(-time.Second), time.Now().Add(-10*time.Second), want)
		for _, problem := range f.archiveProblems() {
			if !strings.Contains(problem, "overflowed") {
				f.Errorf("the archive has a problem: %s", problem)
			}
		}
	})
}

// An uploaded file stays in the spool, for change feeds and for the pack of its period.
func TestUploadedSpoolFileIsDamaged(t *testing.T) {
	for name, hasFeed := range map[string]bool{"feed": true, "pack": false} {
		t.Run(name, func(t *testing.T) {
			withDamageFixture(t, 1, nil, func(f *damageFixture) {
				from := time.Now()
				want := map[string]string{"ann": f.writeLarge("ann", largeFileBytes)}
				time.Sleep(3 * time.Second)
				f.damageSpool(".done", damageData)
				if hasFeed {
					// The later change is only in the spool, behind the damaged file.
					f.setFault(linkSlow, "n1")
					want["bob"] = f.writeLarge("bob", 10)
					start := time.Now()
					if f.wantFeed(from, from.Add(2*time.Second), want); time.Since(start) > 4*time.Second {
						f.Errorf("the feed took %v", time.Since(start))
					}
					return
				}
				time.Sleep(12 * time.Minute)
				f.wantRestore(time.Time{}, want)
			})
		})
	}
}

func TestDamagedFullBackupIsWrittenAgain(t *testing.T) {
	for name, dataKey := range map[string]string{"no data key": "", "data key": newDataKeyFile(t)} {
		t.Run(name, func(t *testing.T) {
			withDamageFixture(t, 1, func(c *config.Config) { c.DataKey = dataKey }, func(f *damageFixture) {
				want := map[string]string{"ann": f.writeLarge("ann", largeFileBytes)}
				f.disks["n1"].damagesFullBackup.Store(true)
				_, err := f.client.StartFullBackup(f.Context())
				must(f, err)
				f.keepWriting(60)
				status, err := f.client.DescribeArchive(f.Context())
				if must(f, err); f.disks["n1"].damagesFullBackup.Load() || !status.FullBackup.Done {
					f.Errorf("no file was damaged, or the full backup is not done: %+v", status.FullBackup)
				}
				f.wantRestore(time.Time{}, want)
			})
		})
	}
}

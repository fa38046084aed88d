package storage

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

// deleteFilled replaces every step-th item of fillCompacted with a tombstone.
func (s *testStore) deleteFilled(t *testing.T, bucket uint64, n, step int) {
	for i := 0; i < n; i += step {
		key := bucketKey(bucket, fmt.Sprint(i/100), fmt.Sprint(i))
		_, _, err := s.Put(t.Context(), PutRequest{Key: key, Policy: causal.LastWriteWins, Write: causal.Write{Tombstone: true}})
		must(t, err)
	}
}

// Tombstones free the space of their values before they are purged, however full the disk is.
func TestDeletesFreeSpace(t *testing.T) {
	const reserve, dataBytes = 3 << 20, 2 << 20
	for _, size := range []int{400, 20_000} {
		for _, free := range []int64{8 * reserve, reserve - 1, reserve / 10} {
			t.Run(fmt.Sprint(size, "/", free), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					disk := memdisk.New(64 << 20)
					s := openTestStore(t, disk.Mount(vfs.NewMem()), withDefaultSeparation,
						func(o *Options) { o.DiskReserve, o.MemTableBytes = reserve, 1<<20 })
					s.fillCompacted(t, 7, dataBytes/size, size, NodeID{})
					before := s.dataFileBytes()
					s.deleteFilled(t, 7, dataBytes/size, 2)
					disk.LeaveFree(free)
					s.reclaimFor(t, 3*reclaimInterval)
					must(t, s.Err())
					if after := s.dataFileBytes(); after > before*2/3 {
						t.Errorf("%d of %d bytes remain", after, before)
					}
				})
			})
		}
	}
}

func TestOversizedCompactionIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reserve, n = 512 << 10, 6000
		disk := memdisk.New(64 << 20)
		s := openTestStore(t, disk.Mount(vfs.NewMem()), withDefaultSeparation, func(o *Options) { o.DiskReserve = reserve })
		s.fillCompacted(t, 7, n, 400, NodeID{})
		s.engine.valueSeparation.blobsVerified.Store(false) // no compaction may start before the disk is full
		s.deleteFilled(t, 7, n, 10)
		must(t, dbOf(s.engine).Flush())
		synctest.Wait()
		disk.LeaveFree(reserve - 1)
		s.Store.Disk().MeasureSpace()
		s.engine.valueSeparation.blobsVerified.Store(true)
		before := s.dataFileBytes()
		s.reclaimFor(t, 2*reclaimInterval+time.Second)
		must(t, s.Err())
		if s.engine.space.compactions.starvedAt.Load() == nil || disk.FreeBytes() < reserve-1 {
			t.Fatalf("no compaction was canceled, or its output remains: %d bytes are free", disk.FreeBytes())
		}
		s.deleteFilled(t, 7, n/2, 1)
		disk.SetFiller(0)
		s.reclaimFor(t, 3*reclaimInterval)
		if after := s.dataFileBytes(); after > before*2/3 {
			t.Errorf("%d of %d bytes remain", after, before)
		}
	})
}

// Bucket 7 has the most to free, but its table cannot be rewritten in the free space plus the ballast. With
// one sublevel in L0 only the reclaimer attempts that, and with more Pebble does too.
func TestOversizedCompactionDoesNotBlockOthers(t *testing.T) {
	for _, sublevels := range []int{1, 3} {
		t.Run(fmt.Sprint(sublevels, " sublevels"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testOversizedCompaction(t, sublevels) })
		})
	}
}

func testOversizedCompaction(t *testing.T, sublevels int) {
	const reserve, size, large, small = 2 << 20, 400, 20_000, 1500
	disk := memdisk.New(64 << 20)
	s := openTestStore(t, disk.Mount(vfs.NewMem()), withDefaultSeparation,
		func(o *Options) { o.DiskReserve, o.MemTableBytes = reserve, 1<<20 })
	s.fillCompacted(t, 7, large, size, NodeID{})
	s.fillCompacted(t, 9, small, size, NodeID{})
	tableFileBytes := func() (total int64) {
		synctest.Wait() // a compaction that will be canceled may be writing
		for name, n := range disk.Files() {
			if isSSTableOrBlob(name) {
				total += n
			}
		}
		return total
	}
	fill := func() {
		time.Sleep(2 * spacePollInterval)
		disk.LeaveFree(reserve - 1)
		time.Sleep(2 * spacePollInterval)
	}
	fill()
	for i := range sublevels {
		s.deleteFilled(t, 7, large, 10+100*i)
		must(t, dbOf(s.engine).Flush())
	}
	fill()
	s.reclaimFor(t, 2*reclaimInterval)
	if s.engine.space.compactions.starvedAt.Load() == nil {
		t.Fatal("no compaction was canceled")
	}

	before := tableFileBytes()
	s.deleteFilled(t, 9, small, 1)
	s.reclaimFor(t, 5*reclaimInterval)
	must(t, s.Err())
	if after := tableFileBytes(); after > before-small*size/2 {
		t.Errorf("%d of %d bytes remain", after, before)
	}
}

func TestLackOfInodesFillsTheDisk(t *testing.T) {
	s := openWithDiskReserve(t, vfs.NewMem())
	for _, c := range []struct {
		inodes inodeUsage
		full   bool
	}{
		{inodeUsage{0, 0}, false},
		{inodeUsage{maxInodeReserve + 1, 1e6}, false},
		{inodeUsage{maxInodeReserve - 1, 1e6}, true},
		{inodeUsage{0, 1e6}, true},
		{inodeUsage{20, 80}, false},
	} {
		s.engine.space.mu.Lock()
		s.engine.space.countInodes = func(string) inodeUsage { return c.inodes }
		s.engine.space.mu.Unlock()
		s.engine.space.tick()
		err := s.tryPut(testKey(fmt.Sprint(c), ""), "x")
		if errors.Is(err, ErrDiskFull) != c.full || strings.Contains(fmt.Sprint(err), "inodes") != c.full ||
			s.SpaceStats().OutOfInodes != c.full {
			t.Errorf("%+v: got %v and %+v", c.inodes, err, s.SpaceStats())
		}
	}
}

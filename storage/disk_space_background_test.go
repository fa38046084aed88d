package storage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The disk does not show a batch's items until the whole batch is written.
func TestLargeBatchLeavesDiskReserve(t *testing.T) {
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	s.engine.space.tick()
	setFreeDiskBytes(mem, testDiskReserve+1_050_000)
	s.engine.space.tick()
	var merges []MergeRequest
	for i := range 30 {
		merges = append(merges, MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, strings.Repeat("x", 100_000))})
	}
	errs, commit := s.StartBulkMerge(t.Context(), merges)
	must(t, commit.Wait(t.Context()))
	must(t, errs[9])
	wantDiskFull(t, errs[10])
}

func TestBackgroundWorkStopsBeforeClientWrites(t *testing.T) {
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	s.engine.space.tick()
	k := testKey("a", "")
	ix := addNumberIndex(t, s, IndexID{7, 1})
	s.overwrite(t, k, "1")
	must(t, dbOf(s.engine).Delete(ix.entryKeysFor(AppendKey(nil, k), s.get(t, k))[0], nil))
	file, err := s.Store.Disk().ScratchFS().Create("/data/node/scratch", vfs.WriteCategoryUnspecified)
	must(t, err)
	defer file.Close()
	write := func() error {
		_, err := file.Write(make([]byte, 600))
		return err
	}

	setFreeDiskBytes(mem, testDiskReserve*3/2+1000)
	s.Store.Disk().MeasureSpace()
	must(t, write())
	wantDiskFull(t, s.Store.Disk().WithSpareSpace(600, write)) // overlapping writes add up

	setFreeDiskBytes(mem, testDiskReserve*3/2)
	s.Store.Disk().MeasureSpace()
	wantDiskFull(t, write())
	wantDiskFull(t, s.Indexes().Scrub(t.Context(), noThrottle))
	must(t, s.tryPut(testKey("b", ""), "2"))
}

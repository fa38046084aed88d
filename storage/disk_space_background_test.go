package storage

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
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

func TestConcurrentBatchesLeaveDiskReserve(t *testing.T) {
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	space := s.engine.space
	space.tick()
	setFreeDiskBytes(mem, testDiskReserve+1_050_000)
	space.tick()
	// mergeSix returns the result of the last item.
	mergeSix := func(name string, state causal.State) error {
		var merges []MergeRequest
		for i := range 6 {
			merges = append(merges, MergeRequest{Key: testKey(name, fmt.Sprint(i)), State: state})
		}
		return s.Merge(t.Context(), merges)[5]
	}
	await := func(done func() bool) {
		for start := time.Now(); !done() && time.Since(start) < 10*time.Second; {
			time.Sleep(time.Millisecond)
		}
	}
	state := s.remoteState(t, strings.Repeat("x", 100_000))
	var wg sync.WaitGroup
	var first, second error
	s.segments.mu.Lock() // stops each batch once it is staged
	wg.Go(func() { first = mergeSix("a", state) })
	await(func() bool { return space.stagedBytes.Load() >= 600_000 })
	wg.Go(func() { second = mergeSix("b", state) })
	await(space.isFull)
	s.segments.mu.Unlock()
	wg.Wait()
	must(t, first)
	wantDiskFull(t, second)

	setFreeDiskBytes(mem, 1<<30)
	space.tick()
	setFreeDiskBytes(mem, testDiskReserve+650_000)
	space.tick()
	must(t, mergeSix("c", state)) // finished batches no longer count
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

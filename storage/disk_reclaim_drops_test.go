package storage

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/workers"
)

// fillSpread stores incompressible values with evenly spread tokens in the last level, in several blob files.
func (s *testStore) fillSpread(t *testing.T, totalBytes, size int) {
	const numFlushes, numPartitionKeys = 4, 512
	random, n := seededReader(1), totalBytes/(size+storedOverheadBytes)
	var merges []MergeRequest
	for i := range n {
		value := make([]byte, size)
		_, _ = random.Read(value)
		state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, atSecond(-1), causal.Write{Value: value})
		k := keyInLeaf(plainBucket, i*131%numPartitionKeys*(LeafCount/numPartitionKeys), strconv.Itoa(i))
		merges = append(merges, MergeRequest{Key: k, State: state})
		if len(merges) > n/numFlushes || i == n-1 {
			must(t, errors.Join(s.Merge(t.Context(), merges)...))
			s.compact(t)
			merges = nil
		}
	}
}

// dropQuarter drops every fourth of 64 partitions, as a node does when three nodes become four.
func (s *testStore) dropQuarter(t *testing.T) {
	const leaves = LeafCount / 64
	for first := 0; first < LeafCount; first += 4 * leaves {
		_, err := s.DropRange(t.Context(), []uint64{plainBucket}, first, first+leaves-1, always, noThrottle)
		must(t, err)
	}
}

// reclaimUnderLoad runs the reclaimer while a few items are overwritten at the given rate.
func (s *testStore) reclaimUnderLoad(t *testing.T, d time.Duration, bytesPerSecond int) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var writer sync.WaitGroup
	writer.Go(func() {
		const period = 5
		for i := 0; bytesPerSecond > 0 && workers.Sleep(ctx, period*time.Second); i++ {
			k := keyInLeaf(plainBucket, LeafCount/2-1+i%2*LeafCount/2, "hot")
			write := s.newWrite(string(make([]byte, bytesPerSecond*period)))
			if _, _, err := s.Put(t.Context(), PutRequest{Key: k, Policy: causal.LastWriteWins, Write: write}); err != nil {
				t.Error(err)
			}
		}
	})
	s.Store.Disk().RunReclaimer(ctx)
	writer.Wait()
}

// Ten minutes after a quarter of the ranges were dropped, most of their space is free, and the rewrites have
// ended.
func TestDroppedRangesFreeTheirSpace(t *testing.T) {
	const busy = 40 << 10 // more than a memtable in each interval of the reclaimer
	for _, c := range []struct {
		totalBytes, size, load int
		crashAfter             time.Duration
	}{
		{totalBytes: 2 << 20, size: 1 << 10},
		{totalBytes: 2 << 20, size: 1 << 10, load: 200},
		{totalBytes: 8 << 20, size: 8 << 10, load: busy},
		{totalBytes: 2 << 20, size: 1 << 10, crashAfter: time.Second},
		{totalBytes: 2 << 20, size: 1 << 10, crashAfter: dropSettleTime + time.Millisecond},
		{totalBytes: 4 << 20, size: 64 << 10, crashAfter: time.Second},
		{totalBytes: 1 << 20, size: 16},
		{totalBytes: 1 << 20, size: 16, load: 200, crashAfter: time.Second},
	} {
		t.Run(fmt.Sprintf("size=%d,load=%d,crash=%v", c.size, c.load, c.crashAfter), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfs.NewCrashableMem()
				s := openTestStore(t, fs, withDefaultSeparation)
				must(t, s.trees.setNeedsRecount(t.Context(), false))
				s.fillSpread(t, c.totalBytes, c.size)
				before := s.dataFileBytes()
				s.dropQuarter(t)
				if c.crashAfter > 0 {
					s.reclaimUnderLoad(t, c.crashAfter, c.load)
					must(t, s.engine.syncAll(t.Context()))
					crashed := fs.CrashClone(vfs.CrashCloneCfg{})
					mustClose(t, s)
					s = openTestStore(t, crashed, withDefaultSeparation)
				}
				s.reclaimUnderLoad(t, 10*time.Minute-c.crashAfter, c.load)
				after := s.dataFileBytes()
				t.Logf("%d of %d bytes remain", after, before)
				if after > before*82/100 {
					t.Error("want at most 82%")
				}
				policy := s.engine.valueSeparation.currentPolicy()
				if n := s.engine.dropped.bytes.Load(); n != 0 || policy != defaultValueSeparation {
					t.Errorf("the pass has not ended: %d bytes are pending, and the policy is %+v", n, policy)
				}
			})
		})
	}
}

// A drop of a small part of the store does not justify rewriting the rest.
func TestSmallDropRewritesNoBlobFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem(), withDefaultSeparation)
		s.fillSpread(t, 4<<20, 4<<10)
		_, err := s.DropRange(t.Context(), []uint64{plainBucket}, 0, LeafCount/20, always, noThrottle)
		must(t, err)
		s.reclaimFor(t, 5*time.Minute)
		if n := dbOf(s.engine).Metrics().Compact.BlobFileRewriteCount; n > 0 {
			t.Errorf("%d blob files were rewritten", n)
		}
	})
}

// Even if garbage never falls below its target, a pass rewrites only as much as the blob files held.
func TestPassEndsWithItsAllowance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem(), withDefaultSeparation)
		s.fillSpread(t, 1<<20, 1<<10)
		s.dropQuarter(t)
		s.compact(t)
		s.engine.valueSeparation.eagerRewriteBytes.Store(1)
		for range 10 {
			time.Sleep(reclaimInterval)
			s.engine.checkBlobGarbage()
		}
		if n := dbOf(s.engine).Metrics().Compact.BlobFileRewriteCount; n != 1 {
			t.Errorf("%d blob files were rewritten, want 1", n)
		}
	})
}

// A pass can take hours, and must not delay the compaction of the deletes that relieve a full disk.
func TestPassYieldsWhenDiskFills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfs.NewMem()
		s := openWithDiskReserve(t, mem)
		s.fillSpread(t, 1<<20, 1<<10)
		r := reclaimer{engine: s.engine, pass: dropPass{covered: 1, from: itemKeysStart}}
		setFreeDiskBytes(mem, testDiskReserve*9/10)
		s.engine.space.poll(0)
		if !s.engine.space.isFull() || !r.canFlush() {
			t.Fatal("want a full disk with room for a compaction")
		}
		if err := r.compactDropped(t.Context()); !errors.Is(err, errReclaimInterrupted) || r.pass.from == nil {
			t.Errorf("the pass went on: %v", err)
		}
	})
}

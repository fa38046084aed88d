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
	"github.com/starling-db/starling/internal/base/workers"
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
				if n := s.engine.dropped.ledger.Load().bytes; n != 0 || policy != defaultValueSeparation {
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
		s.dropQuarter(t)
		before := s.engine.dropped.ledger.Load()
		r := reclaimer{engine: s.engine, pass: dropPass{covered: before.bytes}}
		must(t, r.preparePass(t.Context()))
		setFreeDiskBytes(mem, testDiskReserve*9/10)
		s.engine.space.poll(0)
		if !s.engine.space.isFull() || !r.canFlush() {
			t.Fatal("want a full disk with room for a compaction")
		}
		err := r.compactDropped(t.Context())
		if !errors.Is(err, errReclaimInterrupted) || s.engine.dropped.ledger.Load() != before {
			t.Errorf("the pass went on: %v", err)
		}
	})
}

func newDropModel(t *testing.T, valueBytes int) *dropModel {
	m := &dropModel{valueBytes: valueBytes, oneIn: 4}
	m.open(t, vfs.NewCrashableMem())
	m.fill(t, 2<<20/(valueBytes+100))
	m.compact(t)
	return m
}

// finishPass runs passes, but none of the reclaimer's other work, as on a busy store.
func (m *dropModel) finishPass(t *testing.T, r *reclaimer, maxBytes uint64) {
	t.Helper()
	for range 10 {
		time.Sleep(reclaimInterval)
		r.logBytes = dbOf(m.engine).Metrics().WAL.BytesIn
		if err := r.reclaimDropped(t.Context()); !errors.Is(err, errReclaimInterrupted) {
			must(t, err)
		}
	}
	if n := m.dataFileBytes(); n > maxBytes {
		t.Errorf("%d bytes remain, want at most %d", n, maxBytes)
	}
}

func TestPassKeepsItsPaceAndResumes(t *testing.T) {
	for _, valueBytes := range []int{300, 2000} {
		synctest.Test(t, func(t *testing.T) {
			m := newDropModel(t, valueBytes)
			before := m.dataFileBytes()
			m.engine.valueSeparation.pace.bytesPerSecond = 1 << 10
			m.drop(t)
			initial := *m.engine.dropped.ledger.Load()
			m.reclaimFor(t, dropSettleTime+time.Duration(valueBytes/10)*time.Second)
			l := *m.engine.dropped.ledger.Load()
			t.Logf("%d bytes written; %d ranges remain", m.fs.written.Load(), len(l.ranges))
			if l.budget == 0 || l.budget == initial.budget {
				t.Fatalf("the budget went from %d to %d, want a pass in progress", initial.budget, l.budget)
			}
			m.crash(t)
			if got := *m.engine.dropped.ledger.Load(); fmt.Sprint(got) != fmt.Sprint(l) {
				t.Errorf("the crash changed the ledger from %v to %v", l, got)
			}
			m.finishPass(t, &reclaimer{engine: m.engine}, before*82/100)
		})
	}
}

// Release 0.5 changes the size of the drops without recording their ranges.
func TestPassCoversDropsOfRelease05(t *testing.T) {
	_, stale := dropLedger{}.with(droppedLeaves(0, 0, 100)).encode()
	for _, ranges := range [][]byte{nil, stale} {
		synctest.Test(t, func(t *testing.T) {
			m := newDropModel(t, 2000)
			before := m.dataFileBytes()
			m.drop(t)
			must(t, m.engine.commitMeta(t.Context(), true, func(b *batch) error { return b.setMeta(droppedRangesKey, ranges) }))
			m.crash(t)
			m.finishPass(t, &reclaimer{engine: m.engine}, before*82/100)
		})
	}
}

func TestPassOutlastsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newDropModel(t, 2000)
		before, r := m.dataFileBytes(), &reclaimer{engine: m.engine}
		snapshot := dbOf(m.engine).NewSnapshot()
		m.drop(t)
		m.compact(t) // the last level now holds the records and their deletions
		m.fs.written.Store(0)
		m.finishPass(t, r, 2*before)
		if n := m.fs.written.Load(); n > 0 {
			t.Errorf("wrote %d bytes while the snapshot kept the records", n)
		}
		must(t, snapshot.Close())
		m.finishPass(t, r, before*82/100)
	})
}

// Under continuous backup or back-to-back scrubs, some snapshot is always open.
func TestPassEndsAmongOverlappingSnapshots(t *testing.T) {
	for _, load := range []int{0, 200} {
		synctest.Test(t, func(t *testing.T) {
			s := openTestStore(t, vfs.NewMem(), withDefaultSeparation)
			must(t, s.trees.setNeedsRecount(t.Context(), false))
			s.fillSpread(t, 2<<20, 1<<10)
			before, snapshot := s.dataFileBytes(), dbOf(s.engine).NewSnapshot()
			var reader sync.WaitGroup
			defer reader.Wait()
			reader.Go(func() {
				for range 7 {
					time.Sleep(100 * time.Second)
					previous := snapshot
					snapshot = dbOf(s.engine).NewSnapshot()
					_ = previous.Close()
				}
				_ = snapshot.Close()
			})
			s.dropQuarter(t)
			s.reclaimUnderLoad(t, 10*time.Minute, load)
			if after := s.dataFileBytes(); after > before*82/100 {
				t.Errorf("load %d: %d of %d bytes remain", load, after, before)
			}
			if l := s.engine.dropped.ledger.Load(); l.bytes != 0 {
				t.Errorf("load %d: the pass has not ended: %+v", load, l)
			}
		})
	}
}

func TestPassKeepsConcurrentDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newDropModel(t, 2000)
		before := m.dataFileBytes()
		m.drop(t)
		m.fs.onCompaction.Store(new(sync.OnceFunc(func() {
			_, err := m.DropRange(t.Context(), []uint64{stringIndex.Bucket}, 0, LeafCount/4-1, always, noThrottle)
			if err != nil {
				t.Error(err)
			}
		})))
		m.finishPass(t, &reclaimer{engine: m.engine}, before*62/100)
	})
}

// A crash during a long drop must not hide what it has removed.
func TestUnfinishedDropReachesLedger(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withDefaultSeparation)
	s.fillSpread(t, 2<<20, 8<<10)
	var noted int64
	_, err := s.DropRange(t.Context(), []uint64{plainBucket}, 0, LeafCount-1, always, func(int) error {
		noted = s.engine.dropped.ledger.Load().bytes
		return nil
	})
	must(t, err)
	if noted < 1<<20 {
		t.Errorf("the ledger had %d bytes before the drop returned", noted)
	}
}

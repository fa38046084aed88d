package storage

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

// flushesPerLevel is about the size of the level below L0 relative to a flush of small items.
const flushesPerLevel = 6

// flushItems writes and flushes one of flushesPerLevel sets of n scattered items.
func (s *testStore) flushItems(t testing.TB, round, n, size int) {
	s.putRandomItems(t, round%flushesPerLevel, round, n, size)
	must(t, dbOf(s.engine).Flush())
}

func (s *testStore) putRandomItems(t testing.TB, set, seed, n, size int) {
	puts, random := s.newPuts(fmt.Sprint(set, "-"), n, ""), seededReader(uint64(seed))
	for i := range puts {
		puts[i].Policy, puts[i].Write.Value = causal.LastWriteWins, make([]byte, size)
		_, _ = random.Read(puts[i].Write.Value)
	}
	s.putBatch(t, puts)
}

func (s *testStore) numSublevels() int { return int(dbOf(s.engine).Metrics().Levels[0].Sublevels) }

// smallDisk returns a disk that is too small to defer compactions.
func smallDisk() vfs.FS { return memdisk.New(2 * baseLevelBytes).Mount(vfs.NewMem()) }

func TestDeferredL0CompactsLess(t *testing.T) {
	compactedBytes := func(newFS func() vfs.FS, size int) (n uint64) {
		synctest.Test(t, func(t *testing.T) {
			s := openTestStore(t, newFS(), withDefaultSeparation)
			for round := range 20 {
				if round == 8 { // all items exist, and L0 is empty
					n = s.Metrics().BytesCompacted
				}
				s.flushItems(t, round, 100, size)
				time.Sleep(spacePollInterval)
				synctest.Wait()
			}
			n = s.Metrics().BytesCompacted - n
			if delay := s.Metrics().WriteDelay; delay != 0 {
				t.Errorf("writes were delayed by %v", delay)
			}
		})
		return n
	}
	for _, size := range []int{16, 2000} {
		eager, deferred := compactedBytes(smallDisk, size), compactedBytes(func() vfs.FS { return vfs.NewMem() }, size)
		t.Logf("values of %d bytes: compactions wrote %d bytes instead of %d", size, deferred, eager)
		if deferred == 0 || deferred > eager*7/10 {
			t.Error("want some compactions, and at most 0.7 of the bytes")
		}
	}
}

func TestL0DeferralEnds(t *testing.T) {
	const reserve = 8 << 20
	for name, cause := range map[string]func(*testing.T, *testStore, *memdisk.Disk){
		"idle":          func(*testing.T, *testStore, *memdisk.Disk) { time.Sleep(maxIdleDeferral) },
		"filling":       func(_ *testing.T, _ *testStore, d *memdisk.Disk) { d.LeaveFree(2*reserve + baseLevelBytes) },
		"suddenly full": func(_ *testing.T, _ *testStore, d *memdisk.Disk) { d.LeaveFree(reserve / 2) },
		"queries": func(t *testing.T, s *testStore, _ *memdisk.Disk) {
			for range s.engine.opts.MemTableBytes / seekWeightBytes {
				_, _, err := s.Range(t.Context(), RangeRequest{Bucket: 7, LimitItems: 1})
				must(t, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := memdisk.New(1 << 30)
				s := openTestStore(t, disk.Mount(vfs.NewMem()), func(o *Options) { o.DiskReserve = reserve })
				wantSublevels := func(want int) {
					t.Helper()
					time.Sleep(2 * spacePollInterval)
					synctest.Wait()
					if got := s.numSublevels(); got != want {
						t.Fatalf("L0 has %d sublevels, want %d", got, want)
					}
				}
				for round := range maxDeferredSublevels {
					s.flushItems(t, round, 20, 16)
				}
				wantSublevels(maxDeferredSublevels)
				cause(t, s, disk)
				wantSublevels(0)

				disk.SetFiller(0)
				wantSublevels(0)
				s.putMany(t, 20, 2000)
				wantSublevels(0)
				must(t, dbOf(s.engine).Flush())
				wantSublevels(1)
			})
		})
	}
}

func TestThrottleFollowsL0Deferral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		for _, wantDelay := range []bool{false, true} { // the first sublevels were deferred, and the others are late
			s.engine.scheduler.hold(time.Hour)
			for round := range maxHealthySublevels + 1 {
				s.flushItems(t, round, 2, 16)
				s.putDelay(t.Context(), t, 1)
			}
			s.engine.l0.countRangeRead(1 << 30)
			time.Sleep(spacePollInterval)
			if d := s.putDelay(t.Context(), t, 1); d > 0 != wantDelay {
				t.Errorf("the delay is %v, want one: %t", d, wantDelay)
			}
			s.engine.scheduler.hold(0)
			time.Sleep(spacePollInterval)
			s.putDelay(t.Context(), t, 1)
		}
	})
}

// Another program fills the disk while full sublevels wait. The sizes are a 32nd of the defaults.
func TestDeletesFreeSpaceBehindDeferredL0(t *testing.T) {
	const reserve, n, size = flushHeadroomMemTables << 20, 8000, 400
	scaled := func(o *Options) { o.DiskReserve, o.levelSizeShift = reserve, 5 }
	for _, free := range []int64{reserve - 1, 0} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("free=%d,restart=%t", free, restart), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					disk, mem := memdisk.New(1<<30), vfs.NewMem()
					s := openTestStore(t, disk.Mount(mem), withDefaultSeparation, scaled)
					s.fillCompacted(t, 7, n, size, NodeID{})
					for round := 0; round <= maxDeferredSublevels || s.numSublevels() < maxDeferredSublevels; round++ {
						if round > 20 {
							t.Fatal("no compaction was deferred")
						}
						for part := range 4 {
							s.putRandomItems(t, round*4+part, round*4+part, 300, size)
						}
						must(t, dbOf(s.engine).Flush())
						time.Sleep(spacePollInterval)
						synctest.Wait()
					}
					before := s.dataFileBytes()
					s.deleteFilled(t, 7, n, 4)
					if disk.LeaveFree(free); restart {
						mustClose(t, s)
						s = openTestStore(t, disk.Mount(mem), withDefaultSeparation, scaled)
						synctest.Wait()
						disk.LeaveFree(min(disk.FreeBytes(), reserve*3/4)) // the start has deleted old logs
					}
					s.reclaimFor(t, 10*reclaimInterval)
					must(t, s.Err())
					if after := s.dataFileBytes(); after > before-n/8*size {
						t.Errorf("%d of %d bytes remain, in %d sublevels", after, before, s.numSublevels())
					}
					disk.SetFiller(0)
					s.reclaimFor(t, reclaimInterval)
					must(t, s.tryPut(testKey("k", ""), "v"))
				})
			})
		}
	}
}

func TestChangeOptionsKnowsOurPebble(t *testing.T) {
	if !changeOptions(dbOf(openTestStore(t, vfs.NewMem()).engine), func(*pebble.Options) {}) {
		t.Error("pebble.DB lacks the expected fields, so no compaction is deferred")
	}
	mod, err := os.ReadFile("../go.mod")
	must(t, err)
	if !strings.Contains(string(mod), "cockroachdb/pebble/v2 v2.1.7\n") {
		t.Error("check that the new Pebble reads the options of setL0Thresholds only under DB.mu, and update this test")
	}
}

func TestChangeOptionsDeclinesOtherLayouts(t *testing.T) {
	type mutex struct{ sync.Mutex }
	opts := new(pebble.Options)
	for layout, changed := range map[string]bool{
		"no fields":        changeOptions(&struct{}{}, nil),
		"other mutex":      changesLayout[struct{ sync.RWMutex }](opts),
		"mutex pointer":    changesLayout[*mutex](opts),
		"embedded pointer": changesLayout[struct{ *mutex }](opts),
		"other options":    changesLayout[mutex](0),
		"nil options":      changesLayout[mutex, *pebble.Options](nil),
	} {
		if changed {
			t.Errorf("%s: the options were changed", layout)
		}
	}
	if !changesLayout[mutex](opts) {
		t.Error("the known layout was declined")
	}
}

func changesLayout[M, O any](opts O) bool {
	return changeOptions(&struct {
		mu   M
		opts O
	}{*new(M), opts}, func(*pebble.Options) {})
}

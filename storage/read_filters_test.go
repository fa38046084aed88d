package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestChooseFilters(t *testing.T) {
	for _, c := range []struct {
		upper, total int64
		want         filterUse
	}{{0, 0, allFilters}, {25, 25, allFilters}, {0, 26, upperFilters}, {50, 1000, upperFilters}, {51, 51, noFilters}} {
		if got := chooseFilters(c.upper, c.total, 100); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// growUpperFilters flushes so many keys that their filters exceed half of the cache. They are no items.
func (s *testStore) growUpperFilters(t *testing.T) {
	s.engine.scheduler.hold(time.Hour)
	b, key := dbOf(s.engine).NewBatch(), []byte{0xfe, 0, 0, 0, 0}
	for i := uint32(0); filterBytes(int64(i)) <= s.engine.opts.CacheBytes/2; i++ {
		binary.BigEndian.PutUint32(key[1:], i)
		must(t, b.Set(key, nil, nil))
	}
	must(t, b.Commit(pebble.NoSync))
	must(t, dbOf(s.engine).Flush())
	time.Sleep(spacePollInterval)
	synctest.Wait()
}

func (s *testStore) checkUpperFilterSize(t *testing.T) {
	levels, err := dbOf(s.engine).SSTables(pebble.WithProperties())
	must(t, err)
	var want int64
	for _, table := range levels[0] {
		want += int64(table.Properties.FilterSize)
	}
	if got := s.engine.filters.upperBytes.Load(); got < want*99/100 || got > want*101/100 {
		t.Errorf("the store counts %d bytes of filters, and the tables have %d", got, want)
	}
}

func TestLookupsSkipFiltersThatDoNotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
		for _, sort := range []string{"kept", "updated", "z"} {
			s.overwrite(t, testKey("k", sort), "old")
		}
		s.putBatch(t, s.newPuts("batch", 5, "old"))
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		s.finishSegment(t)
		s.overwrite(t, testKey("archived", ""), "old")
		segment := s.finishSegment(t)
		s.overwrite(t, testKey("archived", ""), "new")
		s.growUpperFilters(t)
		s.checkUpperFilterSize(t)
		if got := s.Disk().WantedCacheBytes(); got != 3<<20 {
			t.Errorf("the store wants a cache of %d bytes, want 3 MiB", got)
		}
		kept, updated := testKey("k", "kept"), testKey("k", "updated")
		for name, lookUp := range map[string]func(){
			"get":    func() { wantValues(t, s.get(t, kept), "old") },
			"absent": func() { wantValues(t, s.get(t, testKey("k", "kep")), "") },
			"put":    func() { s.put(t, updated, s.newWrite("new")); wantValues(t, s.get(t, updated), "old,new") },
			"batch":  func() { s.putBatch(t, s.newPuts("batch", 10, "put")) },
			"merge":  func() { s.mergeBatch(t, s.newPuts("batch", 10, "merged")) },
			"backup": func() {
				for range 2 { // the second time from the snapshot
					s.wantSegmentItems(t, segment, map[string]string{"archived": "old"})
				}
			},
			"size": func() {
				if s.RecordSize(kept) == 0 {
					t.Error("the record has no size")
				}
			},
		} {
			before := dbOf(s.engine).Metrics().Filter
			lookUp()
			if after := dbOf(s.engine).Metrics().Filter; after != before {
				t.Errorf("%s: the uses of filters went from %+v to %+v", name, before, after)
			}
		}
		s.checkMerkleLeaves(t)

		must(t, s.BackupChangeLog().Disable(t.Context()))
		s.engine.scheduler.hold(0)
		time.Sleep(maxIdleDeferral + time.Minute) // the tables move to the last level
		if got := s.Disk().WantedCacheBytes(); got != 0 {
			t.Errorf("after compactions, the store wants a cache of %d bytes", got)
		}
	})
}

// skipFilters lasts until the next poll.
func (s *testStore) skipFilters() { s.engine.filters.upperBytes.Store(s.engine.opts.CacheBytes) }

// One iterator serves lookups in any order, and continues after errors that do not fail the store.
func TestReadErrorsWithoutFiltersAreNotAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		var reads atomic.Int32
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && failing.Load() && reads.Add(1)%3 == 0 {
				return syscall.ENOMEM
			}
			return nil
		}))
		s := openTestStore(t, fs, withDefaultSeparation)
		s.flushItems(t, 0, 300, 300)
		s.flushItems(t, 1, 300, 300)
		s.compact(t)
		s.flushItems(t, flushesPerLevel, 300, 300)
		want := s.itemRecords(t)
		var keys [][]byte
		for key := range want {
			keys = append(keys, []byte(key), fmt.Append(nil, key, "absent"))
		}
		slices.SortFunc(keys, bytes.Compare)
		shuffle := func(k [][]byte) {
			rand.New(rand.NewPCG(1, 2)).Shuffle(len(k), func(i, j int) { k[i], k[j] = k[j], k[i] })
		}
		for _, reorder := range []func([][]byte){slices.Reverse[[][]byte], slices.Reverse[[][]byte], shuffle} {
			reorder(keys)
			mustClose(t, s)
			s = openTestStore(t, fs, withDefaultSeparation)
			synctest.Wait()
			s.skipFilters()
			r, failed := pointReader{engine: s.engine}, 0
			failing.Store(true)
			for i, key := range keys {
				if value, err := r.lookup(key); err != nil {
					failed++
				} else if string(value) != want[string(key)] {
					t.Errorf("lookup %d returned %d wrong bytes after %d errors", i, len(value), failed)
					break
				}
			}
			failing.Store(false)
			if r.close(); failed == 0 {
				t.Error("no lookup failed")
			}
		}
	})
}

package storage

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// openWithWideLeaf returns a store with continuous backup and the given number of archived items in the
// partition key "wide", and the time up to which it is archived.
func openWithWideLeaf(t *testing.T, fs vfs.FS, items int) (*testStore, causal.HLC) {
	s := openTestStore(t, fs)
	must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
	for i := range items {
		s.overwrite(t, testKey("wide", fmt.Sprint(i)), "old")
	}
	s.time.advance(time.Minute)
	return s, s.finishSegment(t).End
}

// resumeBackup opens fs at the time of s, and returns its first segment.
func (s *testStore) resumeBackup(t *testing.T, fs vfs.FS, from causal.HLC) (*testStore, *Segment) {
	again := openTestStore(t, fs)
	again.time.ms.Store(s.time.ms.Load())
	must(t, again.BackupChangeLog().Start(t.Context(), from))
	again.time.advance(time.Hour)
	return again, again.finishSegment(t)
}

func TestFirstSegmentCostFollowsChanges(t *testing.T) {
	for _, crash := range []bool{false, true} {
		bytesRead := func(items int) uint64 {
			fs := vfs.NewCrashableMem()
			s, archived := openWithWideLeaf(t, fs, items)
			s.overwrite(t, testKey("wide", "new"), "1")
			s.overwrite(t, testKey("wide", "new"), "2")
			if !crash {
				mustClose(t, s)
			}
			again, first := s.resumeBackup(t, fs.CrashClone(vfs.CrashCloneCfg{}), archived)
			before := again.Metrics().BytesRead
			again.wantSegmentItems(t, first, map[string]string{"wide": "2"})
			return uint64(again.Metrics().BytesRead - before)
		}
		if small, large := bytesRead(50), bytesRead(500); large > 2*small {
			t.Errorf("crash = %v: read %d bytes beside 50 items, and %d beside 500", crash, small, large)
		}
	}
}

func TestJournalListsIngestedItems(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s, archived := openWithWideLeaf(t, fs, 0)
	merges := newBulkMergeRequests(t, s)
	if !s.bulkMerge(t, merges) {
		t.Fatal("the items were not ingested")
	}
	again, first := s.resumeBackup(t, fs.CrashClone(vfs.CrashCloneCfg{}), archived)
	if _, complete, err := first.journaledItems(t.Context()); !complete {
		t.Fatalf("the journal is incomplete: %v", err)
	}
	if got := len(again.segmentItems(t, first)); got != len(merges) {
		t.Errorf("the segment has %d items, want %d", got, len(merges))
	}
}

func TestIncompleteJournalLosesNoChange(t *testing.T) {
	lower, upper := []byte{journalPrefix}, []byte{journalPrefix + 1}
	for name, damage := range map[string]func(*testing.T, *testStore){
		"older release": func(t *testing.T, s *testStore) {
			must(t, dbOf(s.engine).DeleteRange(lower, upper, pebble.Sync))
			must(t, dbOf(s.engine).Delete(lastRunKey, pebble.Sync))
		},
		"corrupt": func(t *testing.T, s *testStore) {
			must(t, s.engine.forEachRecord(lower, upper, func(key, _ []byte) (bool, error) {
				return true, dbOf(s.engine).Set(key, []byte("garbage"), pebble.Sync)
			}))
		},
		"disabled": func(t *testing.T, s *testStore) { must(t, s.BackupChangeLog().Disable(t.Context())) },
		"trimmed": func(t *testing.T, s *testStore) {
			s.time.advance(2 * journalRetention)
			must(t, s.finishSegment(t).Close())
			if found, err := s.engine.hasKeys(lower, upper); found || err != nil {
				t.Errorf("old journal records remain: %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s, archived := openWithWideLeaf(t, fs, 1)
			s.overwrite(t, testKey("wide", "new"), "1")
			damage(t, s)
			mustClose(t, s)
			again, first := s.resumeBackup(t, fs, archived)
			again.wantSegmentItems(t, first, map[string]string{"wide": "1"})
		})
	}
}

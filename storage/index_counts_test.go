package storage

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/protocol/index"
)

func (s *testStore) wantIndexCounts(t testing.TB, want index.Counts) {
	t.Helper()
	if got, ok := s.Indexes().Counts(stringIndex); !ok || got != want {
		t.Fatalf("the counts are %v (complete: %t), want %v", got, ok, want)
	}
}

func TestIndexCountsFollowWrites(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	d, err := index.CompileVersion(index.Extended, index.Field{Pointer: "/*", Type: index.Boolean})
	must(t, err)
	must(t, s.Indexes().Add(t.Context(), stringIndex, d))
	var writers sync.WaitGroup
	for i := range 4 {
		puts := s.newPuts(fmt.Sprint(i, "-"), 25, "[true,false]")
		writers.Go(func() { s.putBatch(t, puts) })
	}
	writers.Wait()
	s.overwrite(t, testKey("changed", ""), "[true]")
	s.overwrite(t, testKey("changed", ""), "[1]")
	s.overwrite(t, testKey("deleted", ""), "{")
	s.delete(t, testKey("deleted", ""))
	checkAfterCrash(t, fs, func(t *testing.T, s *testStore) {
		s.wantIndexCounts(t, index.Counts{index.Indexed: 100, index.WrongType: 1})
		if !s.Indexes().Definition(stringIndex).HasWildcard() {
			t.Error("the version of the index was not stored")
		}
	})
	s.dropAllLeaves(t, stringIndex.Bucket)
	s.wantIndexCounts(t, index.Counts{})
	s.overwrite(t, testKey("k", ""), "[true]")
	must(t, s.DropBucket(t.Context(), stringIndex.Bucket))
	s.wantIndexCounts(t, index.Counts{})
	must(t, s.Indexes().Drop(t.Context(), stringIndex))
	if left := s.recordsWithPrefix(t, indexCountPrefix); len(left) > 0 {
		t.Errorf("the dropped index left %d records", len(left))
	}
}

func TestIndexCountsItemCreatedDuringBuildStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		s.overwrite(t, testKey("listed", ""), `"a"`)
		s.addIndex(t)
		must(t, s.engine.lockStripes(t.Context(), 0))
		var build sync.WaitGroup
		build.Go(func() { s.buildIndexStep(t) })
		synctest.Wait() // the step has listed its items, and waits for its first latch
		s.overwrite(t, testKey("unlisted", ""), `"b"`)
		s.engine.stripes.unlock(0)
		build.Wait()
		s.checkIndex(t)
	})
}

func TestIndexIsCountedAgain(t *testing.T) {
	for name, invalidate := range map[string]func(*testStore, vfs.FS){
		"corruption": func(s *testStore, _ vfs.FS) {
			s.setRaw(t, append(stringIndex.key(indexCountPrefix), 3, 255), []byte("corrupt"))
			mustClose(t, s)
		},
		"a run of release 0.5": func(s *testStore, _ vfs.FS) {
			must(t, s.engine.commitMeta(t.Context(), true, func(b *batch) error {
				return b.set(append(stringIndex.key(indexCountPrefix), 0, 0), 1, make([]byte, 6*8))
			}))
			mustClose(t, s)
		},
		"a run of release 0.3": func(s *testStore, fs vfs.FS) {
			mustClose(t, s)
			db, err := pebble.Open("/data/node/db", &pebble.Options{FS: s.contentFS(fs), Logger: pebbleLogger{s.engine.health}})
			must(t, err)
			must(t, db.Close())
		},
	} {
		fs := vfs.NewCrashableMem()
		s := openTestStore(t, fs)
		s.addIndex(t)
		s.putBatch(t, s.newPuts("k", 3*indexStepItems, `"old"`))
		invalidate(s, fs)
		s = openTestStore(t, fs)
		for step, done := 0, false; !done; step++ {
			if _, counted := s.Indexes().Counts(stringIndex); counted || s.Indexes().Progress()[stringIndex] < 1 {
				t.Fatalf("%s, step %d: the index must be built but not counted", name, step)
			}
			done = s.buildIndexStep(t)
			s.putBatch(t, s.newPuts(fmt.Sprint(step, "-"), 20, `"new"`))
		}
		checkAfterCrash(t, fs, func(t *testing.T, s *testStore) { s.checkIndex(t) })
	}
}

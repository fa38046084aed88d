package storage

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/protocol/index"
)

func addNumberIndex(t *testing.T, s *testStore, id IndexID) *localIndex {
	d, err := index.Compile(index.Field{Type: index.Number})
	must(t, err)
	must(t, s.Indexes().Add(t.Context(), id, d))
	return s.Indexes().find(id)
}

func TestIndexScrubResumesAfterRestart(t *testing.T) {
	const items = 2*indexStepItems + 1
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	indexes := []*localIndex{addNumberIndex(t, s, IndexID{7, 2}), addNumberIndex(t, s, IndexID{7, 1})}
	for i := range items {
		k := testKey(fmt.Sprint(i), "")
		s.overwrite(t, k, "1")
		for _, ix := range indexes {
			must(t, dbOf(s.engine).Delete(ix.entryKeysFor(AppendKey(nil, k), s.get(t, k))[0], nil))
		}
	}
	// The first pass restores the deleted index entries, and the second finds nothing to repair.
	// The store always restarts before the scrub completes two steps, so the scrub can finish only
	// by resuming.
	for pass, callsPerProcess := range []int{1, indexStepItems} {
		errStopped, repaired := errors.New("stopped"), 0
		for restarts := 0; restarts == 0 || s.Indexes().HasUnfinishedScrub(); restarts++ {
			calls := 0
			err := s.Indexes().Scrub(t.Context(), func(int) error {
				if calls++; calls > callsPerProcess {
					return errStopped
				}
				return nil
			})
			if err != nil && !errors.Is(err, errStopped) || err == nil && restarts == 0 || restarts > 12 {
				t.Fatalf("pass %d after %d restarts: %v", pass, restarts, err)
			}
			repaired += int(s.Indexes().NumRepaired())
			must(t, s.Close())
			s = openTestStore(t, fs)
		}
		if want := []int{2 * items, 0}[pass]; repaired != want {
			t.Errorf("pass %d repaired %d entries, want %d", pass, repaired, want)
		}
	}
}

func TestIndexScrubCountsOnlyAppliedRepairs(t *testing.T) {
	fs, k := vfs.NewMem(), testKey("a", "")
	s := openWithDiskReserve(t, fs)
	ix := addNumberIndex(t, s, IndexID{7, 1})
	s.overwrite(t, k, "1")
	must(t, dbOf(s.engine).Delete(ix.entryKeysFor(AppendKey(nil, k), s.get(t, k))[0], nil))
	s.setRaw(t, ix.entryKeysFor(AppendKey(nil, k), s.remoteState(t, "2"))[0], []byte("stale"))
	setFreeDiskBytes(fs, testDiskReserve-1)
	s.engine.space.tick()
	wantDiskFull(t, s.Indexes().Scrub(t.Context(), noThrottle))
	setFreeDiskBytes(fs, 1<<30)
	s.engine.space.tick()
	must(t, s.Indexes().Scrub(t.Context(), noThrottle))
	if got := s.Indexes().NumRepaired(); got != 2 {
		t.Errorf("counted %d repairs, want 2", got)
	}
}

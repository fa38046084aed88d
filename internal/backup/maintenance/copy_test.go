package maintenance

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/long"
)

// copyTo copies the archive to another store.
func (w *clusterSim) copyTo(to *faultyStore) (*CopyResult, error) {
	a := w.openArchive(w.backend)
	other, err := a.OpenCopyDestination(w.t.Context(), to.store())
	if err != nil {
		return nil, err
	}
	other.batchSize = 20
	return a.Copy(w.t.Context(), other, clusterFolder)
}

// checkCopy checks that restores from the copy match restores from the source, and that every
// previously restorable tick is still restorable. It returns the copy's results by tick.
func checkCopy(t *testing.T, w *clusterSim, to *faultyStore, before []map[string]string) []map[string]string {
	t.Helper()
	want, got := w.restoreSampledTicks(w.backend), w.restoreSampledTicks(to)
	for i := range got {
		if got[i] != nil && want[i] != nil && !maps.Equal(got[i], want[i]) {
			t.Fatalf("tick %d: the copy gives %v, want %v", i, got[i], want[i])
		}
		if i < len(before) && before[i] != nil && got[i] == nil {
			t.Fatalf("tick %d could be restored from the copy, and can't any more", i)
		}
	}
	return got
}

// TestCopiesCanBeRestored copies archives that grow and are pruned, and repeatedly interrupts the
// copy with simulated crashes.
func TestCopiesCanBeRestored(t *testing.T) {
	for seed := range uint64(long.Rounds(20)) {
		w := newClusterSim(t, seed+100, 30)
		rng := rand.New(rand.NewPCG(seed, 4))
		to := newFaultyStore()
		var restorable []map[string]string
		for range 5 {
			to.now = w.backend.now
			for crashed := true; crashed; {
				to.numChanges, to.crashAtChange = 0, 1+rng.IntN(120)
				_, err := w.copyTo(to)
				if crashed = errors.Is(err, errCrashed); !crashed {
					must(t, err)
				}
				to.crashAtChange = 0
				restorable = checkCopy(t, w, to, restorable)
			}
			if last := len(restorable) - 1 - sampleInterval; restorable[last/sampleInterval*sampleInterval] == nil {
				t.Errorf("seed %d: of %d ticks the last ones can't be restored from the copy", seed, last)
			}
			for range 5 + rng.IntN(20) {
				w.advanceTick()
			}
			if rng.IntN(3) == 0 {
				_, err := prune(t.Context(), w.openArchive(w.backend), 0)
				must(t, err)
			}
		}
	}
}

// TestCopyRecordsCoverage checks that Copy records a time range as covered only after it has copied
// the range's log objects. Otherwise a restore from an unfinished copy could miss writes.
func TestCopyRecordsCoverage(t *testing.T) {
	w := newClusterSim(t, 123, 60)
	to := newFaultyStore()
	to.now = w.backend.now
	s := to.store().Sub(clusterFolder)
	var early, afterHalfCovered atomic.Int64
	to.SetFailureHook(func(operation, name string) error {
		n, ok := archive.ParseName(strings.TrimPrefix(name, clusterFolder+"/"))
		if operation != "create" || !ok || n.Kind != archive.KindLog {
			return nil
		}
		coverage, err := history.ReadCoverage(context.Background(), s, testKey)
		if err != nil || coverage.Overlaps(archive.Span{From: n.From, End: n.End}) {
			early.Add(1)
		}
		if coverage.End() > tickEnd(w.currentTick/2) {
			afterHalfCovered.Add(1)
		}
		return nil
	})
	if _, err := w.copyTo(to); err != nil || early.Load() > 0 || afterHalfCovered.Load() == 0 {
		t.Errorf("%d objects copied into a covered range (want 0), %d after half was covered (want > 0), error %v",
			early.Load(), afterHalfCovered.Load(), err)
	}
}

// TestCopyIsComplete checks that the copy of an archive that no longer receives uploads is
// identical to its source.
func TestCopyIsComplete(t *testing.T) {
	w := newClusterSim(t, 120, 60)
	must(t, w.openArchive(w.backend).SetRule(t.Context(), clusterFolder,
		NamedRule{DailyRuleName, archive.RetentionRule{Kind: archive.RetainDaily, Count: 3}}))
	w.backend.put(clusterFolder+"/pack/of/tomorrow", []byte("what"))
	to := newFaultyStore()
	to.now = w.backend.now
	first, err := w.copyTo(to)
	must(t, err)
	if notes := slices.DeleteFunc(to.Names(), func(n string) bool { return !strings.Contains(n, archive.CoveragePrefix) }); len(notes) != 1 {
		t.Errorf("coverage notes = %q, want exactly one", notes)
	}
	again, err := w.copyTo(to)
	if err != nil || again.NumObjects != 0 || first.NumObjects != len(w.backend.Names())-1 || len(first.Skipped) > 0 ||
		first.LatestRestorable != again.LatestRestorable {
		t.Errorf("%+v, then %+v, %v", first, again, err)
	}
	to.remove(archive.MarkerName) // each marker has its own salt
	w.backend.remove(archive.MarkerName)
	if !maps.Equal(to.contentsByName(), w.backend.contentsByName()) {
		t.Errorf("the source (%d objects) differs from the copy (%d objects)", len(w.backend.Names()), len(to.Names()))
	}
}

// TestCopySkipsDamagedObjects checks that Copy skips a damaged object, and that the copy rejects
// restores to the times that need that object.
func TestCopySkipsDamagedObjects(t *testing.T) {
	w := newClusterSim(t, 121, 60)
	before := w.restoreSampledTicks(w.backend)
	var name string
	for _, n := range w.backend.Names() {
		o, ok := archive.ParseName(strings.TrimPrefix(n, clusterFolder+"/"))
		if ok && o.Kind == archive.KindLog && o.From < o.End && o.End > tickEnd(30) &&
			o.End <= tickEnd(40) && n > name {
			name = n
		}
	}
	w.backend.MutateObject(name, func(b []byte) []byte { return b[:30] })
	to := newFaultyStore()
	to.now = w.backend.now
	for range 2 {
		c, err := w.copyTo(to)
		if err != nil || len(c.Skipped) != 1 || c.Skipped[strings.TrimPrefix(name, clusterFolder+"/")] == nil {
			t.Fatalf("%+v, %v", c, err)
		}
		refused := 0
		for i, got := range w.restoreSampledTicks(to) {
			if got != nil && !maps.Equal(got, before[i]) {
				t.Errorf("tick %d: %v, want %v", i, got, before[i])
			}
			if got == nil && before[i] != nil {
				refused++
			}
		}
		if refused == 0 || refused > 8 {
			t.Errorf("%d ticks are not restorable, want 1 to 8", refused)
		}
	}
}

// TestCopyRestoresLostObjects copies a lost object back to the original archive, to which nodes are
// still writing.
func TestCopyRestoresLostObjects(t *testing.T) {
	w := newClusterSim(t, 126, 60)
	to := newFaultyStore()
	to.now = w.backend.now
	_, err := w.copyTo(to)
	must(t, err)
	for range 5 {
		w.advanceTick()
	}
	before := w.restoreSampledTicks(w.backend)
	names := slices.DeleteFunc(w.backend.Names(), func(n string) bool { return !strings.Contains(n, "/log/") })
	i := 20
	for !hasConsecutiveNeighbors(names, i) {
		i++
	}
	w.backend.remove(names[i])
	first := w.backend
	w.backend = to
	c, err := w.copyTo(first)
	if err != nil || c.NumObjects != 1 {
		t.Errorf("%+v, %v", c, err)
	}
	for range 5 { // no coverage note may block restores of later uploads
		w.backend = first
		w.advanceTick()
	}
	after := w.restoreSampledTicks(first)
	for i := range before {
		if !maps.Equal(before[i], after[i]) {
			t.Errorf("tick %d: %v, want %v", i, after[i], before[i])
		}
	}
	if last := (len(after) - 3) / sampleInterval * sampleInterval; after[last] == nil {
		t.Errorf("tick %d of %d can't be restored", last, len(after)-1)
	}
}

func TestCopyToInvalidDestination(t *testing.T) {
	w := newClusterSim(t, 122, 5)
	full := newFaultyStore()
	full.put("photo", []byte{})
	if _, err := w.copyTo(full); err == nil || !strings.Contains(err.Error(), "photo") || len(full.Names()) != 1 {
		t.Errorf("a destination with unrelated objects: %v", err)
	}
	foreign := newFaultyStore()
	object, size, err := archive.Key{9}.NewMarker(w)
	must(t, err)
	must(t, foreign.store().Create(t.Context(), archive.MarkerName, object, size))
	if _, err := w.copyTo(foreign); !errors.Is(err, archive.ErrWrongKey) {
		t.Errorf("an archive with another key: %v", err)
	}
	if _, err := Open(t.Context(),
		Options{Store: newFaultyStore().store(), Key: testKey}); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("no archive: %v", err)
	}
}

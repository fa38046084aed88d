package maintenance

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
)

// prunedVersionedArchive returns an archive that was pruned while its store kept versions.
func prunedVersionedArchive(t *testing.T, seed uint64) (*clusterSim, *Archive) {
	t.Helper()
	w := newClusterSim(t, seed, 60)
	a := w.openArchive(w.backend)
	a.opts.Store = memarchive.NewVersioned(a.opts.Store).Store()
	before := len(w.backend.Names())
	for _, retention := range []time.Duration{72 * time.Hour, 36 * time.Hour} {
		_, err := prune(t.Context(), a, retention)
		must(t, err)
	}
	if len(w.backend.Names()) >= before {
		t.Fatal("nothing was pruned")
	}
	return w, a
}

func TestPrunedVersionsAreNotReported(t *testing.T) {
	for seed := range uint64(long.Rounds(30)) {
		w, a := prunedVersionedArchive(t, seed)
		want, err := w.openArchive(w.backend).Verify(t.Context(), clusterFolder, 0)
		must(t, err)
		got, err := a.Verify(t.Context(), clusterFolder, 0)
		must(t, err)
		if len(got.Problems) > 0 || got.NumObjects != want.NumObjects ||
			!slices.Equal(got.RestorableTimes, want.RestorableTimes) {
			t.Errorf("seed %d: %+v, but without versions %+v", seed, got, want)
		}
	}
}

// TestOlderVersionsAreUsed destroys the current version of every object. Verify must report that,
// and a copy must restore everything that the archive did before.
func TestOlderVersionsAreUsed(t *testing.T) {
	long.Test(t)
	for what, change := range map[string]func([]byte) []byte{
		"garbage":       func([]byte) []byte { return []byte("garbage") },
		"last byte":     func(b []byte) []byte { b[len(b)-1] ^= 1; return b },
		"truncated":     func(b []byte) []byte { return b[:len(b)-1] },
		"delete marker": nil,
	} {
		t.Run(what, func(t *testing.T) {
			w, a := prunedVersionedArchive(t, 1)
			before, err := a.Verify(t.Context(), clusterFolder, 0)
			must(t, err)
			want := w.restoreSampledTicks(w.backend)
			for name, content := range w.backend.contentsByName() {
				if change != nil {
					b := change([]byte(content))
					must(t, a.opts.Store.Replace(t.Context(), name, bytes.NewReader(b), int64(len(b))))
				} else if !strings.Contains(name, "/note/") {
					must(t, a.opts.Store.Delete(t.Context(), name))
				}
			}
			a, err = Open(t.Context(), a.opts)
			must(t, err)
			after, err := a.Verify(t.Context(), clusterFolder, 1)
			must(t, err)
			if lost := before.RestorableTimes.Subtract(after.RestorableTimes); len(lost) > 0 ||
				len(after.Problems) < before.NumObjects/4 {
				t.Errorf("lost %v, with %d problems in %d objects", lost, len(after.Problems), before.NumObjects)
			}
			for _, p := range after.Problems {
				if !strings.Contains(p.Description, "an older version is used") {
					t.Errorf("problem: %s", p.Description)
				}
			}
			second := newFaultyStore()
			to, err := a.OpenCopyDestination(t.Context(), second.store())
			must(t, err)
			_, err = a.Copy(t.Context(), to, clusterFolder)
			must(t, err)
			for i, got := range w.restoreSampledTicks(second) {
				if want[i] != nil && (got == nil || !maps.Equal(got, want[i])) {
					t.Fatalf("tick %d: the copy restores %v, want %v", i, got, want[i])
				}
			}
		})
	}
}

// TestLockedObjectsSuffice checks that ExtendObjectLocks locks every object needed to restore the
// retained times, by deleting all other objects.
func TestLockedObjectsSuffice(t *testing.T) {
	w := newClusterSim(t, 1, 60)
	a, locked := w.openArchive(w.backend), make(map[string]time.Time)
	var mu sync.Mutex
	a.opts.Store = memarchive.Overrides{Lock: func(_ context.Context, name string, until time.Time) error {
		mu.Lock()
		defer mu.Unlock()
		locked[name] = until
		return nil
	}}.Apply(a.opts.Store)
	const kept = 4 * sampleInterval
	must(t, a.SetRule(t.Context(), clusterFolder, NamedRule{
		"release", archive.RetentionRule{Kind: archive.RetainPoint, At: tickEnd(kept)},
	}))
	p, err := a.PlanPrune(t.Context(), clusterFolder, 48*time.Hour)
	must(t, err)
	_, err = p.ExtendObjectLocks(t.Context(), time.Hour)
	must(t, err)
	want, names := w.restoreSampledTicks(w.backend), w.backend.Names()
	for _, name := range names {
		if !locked[name].Equal(w.backend.now.Add(time.Hour)) {
			w.backend.remove(name)
		}
	}
	if len(locked) == len(names) || want[kept] == nil {
		t.Fatalf("%d of %d objects were locked; the kept time restores %v", len(locked), len(names), want[kept])
	}
	for i, got := range w.restoreSampledTicks(w.backend) {
		if (i == kept || tickEnd(i) >= p.RetainedFrom) && want[i] != nil && (got == nil || !maps.Equal(got, want[i])) {
			t.Errorf("tick %d restores %v, want %v", i, got, want[i])
		}
	}
}

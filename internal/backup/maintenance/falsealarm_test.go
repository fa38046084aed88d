package maintenance

import (
	"maps"
	"sync"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
)

// If a node joins just after a restore point, prune keeps log headers that list the node but may
// delete the node's log. Restore and Verify must not report that log as missing.
func TestRestorePointBeforeAJoinSurvivesPrune(t *testing.T) {
	const point = 32
	for seed := range uint64(2) {
		w := newClusterSim(t, seed, point)
		w.nodes = append(w.nodes, &simNode{id: [16]byte{9}, process: 9, archivedUntil: tickEnd(point)})
		for w.currentTick < 80 {
			w.advanceTick()
		}
		want, err := restoreAt(t.Context(), w.backend, tickEnd(point))
		must(t, err)
		a := w.openArchive(w.backend)
		must(t, a.SetRule(t.Context(), clusterFolder, NamedRule{"before-join", archive.RetentionRule{
			Kind: archive.RetainPoint, At: tickEnd(point),
		}}))
		for range 2 {
			_, err = prune(t.Context(), a, day)
			must(t, err)
			if got, err := restoreAt(t.Context(), w.backend, tickEnd(point)); err != nil || !maps.Equal(got, want) {
				t.Errorf("seed %d: %v, %v, want %v", seed, got, err, want)
			}
			if r := mustVerify(t, w, w.backend); len(r.Problems) > 0 {
				t.Errorf("seed %d: %v", seed, r.Problems)
			}
		}
	}
}

// Restore, QuickVerify, Verify and Copy must succeed if a concurrent prune deletes objects between
// listing and reading.
func TestReadersTolerateAConcurrentPrune(t *testing.T) {
	w := newClusterSim(t, 5, 80)
	recent := tickEnd(w.currentTick - sampleInterval)
	want, err := restoreAt(t.Context(), w.backend, recent)
	must(t, err)
	pruned := w.backend.clone()
	_, err = prune(t.Context(), w.openArchive(pruned), day)
	must(t, err)
	before, after := w.backend.contentsByName(), pruned.contentsByName()
	racing := func() *faultyStore {
		m := w.backend.clone()
		apply := sync.OnceFunc(func() {
			for name, object := range after {
				m.put(name, []byte(object))
			}
			for name := range before {
				if after[name] == "" {
					m.remove(name)
				}
			}
		})
		m.SetFailureHook(func(operation, name string) error {
			if operation == "read" && name != archive.MarkerName {
				apply()
			}
			return nil
		})
		return m
	}

	if got, err := restoreAt(t.Context(), racing(), recent); err != nil || !maps.Equal(got, want) {
		t.Errorf("restore: %v, %v, want %v", got, err, want)
	}
	if r, err := w.openArchive(racing()).QuickVerify(t.Context(), clusterFolder); err != nil ||
		len(r.Problems) > 0 || !spansContain(r.RestorableTimes, recent) {
		t.Errorf("survey: %+v, %v", r, err)
	}
	if r, err := w.openArchive(racing()).Verify(t.Context(), clusterFolder, 1); err != nil ||
		len(r.Problems) > 0 || !spansContain(r.RestorableTimes, recent) {
		t.Errorf("verify: %+v, %v", r, err)
	}
	source, to := w.openArchive(racing()), newFaultyStore()
	to.now = w.backend.now
	other, err := source.OpenCopyDestination(t.Context(), to.store())
	must(t, err)
	_, err = source.Copy(t.Context(), other, clusterFolder)
	must(t, err)
	if got, err := restoreAt(t.Context(), to, recent); err != nil || !maps.Equal(got, want) {
		t.Errorf("restore from the copy: %v, %v, want %v", got, err, want)
	}
}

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
		w := newWorld(t, seed, point)
		w.nodes = append(w.nodes, &writer{id: [16]byte{9}, process: 9, archived: at(point)})
		for w.now < 80 {
			w.advanceTick()
		}
		want, err := restoreAt(t.Context(), w.memory, at(point))
		must(t, err)
		a := w.open(w.memory)
		must(t, a.SetRule(t.Context(), folder, NamedRule{"before-join", archive.RetentionRule{Kind: archive.RetainPoint, At: at(point)}}))
		for range 2 {
			_, err = prune(t.Context(), a, day)
			must(t, err)
			if got, err := restoreAt(t.Context(), w.memory, at(point)); err != nil || !maps.Equal(got, want) {
				t.Errorf("seed %d: %v, %v, want %v", seed, got, err, want)
			}
			if r := verify(t, w, w.memory); len(r.Problems) > 0 {
				t.Errorf("seed %d: %v", seed, r.Problems)
			}
		}
	}
}

// Restore, Survey, Verify and Copy must succeed if a concurrent prune deletes objects between
// listing and reading.
func TestReadersTolerateAConcurrentPrune(t *testing.T) {
	w := newWorld(t, 5, 80)
	recent := at(w.now - sampleInterval)
	want, err := restoreAt(t.Context(), w.memory, recent)
	must(t, err)
	pruned := w.memory.clone()
	_, err = prune(t.Context(), w.open(pruned), day)
	must(t, err)
	before, after := w.memory.all(), pruned.all()
	racing := func() *faultyStore {
		m := w.memory.clone()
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
		m.Fail(func(operation, name string) error {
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
	if r, err := w.open(racing()).Survey(t.Context(), folder); err != nil || len(r.Problems) > 0 || !hasTime(r.Restorable, recent) {
		t.Errorf("survey: %+v, %v", r, err)
	}
	if r, err := w.open(racing()).Verify(t.Context(), folder, 1); err != nil || len(r.Problems) > 0 || !hasTime(r.Restorable, recent) {
		t.Errorf("verify: %+v, %v", r, err)
	}
	source, to := w.open(racing()), newFaultyStore()
	to.now = w.memory.now
	other, err := source.OpenCopy(t.Context(), to.store())
	must(t, err)
	_, err = source.Copy(t.Context(), other, folder)
	must(t, err)
	if got, err := restoreAt(t.Context(), to, recent); err != nil || !maps.Equal(got, want) {
		t.Errorf("restore from the copy: %v, %v, want %v", got, err, want)
	}
}
